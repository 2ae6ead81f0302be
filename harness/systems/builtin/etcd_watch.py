"""A watch through etcd's JSON gateway, which sends one message per line."""

from __future__ import annotations

import socket
from contextlib import suppress

from msgspec import Struct, json

from splitbrain.harness.systems.builtin.values import decode_stored

_WAIT_S = 0.02
_MAX_BYTES_PER_POLL = 1 << 20
_SHARED_SLOT = 2
"""The stream that has `siblings`. The workload reads this one slowly."""


class WatchOptions(Struct, frozen=True):
    """The options of a watch.

    `padding` spaces follow each value. `siblings` are further watches on one connection, as libraries have them.
    """

    progress: str = "no"
    padding: int = 0
    siblings: int = 0


class Entry(Struct):
    key: bytes
    mod_revision: int
    value: bytes = b""

    @property
    def name(self) -> str:
        return self.key.decode(errors="backslashreplace").partition("/")[2]

    @property
    def content(self) -> object:
        return decode_stored(self.value)


def select_directory(key: object) -> dict[str, bytes]:
    """Return the range of the keys that begin with `key` and a slash. "0" follows "/" in ASCII."""
    return {"key": f"{key}/".encode(), "range_end": f"{key}0".encode()}


class Stream:
    """The stream of one watch.

    It reads its socket only when polled, so that a slow watcher is slow for the server too.
    """

    def __init__(
        self, address: tuple[str, int], timeout_s: float, options: WatchOptions, key: object, slot: int, after: int
    ) -> None:
        own = {**select_directory(key), "start_revision": after + 1, "progress_notify": options.progress == "periodic"}
        siblings = [select_directory(key)] * (options.siblings if slot == _SHARED_SLOT else 0)
        body = b"".join(json.encode({"create_request": request}) for request in (own, *siblings))
        body += b'{"progress_request": {}}' if options.progress == "asked" else b""
        self._socket = socket.create_connection(address, timeout_s)
        self._buffer = bytearray()
        # With HTTP/1.0, the response is not cut into chunks.
        self._socket.sendall(b"POST /v3/watch HTTP/1.0\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))
        self._socket.settimeout(_WAIT_S)

    def poll(self) -> dict[str, object]:
        """Return the events that have arrived, up to the next notice of progress or compaction."""
        if b"\n" not in self._buffer:
            with suppress(TimeoutError):
                if not (received := self._socket.recv(_MAX_BYTES_PER_POLL)):
                    raise ConnectionResetError("the stream ended")
                self._buffer += received
        events: list[object] = []
        while (response := self._take_response()) is not None:
            events += [event.change for event in response.events]
            if response.compact_revision:
                return {"events": events, "expired": response.compact_revision - 1}
            if not response.events:
                return {"events": events, "through": response.header["revision"]}
        return {"events": events}

    def _take_response(self) -> _Response | None:
        """Remove lines from the buffer, and return the first that has news for this watch. Raises OSError."""
        while end := self._buffer.find(b"\n") + 1:
            line = self._buffer[:end]
            del self._buffer[:end]
            if line.startswith(b"{"):  # otherwise an HTTP header
                response = json.decode(line, type=_Message, strict=False).result
                if response is None or (response.canceled and not response.compact_revision):
                    raise OSError(line.decode())
                if response.watch_id <= 0 and not response.created:  # -1 stands for all watches of the connection
                    return response
        return None

    def close(self) -> None:
        self._socket.close()


class _Event(Struct):
    kv: Entry
    type: str = "PUT"

    @property
    def change(self) -> list[object]:
        return [self.kv.mod_revision, self.kv.name, self.kv.content if self.type == "PUT" else None]


class _Response(Struct):
    header: dict[str, int] = {}
    watch_id: int = 0
    created: bool = False
    canceled: bool = False
    compact_revision: int = 0
    events: list[_Event] = []


class _Message(Struct):
    result: _Response | None = None
