"""The reports of C and C++: failed assertions, sanitizers, uncaught exceptions and crash handlers."""

from __future__ import annotations

import re
from functools import partial
from pathlib import PurePosixPath

from .frames import Frame, blame, drop_type_arguments, shorten_path
from .report import PROOF, SIGNAL, Format, Report

_MAX_LINE_LENGTH = 1000
_FRAME_LINES = (
    r"\s*#\d+ +(?:0x\w+ +)?(?:in )?(?P<function>.*?)(?P<file> \S*[/:]\S*(?: \(.*\))?)?$",  # #1 0x4f in f(int) a.cc:7
    r"(?:PC:)?\s+@ +0x\w+ +(?:\d+ +)?(?P<function>.*)(?P<file>)",  # @ 0x4f f()
    r"(?P<file>[^(]*)\((?P<function>.*)\+0x\w+\) ?\[0x\w+\]$",  # ./kv(f+0x1e)[0x4f]
    r" *\d+[:#] \(?(?P<function>.*?)(?:\+0x\w+\) \[0x\w+\]| (?:at|in) (?P<file>\S+))$",  # 1: (f()+0x1e) [0x4f]
)
_FRAME = r"(?:\s*#\d+ |(?:PC:)?\s+@ +0x| *\d+[:#] ).*\n|.*\[0x\w+\]\n"
_STACK = rf"(?:(?:.*\n){{0,40}}?(?:{_FRAME})++(?:(?:.*\n){{1,2}}?(?:{_FRAME})++)?)?"
"""The frames that follow a header, if there are any. The address of the crash may precede them as a frame."""

_SYSTEM_FILE = r"lib(?:c|pthread|stdc\+\+|gcc_s|[at]san|ubsan)[.-]|libsanitizer|compiler-rt|sysdeps/|/usr/include/"
_LIBRARY_FUNCTION = r"(?:std|google|absl|boost)::|__|_start$|(?:mem|str)[a-z]+$|(?:m|c|re)alloc$|free$|operator|$"
_SIGNAL_HEADER = (
    r"\bSIG(?:SEGV|BUS|ILL|FPE|ABRT)\b"
    r"|(?i:segmentation (?:fault|violation)|bus error|illegal instruction|\b(?:got|by|caught|received|fatal) signal)"
)
_SIGNAL_NAMES = {
    "SIGSEGV": r"(?i)segv|segmentation|signal:? \(?11\b",
    "SIGBUS": r"(?i)sigbus|bus error|signal:? \(?7\b",
    "SIGFPE": r"(?i)sigfpe|floating.point|signal:? \(?8\b",
    "SIGILL": r"(?i)sigill|illegal instruction|signal:? \(?4\b",
    "SIGABRT": r"(?i)sigabrt|aborted|signal:? \(?6\b",
}

_ASSERTIONS = {
    # glibc
    r"Assertion [`']": r"(?<!\S)(?P<file>\S+):\d+: (?:(?P<function>.*): )?Assertion [`'](?P<condition>.*)' failed",
    # musl
    r"Assertion failed: ": r"failed: (?P<condition>.*) \((?P<file>\S+): (?P<function>.*): \d+\)$",
    # Redis
    r"' is not true$": r"==> (?P<file>\S+):\d+ '(?P<condition>.*)' is not true$",
    # PostgreSQL
    r"TRAP: ": r'TRAP: (?:failed Assert|FailedAssertion)\("(?P<condition>.*?)"\)?, File: "(?P<file>[^"]*)"',
    # InnoDB
    r"Assertion failure: ": r"failure: (?P<file>\S+?):\d+:?(?P<condition>.*?)(?: thread \d+)?$",
    # Ceph
    r"FAILED ceph_assert": r"(?<!\S)(?P<file>\S+): \d+: FAILED ceph_assert\((?P<condition>.*)\)$",
}
"""The words by which a failed assertion is found, and the pattern that reads its line."""


def _read_assertion(pattern: str, first: str, _body: str) -> Report | None:
    if (match := re.search(pattern, first[:_MAX_LINE_LENGTH])) is None:
        return None
    function = _name_function(match.groupdict().get("function") or "")
    condition = match["condition"]
    return Report(PROOF, "failed assertion", function or PurePosixPath(match["file"]).name, condition, condition)


def _read_check(first: str, body: str) -> Report | None:
    """Read a failed check of glog or Abseil. Only a comparison shows where its condition ends."""
    if (match := re.search(r"(\S+):\d+\] Check failed: (.*)", first)) is None:
        return None
    comparison = re.match(r"(.*?) \((?:(?! \().)* vs\. ", match[2])
    place = _blame_stack(body) or PurePosixPath(match[1]).name
    return Report(PROOF, "failed check", place, match[2], comparison[1] if comparison else "")


