"""Run a command in a container with few privileges, pass on its output and signals, and always remove the container.

The command runs as the user of this machine (see entry.sh), so its files are the user's from the start.
"""

from __future__ import annotations

import json
import os
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.container.client import Engine, ProgramFailure, docker
from splitbrain.harness.commands.container.mounts import Mount
from splitbrain.harness.errors import OUT_OF_MEMORY, EnvironmentFailure, Interrupted, UsageError

LABEL = "splitbrain.container"

_FUSE_DEVICE = "/dev/fuse"
_SCRATCH = "/var/tmp"
_POLL_S = 0.1
_STOP_TIMEOUT_S = 90
"""How long the command may take to tear its nodes down after a signal."""

_BASIC_OPTIONS = (
    *("--network", "none"),  # the nodes' networks are created inside
    *("--cap-drop", "ALL", "--security-opt", "no-new-privileges", "--no-healthcheck", "--label", LABEL),
)
_PRIVILEGES = (
    *("--cap-add", "SETUID", "--cap-add", "SETGID"),  # to become the user
    *("--cap-add", "KILL"),  # for process 1, which forwards signals to that user's process
    *("--cap-add", "SYS_ADMIN"),  # without it, Docker's seccomp profile forbids namespaces and mounts
    *("--cap-add", "SYS_PTRACE"),  # without it, that profile forbids calls of the clock layer
    *("--security-opt", "systempaths=unconfined"),  # a /proc with hidden parts cannot be mounted again
    *("--security-opt", "apparmor=unconfined"),  # Docker's profile forbids all mounts
    *("--security-opt", "label=disable"),  # SELinux would deny access to the shared directories
)
_REMOVE_AFTER_PARENT = f'read line; docker stop -t {_STOP_TIMEOUT_S} "$0"; docker rm --force --volumes "$0"'
_FIND_INVISIBLE = "import os, sys; print(*(n for n, path in enumerate(sys.argv[1:]) if not os.path.exists(path)))"


@dataclass(frozen=True, slots=True)
class Container:
    """The settings of a container. `variables` are as `select_variables` returns them."""

    engine: Engine
    image: str
    mounts: Sequence[Mount]
    variables: Sequence[str]
    has_fuse: bool = True

    def build_arguments(self, command: Sequence[str]) -> list[str]:
        """Return the arguments of `docker create` for a program of the image's virtual environment."""
        user, group, *groups = (0, 0) if self.engine.root_is_caller else (os.getuid(), os.getgid(), *os.getgroups())
        options = [*_PRIVILEGES, "--init", "--entrypoint", "/opt/splitbrain/entry"]
        if user == 0:
            options += ["--cap-add", "SETFCAP"]  # needed to map root into a user namespace
        if self.engine.remaps_users:
            options += ["--userns", "host"]
        if self.has_fuse:
            options += ["--device", _FUSE_DEVICE]
        # A volume is a real file system, whereas the container's own may sync slowly.
        options += ["--mount", f"type=volume,target={_SCRATCH}", "--env", f"HOME={_SCRATCH}"]
        options += [f"--mount={mount.format()}" for mount in self.mounts]
        options += [f"--env={variable}" for variable in self.variables]
        identity = [str(user), str(group), ",".join(map(str, {group, *groups}))]
        return [*options, self.image, *identity, os.getcwd(), *command]


def probe(container: Container, say: Callable[[str], None]) -> Container:
    """Return the container as the engine can run it. Raises `UsageError` if it cannot, or if it shares no files.

    Without this, a container that does not start could exit with 1, which would look like a verdict.
    """
    try:
        invisible = _find_invisible_directories(container)
    except ProgramFailure as failure:
        if container.has_fuse and _FUSE_DEVICE in str(failure):
            say(f"no disk layer: the machine of the Docker Engine has no {_FUSE_DEVICE}; run `modprobe fuse` there")
            return probe(replace(container, has_fuse=False), say)
        invisible = [mount.source for mount in container.mounts if str(mount.source) in failure.output]
        if not invisible:
            advice = "the engine must allow the capability SYS_ADMIN and user namespaces"
            raise UsageError(f"the container cannot start ({failure}); {advice}") from failure
    if invisible:
        advice = "use an engine on this machine, and add the directory to the ones that it shares"
        raise UsageError(f"{invisible[-1]}: the Docker Engine cannot see it; {advice}")
    return container


def _find_invisible_directories(container: Container) -> list[Path]:
    """Return the directories in which the container misses a new file. A remote engine may have others of that name."""
    with ExitStack() as stack:
        markers: list[tuple[Path, Path]] = []
        for mount in container.mounts:
            if mount.is_writable:
                with suppress(OSError):  # it is a file, or not writable
                    file = stack.enter_context(tempfile.NamedTemporaryFile(prefix=".splitbrain-", dir=mount.source))
                    markers.append((mount.source, mount.target / Path(file.name).name))
        command = ["python", "-I", "-S", "-c", _FIND_INVISIBLE, *(str(marker) for _, marker in markers)]
        numbers = read_output(container.build_arguments(command)).split()
    return [markers[int(number)][0] for number in numbers]


