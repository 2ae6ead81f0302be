"""Read untrusted files: records of runs, campaigns, artefacts, undo logs and catalogues.

A store may be copied, downloaded from CI, or unpacked from a bug report, so a record is trusted no more than a network
request. It must be a regular file of bounded size and nesting depth, and it is decoded into a declared type with
bounded values. Paths come from the directory that was scanned, never from a file's content.
"""

from __future__ import annotations

import os
import re
import stat
from pathlib import Path
from typing import Annotated, Final, TypeVar

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import short

T = TypeVar("T")

MAX_RECORD_BYTES = 64 << 20
"""The largest record. A row has about 1 kB, the results of a long run about 1 MB."""

MAX_NESTING = 100
"""The deepest nesting of lists and objects. Records of splitbrain have less than ten levels."""

_MIN_READ_BYTES = 1 << 16
_LIMIT_VARIABLE = "SPLITBRAIN_MAX_RECORD_BYTES"
# Only Windows has O_BINARY, and it has neither O_NONBLOCK nor O_NOFOLLOW.
_READ_FLAGS = os.O_RDONLY | getattr(os, "O_BINARY", 0) | getattr(os, "O_NONBLOCK", 0)
_NO_FOLLOW = getattr(os, "O_NOFOLLOW", 0)

WORD: Final = r"\A[A-Za-z0-9][A-Za-z0-9_.+-]{0,127}\Z"
Word = Annotated[str, msgspec.Meta(pattern=WORD)]
"""The name of a node, an environment or a mutant; safe in a path, a label and on a command line."""

Command = Annotated[
    str, msgspec.Meta(pattern=r"""\A(?:splitbrain (?:run|replay)(?: (?:[\w@%+=:,./-]|'[^'\n]*'|"'")+)*)?\Z""")
]
"""A command that repeats a test. Users paste it into a shell, so it must be quoted as by `shlex.join`.

For example: `splitbrain run --system 'my store.py' --seed 7`.
"""

CodeName = Annotated[str, msgspec.Meta(pattern=r"\A[\w./@~][\w./:+@%=,~#() -]{0,299}\Z")]
"""The name of a system or a workload: a word, a file, or `package.module:Class`."""

PART: Final = r"(?!\.{1,2}(?:/|\Z))[^/\x00]{1,255}"
"""One component of a path, such as `night-1`, but not `.` or `..`."""
RunPath = Annotated[str, msgspec.Meta(pattern=rf"\A{PART}/{PART}\Z")]
"""A run's directory relative to its store, such as `night-1/003-17`."""

MAX_INTEGER = (1 << 63) - 1
Count = Annotated[int, msgspec.Meta(ge=0, le=MAX_INTEGER)]
Integer = Annotated[int, msgspec.Meta(ge=-MAX_INTEGER, le=MAX_INTEGER)]
"""The integers that SQLite can hold."""

Timestamp = Annotated[float, msgspec.Meta(ge=0, le=1e11)]
"""Seconds since the epoch, up to the year 5138."""

Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e11)]


class BadRecord(UsageError):  # noqa: N818 - as its base class
    """An error for a file that is not a valid record. `reason` does not repeat its path."""

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(f"{short(str(path), 500)}: {reason}")
        self.reason = reason


class SchemaMismatch(BadRecord):
    """An error for valid JSON that does not match the schema, perhaps because another version wrote it."""


class MissingRecord(BadRecord):
    """An error for a file that does not exist."""


def read(path: Path, *, max_bytes: int | None = None, follow: bool = False) -> bytes:
    """Return the content of a regular file. Raises `MissingRecord`, or `BadRecord` if it is not regular or too large.

    Symbolic links are refused, since no run creates any; `follow` is for paths that the user has named.
    """
    limit = _read_size_limit() if max_bytes is None else max_bytes
    if not follow and not _NO_FOLLOW and (reason := _describe_if_symlink(path)):
        raise BadRecord(path, reason)
    try:
        descriptor = os.open(path, _READ_FLAGS | (0 if follow else _NO_FOLLOW))
    except (FileNotFoundError, NotADirectoryError):
        raise MissingRecord(path, "No such file or directory") from None
    except OSError as error:
        raise BadRecord(path, _describe_if_symlink(path) or f"cannot be read: {error.strerror}") from None
    except ValueError as error:  # a NUL in the name
        raise BadRecord(path, str(error)) from None
    try:
        content = _read_regular_file(descriptor, limit + 1)
    except OSError as error:
        raise BadRecord(path, f"cannot be read: {error.strerror}") from None
    finally:
        os.close(descriptor)
    if content is None:
        raise BadRecord(path, "not a regular file")
    if len(content) > limit:
        raise BadRecord(path, f"larger than {limit} bytes; set {_LIMIT_VARIABLE} to read it")
    return content


