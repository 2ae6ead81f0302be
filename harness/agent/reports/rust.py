"""The reports of Rust.

thread 'core' (517) panicked at src/store/tail.rs:96:41:
called `Option::unwrap()` on a `None` value
stack backtrace:
   4: <kv::store::tail::Tail>::term_at
             at ./src/store/tail.rs:96:41
"""

from __future__ import annotations

import re

from .frames import Frame, blame, drop_type_arguments, shorten_path
from .report import ERROR, PROOF, Format, Report

_LIBRARY_FILE = r"/rustc/|/rustlib/|^(?:\./)?library/|/registry/src/"
_LIBRARY_FUNCTION = r"(?:std|core|alloc|hashbrown|anyhow|backtrace|tokio|__rustc)::|[^:]*$"

_STOCK_MESSAGE = (
    r"called `|index out of bounds|attempt to |range (?:start|end) index|slice index|byte index|capacity overflow"
    r"|(?:RefCell )?already (?:mutably )?borrowed|no entry found for key"
    r"|(?:explicit panic|not (?:yet )?implemented|internal error: entered unreachable code|assertion `.*` failed)$"
)
"""A message that the program has not written, and that may therefore come from many places in one file."""
_ECHO = (
    r"PoisonError|[Pp]oisoned|: (?:Any \{|JoinError::Panic|SendError|RecvError|Disconnected$)|a scoped thread panicked"
    r"|panic in a (?:destructor during cleanup|function that cannot unwind)"
)


def _read_panic(first: str, body: str) -> Report | None:
    place = re.search(r"panicked at (?:'(.*)'[,:] )?(\S+?):\d+", first)  # before Rust 1.73, the message came first
    if place is None:
        return None
    message = place[1] or first[place.end() :].partition(": ")[2] or body.partition("\n")[0]
    file = place[2]
    function = _blame_backtrace(body) if re.match(_STOCK_MESSAGE, message) or re.search(_LIBRARY_FILE, file) else ""
    # The file is preferred, because an optimized build may have inlined the function.
    where = function or re.sub(r".*(?:^|/)src/", "", file)
    condition = message if message.startswith("assertion failed: ") else ""
    return Report(PROOF, "panic", where, message, condition, is_echo=bool(re.search(_ECHO, message)))


def _read_error(first: str, body: str) -> Report:
    """Read the chain of errors that `main` has returned, as the crate `anyhow` prints it."""
    causes = body.partition("Stack backtrace:")[0]
    chain = [first.removeprefix("Error: "), *re.findall(r"(?m)^ +(?:\d+: )?(.*)", causes)]
    # An error of the operating system says nothing without its context.
    root = chain[-2:] if "(os error " in chain[-1] else chain[-1:]
    return Report(ERROR, "error", _blame_backtrace(body), ": ".join(root))


def _blame_backtrace(body: str) -> str:
    backtrace = body.partition("tack backtrace:\n")[2]
    frames = re.findall(r"(?m)^ +\d+: +(?:0x\w+ - )?(.*)\n(?: +at (.*))?", backtrace)
    return blame(_read_frame(function, file) for function, file in frames)


def _read_frame(function: str, file: str) -> Frame:
    name = drop_type_arguments(re.sub(r"::\{.*|::h[0-9a-f]{16}$|\[[0-9a-f]+\]", "", function))
    name = re.sub(r" as [^<>]*>|[<>&]|\b(?:mut|impl|dyn) ", "", name)
    is_library = re.match(_LIBRARY_FUNCTION, name) or re.search(_LIBRARY_FILE, file) or " as core::slice" in function
    return Frame(shorten_path(name, "::"), bool(is_library))


LIVE_FORMATS = (
    Format(
        r"thread '[^'\n]*' (?:\(\d+\) )?panicked at ",
        r"(?:(?!thread '|note: |stack backtrace:).*\n){0,20}(?:stack backtrace:\n(?: .*\n)*+|note: .*\n)|(?:.*\n)?",
        _read_panic,
    ),
)
EXIT_FORMATS = (
    Format(r"^Error: ", r"(?=Caused by:\n|Stack backtrace:)(?:(?:Caused by:|Stack backtrace:| .*)\n)++", _read_error),
)