def read_output(arguments: Sequence[str]) -> str:
    """Return the output of a short-lived container with these arguments. Raises `EnvironmentFailure`."""
    with _defer_signals() as signals, _create(arguments) as name:
        output = docker("start", "--attach", name)
    if signals:
        raise KeyboardInterrupt
    return output


def run(container: Container, command: Sequence[str]) -> int:
    """Run the command on this process's terminal, and return its exit code. Signals are forwarded to it.

    Raises `EnvironmentFailure` if the container has no exit code of its own, or if the command was killed.
    """
    # With a terminal, Docker merges the two streams.
    terminal = ["--tty"] if sys.stdout.isatty() and sys.stderr.isatty() and "-" not in command else []
    # Otherwise it would consume the input of a script that calls splitbrain in a loop.
    interactive = ["--interactive"] if "-" in command else []
    arguments = ["--log-driver", "none", *terminal, *interactive, *container.build_arguments(command)]
    with _defer_signals() as signals, _create(arguments) as name:
        if signals:
            raise KeyboardInterrupt
        _follow(["start", "--attach", *interactive, name], name, signals)
        if _inspect(name)["Running"]:  # the reader of the output has left, which does not end a test
            _follow(["wait", name], name, signals, subprocess.DEVNULL)
        state = _inspect(name)

    # The exit code of `docker` will not do, because it is 1 also if the engine fails.
    if state["Status"] != "exited" or state["Error"]:
        raise EnvironmentFailure(f"the container did not run to its end: {state['Error'] or state['Status']}")
    code: int = state["ExitCode"]
    if code == 128 + signal.SIGKILL:
        raise EnvironmentFailure(f"the container was killed{f': {OUT_OF_MEMORY}' if state['OOMKilled'] else ''}")
    if code in (128 + signal.SIGTERM, 128 + signal.SIGHUP):  # before the command had installed its handlers
        raise KeyboardInterrupt
    return code


def _inspect(name: str) -> dict[str, Any]:
    state: dict[str, Any] = json.loads(docker("container", "inspect", "--format", "{{json .State}}", name))
    return state


def _follow(arguments: Sequence[str], name: str, signals: list[int], stdout: int | None = None) -> None:
    """Wait for a call of `docker` that lasts as long as the container, and forward the signals as they arrive."""
    deadline_s = None
    # In its own session, or Ctrl-C would reach the container twice.
    with subprocess.Popen(["docker", *arguments], stdout=stdout, start_new_session=True) as process:
        try:
            while not _has_exited(process):
                if signals:
                    deadline_s = deadline_s or time.monotonic() + _STOP_TIMEOUT_S
                    with suppress(ProgramFailure):  # the container has not started yet, so the signal stays pending
                        docker("kill", "--signal", signal.Signals(signals[0]).name, name)
                        del signals[0]
                if deadline_s is not None and time.monotonic() > deadline_s:
                    raise Interrupted(f"the container did not stop within {_STOP_TIMEOUT_S} s, and was removed")
        finally:
            process.kill()


def _has_exited(process: subprocess.Popen[bytes]) -> bool:
    with suppress(subprocess.TimeoutExpired):
        process.wait(_POLL_S)
    return process.returncode is not None


@contextmanager
def _create(arguments: Sequence[str]) -> Iterator[str]:
    """Yield the name of a new container, and remove the container afterwards, even if this process is killed."""
    name = f"splitbrain-container-{secrets.token_hex(6)}"
    silent = subprocess.DEVNULL
    # Its input ends when this process does.
    with subprocess.Popen(
        ["sh", "-c", _REMOVE_AFTER_PARENT, name],
        stdin=subprocess.PIPE,
        stdout=silent,
        stderr=silent,
        start_new_session=True,
    ) as watchdog:
        try:
            docker("create", "--name", name, *_BASIC_OPTIONS, *arguments)
            yield name
        finally:
            try:
                docker("rm", "--force", "--volumes", name)
            except EnvironmentFailure as failure:  # which must not replace a verdict
                if "no such container" not in str(failure).lower():
                    Terminal().error(f"{failure}; remove the container with `docker rm --force --volumes {name}`")
            watchdog.kill()


@contextmanager
def _defer_signals() -> Iterator[list[int]]:
    """Yield a list that collects signals, so that none interrupts the creation or the removal of a container."""
    received: list[int] = []
    numbers = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # as under nohup
        numbers.append(signal.SIGHUP)
    previous = {number: signal.signal(number, lambda number, frame: received.append(number)) for number in numbers}
    try:
        yield received
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
