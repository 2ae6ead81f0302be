"""Describe how a program has tried to leave the simulation, and where in its code."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short

Stack = Iterable[tuple[str, int]]
"""The files and lines of a Python stack, innermost first."""

_STANDARD_LIBRARY = r"^<frozen |/lib(64)?/python3\.\d+/(?!(site|dist)-packages/)"
_DIRECTORY_PREFIX = r"^.*/(site|dist)-packages/|^/proc/self/fd/\d+/"


class EscapeError(Exception):
    """A program has done something that the simulator cannot repeat. The message says what."""

    def __init__(self, reason: str, stack: Stack = ()) -> None:
        super().__init__(f"{reason}{_format_place(stack)}")


class CannotSimulate(UsageError):  # noqa: N818 - it reads as a sentence
    """A run ends, because a node or a part of the adapter needs a real process."""


def build_refusal(subject: str, reason: object) -> UsageError:
    """Return the error that ends a run in which a node or a part of the adapter cannot be simulated."""
    return CannotSimulate(f"--env sim: {subject} cannot be simulated: {short(str(reason), 400)}; use --env local")


def parse_traceback(text: str) -> Stack:
    """Return the stack in the output of `faulthandler`."""
    return [(file, int(line)) for file, line in re.findall(r'File "(.*)", line (\d+)', text)]


def _format_place(stack: Stack) -> str:
    """Return ` (file:line)` for the innermost frame that is neither in the standard library nor in the harness."""
    harness = str(Path(__file__).parents[2])
    for file, line in stack:
        if not re.search(_STANDARD_LIBRARY, file) and not file.startswith(harness):
            return f" ({re.sub(_DIRECTORY_PREFIX, '', file)}:{line})"
    return ""
