"""Calls of the program `docker`.

Unlike the Python SDK, it comes with every Docker for macOS, and it connects a container to the user's terminal.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import IO, NamedTuple

from splitbrain.harness.errors import EnvironmentFailure, UsageError

_TIMEOUT_S = 120
_PROGRESS_PERIOD_S = 15


class Engine(NamedTuple):
    """How an engine maps the users of a container to those of this machine."""

    root_is_caller: bool
    """Whether the files of a container's root belong to the user who called `docker`."""
    remaps_users: bool
    """Whether it shifts all user ids, unless a container asks it not to."""


def find_engine() -> Engine:
    """Return the engine that `docker` uses. Raises `UsageError` if there is none that runs Linux."""
    if shutil.which("docker") is None:
        raise UsageError("the program docker is not installed: install Docker, such as Docker Desktop on macOS")
    try:
        docker("version")  # `info` succeeds even if no engine answers
        info = json.loads(docker("info", "--format", "{{json .}}"))
    except EnvironmentFailure as failure:
        is_forbidden = "permission denied" in str(failure).lower()
        advice = "join the group `docker`, and log in again" if is_forbidden else "start an engine, or set DOCKER_HOST"
        raise UsageError(f"no Docker Engine can be used ({failure}): {advice}") from failure
    options = info.get("SecurityOptions") or ()
    is_desktop_for_linux = sys.platform == "linux" and "desktop-linux" in str(info.get("ClientInfo", {}).get("Context"))
    return Engine("name=rootless" in options or is_desktop_for_linux, "name=userns" in options)


def docker(*arguments: str) -> str:
    """Return the output of a short call. Raises `EnvironmentFailure`."""
    return run_program(["docker", *arguments], f"docker {arguments[0]}", _TIMEOUT_S)


def run_program(
    command: Sequence[str],
    task: str,
    timeout_s: int,
    say: Callable[[str], None] = lambda notice: None,
    stdin: IO[bytes] | None = None,
) -> str:
    """Return a program's standard output, and report through `say` while it takes long. Raises `EnvironmentFailure`."""
    pipe = subprocess.PIPE
    # In its own session, so that the caller decides what Ctrl-C stops.
    with subprocess.Popen(
        command, stdin=stdin or subprocess.DEVNULL, stdout=pipe, stderr=pipe, errors="replace", start_new_session=True
    ) as process:
        try:
            output, errors = _wait_for_output(process, task, timeout_s, say)
        finally:
            process.kill()
    if process.returncode != 0:
        raise ProgramFailure(task, output, errors)
    return output.strip()


class ProgramFailure(EnvironmentFailure):
    """A program has exited with an error. The message has its last complaint, and `output` all that it has printed."""

    def __init__(self, task: str, output: str, errors: str) -> None:
        lines = [line for line in (errors or output).splitlines() if line.strip() and "--help" not in line]
        super().__init__(f"{task}: {lines[-1].strip() if lines else 'it failed without a message'}")
        self.output = output + errors


def _wait_for_output(
    process: subprocess.Popen[str], task: str, timeout_s: int, say: Callable[[str], None]
) -> tuple[str, str]:
    for waited_s in range(0, timeout_s, _PROGRESS_PERIOD_S):
        if waited_s:
            say(f"{task}: {waited_s} s so far")
        try:
            return process.communicate(timeout=_PROGRESS_PERIOD_S)
        except subprocess.TimeoutExpired:
            continue
    raise EnvironmentFailure(f"{task}: no answer within {timeout_s} s")
