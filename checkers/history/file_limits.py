"""Limits on what is read from a file, so that no file can exhaust the machine."""

import sys

import msgspec

MEBI = 1 << 20
SHALLOW = 30  # levels that need no preparation
FRAMES_A_LEVEL, FRAMES_AT_LEAST = 8, 2000  # recursion needed to check and print a nested value


class FileLimits(msgspec.Struct, frozen=True, kw_only=True):
    """The limits of one file.

    `line_bytes`: length of a line. `nesting`: depth of lists within lists in a value. `ratio`: how many times its size
    a compressed file may unpack to.
    """

    line_bytes: int = 64 * MEBI
    nesting: int = 1000
    ratio: int = 1000


DEFAULT = FileLimits()


def make_room(limits: FileLimits, levels: int | None = None) -> None:
    """Raise Python's recursion limit if values are nested so deeply that it matters (None: unknown).

    It stays raised, since such a value may be printed later.
    """
    if levels is not None and levels <= SHALLOW:
        return
    sys.setrecursionlimit(max(sys.getrecursionlimit(), FRAMES_AT_LEAST + FRAMES_A_LEVEL * limits.nesting))


def too_deep(limits: FileLimits) -> str:
    """Return the message for a value that is nested too deeply."""
    return f"lists more than {limits.nesting:,} deep; flatten it, or raise the limit (--max-nesting)"


def too_long(limits: FileLimits) -> str:
    """Return the message for a line that is too long."""
    return f"a line of more than {limits.line_bytes:,} bytes; break it up, or raise the limit (--max-line)"
