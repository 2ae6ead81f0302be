"""Continue this process, or run a command, inside private user, network and PID namespaces.

This module contains `reexecute` (outside), the small supervisor that is process 1 (inside), and the pipe between them.
It imports nothing from this project at the top, because process 1 runs this file as a script.

    reexecute ── unshare ── supervisor (process 1) ── the command
        └───────── pipe ────────┘

`enter` does the same with forks alone, which spares a second start of Python and a second import of everything.

Each byte in the pipe is the number of a signal for the command, and end of file means that `reexecute` has died.
Process 1 then exits and the kernel kills everything else in the namespace, so nothing is left behind. Signals go
through the pipe because `unshare --fork` blocks SIGINT and SIGTERM.

Root is not needed: the caller is mapped to root inside, which is enough for a loopback device and a packet filter.
`users` maps further ids where it can.
"""

from __future__ import annotations

import fcntl
import os
import signal
import struct
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

_NAMESPACE_VARIABLE = "SPLITBRAIN_NAMESPACE"
_OTHER_NAMESPACES = ("--net", "--pid", "--fork", "--mount-proc")
_UNSHARE = ("unshare", "--user", "--map-root-user", *_OTHER_NAMESPACES)
_FORWARDED_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_PROBE_TIMEOUT_S = 5.0
_REFUSED = 113
"""The exit code of a fork that was not allowed to create the namespace. No command of splitbrain has it."""

_CLONE_NEWNS = 0x20000
_CLONE_NEWPID = 0x20000000
_CLONE_NEWNET = 0x40000000
_RECURSIVE_PRIVATE = 0x4000 | 0x40000  # MS_REC | MS_PRIVATE
_NOSUID_NODEV_NOEXEC = 2 | 4 | 8

_SIOCGIFFLAGS = 0x8913
_SIOCSIFFLAGS = 0x8914
_IFF_UP = 0x1
_INTERFACE_REQUEST = struct.Struct("16sh14x")  # struct ifreq of <net/if.h>, with its flags


def is_inside() -> bool:
    """Return whether this process is in a namespace created by `enter` or `reexecute`.

    The variable holds the namespace's id, so that a variable that leaked elsewhere cannot make us filter a host's
    packets.
    """
    return os.environ.get(_NAMESPACE_VARIABLE) == _network_namespace()


def adopt() -> None:
    """Declare that the namespaces of this process are private, so that runs may change them."""
    os.environ |= {**_child_environment(), _NAMESPACE_VARIABLE: _network_namespace()}


def why_unavailable() -> str | None:
    """Return in one line why this machine cannot provide such a namespace, with the next step; None if it can."""
    import shutil  # imported lazily: every run calls `is_inside`, and most need nothing else

    from splitbrain.harness.agent.deadline import run_patiently

    environment = _child_environment()
    for program, package in (("unshare", "util-linux"), ("iptables", "iptables")):
        if shutil.which(program, path=environment["PATH"]) is None:
            return f"{program} is not installed: install the package {package}"
    probe = ["iptables", "-w", "-S"] if is_inside() else [*_UNSHARE, "iptables", "-w", "-S"]
    try:
        run_patiently(probe, _PROBE_TIMEOUT_S, check=True, env=environment, text=True)
    except subprocess.CalledProcessError as error:
        reason = (str(error.stderr).strip().splitlines() or [f"exit code {error.returncode}"])[-1]
        return f"no private network namespace ({reason}): allow unprivileged user namespaces, or run as root"
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"no private network namespace ({error}): see whether `{' '.join(_UNSHARE)} true` works"
    return None


def reexecute(argv: Sequence[str]) -> int:
    """Run `argv` inside a new namespace and return its exit code, 128+n if signal n killed it. Main thread only.

    SIGINT, SIGTERM and SIGHUP are forwarded to the command, which decides how to end.
    """
    from splitbrain.harness.environments.local.users import open_user_namespace

    read_end, write_end = os.pipe()
    command = ["unshare", *_OTHER_NAMESPACES, sys.executable, "-P", __file__, str(read_end), *argv]
    try:
        # In its own session, or Ctrl-C in a terminal would reach the command twice: directly and forwarded.
        with (
            _forward_signals(write_end),
            open_user_namespace() as users,
            subprocess.Popen(
                [*users.command_prefix, *command],
                env=_child_environment(),
                pass_fds=[read_end, *users.descriptors],
                start_new_session=True,
            ) as unshare,
        ):
            os.close(read_end)
            return _shell_exit_code(unshare.wait())
    finally:
        os.close(write_end)


