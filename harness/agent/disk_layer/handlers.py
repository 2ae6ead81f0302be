"""Which handler answers which request of the kernel."""

from __future__ import annotations

from .attribute_handlers import AttributeHandlers
from .fault_state import Faults
from .file_handlers import FileHandlers
from .fuse_connection import Connection, Handler
from .name_handlers import NameHandlers
from .node_ids import NodeIds
from .protocol import Opcode
from .sync_handler import SyncHandler
from .volatile_disk import VolatileDisk


def build_handlers(
    disk: VolatileDisk, ids: NodeIds, faults: Faults, connection: Connection, syncs: SyncHandler
) -> dict[int, Handler]:
    """Return the handler for each opcode."""
    names, attributes = NameHandlers(disk, ids, faults), AttributeHandlers(disk, ids, faults)
    files = FileHandlers(disk, ids, faults, connection, names)
    return {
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
