"""Limits on input files, so that no file can exhaust the machine's resources."""

import sys

import msgspec

MEBI = 1 << 20
MAX_SAFE_DEPTH = 30  # nesting levels that fit within Python's default recursion limit
# The depth of recursion that is needed to check and print a nested value.
FRAMES_PER_LEVEL = 8
BASE_FRAMES = 2000


class FileLimits(msgspec.Struct, frozen=True, kw_only=True):
    """The limits for one file.

    `line_bytes` is the maximum length of a line, `nesting` the maximum depth of nested lists in a value, and `ratio`
    the maximum compression ratio of a compressed file.
    """

    line_bytes: int = 64 * MEBI
    nesting: int = 1000
    ratio: int = 1000


DEFAULT_LIMITS = FileLimits()


def raise_recursion_limit(limits: FileLimits, levels: int | None = None) -> None:
    """Raise Python's recursion limit if a value nested `levels` deep (None: unknown) may need it.

    The limit is not restored, since the value may be printed later.
    """
    if levels is not None and levels <= MAX_SAFE_DEPTH:
        return
    sys.setrecursionlimit(max(sys.getrecursionlimit(), BASE_FRAMES + FRAMES_PER_LEVEL * limits.nesting))


def too_deep_message(limits: FileLimits) -> str:
    """Return the message for a value that is nested too deeply."""
    return f"lists more than {limits.nesting:,} deep; flatten it, or raise the limit (--max-nesting)"


def too_long_message(limits: FileLimits) -> str:
    """Return the message for a line that is too long."""
    return f"a line of more than {limits.line_bytes:,} bytes; break it up, or raise the limit (--max-line)"
