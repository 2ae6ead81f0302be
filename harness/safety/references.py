"""References such as `{env:DB_PASSWORD}`, with which an option names a variable in place of its value.

A test holds only the reference, so every record of the test does too. The value is read when a program needs it.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Iterable

from splitbrain.harness.errors import UsageError

REFERENCE = r"\{env:([A-Za-z_][A-Za-z0-9_]*)\}"
"""The syntax is that of tox. Unlike `$NAME`, it means nothing to a shell, which the command of a client may start."""


def format_reference(name: str) -> str:
    return f"{{env:{name}}}"


def join_command(words: Iterable[str]) -> str:
    """Do what `shlex.join` does, except that a reference needs no quotes."""
    return " ".join(word if _is_plain(re.sub(REFERENCE, "x", word)) else shlex.quote(word) for word in words)


def _is_plain(word: str) -> bool:
    return shlex.quote(word) == word


def is_in_reference(text: str, position: int) -> bool:
    """Return whether a reference has that character. It is then no secret, though it may look like `user:password`."""
    start = text.rfind("{env:", 0, position + len("{env:"))
    reference = re.compile(REFERENCE).match(text, start) if start >= 0 else None
    return reference is not None and position < reference.end()


def read_variables(text: str) -> dict[str, str]:
    """Return the variables that the text refers to. In a terminal, ask for any that is not set.

    Raises `UsageError` if a variable is not set, and there is no terminal at which to ask for it.
    """
    return {name: _read_variable(name) for name in re.findall(REFERENCE, text)}


def expand(text: str) -> str:
    """Return the text with the value of each reference. It must not be stored. See `read_variables` for errors."""
    variables = read_variables(text)
    return re.sub(REFERENCE, lambda reference: variables[reference[1]], text)


def could_expand_to(recorded: str, given: str) -> bool:
    """Return whether two texts may have the same expansion. A variable that is not set may have had any value."""
    return fits_around_gaps(re.split(REFERENCE, expand_set_variables(recorded))[::2], expand_set_variables(given))


def fits_around_gaps(parts: list[str], text: str) -> bool:
    """Return whether the text consists of the parts, with at least one character between each and the next."""
    first, *rest = parts
    if not rest:
        return text == first
    if not text.startswith(first):
        return False
    *middle, last = rest
    position = len(first)
    for part in middle:
        position = text.find(part, position + 1)
        if position < 0:
            return False
        position += len(part)
    return text.endswith(last, position + 1)


def expand_set_variables(text: str) -> str:
    """Do what `expand` does, but keep the references to variables that are not set."""
    return re.sub(REFERENCE, lambda reference: os.environ.get(reference[1], reference[0]), text)


def _read_variable(name: str) -> str:
    if name in os.environ:
        return os.environ[name]
    if not (sys.stdin and sys.stdin.isatty() and sys.stderr.isatty()):
        raise UsageError(f"--client or --tuning takes a value from the variable {name}, which is not set; set it")
    from getpass import getpass

    # The processes that this one starts must not ask again.
    os.environ[name] = getpass(f"The value of {name}, for --client or --tuning: ")
    return os.environ[name]
