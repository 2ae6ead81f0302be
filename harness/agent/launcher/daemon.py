"""The launcher's daemon: hands the filter to each launcher, serves the calls that it reports, and answers the agent.

Each launch has a thread, which lives as long as the processes that descend from it. Waits for those processes have no
timeout, because a node may be paused for any time. They end when the process does, and delay only its own thread.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .. import layer_rpc, mounts
from ..clock_layer.handlers import ClockLayer
from . import handshake
from .seccomp import Abi, Listener, Notification, Rule, SystemCall, compile_filter, run_in_thread

CONTROL_SOCKET = "launcher.sock"

_SYNC_AND_SYNCFS = {Abi.X86_64: (162, 306), Abi.I386: (36, 344), Abi.AARCH64: (81, 267), Abi.ARM: (36, 373)}
_SYNC_CALLS = tuple(SystemCall(abi, number) for abi, numbers in _SYNC_AND_SYNCFS.items() for number in numbers)
_CREDENTIALS = struct.Struct("=i8x")  # struct ucred, which begins with the pid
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
    """The daemon that serves the launches of one node."""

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
        handshake.write_executable(directory)
        launch_mode = 0o666 if self._options.any_user else 0o600
        verbs: layer_rpc.Verbs = {
            "set_clock": lambda **setting: self._require_clock().set_clock(**setting),
            "read_clock": lambda: self._require_clock().page.read_evidence(),
            "was_read": lambda: self._require_clock().was_read,
            "limitations": lambda: self._require_clock().list_limitations(),
            "problems": self._problems.copy,
            "stop": self._stop,
        }
        with (
            layer_rpc.listen(directory / handshake.LAUNCH_SOCKET, launch_mode) as launches,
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
        except handshake.FilterError as error:
            self._report(str(error))
            return
        for notification in listener.receive(self._sync_in_case):
            if notification.call in _SYNC_CALLS:
                run_in_thread(self._sync, notification)
            else:
                self._require_clock().handle(notification)

    def _shake_hands(self, connection: socket.socket) -> Listener:
        """Return the listener of the launcher's filter."""
        handshake.send_filter(connection, self._filter)
        descriptor, namespace = handshake.receive_descriptors(connection)
        listener = Listener(descriptor)
        (pid,) = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
        code = 0
        try:
            self._share_mounts(namespace, pid)
        except OSError as error:
            code = error.errno or errno.EIO
            if not handshake.has_hung_up(connection):  # otherwise a fault has killed it, and it needs no mounts
                self._report(error.strerror or str(error))
        finally:
            if namespace is not None:
                os.close(namespace)
        handshake.send_result(connection, code)
        return listener

    def _share_mounts(self, namespace: int | None, pid: int) -> None:
        """Make the mounts visible to a launcher, if there are any to share. Raises OSError."""
        pairs = self._options.share_mount
        if namespace is None and pairs:
            raise OSError(errno.ENOENT, f"cannot mount {pairs[0][0]} for a program that has no /proc")
        if namespace is None:
            return
        if self._options.as_init:  # first, so that a command in a new container cannot overtake its program
            mounts.show_as_init(pid, namespace)
        for source, target in pairs:
            mounts.share_mount(source, namespace, target)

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
