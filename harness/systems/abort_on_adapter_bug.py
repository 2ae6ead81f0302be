"""Abort a run early if the first client calls all fail with the same kind of programming error."""

from __future__ import annotations

import sysconfig
import traceback
from collections import defaultdict
from pathlib import Path

from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.escape import short

PROGRAMMING_ERRORS = (TypeError, AttributeError, NameError, ImportError)

_MAX_STREAK_OVERALL = 10
_MAX_STREAK_PER_METHOD = 30
"""A single method gets more attempts, since it may begin to work once other methods have been called."""

NO_CLIENT = "client"
"""The method name under which a failure to create a client is recorded."""


class BrokenClients(EnvironmentFailure):
    """All clients fail with a programming error, so there is nothing to test."""


class _Streak:
    """Counts calls for as long as all of them, from the first on, raise the same kind of programming error."""

    def __init__(self) -> None:
        self._kinds: set[type[Exception] | None] = set()
        self._count = 0

    def add(self, error: BaseException | None) -> int:
        """Record the outcome of a call. Return the length of the streak, or 0 once it is broken."""
        if None in self._kinds:
            return 0
        self._kinds.add(next((kind for kind in PROGRAMMING_ERRORS if isinstance(error, kind)), None))
        self._count += 1
        return self._count if len(self._kinds) == 1 and None not in self._kinds else 0


class EarlyErrorDetector:
    """Tracks the first calls of all clients, both overall and per method."""

    def __init__(self) -> None:
        self._all = _Streak()
        self._methods: defaultdict[str, _Streak] = defaultdict(_Streak)

    def record(self, method: str, error: BaseException | None, function: object) -> None:
        """Record the outcome of a call of `function`; `error` is None if it succeeded.

        Raises `BrokenClients` if the first calls, overall or of this method, all raised the same one of
        `PROGRAMMING_ERRORS`.
        """
        overall_streak, method_streak = self._all.add(error), self._methods[method].add(error)
        is_general = overall_streak >= _MAX_STREAK_OVERALL and (len(self._methods) > 1 or method == NO_CLIENT)
        if error is not None and (is_general or (method_streak >= _MAX_STREAK_PER_METHOD and method != NO_CLIENT)):
            calls = f"{overall_streak} calls of clients" if is_general else f"{method_streak} calls of `{method}`"
            mistake = f"{type(error).__name__}: {short(str(error))} ({_locate_error(error, function)})"
            raise BrokenClients(f"the first {calls} all ended like this: {mistake}")


def _locate_error(error: BaseException, function: object) -> str:
    """Return `file:line` of the error: the innermost frame in user code, or else the definition of `function`."""
    installed = (*(sysconfig.get_path(name) for name in ("stdlib", "purelib")), str(Path(__file__).parents[2]), "<")
    frames = [(frame.filename, frame.lineno) for frame in traceback.extract_tb(error.__traceback__)]
    user_frames = [frame for frame in frames if not frame[0].startswith(installed)]
    if not user_frames and (code := getattr(getattr(function, "func", function), "__code__", None)) is not None:
        user_frames = [(code.co_filename, code.co_firstlineno)]
    file, line = (user_frames or frames or [("an unknown file", 0)])[-1]
    return f"{file}:{line}"
