"""Operations as parts of a sentence: `process 3 read null (version 0)`."""

from msgspec import UNSET

from splitbrain.checkers.history.display import LOOKS, UPDATES, has_result, one_line, shown
from splitbrain.checkers.history.operation import Operation

PAST = {
    "write": "wrote",
    "get": "got",
    "put": "put",
    "read": "read",
    "add": "added",
    "remove": "removed",
    "append": "appended",
    "enqueue": "enqueued",
    "dequeue": "dequeued",
    "push": "pushed",
    "pop": "popped",
    "generate": "generated",
    "acquire": "acquired it",
    "release": "released it",
}


def did(operation: Operation) -> str:
    """Return who did what, in the past tense."""
    one = operation
    version = "" if one.version is None or one.status == "info" else f" (version {one.version})"
    what = _answered(one) if one.status == "ok" else _failed(one) if one.status == "fail" else f"called {_call(one)}"
    return one_line(f"process {one.process} {what}{version}")


def _answered(one: Operation) -> str:
    if one.recorded_as == "delete":
        return "deleted it"
    if one.recorded_as == "drain":
        return "drained it to the end" if one.result is None else f"drained {shown(one.result)}"
    f = str(one.f)
    pair = _pair(one)
    if pair is not None:
        return f"replaced {pair[0]} by {pair[1]}"
    if f not in PAST:
        return f"called {_call(one)}" + (f" and got {shown(one.result)}" if has_result(one) else "")
    if f in LOOKS or (f not in UPDATES and one.value is None and has_result(one)):
        return f"{PAST[f]} {shown(one.result)}"
    owner = f" for {shown(one.value)}" if f in ("acquire", "release") and one.value is not None else ""
    given = f" {shown(one.value)}" if f in UPDATES else owner
    return f"{PAST[f]}{given}" + (f" and got {shown(one.result)}" if has_result(one) else "")


def _failed(one: Operation) -> str:
    pair = _pair(one)
    if pair is None or one.error != "mismatch":
        return f"failed to {_call(one)}"
    return f"could not replace {pair[0]}" + ("" if one.actual is UNSET else f", since it saw {shown(one.actual)}")


def _call(one: Operation) -> str:
    if one.recorded_as:
        return one.recorded_as
    return f"{one.f}" if one.value is None and str(one.f) not in UPDATES else f"{one.f} {shown(one.value)}"


def _pair(one: Operation) -> tuple[str, str] | None:
    """Return the values of a compare-and-set."""
    if str(one.f) != "cas" or not isinstance(one.value, tuple) or len(one.value) != 2:
        return None
    return shown(one.value[0]), shown(one.value[1])
