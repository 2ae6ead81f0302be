"""Answer the kernel's requests that open, read, write and allocate regular files."""

from __future__ import annotations

import errno
import os

from . import protocol
from .attribute_handlers import drop_privileges
from .fault_state import Faults
from .fuse_connection import Connection, Request
from .inodes import RefusedError
from .name_handlers import NameHandlers
from .node_ids import NodeIds
from .protocol import READ_IN, SIZE_OUT, WRITE_CACHE, WRITE_IN, WRITE_KILL_SUIDGID
from .volatile_disk import MAX_NAME_SIZE, VolatileDisk
from .volatile_file import MAX_FILE_SIZE

_PLAIN_HANDLE, _MAPPABLE_HANDLE = 0, 1
_CLEARING_MODES = protocol.FALLOCATE_PUNCH_HOLE | protocol.FALLOCATE_ZERO_RANGE


class FileHandlers:
    """Each public method is a `Handler`."""

    def __init__(
        self, disk: VolatileDisk, ids: NodeIds, faults: Faults, connection: Connection, names: NameHandlers
    ) -> None:
        self._disk, self._ids, self._faults, self._connection, self._names = disk, ids, faults, connection, names

    def open(self, request: Request) -> bytes:
        """Handle OPEN."""
        self._ids.get_file(request.node_id)  # on ESTALE, the kernel looks the path up again
        return self._open_handle(request.node_id, *request.unpack(protocol.OPEN_IN))

    def create(self, request: Request) -> bytes:
        """Handle CREATE."""
        return self._create_and_open(request, *request.read_names(protocol.CREATE_IN))

    def create_temporary(self, request: Request) -> bytes:
        """Handle TMPFILE."""
        return self._create_and_open(request, None)

    def release(self, request: Request) -> bytes:
        """Handle RELEASE, which comes after the last descriptor and mapping of an open file are gone."""
        [handle] = request.unpack(protocol.RELEASE_IN)
        for counts in (self._ids.opened, *([self._ids.mappable] if handle == _MAPPABLE_HANDLE else [])):
            counts[request.node_id] -= 1
            if counts[request.node_id] <= 0:
                del counts[request.node_id]
        self._disk.close(self._ids.get_file(request.node_id))
        return b""

    def read(self, request: Request) -> bytes:
        """Handle READ."""
        file = self._ids.get_file(request.node_id)
        _, offset, size = READ_IN.unpack_from(request.body)
        if file.has_flipped_bit(offset, offset + size):
            self._faults.counts.misread += 1
            self._faults.has_misread = True
        return file.read(offset, size) if offset < file.size else b""

    def write(self, request: Request) -> bytes:
        """Handle WRITE."""
        file = self._ids.get_file(request.node_id)
        offset, size, write_flags, open_flags = WRITE_IN.unpack_from(request.body)
        is_mapped = write_flags & WRITE_CACHE != 0
        # A store into a mapping succeeded long ago. To refuse it now would lose data silently.
        if self._faults.is_full and not is_mapped and file.needs_space(offset, offset + size):
            # The kernel has already copied the data into its cache, and newer versions leave it there after an error.
            self._connection.evict_pages_soon(request.node_id, offset, size)
            self._faults.require_space()
        self._disk.write(file, offset, request.body[WRITE_IN.size : WRITE_IN.size + size], is_mapped)
        self._faults.count_write()
        if open_flags & os.O_DIRECT:
            self._disk.send_to_drive(file)
        if write_flags & WRITE_KILL_SUIDGID and (plain := drop_privileges(file.attributes)) != file.attributes:
            self._disk.set_attributes(file, plain)
            self._connection.invalidate_attributes(request.node_id)
        return SIZE_OUT.pack(size)

    def allocate(self, request: Request) -> bytes:
        """Handle FALLOCATE."""
        file = self._ids.get_file(request.node_id)
        start, size, mode = request.unpack(protocol.FALLOCATE_IN)
        end, reserves = start + size, not mode & protocol.FALLOCATE_PUNCH_HOLE
        if mode & ~(protocol.FALLOCATE_KEEP_SIZE | _CLEARING_MODES):
            raise RefusedError(errno.EOPNOTSUPP)
        if end > MAX_FILE_SIZE:
            raise RefusedError(errno.EFBIG)
        if reserves and file.needs_space(start, end):
            self._faults.require_space()
        if mode & _CLEARING_MODES:
            self._disk.punch_hole(file, start, end)
        if reserves:
            file.reserved.add(start, end)
        if end > file.size and not mode & protocol.FALLOCATE_KEEP_SIZE:
            self._disk.resize(file, end)
        self._faults.count_write()
        return b""

    def report_space(self, _: Request) -> bytes:
        """Handle STATFS, with the figures of the file system underneath."""
        real = os.statvfs(self._disk.store.covered)
        free, available = (0, 0) if self._faults.is_full else (real.f_bfree, real.f_bavail)
        return protocol.STATFS_OUT.pack(
            real.f_blocks, free, available, real.f_files, real.f_ffree, real.f_bsize, MAX_NAME_SIZE, real.f_frsize
        )

    def _create_and_open(self, request: Request, name: bytes | None) -> bytes:
        flags, mode = request.unpack(protocol.CREATE_IN)
        file = self._names.create_inode(request, name, mode)
        return self._ids.introduce(file) + self._open_handle(self._ids.compute_id(file), flags)

    def _open_handle(self, node_id: int, flags: int) -> bytes:
        handle = _PLAIN_HANDLE
        self._ids.opened[node_id] += 1
        if flags & os.O_ACCMODE == os.O_RDWR:
            handle = _MAPPABLE_HANDLE
            self._ids.mappable[node_id] += 1
        return protocol.OPEN_OUT.pack(handle, protocol.OPEN_KEEP_CACHE)
