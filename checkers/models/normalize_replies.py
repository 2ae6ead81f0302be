"""Replies in the terms of built-in models: `false` from an update, null from a `get`, tokens, and more.

Clients say in several ways that an update did nothing, and that a key is missing. Models of the user's own get all
replies as they were recorded.
"""

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache, partial
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from splitbrain.checkers.budget import between_passes, paced
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import gathered, where
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.columnar.events import INVOKE, OK, TYPE_BITS
from splitbrain.checkers.history.columnar.operations import RecordedOperations, outlined
from splitbrain.checkers.history.columnar.value_table import NOTHING
from splitbrain.checkers.history.display import UPDATES, shown
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import FALSE, TRUE, Boolean
from splitbrain.checkers.models.model import Model, ModelError
from splitbrain.checkers.models.queue_drain import DRAIN, as_dequeues

CONDITIONAL: Final = frozenset({"cas", "acquire", "release"})
"""Operations that clients expect to fail. If some answer true, others may answer null; if some answer 1, others 0."""
ANSWERED: Final = UPDATES | CONDITIONAL | {"transfer"}
"""Operations that may answer `false` if they did nothing."""
MISSING_TEXT: Final = ""
DELETES: Final = frozenset({"delete", "del", "remove"})
TOKEN, LIKE_A_TOKEN = "(?i)token|fenc", "(?i)epoch|revision|version|sequence"
REFUSAL = r"(?i):?(fail(ed|ure)?|false|no|error|timeout|conflict|mismatch|busy|denied|refused|rejected)"


def translated(history: History, model: Model) -> History:
    """Return the history as the built-in model expects it, the same one if nothing has to be translated. O(n).

    An update that answered `false` did nothing: it failed, a cas because the value was another one. That is not so if
    booleans are also written, since some clients return the previous value.

    In the model `kv`, a key without a value reads as "", also if the system says null. `delete` writes
    that, or null to a register. Raises ModelError for a fencing token or a `drain` that cannot be read.
    """
    unknown = _names(history) - model.operations
    if unknown & DELETES and model.operations & {"put", "write"} and "txn" not in model.operations:
        f = "put" if "put" in model.operations else "write"
        history = _with(history, [_as_write(one, f) if one.f in DELETES else one for one in history])
    operations = history.operations
    if _may_need_it(operations, model):
        found = _without_refusals(list(operations), model)
        history = _with(history, _without_nulls(found) if "get" in model.operations else found)
    if model.datatype == "fenced-lock" and any(map(_hides_token, outlined(history.operations))):
        history = _with(history, [_with_token(one, history) if _hides_token(one) else one for one in history])
    if DRAIN in unknown and "dequeue" in model.operations:
        history = as_dequeues(history, _size(model.initial))
    return history


def _names(history: History) -> set[str]:
    return set(map(attrgetter("f"), history.columns.examples))


def _size(state: object) -> int:
    """Return at least the number of values in the state of any kind of queue."""
    return max(1, sum(map(_size, state))) if isinstance(state, tuple | frozenset) else 1


def _as_write(delete: Operation, f: str) -> Operation:
    """Return a delete as a write. One that answered `false` did nothing."""
    if delete.status == "ok" and delete.result == FALSE:
        delete = replace(delete, status="fail", error="refused")
    return replace(delete, f=f, value=None, result=None, echoed=False, recorded_as="delete")


def token_of(reply: object) -> int | None:
    """Return the fencing token in a reply: a number, its digits, or the only one in a list or so named in a map."""
    if isinstance(reply, str | bytes):
        return int(reply) if reply.isascii() and reply.isdigit() and len(reply) < 100 else None
    if isinstance(reply, Mapping):
        named = [value for name, value in reply.items() if re.search(TOKEN, str(name))]
        reply = tuple(named or (value for name, value in reply.items() if re.search(LIKE_A_TOKEN, str(name))))
    if isinstance(reply, tuple):
        tokens = [token for token in map(token_of, reply) if token is not None]
        return tokens[0] if len(tokens) == 1 else None
    return reply if type(reply) is int else None


def _hides_token(one: Operation) -> bool:
    """Return whether the reply to an `acquire` says more than that it succeeded, but is no number."""
    if one.f != "acquire" or one.status != "ok":
        return False
    return one.version is not None if _says_nothing(one) else type(one.result) is not int


def _says_nothing(one: Operation) -> bool:
    return (
        one.result is None
        or one.result == TRUE
        or one.echoed
        or (one.result == one.value and type(one.result) is not int)
    )


def _with_token(one: Operation, history: History) -> Operation:
    token = one.version if _says_nothing(one) else token_of(one.result)
    if token is None:
        expected = 'expected a fencing token such as 34, "34" or {"token": 34}; the model `lock` needs none'
        raise ModelError(f"{history.where(one)}: acquire returned {shown(one.result)}; {expected}")
    return replace(one, result=token, echoed=False)