def require_file(path: Path, *, follow: bool = False) -> None:
    """Raise `MissingRecord`, or `BadRecord` if it is not a regular file, before something else reads it."""
    try:
        mode = path.stat(follow_symlinks=follow).st_mode
    except (FileNotFoundError, NotADirectoryError):
        raise MissingRecord(path, "No such file or directory") from None
    except (OSError, ValueError) as error:
        raise BadRecord(path, f"cannot be read: {error}") from None
    if not stat.S_ISREG(mode):
        raise BadRecord(path, _describe_if_symlink(path) or "not a regular file")


def decode(path: Path, content: bytes, kind: type[T]) -> T:
    """Return the JSON text as a value of that type. Raises `BadRecord`; `path` is for the message."""
    return decode_with(path, content, msgspec.json.Decoder(kind))


def decode_with(path: Path, content: bytes, decoder: msgspec.json.Decoder[T]) -> T:
    """Return the JSON text as decoded by `decoder`, which may accept several types. Raises `BadRecord`."""
    if not content.strip():
        raise BadRecord(path, "empty; its content was truncated")
    if _measure_nesting_depth(content) > MAX_NESTING:
        raise BadRecord(path, f"nested deeper than {MAX_NESTING} levels")
    try:
        return decoder.decode(content)
    except msgspec.ValidationError as error:
        raise SchemaMismatch(path, short(str(error))) from None
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise BadRecord(path, short(str(error))) from None


def load(path: Path, kind: type[T]) -> T:
    """Return the content of a JSON file as a value of that type. Raises `BadRecord`; `MissingRecord` is a subclass of
    it.
    """
    return decode(path, read(path), kind)


def require_inside(root: Path, path: Path) -> Path:
    """Return the path if it is below `root` after following all links. Raises `BadRecord` otherwise.

    A path that is itself a link is refused too: writing or deleting there would happen elsewhere.
    """
    if path.is_symlink():
        raise BadRecord(path, "a symbolic link, which is never followed to change a file")
    real = path.resolve()
    real_root = root.resolve()
    if real == real_root or not real.is_relative_to(real_root):
        raise BadRecord(path, f"outside {short(str(root), 500)}")
    return path


def node_files(run: Path, name: str) -> list[Path]:
    """Return the files of that name in the directories of a run's nodes, without any that a link leads to."""
    paths = [path for path in sorted(run.glob(f"*/{name}")) if not path.parent.is_symlink()]
    return [path for path in paths if stat.S_ISREG(path.stat(follow_symlinks=False).st_mode)]


def is_text(name: str) -> bool:
    """Return whether a file name is valid text, not arbitrary bytes."""
    return not any("\ud800" <= character <= "\udfff" for character in name)


def _read_regular_file(descriptor: int, max_bytes: int) -> bytes | None:
    """Return at most that many bytes of a regular file; None if it is not one."""
    status = os.fstat(descriptor)
    if not stat.S_ISREG(status.st_mode):
        return None
    # Do not request `max_bytes` at once: allocating that buffer takes longer than reading a small file.
    content = b""
    while chunk := os.read(descriptor, min(max_bytes - len(content), max(status.st_size, _MIN_READ_BYTES))):
        content += chunk
    return content


def _describe_if_symlink(path: Path) -> str | None:
    return "a symbolic link" if path.is_symlink() else None


def _read_size_limit() -> int:
    """Return the maximum size of a record in bytes, which an environment variable may override. Raises `UsageError`."""
    setting = os.environ.get(_LIMIT_VARIABLE)
    if setting is None:
        return MAX_RECORD_BYTES
    if not re.fullmatch(r"[1-9][0-9]{0,14}", setting):
        raise UsageError(f"{_LIMIT_VARIABLE}={short(setting)}: expected a number of bytes, such as {MAX_RECORD_BYTES}")
    return int(setting)


_STRING = rb'(?s)"(?:[^"\\]++|\\.)*+"?'
"""A JSON string with any escapes, such as `"a [b"`. The closing quote may be missing."""
_NON_BRACKETS = bytes(set(range(256)) - set(b"[]{}"))


def _measure_nesting_depth(content: bytes) -> int:
    """Return how deep brackets outside strings are nested, up to just beyond the limit.

    As a shortcut, return 0 if there are too few brackets to exceed the limit.
    """
    if content.count(b"[") + content.count(b"{") <= MAX_NESTING:
        return 0
    depth = deepest = 0
    for byte in re.sub(_STRING, b"", content).translate(None, _NON_BRACKETS):
        depth += 1 if byte in b"[{" else -1
        deepest = max(deepest, depth)
        if deepest > MAX_NESTING:
            break
    return deepest
