"""Answer the kernel's requests on names, attributes and regular files."""

from __future__ import annotations

import errno
import itertools
import os
import stat
import time

from . import protocol
from .connection import Connection, Handler, Request
from .disk import MAX_NAME_SIZE, VolatileDisk
from .faults import Faults
from .file import MAX_FILE_SIZE
from .inodes import Attributes, Directory, Inode, RefusedError, SymbolicLink, inherit_group
from .node_ids import NodeIds
from .page_cache import PageCache
from .protocol import READ_IN, SIZE_OUT, WRITE_CACHE, WRITE_IN, WRITE_KILL_SUIDGID, Opcode
from .sync import SyncHandler

_SYMBOLIC_LINK_MODE = stat.S_IFLNK | 0o777

_NAMESPACES = (b"user.", b"trusted.", b"security.")  # not `system.`: nothing would enforce an access control list
_MAX_EXTENDED_SIZE = 1 << 16  # of all names and values of an inode; ext4 has room for less

_PLAIN_HANDLE = 0
_MAPPABLE_HANDLE = 1
_CLEARING_MODES = protocol.FALLOCATE_PUNCH_HOLE | protocol.FALLOCATE_ZERO_RANGE


def build_handlers(
    disk: VolatileDisk, ids: NodeIds, faults: Faults, connection: Connection, syncs: SyncHandler, cache: PageCache
) -> dict[int, Handler]:
    """Return the handler for each opcode."""
    names = NameHandlers(disk, ids, faults)
    attributes = AttributeHandlers(disk, ids, faults)
    files = FileHandlers(disk, ids, faults, connection, names, cache)
    handlers: dict[int, Handler] = {
        Opcode.LOOKUP: names.look_up,
        Opcode.FORGET: names.forget,
        Opcode.BATCH_FORGET: names.forget_batch,
        Opcode.MKNOD: names.make_node,
        Opcode.MKDIR: names.make_directory,
        Opcode.SYMLINK: names.make_symbolic_link,
        Opcode.READLINK: names.read_link,
        Opcode.LINK: names.link,
        Opcode.UNLINK: names.unlink,
        Opcode.RMDIR: names.unlink,
        Opcode.RENAME: names.rename,
        Opcode.RENAME2: names.rename_with_flags,
        Opcode.OPENDIR: names.open_directory,
        Opcode.READDIR: names.read_directory,
        Opcode.RELEASEDIR: names.release_directory,
        Opcode.GETATTR: attributes.get_attributes,
        Opcode.SETATTR: attributes.set_attributes,
        Opcode.GETXATTR: attributes.get_extended,
        Opcode.LISTXATTR: attributes.list_extended,
        Opcode.SETXATTR: attributes.set_extended,
        Opcode.REMOVEXATTR: attributes.remove_extended,
        Opcode.OPEN: files.open,
        Opcode.CREATE: files.create,
        Opcode.TMPFILE: files.create_temporary,
        Opcode.RELEASE: files.release,
        Opcode.READ: files.read,
        Opcode.WRITE: files.write,
        Opcode.FALLOCATE: files.allocate,
        Opcode.STATFS: files.report_space,
        Opcode.FSYNC: syncs.sync,
        Opcode.FSYNCDIR: syncs.sync,
    }
    return handlers


