"""Choose the function that a stack trace blames."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

_MAX_REPORTING_FRAMES = 10

# For example `Logger.Panicf`, `_serverAssert`, `assert_fail`, `abort` or `crash_handler`, but not `Transaction::abort`.
_REPORTING = (
    r"(?i)(?:(?<!_on_)panic|fatal|assert|assert(?:ion)?_?fail(?:ed|ure)?)(?:f|w|ln|_?impl)?$"
    r"|^(?:abort|raise|gsignal|__cxa_throw|__restore_rt|killpg)$"
    r"|(?:sig(?:nal|segv)?|segv|crash|fatal|fault)_?(?:handler|cb)$|handle_?(?:fatal_?)?(?:sig|segv|crash)\w*$"
    r"|(?:print|dump|log)_?(?:stack|back)_?trace$|^(?:assert(?:ion)?s?|preconditions|invariants|validate)\."
)


class Frame(NamedTuple):
    """A function in a stack trace. The `name` has nothing that a compiler adds, such as the number of a closure."""

    name: str
    is_library: bool


def blame(frames: Iterable[Frame]) -> str:
    """Return the innermost function of the program itself, or an empty string. The innermost frame comes first.

    A function that only reports errors does not have the bug, and neither does anything that it calls.
    """
    listed = list(frames)
    outermost_own = max((index for index, frame in enumerate(listed) if not frame.is_library), default=0)
    innermost = enumerate(listed[: min(outermost_own, _MAX_REPORTING_FRAMES)])
    reporting = max((index for index, frame in innermost if re.search(_REPORTING, frame.name)), default=-1)
    return next((frame.name for frame in listed[reporting + 1 :] if not frame.is_library), "")


def drop_type_arguments(name: str) -> str:
    """Return a name of Rust or C++ without its type arguments: `Log<T>::get::<u8>` becomes `Log::get`."""
    count = 1
    while count:  # they nest
        name, count = re.subn(r"(?<=\w)(?:::)?<(?!impl )(?:[^<>]|->)*>", "", name)
    return name


def shorten_path(name: str, separator: str) -> str:
    """Return the last two parts of a qualified name, which are usually a type and its method."""
    return separator.join(name.split(separator)[-2:])
