"""Answer the kernel's requests that look up, list, create and remove names."""

from __future__ import annotations

import errno
import itertools
import stat

from . import protocol
from .fault_state import Faults
from .fuse_connection import Request
from .inodes import Attributes, Directory, Inode, RefusedError, SymbolicLink, inherit_group
from .node_ids import NodeIds
from .volatile_disk import MAX_NAME_SIZE, VolatileDisk

_SYMBOLIC_LINK_MODE = stat.S_IFLNK | 0o777


class NameHandlers:
    """Each public method that takes only a request is a `Handler`."""

    def __init__(self, disk: VolatileDisk, ids: NodeIds, faults: Faults) -> None:
        self._disk, self._ids, self._faults = disk, ids, faults
        self._handles = itertools.count(1)
        self._listings: dict[int, list[tuple[bytes, Inode]]] = {}
        """For each open directory, its entries when it was last read from the start, so that offsets stay valid."""

    def look_up(self, request: Request) -> bytes:
        """Handle LOOKUP, which also precedes every use of a new name."""
        [name] = request.read_names()
        if (inode := self._ids.get_directory(request.node_id).entries.get(name)) is None:
            raise RefusedError(errno.ENAMETOOLONG if len(name) > MAX_NAME_SIZE else errno.ENOENT)
        return self._ids.introduce(inode)

    def forget(self, request: Request) -> None:
        """Handle FORGET."""
        self._ids.forget(request.node_id, *request.unpack(protocol.FORGET_IN))

    def forget_batch(self, request: Request) -> None:
        """Handle BATCH_FORGET."""
        for node_id, lookups in protocol.FORGET_ONE.iter_unpack(request.read_rest(protocol.BATCH_FORGET_IN)):
            self._ids.forget(node_id, lookups)

    def create_inode(
        self, request: Request, name: bytes | None, mode: int, *, target: bytes = b"", device: int = 0
    ) -> Inode:
        """Return a new inode of the caller in the request's directory. Without a name it is a temporary file."""
        directory = self._ids.get_directory(request.node_id)
        if name is not None:
            _require_unused(directory, name)
        self._faults.require_space()
        attributes = inherit_group(directory, Attributes(mode, request.uid, request.gid))
        inode = self._disk.create_inode(attributes, target=target, device=device)
        if name is not None:
            self._disk.link(directory, name, inode)
            self._faults.count_write()
        return inode

    def make_node(self, request: Request) -> bytes:
        """Handle MKNOD."""
        (mode, device), [name] = request.unpack(protocol.MKNOD_IN), request.read_names(protocol.MKNOD_IN)
        return self._ids.introduce(self.create_inode(request, name, mode, device=device))

    def make_directory(self, request: Request) -> bytes:
        """Handle MKDIR."""
        [mode], [name] = request.unpack(protocol.MKDIR_IN), request.read_names(protocol.MKDIR_IN)
        return self._ids.introduce(self.create_inode(request, name, stat.S_IFDIR | mode))

    def make_symbolic_link(self, request: Request) -> bytes:
        """Handle SYMLINK."""
        name, target = request.read_names()
        return self._ids.introduce(self.create_inode(request, name, _SYMBOLIC_LINK_MODE, target=target))

    def read_link(self, request: Request) -> bytes:
        """Handle READLINK."""
        if not isinstance(inode := self._ids.get_inode(request.node_id), SymbolicLink):
            raise RefusedError(errno.EINVAL)
        return inode.target

    def link(self, request: Request) -> bytes:
        """Handle LINK."""
        directory, [name] = self._ids.get_directory(request.node_id), request.read_names(protocol.LINK_IN)
        inode = self._ids.get_inode(*request.unpack(protocol.LINK_IN))
        _require_unused(directory, name)
        self._disk.link(directory, name, inode)
        self._faults.count_write()
        return self._ids.introduce(inode)

    def unlink(self, request: Request) -> bytes:
        """Handle UNLINK and RMDIR."""
        self._disk.unlink(self._ids.get_directory(request.node_id), *request.read_names())
        self._faults.count_write()
        return b""

    def rename(self, request: Request) -> bytes:
        """Handle RENAME."""
        [target_id], (old, new) = request.unpack(protocol.RENAME_IN), request.read_names(protocol.RENAME_IN)
        return self._move(request.node_id, old, target_id, new, exchange=False)

    def rename_with_flags(self, request: Request) -> bytes:
        """Handle RENAME2. The kernel itself enforces RENAME_NOREPLACE."""
        (target_id, flags), (old, new) = request.unpack(protocol.RENAME2_IN), request.read_names(protocol.RENAME2_IN)
        if flags & ~(protocol.RENAME_NOREPLACE | protocol.RENAME_EXCHANGE):
            raise RefusedError(errno.EINVAL)
        return self._move(request.node_id, old, target_id, new, exchange=bool(flags & protocol.RENAME_EXCHANGE))

    def open_directory(self, request: Request) -> bytes:
        """Handle OPENDIR."""
        self._ids.get_directory(request.node_id)  # on ESTALE, the kernel looks the path up again
        return protocol.OPEN_OUT.pack(next(self._handles), 0)

    def read_directory(self, request: Request) -> bytes:
        """Handle READDIR."""
        directory = self._ids.get_directory(request.node_id)
        handle, offset, size = request.unpack(protocol.READ_IN)
        if offset == 0 or handle not in self._listings:
            self._listings[handle] = [(b".", directory), (b"..", directory.parent), *directory.entries.items()]
        listing, body = self._listings[handle], bytearray()
        for index in range(offset, len(listing)):
            entry = protocol.pack_directory_entry(*listing[index], next_offset=index + 1)
            if len(body) + len(entry) > size:
                break
            body += entry
        return bytes(body)

    def release_directory(self, request: Request) -> bytes:
        """Handle RELEASEDIR."""
        [handle] = request.unpack(protocol.RELEASE_IN)
        self._listings.pop(handle, None)
        return b""

    def _move(self, source_id: int, old: bytes, target_id: int, new: bytes, *, exchange: bool) -> bytes:
        source, target = self._ids.get_directory(source_id), self._ids.get_directory(target_id)
        self._disk.rename(source, old, target, new, exchange=exchange)
        self._faults.count_write()
        return b""


def _require_unused(directory: Directory, name: bytes) -> None:
    if name in directory.entries:
        raise RefusedError(errno.EEXIST)
