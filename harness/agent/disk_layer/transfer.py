"""Take over the content of the directory that the layer covers, and give the tree back to it. Raises OSError."""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from ..crash_data import Entry, read_extended_attributes
from .backing_store import STORE_NAME, BackingStore, find_extents
from .disk import VolatileDisk
from .file import File
from .inodes import Attributes, Directory, Inode, SymbolicLink

_COPY_SIZE = 1 << 20


def load_disk(path: Path) -> VolatileDisk:
    """Return a disk on which a copy of the directory's content is durable. The originals stay as they are."""
    store = BackingStore(os.open(path, os.O_RDONLY | os.O_DIRECTORY))
    try:
        disk = VolatileDisk(store, _read_attributes(bytes(path.resolve())))
        _load_tree(disk, bytes(path))
    except OSError:
        store.destroy()
        raise
    return disk


def export_disk(disk: VolatileDisk) -> None:
    """Replace the content of the covered directory by the newest tree. The disk cannot be used afterwards."""
    covered = disk.store.covered
    for name in set(os.listdir(covered)) - {STORE_NAME}:
        if stat.S_ISDIR(os.lstat(name, dir_fd=covered).st_mode):
            shutil.rmtree(name, dir_fd=covered)
        else:
            os.unlink(name, dir_fd=covered)
    paths: dict[Inode, bytes] = {disk.root: b"."}
    for path, inode in disk.root.walk():
        if inode in paths:
            os.link(paths[inode], path, src_dir_fd=covered, dst_dir_fd=covered, follow_symlinks=False)
        else:
            _export_inode(disk.store, inode, path)
            paths[inode] = path
    disk.store.destroy()
    for inode, path in reversed(paths.items()):  # a directory's mode may forbid changes to its children
        _export_attributes(inode, b"/proc/self/fd/%d/%b" % (covered, path))


def list_entries(disk: VolatileDisk) -> Iterator[Entry]:
    """Yield the newest tree for an archive. Reading the mount would be slow, and count as the node's reads."""
    for path, inode in ((b"", disk.root), *disk.root.walk()):
        extended = tuple(inode.attributes.extended.items())
        entry = Entry(path, inode.attributes.mode, inode.modified_ns, extended=extended, inode=inode.number)
        if isinstance(inode, File):
            yield entry._replace(content=disk.store.find_descriptor(inode.number))
        elif isinstance(inode, SymbolicLink):
            yield entry._replace(content=inode.target)
        elif isinstance(inode, Directory):
            yield entry


def _load_tree(disk: VolatileDisk, root: bytes) -> None:
    loaded: dict[tuple[int, int], tuple[Inode, os.stat_result]] = {}
    pending = [(disk.root, root)]
    while pending:
        directory, parent = pending.pop()
        for name in sorted(os.listdir(parent)):
            if directory is disk.root and name == STORE_NAME.encode():
                continue
            path = os.path.join(parent, name)
            status = os.lstat(path)
            if (identity := (status.st_dev, status.st_ino)) not in loaded:
                loaded[identity] = _load_inode(disk, path, status), status
            inode, _ = loaded[identity]
            directory.set_entry(name, inode)
            if isinstance(inode, Directory):
                pending.append((inode, path))
    for inode, status in loaded.values():
        inode.accessed_ns = status.st_atime_ns
        inode.modified_ns = status.st_mtime_ns


def _load_inode(disk: VolatileDisk, path: bytes, status: os.stat_result) -> Inode:
    target = os.readlink(path) if stat.S_ISLNK(status.st_mode) else b""
    inode = disk.create_inode(_read_attributes(path), target=target, device=status.st_rdev)
    if isinstance(inode, File):
        with open(path, "rb") as original:
            for start, end in find_extents(original.fileno(), 0, status.st_size):
                for offset in range(start, end, _COPY_SIZE):
                    data = os.pread(original.fileno(), min(_COPY_SIZE, end - offset), offset)
                    disk.store.write(inode.number, offset, data)
        disk.store.resize(inode.number, status.st_size)
        inode.size = status.st_size
    return inode


def _read_attributes(path: bytes) -> Attributes:
    status = os.lstat(path)
    return Attributes(status.st_mode, status.st_uid, status.st_gid, read_extended_attributes(path))


def _export_inode(store: BackingStore, inode: Inode, path: bytes) -> None:
    if isinstance(inode, File):
        store.move_out(inode.number, path)
    elif isinstance(inode, Directory):
        os.mkdir(path, 0o700, dir_fd=store.covered)
    elif isinstance(inode, SymbolicLink):
        os.symlink(inode.target, path, dir_fd=store.covered)
    else:
        os.mknod(path, inode.attributes.mode, inode.device, dir_fd=store.covered)


def _export_attributes(inode: Inode, path: bytes) -> None:
    """Set what this process has the right to set. The owner comes last, because that may take the rights away."""
    attributes = inode.attributes
    for name, value in attributes.extended.items():
        with suppress(OSError):
            os.setxattr(path, name, value, follow_symlinks=False)
    with suppress(OSError):
        os.utime(path, ns=(inode.accessed_ns, inode.modified_ns), follow_symlinks=False)
    if not isinstance(inode, SymbolicLink):
        with suppress(OSError):
            os.chmod(path, stat.S_IMODE(attributes.mode))
    with suppress(OSError):
        os.chown(path, attributes.uid, attributes.gid, follow_symlinks=False)
