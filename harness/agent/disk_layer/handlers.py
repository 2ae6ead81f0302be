"""Which handler answers which request of the kernel, and which features of FUSE the layer asks for.

Locks are left to the kernel. So is the page cache, but without FUSE_WRITEBACK_CACHE: every `write` arrives at once, and
only stores into shared mappings wait in the kernel.
"""

from __future__ import annotations

import mmap

from . import protocol
from .attribute_handlers import AttributeHandlers
from .connection import Connection, Handler, Request
from .faults import Faults
from .file_handlers import FileHandlers
from .name_handlers import NameHandlers
from .node_ids import NodeIds
from .protocol import Opcode
from .sync_handler import SyncHandler
from .volatile_disk import VolatileDisk

# Without HANDLE_KILLPRIV_V2, the kernel would ask for the attribute `security.capability` before every write.
_FEATURES = (
    protocol.INIT_BIG_WRITES | protocol.INIT_MAX_PAGES | protocol.INIT_CACHE_SYMLINKS | protocol.INIT_HANDLE_KILLPRIV_V2
)
_TIME_GRANULARITY_NS = 1


def build_handlers(
    disk: VolatileDisk, ids: NodeIds, faults: Faults, connection: Connection, syncs: SyncHandler
) -> dict[int, Handler]:
    """Return the handler for each opcode."""
    names, attributes = NameHandlers(disk, ids, faults), AttributeHandlers(disk, ids, faults)
    files = FileHandlers(disk, ids, faults, connection, names)
    return {
        Opcode.INIT: _negotiate,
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


def _negotiate(request: Request) -> bytes:
    readahead_size, offered = request.unpack(protocol.INIT_IN)
    return protocol.INIT_OUT.pack(
        *(protocol.MAJOR_VERSION, protocol.MINOR_VERSION, readahead_size, offered & _FEATURES),
        *(protocol.MAX_WRITE_SIZE, _TIME_GRANULARITY_NS, protocol.MAX_WRITE_SIZE // mmap.PAGESIZE),
    )
