"""The messages of FUSE 7.33, from <linux/fuse.h>. Their layout is the same on all architectures.

Each struct names only the fields that the layer uses, and skips the other fields as padding.
"""

from __future__ import annotations

import stat
from enum import IntEnum
from struct import Struct

from .inodes import Inode

MAJOR_VERSION = 7
MINOR_VERSION = 33
ROOT_ID = 1
MAX_WRITE_SIZE = 1 << 20
CACHE_S = 24 * 3600
"""How long the kernel may cache names and attributes. Every change passes through it, or is announced to it."""


class Opcode(IntEnum):
    """The requests that are handled after INIT. Any other request gets ENOSYS, and the kernel then stops using it."""

    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    SYMLINK = 6
    MKNOD = 8
    MKDIR = 9
    UNLINK = 10
    RMDIR = 11
    RENAME = 12
    LINK = 13
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    SETXATTR = 21
    GETXATTR = 22
    LISTXATTR = 23
    REMOVEXATTR = 24
    OPENDIR = 27
    READDIR = 28
    RELEASEDIR = 29
    FSYNCDIR = 30
    CREATE = 35
    BATCH_FORGET = 42
    FALLOCATE = 43
    RENAME2 = 45
    TMPFILE = 51


NOTIFY_INVAL_INODE = 2
NOTIFY_INVAL_ENTRY = 3

INIT_BIG_WRITES = 1 << 5
INIT_MAX_PAGES = 1 << 22
INIT_CACHE_SYMLINKS = 1 << 23
INIT_EXPLICIT_INVAL_DATA = 1 << 25
INIT_HANDLE_KILLPRIV_V2 = 1 << 28
SET_MODE, SET_UID, SET_GID, SET_SIZE, SET_ATIME, SET_MTIME = (1 << bit for bit in range(6))
SET_MTIME_NOW = 1 << 8
SET_KILL_SUIDGID = 1 << 11
FSYNC_DATA_ONLY = 1 << 0
OPEN_KEEP_CACHE = 1 << 1
OPEN_NO_FLUSH = 1 << 5
WRITE_CACHE = 1 << 0
WRITE_KILL_SUIDGID = 1 << 2
RENAME_NOREPLACE = 1 << 0
RENAME_EXCHANGE = 1 << 1
FALLOCATE_KEEP_SIZE = 0x1
FALLOCATE_PUNCH_HOLE = 0x2
FALLOCATE_ZERO_RANGE = 0x10

IN_HEADER = Struct("=IIQQIII4x")  # length, opcode, unique, node id, uid, gid, pid
INIT_IN = Struct("=8xII")  # readahead size, flags
FORGET_IN = Struct("=Q")  # lookups
BATCH_FORGET_IN = Struct("=8x")  # followed by FORGET_ONE
FORGET_ONE = Struct("=QQ")  # node id, lookups
SETATTR_IN = Struct("=I12xQ8xqq8xII4xI4xII4x")  # valid, size, atime, mtime, their nanoseconds, mode, uid, gid
MKNOD_IN = Struct("=II8x")  # mode, device
MKDIR_IN = Struct("=I4x")  # mode
CREATE_IN = Struct("=II8x")  # flags of open, mode
RENAME_IN = Struct("=Q")  # node id of the new directory
RENAME2_IN = Struct("=QI4x")  # the same, flags
LINK_IN = Struct("=Q")  # node id of the file
OPEN_IN = Struct("=I4x")  # flags of open
RELEASE_IN = Struct("=Q16x")  # handle
FSYNC_IN = Struct("=8xI4x")  # flags
READ_IN = Struct("=QQI20x")  # handle, offset, size
WRITE_IN = Struct("=8xQII8xI4x")  # offset, size, flags of the write, flags of open
FALLOCATE_IN = Struct("=8xQQI4x")  # offset, size, mode
SETXATTR_IN = Struct("=II")  # size, flags
GETXATTR_IN = Struct("=I4x")  # size

OUT_HEADER = Struct("=IiQ")  # length, negative errno or the code of a notification, unique
INIT_OUT = Struct("=IIII4xIIH34x")  # major, minor, readahead size, flags, write size, time granularity, pages
OPEN_OUT = Struct("=QI4x")  # handle, flags
SIZE_OUT = Struct("=I4x")
STATFS_OUT = Struct("=QQQQQIII28x")  # blocks, free, available, inodes, free, block size, name size, fragment size
INVAL_INODE_OUT = Struct("=Qqq")  # node id, offset, size
INVAL_ENTRY_OUT = Struct("=QI4x")  # node id of the directory, size of the name
_ENTRY_OUT = Struct("=Q8xQQ8x")  # node id, validity of the name and of the attributes; followed by _ATTR
_ATTR_OUT = Struct("=Q8x")  # validity; followed by _ATTR
_ATTR = Struct("=QQQqqqIIIIIIIII4x")  # see `_pack_attributes`
_DIRENT = Struct("=QQII")  # inode number, offset of the next entry, size of the name, type
_DIRENT_ALIGNMENT = 8
_DIRENT_TYPE_SHIFT = 12

NS_PER_S = 10**9
_SECTOR_SIZE = 512
_BLOCK_SIZE = 4096


def pack_entry(node_id: int, inode: Inode) -> bytes:
    """Return a `fuse_entry_out`."""
    return _ENTRY_OUT.pack(node_id, CACHE_S, CACHE_S) + _pack_attributes(inode)


def pack_status(inode: Inode) -> bytes:
    """Return a `fuse_attr_out`."""
    return _ATTR_OUT.pack(CACHE_S) + _pack_attributes(inode)


def pack_directory_entry(name: bytes, inode: Inode, next_offset: int) -> bytes:
    """Return a `fuse_dirent`."""
    kind = stat.S_IFMT(inode.attributes.mode) >> _DIRENT_TYPE_SHIFT
    return _DIRENT.pack(inode.number, next_offset, len(name), kind) + name + bytes(-len(name) % _DIRENT_ALIGNMENT)


def _pack_attributes(inode: Inode) -> bytes:
    mode, uid, gid, _ = inode.attributes
    accessed_s, accessed_ns = divmod(inode.accessed_ns, NS_PER_S)
    modified_s, modified_ns = divmod(inode.modified_ns, NS_PER_S)
    changed_s, changed_ns = divmod(inode.changed_ns, NS_PER_S)
    return _ATTR.pack(
        *(inode.number, inode.size, (inode.size + _SECTOR_SIZE - 1) // _SECTOR_SIZE),
        *(accessed_s, modified_s, changed_s, accessed_ns, modified_ns, changed_ns),
        *(mode, inode.count_links(), uid, gid, inode.device, _BLOCK_SIZE),
    )