def enter(argv: Sequence[str]) -> int | None:
    """Fork this process into a new namespace. Return None there, and here the exit code as `reexecute` does.

    `argv` must do the same from the beginning. It is run instead if there are other threads, which a fork would lose,
    or if a security policy allows namespaces only to the program `unshare`.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    if len(os.listdir("/proc/self/task")) > 1:
        return reexecute(argv)
    read_end, write_end = os.pipe()
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _FORWARDED_SIGNALS)  # until each process is ready for them
    if child := os.fork():
        os.close(read_end)
        with open(write_end, "wb"), _forward_signals(write_end):
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            code = _wait_for_exit(child)
        return reexecute(argv) if code == _REFUSED else code
    os.close(write_end)
    try:
        _become_init()
    except OSError:
        os._exit(_REFUSED)
    if command := os.fork():
        os._exit(_wait_as_init(read_end, command))
    os.close(read_end)
    adopt()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    return None


def _become_init() -> None:
    """Do what `unshare` does for `reexecute`, and return only in process 1. Raises OSError."""
    from splitbrain.harness.agent import libc
    from splitbrain.harness.environments.local.users import enter_user_namespace

    os.setsid()
    enter_user_namespace()
    libc.call("unshare", _CLONE_NEWNS | _CLONE_NEWPID | _CLONE_NEWNET)
    libc.call("mount", b"none", b"/", None, _RECURSIVE_PRIVATE, None)
    if init := os.fork():
        os._exit(_wait_for_exit(init))
    libc.call("mount", b"proc", b"/proc", b"proc", _NOSUID_NODEV_NOEXEC, None)
    _bring_up_loopback()


def _wait_for_exit(child: int) -> int:
    return _shell_exit_code(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))


def _child_environment() -> Mapping[str, str]:
    """Return our variables, adapted so that an unprivileged user finds iptables and needs no access to its lock file.

    No lock is needed, because the tables are private to the namespace.
    """
    path = os.environ.get("PATH", os.defpath)
    return {**os.environ, "PATH": f"{path}:/usr/sbin:/sbin", "XTABLES_LOCKFILE": "/dev/null"}


@contextmanager
def _forward_signals(write_end: int) -> Iterator[None]:
    """Write the signals to the pipe instead of handling them."""

    def forward(number: int, _frame: object) -> None:
        with suppress(BrokenPipeError):  # the command has just ended
            os.write(write_end, bytes([number]))

    ignored = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN  # set by nohup, and inherited by the command
    forwarded = [number for number in _FORWARDED_SIGNALS if number is not signal.SIGHUP or not ignored]
    previous = {number: signal.signal(number, forward) for number in forwarded}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def _shell_exit_code(returncode: int) -> int:
    """Convert a subprocess return code to a shell's exit code: 128+n if signal n killed the process."""
    return 128 - returncode if returncode < 0 else returncode


def _network_namespace() -> str:
    """Return the identifier of this process's network namespace, such as `net:[4026531840]`."""
    return os.readlink("/proc/self/ns/net")


# -- inside: process 1


def _supervise(signal_pipe: int, argv: Sequence[str]) -> int:
    """Bring up `lo`, run `argv`, and return its exit code."""
    _bring_up_loopback()
    with subprocess.Popen(argv, env={**os.environ, _NAMESPACE_VARIABLE: _network_namespace()}) as command:
        command.returncode = _wait_as_init(signal_pipe, command.pid)
        return command.returncode


def _wait_as_init(signal_pipe: int, command: int) -> int:
    """Relay the signals from the pipe to the command, and reap all orphans, until it exits. Return its exit code."""
    threading.Thread(target=_relay_signals, args=(signal_pipe, command), daemon=True).start()
    while True:
        pid, status = os.wait()
        if pid == command:
            return _shell_exit_code(os.waitstatus_to_exitcode(status))


def _relay_signals(signal_pipe: int, pid: int) -> None:
    """Forward each signal in the pipe to `pid`, and end the namespace at the end of the pipe."""
    while received := os.read(signal_pipe, 1):
        with suppress(ProcessLookupError):  # the command has just exited, and process 1 will follow
            os.kill(pid, received[0])
    os._exit(128 + signal.SIGKILL)


def _bring_up_loopback() -> None:
    """Bring `lo` up, which makes all of 127.0.0.0/8 local."""
    import socket  # see `why_unavailable`

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        request = _INTERFACE_REQUEST.pack(b"lo", 0)
        _, flags = _INTERFACE_REQUEST.unpack(fcntl.ioctl(sock, _SIOCGIFFLAGS, request))
        fcntl.ioctl(sock, _SIOCSIFFLAGS, _INTERFACE_REQUEST.pack(b"lo", flags | _IFF_UP))


if __name__ == "__main__":
    sys.exit(_supervise(int(sys.argv[1]), sys.argv[2:]))
