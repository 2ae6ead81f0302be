"""The names and attributes of the tree. They exist only in memory, so the daemon needs no right to change owners."""

from __future__ import annotations

import stat
import time
from collections.abc import Iterator, Mapping
from typing import NamedTuple


class RefusedError(Exception):
    """An error for the caller of a file operation. An OSError, in contrast, is a failure of the layer itself."""

    def __init__(self, code: int) -> None:
        self.code = code


class Attributes(NamedTuple):
    """What `chmod`, `chown` and `setxattr` change. It is replaced as a whole, so that a change is easy to undo."""

    mode: int
    uid: int
    gid: int
    extended: Mapping[bytes, bytes] = {}


class Inode:
    """Anything that can have a name. Sockets, FIFOs and devices need nothing more than this."""

    def __init__(self, number: int, attributes: Attributes, device: int = 0) -> None:
        self.number = number
        self.attributes = attributes
        self.device = device
        self.size = 0
        self.accessed_ns = self.modified_ns = self.changed_ns = time.time_ns()
        self.name_count = 0
        self.last_name: tuple[Directory, bytes] | None = None
        self.hold_count = 0
        """How many reasons there are to keep it without a name: the kernel knows it, or its removal can be undone."""
        self.changed_in = self.layout_changed_in = 0
        """The journal's transactions that `fsync` and `fdatasync` wait for: ext4's i_sync_tid and i_datasync_tid."""

    def find_path(self) -> bytes:
        """Return the path that it was given last, even if it has lost that. Empty for the root."""
        return b"" if self.last_name is None else self.last_name[0].build_path(self.last_name[1])

    def count_links(self) -> int:
        """Return `st_nlink`."""
        return self.name_count


class SymbolicLink(Inode):
    """A symbolic link, whose target never changes."""

    def __init__(self, number: int, attributes: Attributes, target: bytes) -> None:
        super().__init__(number, attributes)
        self.target = target
        self.size = len(target)


class Directory(Inode):
    """A directory. The root is its own parent."""

    def __init__(self, number: int, attributes: Attributes) -> None:
        super().__init__(number, attributes)
        self.entries: dict[bytes, Inode] = {}
        self.parent = self
        self.name = b""
        self._subdirectory_count = 0

    def count_links(self) -> int:
        """Return `st_nlink`, which includes `.` and the `..` of each subdirectory."""
        return 2 + self._subdirectory_count if self.name_count else 0

    def set_entry(self, name: bytes, inode: Inode | None) -> None:
        """Give the name to that inode, or with None remove it."""
        if (previous := self.entries.pop(name, None)) is not None:
            previous.name_count -= 1
            self._subdirectory_count -= isinstance(previous, Directory)
        if inode is not None:
            self.entries[name] = inode
            inode.name_count += 1
            inode.last_name = self, name
            if isinstance(inode, Directory):
                inode.parent = self
                inode.name = name
                self._subdirectory_count += 1
        self.modified_ns = self.changed_ns = time.time_ns()

    def build_path(self, name: bytes) -> bytes:
        """Return the path of an entry, relative to the root."""
        directory = self
        while directory.parent is not directory:
            name = directory.name + b"/" + name
            directory = directory.parent
        return name

    def walk(self) -> Iterator[tuple[bytes, Inode]]:
        """Return everything below this directory with its relative path, parents before their children."""
        pending = [(b"", self)]
        while pending:
            prefix, directory = pending.pop()
            for name, inode in directory.entries.items():
                yield prefix + name, inode
                if isinstance(inode, Directory):
                    pending.append((prefix + name + b"/", inode))


def inherit_group(directory: Directory, attributes: Attributes) -> Attributes:
    """Return the attributes of a new inode in that directory, which passes on its group if it is set-group-ID."""
    if not directory.attributes.mode & stat.S_ISGID:
        return attributes
    mode = attributes.mode | stat.S_ISGID if stat.S_ISDIR(attributes.mode) else attributes.mode
    return attributes._replace(mode=mode, gid=directory.attributes.gid)


def format_path(path: bytes) -> str:
    """Return a path as text that any JSON reader accepts, even if it is not UTF-8."""
    return path.decode(errors="backslashreplace")
