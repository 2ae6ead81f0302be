"""The reports of Go.

panic: runtime error: index out of range [5] with length 3
goroutine 1 [running]:
example.org/kv/lease.(*Table).renew(0xc0001b2000)
    /src/lease/table.go:212 +0x97
"""

from __future__ import annotations

import re

from .frames import Frame, blame
from .report import NOTE, PROOF, Format, Report

_STACK = r"(?:(?:\S.*\)\n[ \t].*|\.\.\..*)\n)++"
_BODY = rf"(?:(?![\d{{]|SIG|panic: |fatal error: ).*\n){{0,60}}?goroutine \d+ .*\n{_STACK}"
"""The rest of the message, which contains no log line and no other report, and then the first stack."""
_STANDARD_LIBRARY = (
    r"(?:runtime|internal|sync|reflect|syscall|os|io|bufio|net|log|fmt|bytes|strings|strconv|sort|slices|maps|container"
    r"|encoding|compress|hash|crypto|math|time|context)[./]|panic$"
)
_GENERATED = r"\.(?:func|gowrap|deferwrap)\d.*|-range\d.*|\[\.\.\.\]|[()*]"
"""What the compiler adds for closures, generic types and pointers."""


def _read_panic(first: str, body: str) -> Report:
    message = re.sub(r"^(?:panic|fatal error): (?:runtime error: )?| \[recovered.*\]$", "", first)
    frames = _list_frames(body)
    if message == "fault" and (signal := re.match(r"\[signal (\w+)", body)):
        return Report(PROOF, signal[1], blame(frames))
    return Report(NOTE if _was_recovered(first, body, frames) else PROOF, "panic", blame(frames), message)


def _was_recovered(first: str, body: str, frames: list[Frame]) -> bool:
    """Return whether a deferred function has printed the stack, and has not panicked again."""
    has_panicked_again = "[recovered" in first or re.search(r"(?m)^\s+panic: ", body)
    is_deferred = any(frame.name in ("panic", "runtime.gopanic", "debug.Stack") for frame in frames[1:])
    return (is_deferred or frames[0].name == "debug.Stack") and not has_panicked_again


def _read_signal(first: str, body: str) -> Report:
    return Report(PROOF, first.partition(":")[0], blame(_list_frames(body)))


def _read_recovered_panic(first: str, body: str) -> Report:
    message = re.sub(r".*panic serving \S+ (?:runtime error: )?", "", first)
    return Report(NOTE, "recovered panic", blame(_list_frames(body)), message)


def _read_race(_first: str, body: str) -> Report:
    """Chance decides which of the two accesses comes first."""
    accesses = re.split(r"(?m)^\S.*\n", body)[1:3]
    functions = {blame(map(_read_frame, re.findall(r"(?m)^  (\S+)\(\)$", access))) for access in accesses}
    return Report(PROOF, "data race", " and ".join(sorted(functions)))


def _list_frames(body: str) -> list[Frame]:
    stack = re.split(r"(?m)^goroutine \d+ .*\n", body)[-1]
    return [*map(_read_frame, re.findall(r"(?m)^(\S.*)\([^()]*\)$", stack))] or [Frame("", is_library=True)]


def _read_frame(function: str) -> Frame:
    path = re.sub(r"/v\d+\.", ".", re.sub(_GENERATED, "", function))  # a module's major version is no package
    return Frame(path.rpartition("/")[2], bool(re.match(_STANDARD_LIBRARY, path)))


FORMATS = (
    Format(r"^(?:panic|fatal error): ", _BODY, _read_panic),
    Format(r"^SIG(?:SEGV|BUS|ILL|FPE|ABRT): ", _BODY, _read_signal),
    Format(r"http2?: panic serving ", _BODY, _read_recovered_panic),
    Format(r"^WARNING: DATA RACE$", r"(?:[A-Z].*:\n(?: .*\n)+){2}", _read_race),
)
