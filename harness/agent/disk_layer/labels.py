"""Label the calls that change the disk, so that the same step of a program has the same label in every run.

A label has the operation, the path without the parts that vary, and the previous operation on the same file:
`rename version-#/currentEpoch.tmp -> currentEpoch (sync)`. The node's previous operation would tell more calls apart,
but it differs from run to run, because threads interleave.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from struct import Struct

from . import protocol
from .connection import Request
from .inodes import Directory, Inode
from .node_ids import NodeIds
from .protocol import Opcode

OPERATIONS: dict[int, str] = {
    Opcode.CREATE: "create",
    Opcode.MKDIR: "mkdir",
    Opcode.LINK: "link",
    Opcode.WRITE: "write",
    Opcode.FALLOCATE: "allocate",
    Opcode.SETATTR: "truncate",
    Opcode.FSYNC: "sync",
    Opcode.FSYNCDIR: "syncdir",
    Opcode.RENAME: "rename",
    Opcode.RENAME2: "rename",
    Opcode.UNLINK: "unlink",
    Opcode.RMDIR: "rmdir",
}

_BEFORE_NAMES: dict[int, Struct | None] = {
    Opcode.CREATE: protocol.CREATE_IN,
    Opcode.MKDIR: protocol.MKDIR_IN,
    Opcode.LINK: protocol.LINK_IN,
    Opcode.RENAME: protocol.RENAME_IN,
    Opcode.RENAME2: protocol.RENAME2_IN,
    Opcode.UNLINK: None,
    Opcode.RMDIR: None,
}
"""The requests that change a directory, each with the fields that precede its names."""

_MAX_TEMPLATE_LENGTH = 80


@lru_cache(maxsize=4096)
def make_template(path: bytes) -> str:
    """Return the path with `#` in place of each number or random word, which differ between generations of a file."""
    text = re.sub(rb"[^ -~]", b"?", path).decode()
    text = re.sub(r"(?<=tmp)[a-z0-9_]{8}\b", "#", text)  # a name from Python's tempfile, such as tmpk3x_9qzw
    text = re.sub(r"[A-Za-z0-9]+", lambda word: _mask(word[0]), text)
    return text[-_MAX_TEMPLATE_LENGTH:] or "."


def _mask(word: str) -> str:
    is_hexadecimal = re.fullmatch(r"[0-9a-f]{4,}|(?=.*[0-9])[0-9a-f]+", word)  # such as ffab or 3f, but not db
    has_both_cases = word not in (word.lower(), word.upper())
    is_camel_case = re.fullmatch(r"[A-Za-z][a-z]+([A-Z][a-z]{2,})*[0-9]*", word)  # such as currentEpoch2
    is_random = len(word) >= 6 and has_both_cases and not is_camel_case
    return "#" if is_hexadecimal or is_random else re.sub(r"[0-9]+", "#", word)


@dataclass(slots=True)
class _File:
    path: bytes
    previous: str = ""


class Labeller:
    """The labeller of calls, which follows the names of files and the last operation on each.

    Its methods need the daemon's lock.
    """

    def __init__(self, root: Directory, ids: NodeIds) -> None:
        self._root = root
        self._ids = ids
        self._files: dict[int, _File] = {}
        self._probes: set[str] = set()
        """The files that are removed as soon as they are created, to test a directory. Their calls have no label."""

    def forget_operations(self) -> None:
        """Forget all files, because the node's processes are gone, and a power failure may undo renames."""
        self._files.clear()

    def is_probe(self, point: str) -> bool:
        """Return whether the point is the creation of a probe, which was not yet known to be one at that time."""
        return point.removeprefix("after create ") in self._probes

    def label(self, opcode: int, request: Request) -> tuple[str, bytes] | None:
        """Return the label and the real path of a call that is about to be carried out. None if it has no label."""
        operation = OPERATIONS[opcode]
        if opcode in _BEFORE_NAMES:
            return self._label_name_change(operation, request, request.read_names(_BEFORE_NAMES[opcode]))
        file = self._find(self._ids.get_inode(request.node_id))
        previous = file.previous
        file.previous = operation
        template = make_template(file.path)
        self._probes.discard(template)
        return _format(operation, template, previous), file.path

    def note_creation(self, request: Request) -> None:
        """Learn the name of a file that has just been created, which spares a search for it."""
        directory = self._ids.get_directory(request.node_id)
        [name] = request.read_names(protocol.CREATE_IN)
        self._files[directory.entries[name].number] = _File(directory.build_path(name), "create")

    def _label_name_change(self, operation: str, request: Request, names: list[bytes]) -> tuple[str, bytes] | None:
        directory = self._ids.get_directory(request.node_id)
        path = directory.build_path(names[0])
        parent = self._find(directory)
        inode = directory.entries.get(names[0])
        template = make_template(path)
        name = make_template(names[-1])
        file = _File(path) if inode is None else self._find(inode)
        previous = file.previous
        file.previous = operation
        if operation == "unlink" and previous == "create" and parent.previous == f"create {name}":
            self._probes.add(template)
        if operation == "rename":
            target = self._ids.get_directory(request.unpack(protocol.RENAME_IN)[0])
            self._move(file, target.build_path(names[1]), isinstance(inode, Directory))
            template = f"{template} -> {name}"
            parent = self._find(target)
        elif operation in ("unlink", "rmdir") and inode is not None:
            del self._files[inode.number]
        parent.previous = f"{operation} {name}"  # or all syncs of a directory would have the same label
        return None if template in self._probes else (_format(operation, template, previous), path)

    def _move(self, file: _File, path: bytes, is_directory: bool) -> None:
        if is_directory:
            for other in self._files.values():
                if other.path.startswith(file.path + b"/"):
                    other.path = path + other.path.removeprefix(file.path)
        file.path = path

    def _find(self, inode: Inode) -> _File:
        if inode.number not in self._files:
            for path, other in ((b"", self._root), *self._root.walk(), (b"(deleted)", inode)):
                self._files.setdefault(other.number, _File(path))
        return self._files[inode.number]


def _format(operation: str, template: str, previous: str) -> str:
    return f"{operation} {template} ({previous})" if previous else f"{operation} {template}"