class NameHandlers:
    """The handlers of requests on names. Each public method that takes only a request is a `Handler`."""

    def __init__(self, disk: VolatileDisk, ids: NodeIds, faults: Faults) -> None:
        self._disk = disk
        self._ids = ids
        self._faults = faults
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
        if self._faults.is_full:
            self._disk.operations.add_failure("create", directory.build_path(name or b""), errno.ENOSPC)
        self._faults.require_space()
        attributes = inherit_group(directory, Attributes(mode, request.uid, request.gid))
        inode = self._disk.create_inode(attributes, target=target, device=device)
        if name is not None:
            self._disk.link(directory, name, inode)
            self._faults.count_write()
        return inode

    def make_node(self, request: Request) -> bytes:
        """Handle MKNOD."""
        mode, device = request.unpack(protocol.MKNOD_IN)
        [name] = request.read_names(protocol.MKNOD_IN)
        return self._ids.introduce(self.create_inode(request, name, mode, device=device))

    def make_directory(self, request: Request) -> bytes:
        """Handle MKDIR."""
        [mode] = request.unpack(protocol.MKDIR_IN)
        [name] = request.read_names(protocol.MKDIR_IN)
        return self._ids.introduce(self.create_inode(request, name, stat.S_IFDIR | mode))

    def make_symbolic_link(self, request: Request) -> bytes:
        """Handle SYMLINK."""
        name, target = request.read_names()
        return self._ids.introduce(self.create_inode(request, name, _SYMBOLIC_LINK_MODE, target=target))

    def read_link(self, request: Request) -> bytes:
        """Handle READLINK."""
        inode = self._ids.get_inode(request.node_id)
        if not isinstance(inode, SymbolicLink):
            raise RefusedError(errno.EINVAL)
        return inode.target

    def link(self, request: Request) -> bytes:
        """Handle LINK."""
        directory = self._ids.get_directory(request.node_id)
        [name] = request.read_names(protocol.LINK_IN)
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
        [target_id] = request.unpack(protocol.RENAME_IN)
        old, new = request.read_names(protocol.RENAME_IN)
        return self._move(request.node_id, old, target_id, new, exchange=False)

    def rename_with_flags(self, request: Request) -> bytes:
        """Handle RENAME2. The kernel itself enforces RENAME_NOREPLACE."""
        target_id, flags = request.unpack(protocol.RENAME2_IN)
        old, new = request.read_names(protocol.RENAME2_IN)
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
        listing = self._listings[handle]
        body = bytearray()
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
        source = self._ids.get_directory(source_id)
        target = self._ids.get_directory(target_id)
        self._disk.rename(source, old, target, new, exchange=exchange)
        self._faults.count_write()
        return b""


def _require_unused(directory: Directory, name: bytes) -> None:
    if name in directory.entries:
        raise RefusedError(errno.EEXIST)


def _drop_privileges(attributes: Attributes) -> Attributes:
    """Return the attributes without the set-ID bits that a change of a file's content or owner removes."""
    bits = stat.S_ISUID | stat.S_ISGID if attributes.mode & stat.S_IXGRP else stat.S_ISUID
    return attributes._replace(mode=attributes.mode & ~bits)


class AttributeHandlers:
    """The handlers of requests on attributes. Each public method is a `Handler`."""

    def __init__(self, disk: VolatileDisk, ids: NodeIds, faults: Faults) -> None:
        self._disk = disk
        self._ids = ids
        self._faults = faults

    def get_attributes(self, request: Request) -> bytes:
        """Handle GETATTR."""
        return protocol.pack_status(self._ids.get_inode(request.node_id))

    def set_attributes(self, request: Request) -> bytes:
        """Handle SETATTR: `truncate`, `chmod`, `chown` and `utimensat`."""
        inode = self._ids.get_inode(request.node_id)
        valid, size, atime_s, mtime_s, atime_ns, mtime_ns, mode, uid, gid = request.unpack(protocol.SETATTR_IN)
        if valid & protocol.SET_SIZE:
            self._disk.resize(self._ids.get_file(request.node_id), size)
            self._faults.count_write()
        attributes = _drop_privileges(inode.attributes) if valid & protocol.SET_KILL_SUIDGID else inode.attributes
        if valid & protocol.SET_MODE:
            attributes = attributes._replace(mode=stat.S_IFMT(attributes.mode) | stat.S_IMODE(mode))
        if valid & protocol.SET_UID:
            attributes = attributes._replace(uid=uid)
        if valid & protocol.SET_GID:
            attributes = attributes._replace(gid=gid)
        self._disk.set_attributes(inode, attributes)
        if valid & protocol.SET_ATIME:
            inode.accessed_ns = atime_s * protocol.NS_PER_S + atime_ns
        if valid & protocol.SET_MTIME:
            is_now = valid & protocol.SET_MTIME_NOW  # the kernel's coarse clock could be behind the last write's
            inode.modified_ns = time.time_ns() if is_now else mtime_s * protocol.NS_PER_S + mtime_ns
        return protocol.pack_status(inode)

    def get_extended(self, request: Request) -> bytes:
        """Handle GETXATTR."""
        inode = self._ids.get_inode(request.node_id)
        [name] = request.read_names(protocol.GETXATTR_IN)
        _require_existing(inode, name)
        return _fit(inode.attributes.extended[name], *request.unpack(protocol.GETXATTR_IN))

    def list_extended(self, request: Request) -> bytes:
        """Handle LISTXATTR."""
        names = self._ids.get_inode(request.node_id).attributes.extended
        return _fit(b"".join(name + b"\0" for name in names), *request.unpack(protocol.GETXATTR_IN))

    def set_extended(self, request: Request) -> bytes:
        """Handle SETXATTR."""
        inode = self._ids.get_inode(request.node_id)
        size, flags = request.unpack(protocol.SETXATTR_IN)
        name, _, value = request.read_rest(protocol.SETXATTR_IN).partition(b"\0")
        _require_supported(name)
        if flags & os.XATTR_REPLACE:
            _require_existing(inode, name)
        if flags & os.XATTR_CREATE and name in inode.attributes.extended:
            raise RefusedError(errno.EEXIST)
        extended = {**inode.attributes.extended, name: value[:size]}
        if sum(map(len, (*extended, *extended.values()))) > _MAX_EXTENDED_SIZE:
            raise RefusedError(errno.ENOSPC)
        self._disk.set_attributes(inode, inode.attributes._replace(extended=extended))
        return b""

    def remove_extended(self, request: Request) -> bytes:
        """Handle REMOVEXATTR."""
        inode = self._ids.get_inode(request.node_id)
        [name] = request.read_names()
        _require_existing(inode, name)
        extended = {other: value for other, value in inode.attributes.extended.items() if other != name}
        self._disk.set_attributes(inode, inode.attributes._replace(extended=extended))
        return b""


