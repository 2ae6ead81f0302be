"""Describe operations as clauses of a sentence: `process 3 read null (version 0)`."""

from msgspec import UNSET

from splitbrain.checkers.history.display import ERASE, READ_OPERATIONS, UPDATES, format_value, has_result, one_line
from splitbrain.checkers.history.operation import Operation

PAST_TENSE = {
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
    "renew": "renewed it",
}


def describe_operation(op: Operation) -> str:
    """Return a past-tense clause that names the process, the operation and its outcome."""
    version = "" if op.version is None or op.status == "info" else f" (version {op.version})"
    if op.status == "ok":
        action = _describe_success(op)
    elif op.status == "fail":
        action = _describe_failure(op)
    else:
        action = f"called {_describe_call(op)}"
    return one_line(f"process {op.process} {action}{version}")


def _describe_success(op: Operation) -> str:
    """Return a past-tense phrase for a successful operation, such as "replaced 1 by 2"."""
    if op.recorded_as == "delete":
        return "deleted it"
    if op.recorded_as == ERASE:
        return "erased it"
    if op.recorded_as == "drain":
        return "drained it to the end" if op.result is None else f"drained {format_value(op.result)}"
    f = str(op.f)
    pair = _format_cas_pair(op)
    if pair is not None:
        return f"replaced {pair[0]} by {pair[1]}"
    if f not in PAST_TENSE:
        return f"called {_describe_call(op)}" + (f" and got {format_value(op.result)}" if has_result(op) else "")
    if f in READ_OPERATIONS or (f == "generate" and op.value is None):
        return f"{PAST_TENSE[f]} {format_value(op.result)}"
    names_owner = f in ("acquire", "release", "renew") and op.value not in (None, op.process)
    owner = f" for {format_value(op.value)}" if names_owner else ""
    argument = f" {format_value(op.value)}" if f in UPDATES else owner
    return f"{PAST_TENSE[f]}{argument}" + (f" and got {format_value(op.result)}" if has_result(op) else "")


def _describe_failure(op: Operation) -> str:
    """Return a past-tense phrase for a failed operation, such as "could not replace 1, since it saw 3"."""
    pair = _format_cas_pair(op)
    if pair is None or op.error != "mismatch":
        return f"failed to {_describe_call(op)}"
    return f"could not replace {pair[0]}" + ("" if op.actual is UNSET else f", since it saw {format_value(op.actual)}")


def _describe_call(op: Operation) -> str:
    """Return the operation's name and any argument, such as "write 3"."""
    if op.recorded_as:
        return op.recorded_as
    return f"{op.f}" if op.value is None and str(op.f) not in UPDATES else f"{op.f} {format_value(op.value)}"


def _format_cas_pair(op: Operation) -> tuple[str, str] | None:
    """Return the formatted old and new values of a compare-and-set, or None for any other operation."""
    if str(op.f) != "cas" or not isinstance(op.value, tuple) or len(op.value) != 2:
        return None
    return format_value(op.value[0]), format_value(op.value[1])