def _read_sanitizer(first: str, body: str) -> Report:
    """The first line has the kind of error, and then only values: `heap-use-after-free on address 0x60`."""
    sanitizer, _, error = first[first.rindex(" ", 0, first.index("Sanitizer: ")) + 1 :].partition(": ")
    kind = re.split(r" on | \(|: ", error)[0]
    stacks = re.split(r"(?m)^(?!\s*#\d).*\n", body)
    functions = [function for stack in stacks if (function := _blame_stack(stack))]
    # Chance decides which of the two accesses of a race comes first.
    blamed = sorted({*functions[:2]}) if kind == "data race" else functions[:1]
    return Report(PROOF, sanitizer, " and ".join(blamed), kind)


def _read_undefined_behaviour(first: str, _body: str) -> Report:
    location, _, message = first.partition(": runtime error: ")
    return Report(PROOF, "undefined behaviour", PurePosixPath(location.partition(":")[0]).name, message)


def _read_uncaught_exception(first: str, body: str) -> Report:
    name = re.search(r"instance of '(.*)'|exception of type (\S+?):? ", f"{first} ")
    what = re.match(r" +what\(\): +(.*)", body) or re.search(r"of type \S+: (.*)", first)
    kind = drop_type_arguments(name[1] or name[2]) if name else "std::terminate"
    return Report(PROOF, kind, _blame_stack(body), what[1] if what else "")


def _read_signal(first: str, body: str) -> Report | None:
    function = _blame_stack(body)
    name = next((name for name, pattern in _SIGNAL_NAMES.items() if re.search(pattern, first)), None)
    return Report(SIGNAL, name, function) if name and function else None


def _blame_stack(text: str) -> str:
    return blame(frame for line in text.split("\n") if (frame := _read_frame(line)))


def _read_frame(line: str) -> Frame | None:
    match = next(filter(None, (re.match(pattern, line[:_MAX_LINE_LENGTH]) for pattern in _FRAME_LINES)), None)
    if match is None:
        return None
    qualified_name = _name_function(match["function"], is_short=False)
    is_in_system = re.search(_SYSTEM_FILE, match["file"] or "")
    if is_in_system and not qualified_name:  # the C library calls a signal handler from a function without a symbol
        return Frame("__restore_rt", is_library=True)
    return Frame(shorten_path(qualified_name, "::"), bool(is_in_system or re.match(_LIBRARY_FUNCTION, qualified_name)))


def _name_function(declaration: str, is_short: bool = True) -> str:
    """Return the name in `virtual int kv::Log<T>::get(int) const`, in `get+7` or in a mangled `_ZN2kv3Log3getEi`."""
    if mangled := re.match(r"_Z[NLK]*(?=\d)", declaration):
        name = "::".join(_split_mangled(declaration[mangled.end() :]))
    else:
        plain = drop_type_arguments(re.sub(r"\(anonymous namespace\)::|\{anonymous\}::|\[abi:\w+\]", "", declaration))
        name = re.sub(r"^[*&]+|[+.].*|^\?+$", "", plain.partition("(")[0].rpartition(" ")[2])
    return shorten_path(name, "::") if is_short else name


def _split_mangled(text: str) -> list[str]:
    """Return the names at the start of the text, each of which follows its length."""
    names = []
    while length := re.match(r"\d{1,4}", text):
        end = length.end() + int(length[0])
        names.append(text[length.end() : end])
        text = text[end:]
    return names


LIVE_FORMATS = (
    *(Format(words, "", partial(_read_assertion, line)) for words, line in _ASSERTIONS.items()),
    Format(r"^(?:F\d{4,8} |\[.*:FATAL:).*\] Check failed: ", _STACK, _read_check),
    Format(
        r"(?:ERROR|WARNING): (?:Address|HWAddress|Thread|Memory|UndefinedBehavior)Sanitizer: ",
        r"(?:.*\n){0,400}?SUMMARY: .*\n|(?:.*\n){0,100}",
        _read_sanitizer,
    ),
    Format(r"^\S+\.(?:c|cc|cpp|cxx|h|hh|hpp):\d+:\d+: runtime error: ", "", _read_undefined_behaviour),
    Format(
        r"^terminate called |terminating (?:with|due to) uncaught ",
        rf"(?: +what.*\n)?{_STACK}",
        _read_uncaught_exception,
    ),
)
EXIT_FORMATS = (Format(_SIGNAL_HEADER, _STACK, _read_signal),)
