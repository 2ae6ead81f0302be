"""Read files that anybody may have written: records of runs, campaigns, artefacts, undo logs and catalogues.

A store is copied, downloaded from CI, or unpacked from a bug report, so a record is trusted no more than a request from
the network. It must be a regular file of bounded size and nesting, it is decoded into a declared type with bounded
values, and paths come from the directory that was scanned, never from a file's content.
"""

from __future__ import annotations

import os
import re
import stat
from pathlib import Path
from typing import Annotated, Final, TypeVar

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short

T = TypeVar("T")

MOST_BYTES = 64 << 20
"""The largest record. A row has about 1 kB, the results of a long run about 1 MB."""

MOST_NESTED = 100
"""The deepest nesting of lists and objects. Records of splitbrain have less than ten levels."""

_LEAST_READ_BYTES = 1 << 16
_VARIABLE = "SPLITBRAIN_MAX_RECORD_BYTES"
# Only Windows has O_BINARY, and it has neither O_NONBLOCK nor O_NOFOLLOW.
_READ_FLAGS = os.O_RDONLY | getattr(os, "O_BINARY", 0) | getattr(os, "O_NONBLOCK", 0)
_NO_FOLLOW = getattr(os, "O_NOFOLLOW", 0)

WORD: Final = r"\A[A-Za-z0-9][A-Za-z0-9_.+-]{0,127}\Z"
Word = Annotated[str, msgspec.Meta(pattern=WORD)]
"""The name of a node, an environment or a mutant; safe in a path, a label and on a command line."""

Command = Annotated[
    str, msgspec.Meta(pattern=r"""\A(?:splitbrain (?:run|replay)(?: (?:[\w@%+=:,./-]|'[^'\n]*'|"'")+)*)?\Z""")
]
"""A command that repeats a test, quoted for the shell as `shlex.join` does: people copy it."""

CodeName = Annotated[str, msgspec.Meta(pattern=r"\A[\w./@~][\w./:+@%=,~#() -]{0,299}\Z")]
"""What names a system or a workload: a word, a file, or `package.module:Class`."""

PART: Final = r"(?!\.{1,2}(?:/|\Z))[^/\x00]{1,255}"
RunPath = Annotated[str, msgspec.Meta(pattern=rf"\A{PART}/{PART}\Z")]
"""A run's directory relative to its store, such as `night-1/003-17`."""

LARGEST = (1 << 63) - 1
Count = Annotated[int, msgspec.Meta(ge=0, le=LARGEST)]
Integer = Annotated[int, msgspec.Meta(ge=-LARGEST, le=LARGEST)]
"""The integers that SQLite can hold."""

Moment = Annotated[float, msgspec.Meta(ge=0, le=1e11)]
"""Seconds since the epoch, up to the year 5138."""

Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e11)]


class BadRecord(UsageError):  # noqa: N818 - as its base class
    """A file is not a valid record. `reason` does not repeat its path."""

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(f"{short(str(path), 500)}: {reason}")
        self.reason = reason


class NotOfThatShape(BadRecord):
    """The file has JSON of another shape, perhaps from another version."""


class Absent(BadRecord):
    """The file does not exist."""


def read(path: Path, *, most: int | None = None, follow: bool = False) -> bytes:
    """Return the content of a regular file. Raises `Absent`, or `BadRecord` if it is not regular or too large.

    Symbolic links are refused, since no run creates any; `follow` is for paths that the user has named.
    """
    limit = _limit() if most is None else most
    if not follow and not _NO_FOLLOW and (reason := _is_link(path)):
        raise BadRecord(path, reason)
    try:
        descriptor = os.open(path, _READ_FLAGS | (0 if follow else _NO_FOLLOW))
    except (FileNotFoundError, NotADirectoryError):
        raise Absent(path, "No such file or directory") from None
    except OSError as error:
        raise BadRecord(path, _is_link(path) or f"cannot be read: {error.strerror}") from None
    except ValueError as error:  # a NUL in the name
        raise BadRecord(path, str(error)) from None
    try:
        content = _content(descriptor, limit + 1)
    except OSError as error:
        raise BadRecord(path, f"cannot be read: {error.strerror}") from None
    finally:
        os.close(descriptor)
    if content is None:
        raise BadRecord(path, "not a regular file")
    if len(content) > limit:
        raise BadRecord(path, f"larger than {limit} bytes; set {_VARIABLE} to read it")
    return content


