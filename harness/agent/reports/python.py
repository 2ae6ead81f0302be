"""The tracebacks of Python.

Traceback (most recent call last):
  File "/srv/kv/spool.py", line 64, in restore
    job = jobs[name]
KeyError: 'cleanup'
"""

from __future__ import annotations

import re
from typing import NamedTuple

from .exceptions import UNCAUGHT, weigh_exception
from .report import SIGNAL, Format, Report

_HEADING = r"Traceback \(most recent call last\):\n"
_FRAMES_AND_EXCEPTION = r"(?: .*\n)++.*\n"
_LINK = r"(?:The above exception was the direct cause|During handling of the above exception).*\n"
_GROUP = r" +\+ Exception Group Traceback .*\n(?: +[|+].*\n)++"
_LATER_TRACEBACKS = rf"(?:(?:.*\n){{0,10}}?{_LINK}(?:{_HEADING}{_FRAMES_AND_EXCEPTION}|{_GROUP}))*+"
_CHAIN = rf"(?:{_HEADING}{_FRAMES_AND_EXCEPTION}|{_GROUP}){_LATER_TRACEBACKS}"

_LIBRARY_FILE = r"/lib(?:64)?/python[\d.]+t?/(?!\w+-packages)|^<frozen |/sim/programs/"
"""The standard library, and what stands in for it in the simulator."""


class _Frame(NamedTuple):
    file: str
    function: str
    source: str = ""

    @property
    def name(self) -> str:
        module = re.sub(r"(?:/__\w+__)?\.py$", "", self.file).rpartition("/")[2]
        return f"{module}.{self.function}"


class _Exception(NamedTuple):
    """One exception of a chain. `frames` are those of the program itself, with the innermost last."""

    name: str
    message: str
    frames: list[_Frame]
    is_context: bool
    """Whether the next exception was raised while this one was handled, without naming it as its cause."""


def _read_chain(first: str, body: str) -> Report | None:
    text = re.sub(r"(?m)^ +(?:\| ?|\+ Exception Group )", "", f"{first}\n{body}")  # the frame around a group
    parts = re.split(_HEADING, text)[1:]
    chain = [exception for part in parts if (exception := _read_exception(part))]
    if not chain:
        return None
    root = next(filter(_is_cause, chain), chain[-1])
    weight = weigh_exception(first, root.name, root.message)
    if not root.frames:
        return Report(weight, root.name, message=root.message)
    innermost = root.frames[-1]
    return Report(weight, root.name, innermost.name, root.message, _choose_source(innermost.source))


def _read_exception(traceback: str) -> _Exception | None:
    line = re.search(r"(?m)^([\w.<>]+)(?:: ?(.*))?$", traceback)
    if line is None:
        return None
    entries = re.findall(r'(?m)^  File "(.*)", line \d+, in (.*)\n(?:    +(.*)\n)?', traceback[: line.start()])
    frames = [frame for frame in map(_Frame._make, entries) if not re.search(_LIBRARY_FILE, frame.file)]
    return _Exception(line[1].rpartition(".")[2], line[2] or "", frames, "\nDuring handling of" in traceback)


def _is_cause(exception: _Exception) -> bool:
    """Return whether the exception is more than a wrapper, or than the way in which the program came to its bug.

    An example of the latter is the timeout in `try: queue.get(timeout=1)`, `except Empty: start_election()`. Such an
    exception is handled in the same function in which the program meets it.
    """
    is_expected = exception.is_context and len(exception.frames) <= 1 and exception.name != "AssertionError"
    return not is_expected and not exception.name.endswith("ExceptionGroup")


def _choose_source(line: str) -> str:
    """Return what identifies the statement in a title. If that is nothing, the message must do."""
    if re.match(r"raise\b", line):
        text = re.search(r"""(["'])(.+?)\1""", line)
        return re.sub(r"\{[^{}]*\}|%[\d.]*[a-z]", "_", text[2]) if text else ""
    return "" if line.endswith(("(", "[", "{")) else line.partition("  # ")[0]


def _read_fatal_error(first: str, body: str) -> Report:
    """Read what the module `faulthandler` prints. Its innermost frame comes first."""
    current = body.partition("Current thread")[2].partition("Thread 0x")[0]
    entries = re.findall(r'File "(.*)", line \d+ in (.*)', current)
    names = (_Frame(file, function).name for file, function in entries if not re.search(_LIBRARY_FILE, file))
    return Report(SIGNAL, "fatal error", next(names, ""), first.partition("error: ")[2])


LIVE_FORMATS = (Format(UNCAUGHT, rf"(?:future: .*\n)?{_CHAIN}", _read_chain),)
EXIT_FORMATS = (
    Format(rf"^(?!{_HEADING})", _CHAIN, _read_chain),
    Format(r"^Traceback \(most recent call last\):$", rf"{_FRAMES_AND_EXCEPTION}{_LATER_TRACEBACKS}", _read_chain),
    Format(r"^ +\+ Exception Group Traceback ", r"(?: +[|+].*\n)++", _read_chain),
    Format(r"^Fatal Python error: ", r"(?:(?: |(?:Current t|T)hread 0x).*\n)*+", _read_fatal_error),
)
