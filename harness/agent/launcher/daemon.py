"""The launcher's daemon: hands the filter to each launcher, serves the calls that it reports, and answers the agent.

Each launch has a thread, which lives as long as the processes that descend from it. Waits for those processes have no
timeout, because a node may be paused for any time. They end when the process does, and delay only its own thread.
"""

from __future__ import annotations

import errno
import os
import platform
import socket
import struct
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .. import layer_rpc, mounts
from ..clock_layer.handlers import ClockLayer
from . import launch_aarch64, launch_x86_64
from .seccomp import INSTRUCTION, Abi, Listener, Notification, Rule, SystemCall, compile_filter, run_in_thread

# The names of the daemon's files.
EXECUTABLE = "launch"
LAUNCH_SOCKET = "launch.sock"
CONTROL_SOCKET = "launcher.sock"

EXECUTABLES = {"x86_64": launch_x86_64.CODE, "aarch64": launch_aarch64.CODE}

_SYNC_AND_SYNCFS = {Abi.X86_64: (162, 306), Abi.I386: (36, 344), Abi.AARCH64: (81, 267), Abi.ARM: (36, 373)}
_SYNC_CALLS = tuple(SystemCall(abi, number) for abi, numbers in _SYNC_AND_SYNCFS.items() for number in numbers)
_WORD = struct.Struct("=I")
"""A count or an error number in the handshake, which launch.c describes."""
_CREDENTIALS = struct.Struct("=i8x")  # struct ucred, which begins with the pid
_MAX_DESCRIPTORS = 2
_MAX_PROBLEMS = 20


@dataclass(frozen=True)
class Options:
    """The daemon's command line."""

    directory: Path
    clock: str | None
    disk_socket: Path | None
    share_mount: Sequence[Sequence[Path]]
    any_user: bool
    as_init: bool


class Daemon:
    """Serves the launches of one node."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._problems: list[str] = []
        self._problems_lock = threading.Lock()
        self._is_stopped = False
        self._clock = ClockLayer(options.clock == "monotonic", self._report) if options.clock else None
        rules = [Rule(call) for call in _SYNC_CALLS] if options.disk_socket else []
        self._filter = compile_filter(rules + (self._clock.list_rules() if self._clock else []))

    def serve(self) -> None:
        """Create the files, and serve until the agent asks to stop."""
        directory = self._options.directory
        _write_executable(directory / EXECUTABLE)
        verbs: layer_rpc.Verbs = {
            "set_clock": lambda **setting: self._require_clock().set_clock(**setting),
            "read_clock": lambda: self._require_clock().page.read_evidence(),
            "was_read": lambda: self._require_clock().was_read,
            "limitations": lambda: self._require_clock().list_limitations(),
            "problems": self._problems.copy,
            "stop": self._stop,
        }
        with (
            layer_rpc.listen(directory / LAUNCH_SOCKET, 0o666 if self._options.any_user else 0o600) as launches,
            layer_rpc.listen(directory / CONTROL_SOCKET) as control,
        ):
            run_in_thread(self._accept_launches, launches.dup())
            while not self._is_stopped:
                layer_rpc.answer(control, verbs)

    def _stop(self) -> None:
        self._is_stopped = True

    def _require_clock(self) -> ClockLayer:
        if self._clock is None:
            raise ValueError("the daemon was started without --clock")
        return self._clock

    def _report(self, problem: str) -> None:
        line = " ".join(problem.splitlines())
        with self._problems_lock:
            if line not in self._problems and len(self._problems) < _MAX_PROBLEMS:
                self._problems.append(line)

    def _accept_launches(self, server: socket.socket) -> None:
        while True:
            run_in_thread(self._serve_launch, server.accept()[0])

    def _serve_launch(self, connection: socket.socket) -> None:
        if self._clock is not None:
            self._clock.note_launch()
        try:
            with connection:
                listener = self._shake_hands(connection)
        except ConnectionError:  # the launcher was killed
            return
        if not listener:
            return
        for notification in listener.receive(self._sync_in_case):
            if notification.call in _SYNC_CALLS:
                run_in_thread(self._sync, notification)
            else:
                self._require_clock().handle(notification)

    def _shake_hands(self, connection: socket.socket) -> Listener | None:
        """Return the listener of the launcher's filter; None if the launcher has failed or was killed."""
        connection.sendall(_WORD.pack(len(self._filter) // INSTRUCTION.size) + self._filter)
        message, descriptors, _, _ = socket.recv_fds(connection, _WORD.size, _MAX_DESCRIPTORS)
        if not descriptors:
            if len(message) == _WORD.size:
                # Without an error, the launcher has sent descriptors for which this process had no room.
                error = _WORD.unpack(message)[0] or errno.EMFILE
                self._report(f"the launcher could not install its seccomp filter: {os.strerror(error)}")
            return None
        listener = Listener(descriptors[0])
        namespace = descriptors[1] if descriptors[1:] else None
        (pid,) = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
        error = self._share_mount(namespace, pid)
        if namespace is not None:
            os.close(namespace)
        connection.sendall(_WORD.pack(error))
        return listener

    def _share_mount(self, namespace: int | None, pid: int) -> int:
        """Make the mounts visible to a launcher, if there are any to share. Return the error number, or 0."""
        pairs = self._options.share_mount
        if namespace is None and pairs:
            self._report(f"cannot mount {pairs[0][0]} for a program that has no /proc")
            return errno.ENOENT
        if namespace is None:
            return 0
        try:
            for source, target in pairs:
                mounts.share_mount(source, namespace, target)
            if self._options.as_init:
                mounts.show_as_init(pid, namespace)
        except OSError as error:
            self._report(error.strerror or str(error))
            return error.errno or errno.EIO
        return 0

    def _sync_in_case(self) -> None:
        """Treat a call that a signal has withdrawn as a sync, since sync(2) cannot tell its caller that it failed.

        If it was another call, some data becomes durable early, which the kernel may also do at any time.
        """
        if self._options.disk_socket is not None:
            try:
                layer_rpc.call(self._options.disk_socket, "sync_all")
            except OSError as error:
                self._report(f"a sync may not have reached the disk layer: {error}")

    def _sync(self, notification: Notification) -> None:
        """Tell the disk layer of a sync or syncfs, which FUSE does not pass on. The machine's disks are left alone."""
        assert self._options.disk_socket is not None
        try:
            layer_rpc.call(self._options.disk_socket, "sync_all", is_by_node=True)
        except OSError as error:
            if notification.is_waiting():  # nothing was promised to a process that has been killed
                self._report(f"a sync did not reach the disk layer: {error}")
            notification.return_error(errno.EIO)
        else:
            notification.return_result()


def _write_executable(path: Path) -> None:
    temporary = path.with_suffix(".tmp")  # because an earlier launcher may be running, and cannot be overwritten
    temporary.write_bytes(EXECUTABLES[platform.machine()])
    temporary.chmod(0o755)
    temporary.replace(path)
