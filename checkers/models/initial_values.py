"""What a register or a text may have held before its history began, if nobody knows.

Every successful operation but `append` shows the value or replaces it. So only operations that were called before the
first of them returned can depend on the initial value, and any that they do not name is as good as any other.
"""

from collections.abc import Iterator, Sequence
from itertools import takewhile

from msgspec import UNSET

from splitbrain.checkers.history import NEVER, History, Operation

OLDER = "(an older value)"
MAY_BE_UNKNOWN = ("register", "cas-register", "versioned-register", "revision-register", "kv")


def beginnings(history: History) -> list[object]:
    """Return initial values such that, if any makes the history of one key linearizable, one of these does."""
    returned = (history.operations[~code] for code in history.columns.events if code < 0)
    end = next((one.return_rank for one in returned if one.status == "ok" and one.f != "append"), NEVER)
    early = sorted(takewhile(lambda one: one.call_rank < end, history), key=lambda one: one.return_rank)
    appended = [str(one.value) for one in early if one.f == "append"]
    return [*dict.fromkeys(value for one in early for value in _named(one, appended)), OLDER]


def _named(one: Operation, appended: Sequence[str]) -> Iterator[object]:
    if one.f == "cas" and one.status != "fail" and isinstance(one.value, tuple):
        yield from one.value[:1]
    elif one.actual is not UNSET:
        yield one.actual
    elif one.status == "ok" and one.f in ("read", "get"):
        yield from _without_endings(one.result, appended) if isinstance(one.result, str) else [one.result]


def _without_endings(text: str, appended: Sequence[str]) -> list[str]:
    """Return the text with any number of these endings taken off, the shortest first."""
    found = [text]
    for longer in found:
        found += sorted({longer.removesuffix(ending) for ending in appended}.difference(found))
    return sorted(found, key=len)
