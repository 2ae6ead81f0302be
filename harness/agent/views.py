"""A daemon that shows a node's disk layer to the other containers that mount its data: `views DIRECTORY VIEWS`.

The engine gives such a viewer the directory that the layer covers, which never changes. So the viewer starts with
`DIRECTORY/views/NAME/launch`, and gets the layer mounted before its program runs, also after each restart. This is the
node's launcher, but with a filter that reports nothing. A viewer of several nodes has one launcher for each.
"""

from __future__ import annotations

import errno
import json
import os
import socket
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from . import layer_rpc, mounts
from .launcher import handshake
from .launcher.seccomp import compile_filter, run_in_thread

Mounts = Sequence[tuple[str, str, bool]]
"""For each mount of a viewer: the source here, the target there, and whether it is read-only."""


class _Daemon:
    def __init__(self) -> None:
        self._problems: dict[str, str] = {}
        self._lock = threading.Lock()
        self._is_stopped = False

    def serve(self, directory: Path, views: Mapping[str, Mounts]) -> None:
        for viewer, wanted in views.items():
            home = directory / "views" / viewer
            home.mkdir(parents=True, exist_ok=True)
            handshake.write_executable(home)
            server = layer_rpc.listen(home / handshake.LAUNCH_SOCKET, 0o666)
            run_in_thread(self._accept_launches, server, viewer, wanted)

        verbs: layer_rpc.Verbs = {"problems": lambda: list(self._problems.values()), "stop": self._stop}
        with layer_rpc.listen(directory / "views.sock") as control:
            while not self._is_stopped:
                layer_rpc.answer(control, verbs)

    def _stop(self) -> None:
        self._is_stopped = True

    def _accept_launches(self, server: socket.socket, viewer: str, wanted: Mounts) -> None:
        while True:
            run_in_thread(self._serve_launch, server.accept()[0], viewer, wanted)

    def _serve_launch(self, connection: socket.socket, viewer: str, wanted: Mounts) -> None:
        with connection, suppress(ConnectionError):  # the launcher was killed
            handshake.send_filter(connection, compile_filter([]))
            connection.recv(1, socket.MSG_PEEK)  # without the lock, since the viewer may be paused
            try:
                # A process can have only one open listener, so its next launcher fails unless this one's is closed.
                # Mounting forks, and the child must not inherit the listener of another thread.
                with self._lock:
                    _mount_for_launcher(connection, wanted)
            except OSError as error:
                if isinstance(error, handshake.FilterError) or not handshake.has_hung_up(connection):
                    self._problems[viewer] = f"its data cannot be shown to {viewer}: {error}"
                handshake.send_result(connection, error.errno or errno.EIO)
            else:
                handshake.send_result(connection, 0)


def _mount_for_launcher(connection: socket.socket, wanted: Mounts) -> None:
    listener, namespace = handshake.receive_descriptors(connection)
    os.close(listener)
    if namespace is None:
        raise OSError(errno.ENOENT, "it has no /proc")
    try:
        for source, target, is_read_only in wanted:
            Path(source).mkdir(parents=True, exist_ok=True)  # as the engine does for a bind mount
            mounts.share_mount(Path(source), namespace, Path(target), is_read_only)
    finally:
        os.close(namespace)


if __name__ == "__main__":
    _Daemon().serve(Path(sys.argv[1]), json.loads(sys.argv[2]))