def _with(history: History, found: Sequence[Operation]) -> History:
    """Return the history with these operations in place of its own."""
    if all(new is old for new, old in zip(found, history.operations, strict=True)):
        return history
    columns = Columns(found, history.columns.keys, history.columns.key, history.columns.events)
    return History(found, history.source, columns, history.note)


def _without_nulls(operations: Iterable[Operation]) -> list[Operation]:
    """Return the operations with "" for every null that was put or got."""
    return [
        replace(one, result=MISSING_TEXT)
        if one.f == "get" and one.status == "ok" and one.result is None
        else replace(one, value=MISSING_TEXT)
        if one.f == "put" and one.value is None
        else one
        for one in paced(operations)
    ]


def _without_refusals(operations: Sequence[Operation], model: Model) -> list[Operation]:
    """Return the operations with those as failed that answered that they did nothing."""
    answered = [one for one in operations if one.f in ANSWERED]
    replies: dict[str, set[object]] = {}
    for one in paced(answered):
        if one.status == "ok":
            replies.setdefault(one.f, set()).add(one.result)
    writes_booleans = any(_has_boolean(one.value) for one in paced(answered))
    refusals = {f: _refusals(f, said, writes_booleans, model) for f, said in replies.items()}
    return [
        replace(one, status="fail", error="mismatch" if one.f == "cas" else "refused")
        if one.status == "ok" and one.f in refusals and one.result in refusals[one.f]
        else one
        for one in paced(operations)
    ]


def _refusals(f: str, replies: Collection[object], writes_booleans: bool, model: Model) -> frozenset[object]:
    """Return which of the replies to operations of that name say that nothing was done."""
    found: list[object] = [] if writes_booleans else [FALSE]
    if f in CONDITIONAL and TRUE in replies:
        found.append(None)
    numbers = {reply for reply in replies if type(reply) is int}
    affirmed = TRUE in replies or 1 in numbers
    if f in CONDITIONAL and affirmed and numbers <= {0, 1} and model.datatype != "fenced-lock":  # its tokens
        found.append(0)
    return frozenset(found)


def refusals_in(history: History) -> Callable[[Operation], bool]:
    """Return a function that says whether an update that counts as a success may have answered that it did nothing."""

    @cache
    def says_ok(f: str) -> bool:
        return any(one.f == f and one.result == "OK" for one in history)

    def may_be_refusal(one: Operation) -> bool:
        said = one.result
        if one.status != "ok" or one.f not in ANSWERED or one.echoed or type(said) is Boolean:
            return False
        if said is None:  # as Redis refuses
            return one.f in CONDITIONAL and says_ok(one.f)
        parts = said.values() if isinstance(said, Mapping) else said if isinstance(said, tuple) else (said,)
        arguments = one.value if isinstance(one.value, tuple) else (one.value,)
        return any(part not in arguments and re.fullmatch(REFUSAL, str(part)) for part in parts)

    return may_be_refusal


def _has_boolean(value: object) -> bool:
    return type(value) is Boolean or (isinstance(value, tuple) and any(type(one) is Boolean for one in value))


def _may_need_it(operations: Sequence[Operation], model: Model) -> bool:
    """Return whether a reply may have to be translated, without building all operations of a long history."""
    has_texts = "get" in model.operations
    if not isinstance(operations, RecordedOperations):
        if CONDITIONAL & model.operations and any(one.result == 0 for one in operations if one.f in CONDITIONAL):
            return True
        if has_texts and None in [one.result if one.f == "get" else one.value for one in operations]:
            return True
        return Boolean in map(type, map(attrgetter("result"), operations))
    recording = operations.recording
    code, value, names, table = recording.code, recording.value, recording.names, recording.table
    unusual = [FALSE] if table.has(FALSE) else []
    conditional = [*unusual, 0, *([None] if table.has(TRUE) else [])]
    odd = {
        number << TYPE_BITS | OK: {table.code(reply) for reply in (conditional if name in CONDITIONAL else unusual)}
        for name, number in names.items()
        if name in CONDITIONAL or (unusual and name in ANSWERED)
    }
    if has_texts:
        about = (("put", INVOKE), ("get", OK))
        odd |= {names[name] << TYPE_BITS | kind: {NOTHING} for name, kind in about if name in names}
    for events in (operations.ends, operations.calls)[: 1 + has_texts] if odd else ():
        between_passes(len(events))
        codes, values = gathered(code, events), gathered(value, events)
        if any(where(partial(_is_event, its, said), codes, values) for its in odd for said in odd[its]):
            return True
    return False


def _is_event(code: int, value: int, its_code: int, its_value: int) -> bool:
    return (its_code == code) & (its_value == value)
