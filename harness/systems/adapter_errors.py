"""Programming mistakes in clients: if the first calls all end in one, there is no point in a whole run."""

from __future__ import annotations

import sysconfig
import traceback
from collections import defaultdict
from pathlib import Path

from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.escape import short

MISTAKES = (TypeError, AttributeError, NameError, ImportError)

_FEW = 10
_MANY = 30
"""How many calls there must be if all are of one method: it may work once others have been called."""

NO_CLIENT = "client"
"""What failed if there is no client whose methods could be called."""


class BrokenClients(EnvironmentFailure):
    """No client can do its work, so there is nothing to test."""


class _Streak:
    """Counts calls from the first one on, as long as all end in the same kind of mistake."""

    def __init__(self) -> None:
        self._kinds: set[type[Exception] | None] = set()
        self._count = 0

    def after(self, error: BaseException | None) -> int:
        self._kinds.add(next((kind for kind in MISTAKES if isinstance(error, kind)), None))
        self._count += 1
        return self._count if len(self._kinds) == 1 and None not in self._kinds else 0


class FirstCalls:
    """Watches the first calls of all clients, together and by method."""

    def __init__(self) -> None:
        self._all = _Streak()
        self._methods: defaultdict[str, _Streak] = defaultdict(_Streak)

    def note(self, method: str, error: BaseException | None, called: object) -> None:
        """Learn how a call of `called` ended. Raises `BrokenClients` if all have ended in the same mistake."""
        together, alone = self._all.after(error), self._methods[method].after(error)
        is_general = together >= _FEW and (len(self._methods) > 1 or method == NO_CLIENT)
        if error is not None and (is_general or (alone >= _MANY and method != NO_CLIENT)):
            calls = f"{together} calls of clients" if is_general else f"{alone} calls of `{method}`"
            mistake = f"{type(error).__name__}: {short(str(error))} ({_place(error, called)})"
            raise BrokenClients(f"the first {calls} all ended like this: {mistake}")


def _place(error: BaseException, called: object) -> str:
    """Return where the mistake is: in the user's own code if possible, else where that is defined."""
    installed = (*(sysconfig.get_path(name) for name in ("stdlib", "purelib")), str(Path(__file__).parents[2]), "<")
    frames = [(frame.filename, frame.lineno) for frame in traceback.extract_tb(error.__traceback__)]
    own = [place for place in frames if not place[0].startswith(installed)]
    if not own and (code := getattr(getattr(called, "func", called), "__code__", None)) is not None:
        own = [(code.co_filename, code.co_firstlineno)]
    file, line = (own or frames or [("an unknown file", 0)])[-1]
    return f"{file}:{line}"
