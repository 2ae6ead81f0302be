"""Answer the kernel's requests that read and change attributes, including the extended ones."""

from __future__ import annotations

import errno
import os
import stat
import time

from . import protocol
from .fault_state import Faults
from .fuse_connection import Request
from .inodes import Attributes, Inode, RefusedError
from .node_ids import NodeIds
from .volatile_disk import VolatileDisk

_NAMESPACES = (b"user.", b"trusted.", b"security.")  # not `system.`: nothing would enforce an access control list
_MAX_EXTENDED_SIZE = 1 << 16  # of all names and values of an inode; ext4 has room for less


def drop_privileges(attributes: Attributes) -> Attributes:
    """Return the attributes without the set-ID bits that a change of a file's content or owner removes."""
    bits = stat.S_ISUID | stat.S_ISGID if attributes.mode & stat.S_IXGRP else stat.S_ISUID
    return attributes._replace(mode=attributes.mode & ~bits)


class AttributeHandlers:
    """Each public method is a `Handler`."""

    def __init__(self, disk: VolatileDisk, ids: NodeIds, faults: Faults) -> None:
        self._disk, self._ids, self._faults = disk, ids, faults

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
        attributes = drop_privileges(inode.attributes) if valid & protocol.SET_KILL_SUIDGID else inode.attributes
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
        inode, [name] = self._ids.get_inode(request.node_id), request.read_names(protocol.GETXATTR_IN)
        _require_existing(inode, name)
        return _fit(inode.attributes.extended[name], *request.unpack(protocol.GETXATTR_IN))

    def list_extended(self, request: Request) -> bytes:
        """Handle LISTXATTR."""
        names = self._ids.get_inode(request.node_id).attributes.extended
        return _fit(b"".join(name + b"\0" for name in names), *request.unpack(protocol.GETXATTR_IN))

    def set_extended(self, request: Request) -> bytes:
        """Handle SETXATTR."""
        inode, (size, flags) = self._ids.get_inode(request.node_id), request.unpack(protocol.SETXATTR_IN)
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
        inode, [name] = self._ids.get_inode(request.node_id), request.read_names()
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
