"""Follow what a container prints, across its restarts, in a thread. The engine keeps that log, not the agent."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import closing, suppress
from datetime import datetime
from typing import TYPE_CHECKING

from splitbrain.harness.agent.node_supervisor import MAX_LINE_BYTES

if TYPE_CHECKING:
    from docker import DockerClient
    from docker.types import CancellableStream

_POLL_S = 0.1


class LogStream:
    """Counts the bytes that a container prints from the Unix time `since` on, and passes its lines to `on_lines`."""

    def __init__(self, client: DockerClient, container: str, since: float) -> None:
        """Take ownership of the client, and start following."""
        self.printed_bytes = 0
        self.on_lines: Callable[[list[bytes]], None] = lambda lines: None
        self._stream: CancellableStream[bytes] | None = None
        self._closed = threading.Event()
        threading.Thread(target=self._follow, args=(client, container, since), name="log", daemon=True).start()

    def close(self) -> None:
        """End the thread, without waiting for it."""
        from docker.errors import DockerException

        self._closed.set()
        if self._stream is not None:
            with suppress(DockerException, OSError, AttributeError):  # the stream has ended already
                self._stream.close()

    def _follow(self, client: DockerClient, container: str, since: float) -> None:
        """Read one stream for each start of the container, since a stream ends when the container does."""
        from docker.errors import DockerException

        followed_start = 0.0
        # If the engine fails, the next observation of the node reports it.
        with closing(client), suppress(DockerException, OSError):
            while not self._closed.is_set():
                started = datetime.fromisoformat(client.api.inspect_container(container)["State"]["StartedAt"])
                if started.timestamp() > followed_start:
                    followed_start = started.timestamp()
                    self._stream = client.api.logs(
                        container, stream=True, follow=True, since=max(since, followed_start)
                    )
                    self._read(self._stream)
                self._closed.wait(_POLL_S)

    def _read(self, stream: CancellableStream[bytes]) -> None:
        incomplete = b""
        for chunk in stream:
            if self._closed.is_set():
                return
            self.printed_bytes += len(chunk)
            *lines, incomplete = (incomplete[:MAX_LINE_BYTES] + chunk).split(b"\n")
            self.on_lines(lines)
