"""The stack traces of the JVM.

Exception in thread "main" java.lang.RuntimeException: no server
    at org.example.Main.run(Main.java:7)
Caused by: java.io.EOFException
    at java.base/java.io.DataInputStream.readInt(DataInputStream.java:397)
    at org.example.log.Header.read(Header.java:96)
"""

from __future__ import annotations

import re

from .exceptions import UNCAUGHT, weigh_exception
from .frames import Frame, blame, shorten_path
from .report import SIGNAL, Format, Report

_CLASS = r"(?:[a-z_][\w$]*\.)*[A-Z][\w$.]*"
_EXCEPTION = rf"{_CLASS}(?::.*)?\n"
_FRAMES = r"[ \t]+(?:at |\.\.\. ).*\n(?:[ \t].*\n)*+"
_REST_OF_MESSAGE = r"(?:(?![\[\d]|Caused by: ).*\n){0,10}?"
"""A message may have several lines. A log line usually begins with a time."""
_TRACE = rf"{_REST_OF_MESSAGE}{_FRAMES}(?:Caused by: .*\n(?:{_REST_OF_MESSAGE}{_FRAMES})?)*+"

_LIBRARY = r"(?:java|javax|jdk|sun|com\.sun|scala|kotlin|clojure|com\.google\.common)\."
_GENERATED = r"\blambda\$|\$anonfun\$|\$\d+|\$(?=\.)"
"""What the compiler adds for lambdas and anonymous classes."""


def _read_exception(first: str, body: str) -> Report:
    """Take the root of the chain, since its wrappers depend on the caller."""
    introduction, exception = first, body
    if own := re.match(rf'(?:Exception in thread ".*?" )?({_EXCEPTION})', f"{first}\n"):
        exception = own[1] + body
    root = re.split(r"(?m)^Caused by: ", exception)[-1]
    qualified_name, _, message = root.partition("\n")[0].partition(":")
    name = qualified_name.rpartition(".")[2]
    # A root may have no frames of its own, but only "... 3 more".
    function = _blame_trace(root) or _blame_trace(exception)
    # This keeps the method in: Cannot invoke "a.Slab.limit()" because "<local4>" is null
    message = re.sub(r'"(?:[\w$]+\.)+(\w+)\([^"]*\)"', r"\1()", message.strip())
    return Report(weigh_exception(introduction, name, message), name, function, message)


def _blame_trace(trace: str) -> str:
    methods = re.findall(r"(?m)^[ \t]+at (?:\S*/)?([^\s(]+)\(", re.split(r"(?m)^[ \t]+Suppressed: ", trace)[0])
    return blame(map(_read_frame, methods))


def _read_frame(method: str) -> Frame:
    return Frame(shorten_path(re.sub(_GENERATED, "", method), "."), bool(re.match(_LIBRARY, method)))


def _read_fatal_error(_first: str, body: str) -> Report:
    signal = re.search(r"SIG[A-Z]+", body)
    frame = re.search(r"Problematic frame:\n# +\w +(?:\[.*\] +|\d+%? (?:c\d )?)?([A-Za-z_][\w:.$~]*)", body)
    return Report(SIGNAL, signal[0] if signal else "fatal error of the JVM", frame[1] if frame else "")


LIVE_FORMATS = (
    Format(rf'^Exception in thread ".*" {_CLASS}', rf"(?:{_TRACE})?", _read_exception),
    Format(UNCAUGHT, rf"{_EXCEPTION}{_TRACE}", _read_exception),
)
EXIT_FORMATS = (
    Format(r"^", rf"{_EXCEPTION}(?=[ \t]+at ){_TRACE}", _read_exception),
    Format(rf"^{_CLASS}(?::|$)", rf"(?=[ \t]+at ){_TRACE}", _read_exception),
    Format(r"^# A fatal error has been detected by the Java", r"(?:#.*\n)*+", _read_fatal_error),
)