def _require_supported(name: bytes) -> None:
    if not name.startswith(_NAMESPACES):
        raise RefusedError(errno.EOPNOTSUPP)


def _require_existing(inode: Inode, name: bytes) -> None:
    _require_supported(name)
    if name not in inode.attributes.extended:
        raise RefusedError(errno.ENODATA)


def _fit(value: bytes, room: int) -> bytes:
    """Return the reply for a caller with a buffer of that size. One without a buffer asks for the size."""
    if room == 0:
        return protocol.SIZE_OUT.pack(len(value))
    if len(value) > room:
        raise RefusedError(errno.ERANGE)
    return value


class FileHandlers:
    """The handlers of requests on regular files. Each public method is a `Handler`."""

    def __init__(
        self,
        disk: VolatileDisk,
        ids: NodeIds,
        faults: Faults,
        connection: Connection,
        names: NameHandlers,
        cache: PageCache,
    ) -> None:
        self._disk = disk
        self._ids = ids
        self._faults = faults
        self._connection = connection
        self._names = names
        self._cache = cache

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
        counters = [self._ids.opened, self._ids.outdated]
        if handle == _MAPPABLE_HANDLE:
            counters.append(self._ids.mappable)
        for counts in counters:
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
        lacks_space = self._faults.is_full and file.needs_space(offset, offset + size)
        if (lacks_space or self._faults.write_error) and not is_mapped:
            # The kernel has already copied the data into its cache, and newer versions leave it there after an error.
            self._cache.evict_soon(request.node_id)
            self._disk.operations.add_failure(
                "write", file.find_path(), errno.ENOSPC if self._faults.is_full else errno.EIO
            )
            self._faults.require_space()
            raise RefusedError(self._faults.fail())
        self._disk.write(file, offset, request.body[WRITE_IN.size : WRITE_IN.size + size], is_mapped)
        self._faults.count_write()
        if open_flags & os.O_DIRECT:
            self._disk.send_to_drive(file)
        if write_flags & WRITE_KILL_SUIDGID and (plain := _drop_privileges(file.attributes)) != file.attributes:
            self._disk.set_attributes(file, plain)
            self._connection.invalidate_attributes(request.node_id)
        return SIZE_OUT.pack(size)

    def allocate(self, request: Request) -> bytes:
        """Handle FALLOCATE."""
        file = self._ids.get_file(request.node_id)
        start, size, mode = request.unpack(protocol.FALLOCATE_IN)
        end = start + size
        reserves = not mode & protocol.FALLOCATE_PUNCH_HOLE
        if mode & ~(protocol.FALLOCATE_KEEP_SIZE | _CLEARING_MODES):
            raise RefusedError(errno.EOPNOTSUPP)
        if end > MAX_FILE_SIZE:
            raise RefusedError(errno.EFBIG)
        if reserves and self._faults.is_full and file.needs_space(start, end):
            self._disk.operations.add_failure("allocate", file.find_path(), errno.ENOSPC)
            self._faults.require_space()
        if mode & _CLEARING_MODES:
            self._disk.punch_hole(file, start, end)
        if reserves:
            self._disk.reserve(file, start, end)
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
