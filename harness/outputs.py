"""The files that commands write to paths that the user names: how to recognise them, and how to replace them.

A command may replace or delete only its own earlier output. A name proves nothing, since `junit.xml` may be pytest's.
So each kind of output is recognised by its first bytes.
"""

from __future__ import annotations

import os
import re
import shutil
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from splitbrain.harness.errors import UsageError
from splitbrain.harness.store import CHECKPOINT, IMAGE_CREATOR, INTERRUPTED, TEMPORARY

GRAPH = "graph"
ARCHIVE = "archive"

_HEADERS = {
    ".html": rb"<!doctype html>\n(?:.*\n){4}.*default-src 'none'; script-src 'sha256-.*'; style-src 'unsafe-inline'",
    "report.md": rb"# .*\n\n\d+ runs: \d+ valid, ",
    "gate.md": rb"# .*: gate (?:not )?passed \(",
    "gate.json": rb'\{\n  "campaign": ".*",\n  "verdict": ',
    "junit.xml": rb'<\?xml .*\n<testsuites name=(".*")>\n  <testsuite name=\1 tests=',
    CHECKPOINT: rb'\{\n  "results": \{\n    "verdict": ',
    INTERRUPTED: rb"\Z",
    ".png": rb"(?s)\x89PNG.*tEXtSoftware\x00" + IMAGE_CREATOR.encode(),
    ".svg": rb"(?s)<\?xml .*<dc:title>" + IMAGE_CREATOR.encode() + rb"</dc:title>",
    GRAPH: rb'<svg xmlns="http://www.w3.org/2000/svg" viewBox="[0-9. ]*" width="\d+" class="violation"',
    # The first member is the campaign's definition. In a user's own archive of a store, it is a directory. A name
    # of more than 100 bytes follows a header of its own.
    ARCHIVE: rb"(?s)(?:\./\./@LongLink\x00.{498})?store/[^/\x00]+/campaign\.json\x00",
}
"""A pattern for the first bytes of each kind of output. They must keep matching what earlier releases wrote."""
_HEADER_BYTES = 4096


def find_kind(name: str) -> str | None:
    """Return the kind of output that has this file name, if its first bytes identify it."""
    return next((kind for kind in (name, os.path.splitext(name)[1]) if kind in _HEADERS), None)


def is_output(path: Path, kind: str) -> bool:
    """Return whether the path is a regular file that splitbrain wrote as this kind of output."""
    with suppress(OSError, zlib.error), open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        head = file.read(_HEADER_BYTES) or b""
        if kind == ARCHIVE:
            head = zlib.decompressobj(wbits=zlib.MAX_WBITS | 16).decompress(head, _HEADER_BYTES)
        return re.match(_HEADERS[kind], head) is not None
    return False


def is_replaceable(path: Path, kind: str) -> bool:
    """Return whether writing to the path would destroy nothing but an earlier output of this kind.

    An empty file, such as `mktemp` makes, has nothing to lose. Nor has a device, such as /dev/stdout.
    """
    return not os.path.isfile(path) or not path.stat().st_size or is_output(path.resolve(), kind)


def require_replaceable(path: Path, kind: str, flag: str) -> None:
    """Raise `UsageError` unless the path `is_replaceable`. `flag` is the option that names it."""
    if not is_replaceable(path, kind):
        raise UsageError(f"{flag}: {path} is not an earlier output of this command; remove it, or name another path")


@contextmanager
def open_output(path: Path) -> Iterator[BinaryIO]:
    """Yield a file that replaces `path` once it is complete, and has its mode. Raises `OSError`.

    A link is replaced, and not followed. The temporary name is random, since any other might be a user's.
    """
    draft = path.with_name(f".splitbrain-{os.urandom(8).hex()}{TEMPORARY}")
    try:
        with draft.open("xb") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        if path.is_file() and not path.is_symlink():
            shutil.copymode(path, draft)
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)
