"""The ids by which the kernel refers to inodes, and how many references it has to each."""

from __future__ import annotations

import errno
import stat
from collections import Counter

from .disk import VolatileDisk
from .file import File
from .inodes import Attributes, Directory, Inode, RefusedError
from .protocol import ROOT_ID, pack_entry

_GENERATION_SHIFT = 40
HIDDEN_DIRECTORY = Directory((1 << _GENERATION_SHIFT) - 1, Attributes(stat.S_IFDIR | 0o111, 0, 0))
"""The directory of `page_cache`, which is not part of the tree. Its number is its id in every generation."""


class NodeIds:
    """An id consists of a generation and the inode's number. Requests with the id of a past generation get ESTALE."""

    def __init__(self, disk: VolatileDisk) -> None:
        self._disk = disk
        self._generation = 0
        self._inodes: dict[int, Inode] = {ROOT_ID: disk.root, HIDDEN_DIRECTORY.number: HIDDEN_DIRECTORY}
        self._lookups: Counter[int] = Counter()
        self.mappable: Counter[int] = Counter()
        """How often each file is open for both reading and writing, as a shared mapping needs in order to write."""
        self.opened: Counter[int] = Counter()
        """How often each file is open at all."""
        self.outdated: Counter[int] = Counter()
        """How often each file is still open from before a fault."""
        self.keeps_directories = False
        """Whether the ids of directories outlast a generation. Other containers may have mounted them."""

    def __contains__(self, node_id: int) -> bool:
        return node_id in self._inodes

    def get_inode(self, node_id: int) -> Inode:
        """Return the inode with that id."""
        if node_id not in self._inodes:
            raise RefusedError(errno.ESTALE)
        return self._inodes[node_id]

    def get_file(self, node_id: int) -> File:
        """Return the regular file with that id."""
        inode = self._inodes.get(node_id)
        if not isinstance(inode, File):
            raise RefusedError(errno.ESTALE)
        return inode

    def get_directory(self, node_id: int) -> Directory:
        """Return the directory with that id."""
        inode = self._inodes.get(node_id)
        if not isinstance(inode, Directory):
            raise RefusedError(errno.ESTALE)
        return inode

    def compute_id(self, inode: Inode) -> int:
        """Return the id of an inode other than the root."""
        if self._is_kept(inode):
            return inode.number
        return self._generation << _GENERATION_SHIFT | inode.number

    def introduce(self, inode: Inode) -> bytes:
        """Return the reply that gives the kernel one more reference to an inode."""
        node_id = self.compute_id(inode)
        if node_id not in self._inodes:
            self._inodes[node_id] = inode
            inode.hold_count += 1
        self._lookups[node_id] += 1
        return pack_entry(node_id, inode)

    def forget(self, node_id: int, lookups: int) -> None:
        """Note that the kernel has dropped that many references."""
        if node_id in self._lookups:
            self._lookups[node_id] -= lookups
            if self._lookups[node_id] <= 0:
                del self._lookups[node_id]
                self._disk.release(self._inodes.pop(node_id))

    def begin_generation(self) -> None:
        """Invalidate the ids, so that no page cached before a fault is read or written after it."""
        for node_id, lookups in list(self._lookups.items()):
            if not self._is_kept(self._inodes[node_id]):
                self.forget(node_id, lookups)
        self.mappable.clear()
        self.outdated |= self.opened
        self.opened.clear()
        self._generation += 1

    def list_lasting_directories(self) -> dict[int, Directory]:
        """Return the directories whose ids stay valid in the next generation."""
        kept = [node_id for node_id in self._lookups if self._is_kept(self._inodes[node_id])]
        return {node_id: self.get_directory(node_id) for node_id in (ROOT_ID, *kept)}

    def forget_lost_directories(self) -> None:
        """Invalidate the ids of the kept directories that a fault has taken out of the tree."""
        if not self.keeps_directories:
            return
        reachable = {inode for _, inode in self._disk.root.walk()}
        for node_id, lookups in list(self._lookups.items()):
            if self._inodes[node_id] not in reachable:
                self.forget(node_id, lookups)

    def _is_kept(self, inode: Inode) -> bool:
        return self.keeps_directories and isinstance(inode, Directory)