def require_file(path: Path, *, follow: bool = False) -> None:
    """Raise `Absent`, or `BadRecord` if it is not a regular file, before something else reads it."""
    try:
        mode = path.stat(follow_symlinks=follow).st_mode
    except (FileNotFoundError, NotADirectoryError):
        raise Absent(path, "No such file or directory") from None
    except (OSError, ValueError) as error:
        raise BadRecord(path, f"cannot be read: {error}") from None
    if not stat.S_ISREG(mode):
        raise BadRecord(path, _is_link(path) or "not a regular file")


def decode(path: Path, content: bytes, kind: type[T]) -> T:
    """Return the JSON text as a value of that type. Raises `BadRecord`; `path` is for the message."""
    return decode_with(path, content, msgspec.json.Decoder(kind))


def decode_with(path: Path, content: bytes, decoder: msgspec.json.Decoder[T]) -> T:
    """Return the JSON text as decoded by `decoder`, which may accept several types. Raises `BadRecord`."""
    if not content.strip():
        raise BadRecord(path, "empty; its content was truncated")
    if _nesting(content) > MOST_NESTED:
        raise BadRecord(path, f"nested deeper than {MOST_NESTED} levels")
    try:
        return decoder.decode(content)
    except msgspec.ValidationError as error:
        raise NotOfThatShape(path, short(str(error))) from None
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise BadRecord(path, short(str(error))) from None


def load(path: Path, kind: type[T]) -> T:
    """Return the content of a JSON file as a value of that type. Raises `BadRecord`; `Absent` is a subclass of it."""
    return decode(path, read(path), kind)


def inside(root: Path, path: Path) -> Path:
    """Return the path if it is below `root` after following all links. Raises `BadRecord` otherwise.

    A path that is itself a link is refused too: writing or deleting there would happen elsewhere.
    """
    if path.is_symlink():
        raise BadRecord(path, "a symbolic link, which is never followed to change a file")
    real, home = path.resolve(), root.resolve()
    if real == home or not real.is_relative_to(home):
        raise BadRecord(path, f"outside {short(str(root), 500)}")
    return path


def node_files(run: Path, name: str) -> list[Path]:
    """Return the files of that name in the directories of a run's nodes, without any that a link leads to."""
    found = [path for path in sorted(run.glob(f"*/{name}")) if not path.parent.is_symlink()]
    return [path for path in found if stat.S_ISREG(path.stat(follow_symlinks=False).st_mode)]


def is_text(name: str) -> bool:
    """Return whether a file name is valid text, not arbitrary bytes."""
    return not any("\ud800" <= character <= "\udfff" for character in name)


def _content(descriptor: int, most: int) -> bytes | None:
    """Return at most that many bytes of a regular file; None if it is not one."""
    status = os.fstat(descriptor)
    if not stat.S_ISREG(status.st_mode):
        return None
    # Not `most` at once: to reserve room for that many takes longer than to read a small file.
    content = b""
    while more := os.read(descriptor, min(most - len(content), max(status.st_size, _LEAST_READ_BYTES))):
        content += more
    return content


def _is_link(path: Path) -> str | None:
    return "a symbolic link" if path.is_symlink() else None


def _limit() -> int:
    given = os.environ.get(_VARIABLE)
    if given is None:
        return MOST_BYTES
    if not re.fullmatch(r"[1-9][0-9]{0,14}", given):
        raise UsageError(f"{_VARIABLE}={short(given)}: expected a number of bytes, such as {MOST_BYTES}")
    return int(given)


_STRING = rb'(?s)"(?:[^"\\]++|\\.)*+"?'
_NO_BRACKETS = bytes(set(range(256)) - set(b"[]{}"))


def _nesting(content: bytes) -> int:
    """Return how deep brackets outside strings are nested, up to just beyond the limit."""
    if content.count(b"[") + content.count(b"{") <= MOST_NESTED:
        return 0
    depth = deepest = 0
    for byte in re.sub(_STRING, b"", content).translate(None, _NO_BRACKETS):
        depth += 1 if byte in b"[{" else -1
        deepest = max(deepest, depth)
        if deepest > MOST_NESTED:
            break
    return deepest
