"""Receive the kernel's requests from /dev/fuse, and send replies and notifications.

Locks are left to the kernel. So is the page cache, but without FUSE_WRITEBACK_CACHE: every `write` arrives at once, and
only stores into shared mappings wait in the kernel.
"""

from __future__ import annotations

import errno
import mmap
import os
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from struct import Struct
from typing import Any

from . import protocol
from .inodes import RefusedError
from .protocol import IN_HEADER, OUT_HEADER

_BUFFER_SIZE = protocol.MAX_WRITE_SIZE + 4096  # the headers need some room too
_TIME_GRANULARITY_NS = 1
# Without HANDLE_KILLPRIV_V2, the kernel would ask for the attribute `security.capability` before every write.
# Without EXPLICIT_INVAL_DATA, it would evict pages when a reply changes the size; see `page_cache` for the danger.
_FEATURES = (
    protocol.INIT_BIG_WRITES
    | protocol.INIT_MAX_PAGES
    | protocol.INIT_CACHE_SYMLINKS
    | protocol.INIT_EXPLICIT_INVAL_DATA
    | protocol.INIT_HANDLE_KILLPRIV_V2
)
_NO_PAGES = -1  # as the offset of an invalidation
_TO_END = 0  # as the size of an invalidation


class Request:
    """The request that is being handled. The object and its buffer are reused, so handlers must not keep them."""

    __slots__ = ("body", "gid", "length", "node_id", "pid", "uid", "unique")

    def __init__(self, buffer: bytearray) -> None:
        self.body = memoryview(buffer)[IN_HEADER.size :]
        self.length = self.unique = self.node_id = self.uid = self.gid = self.pid = 0

    def copy(self) -> Request:
        """Return a request that stays as it is."""
        copy = Request(bytearray(IN_HEADER.size) + self.read_rest())
        copy.length = self.length
        copy.unique = self.unique
        copy.node_id = self.node_id
        copy.uid = self.uid
        copy.gid = self.gid
        copy.pid = self.pid
        return copy

    def unpack(self, layout: Struct) -> tuple[Any, ...]:
        """Return the fields at the start of the body."""
        return layout.unpack_from(self.body)

    def read_rest(self, after: Struct | None = None) -> bytes:
        """Return the body, or what follows the fields at its start."""
        return bytes(self.body[after.size if after else 0 : self.length - IN_HEADER.size])

    def read_names(self, after: Struct | None = None) -> list[bytes]:
        """Return the strings that `read_rest` consists of."""
        return self.read_rest(after).split(b"\0")[:-1]


Handler = Callable[[Request], bytes | None]
"""Returns the body of the reply, or None if there is no reply now. Raises `RefusedError`."""


class Connection:
    """One thread serves it, and any thread may send."""

    def __init__(self, device: int) -> None:
        self._device = device
        self.waiting_threads: set[int] = set()
        """Those in a call that ends only when requests are answered or aborted."""

    def negotiate(self) -> None:
        """Answer INIT, which the mount has queued. Until then the kernel rejects notifications."""
        message = os.read(self._device, _BUFFER_SIZE)
        _, _, unique, *_ = IN_HEADER.unpack_from(message)
        readahead_size, offered = protocol.INIT_IN.unpack_from(message, IN_HEADER.size)
        body = protocol.INIT_OUT.pack(
            *(protocol.MAJOR_VERSION, protocol.MINOR_VERSION, readahead_size, offered & _FEATURES),
            *(protocol.MAX_WRITE_SIZE, _TIME_GRANULARITY_NS, protocol.MAX_WRITE_SIZE // mmap.PAGESIZE),
        )
        self.reply(unique, body)

    def serve(self, handlers: Mapping[int, Handler], lock: AbstractContextManager[object]) -> None:
        """Handle requests, each with the lock held, for ever. Raises OSError once it is unmounted."""
        buffer = bytearray(_BUFFER_SIZE)
        buffers = [buffer]
        request = Request(buffer)
        while True:
            try:
                os.readv(self._device, buffers)
            except FileNotFoundError:  # the request was withdrawn while it was being copied
                continue
            request.length, opcode, request.unique, request.node_id, request.uid, request.gid, request.pid = (
                IN_HEADER.unpack_from(buffer)
            )
            try:
                with lock:
                    body = handlers.get(opcode, _refuse_unknown)(request)
            except RefusedError as refusal:
                self.reply(request.unique, error=refusal.code)
            else:
                if body is not None:
                    self.reply(request.unique, body)

    def answer(self, handler: Handler, request: Request) -> None:
        """Handle a request that was put aside. The lock must be held."""
        try:
            if (body := handler(request)) is not None:
                self.reply(request.unique, body)
        except RefusedError as refusal:
            self.reply(request.unique, error=refusal.code)

    def reply(self, unique: int, body: bytes = b"", error: int = 0) -> None:
        """Answer a request."""
        try:  # noqa: SIM105 - `suppress` is too slow for every request
            os.write(self._device, OUT_HEADER.pack(OUT_HEADER.size + len(body), -error, unique) + body)
        except FileNotFoundError:  # the caller no longer waits for the answer
            pass

    def invalidate_attributes(self, node_id: int) -> None:
        """Have the kernel ask for the attributes of an inode again."""
        self._notify(protocol.NOTIFY_INVAL_INODE, protocol.INVAL_INODE_OUT.pack(node_id, _NO_PAGES, _TO_END))

    def evict_pages(self, node_id: int) -> None:
        """Empty the page cache of a file, to which no write may be in progress. Do not hold the lock."""
        with self.wait_for_daemon():
            self._notify(protocol.NOTIFY_INVAL_INODE, protocol.INVAL_INODE_OUT.pack(node_id, 0, _TO_END))

    def invalidate_name(self, node_id: int, name: bytes) -> None:
        """Have the kernel forget a directory's entry, with everything below it. Do not hold the lock."""
        with self.wait_for_daemon():
            self._notify(protocol.NOTIFY_INVAL_ENTRY, protocol.INVAL_ENTRY_OUT.pack(node_id, len(name)) + name + b"\0")

    @contextmanager
    def wait_for_daemon(self) -> Iterator[None]:
        """Count this thread among the `waiting_threads`."""
        self.waiting_threads.add(threading.get_ident())
        try:
            yield
        finally:
            self.waiting_threads.remove(threading.get_ident())

    def _notify(self, code: int, body: bytes) -> None:
        with suppress(FileNotFoundError):  # the kernel has nothing of it in its cache
            os.write(self._device, OUT_HEADER.pack(OUT_HEADER.size + len(body), code, 0) + body)


def _refuse_unknown(_: Request) -> None:
    """This includes INTERRUPT, which the kernel then stops sending: no signal interrupts a real disk either."""
    raise RefusedError(errno.ENOSYS)
