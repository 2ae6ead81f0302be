"""Normalize replies for the built-in models: `false` from an update, null from a `get`, and other names of operations.

Clients have several ways to report that an update had no effect, or that a key is missing. Custom models receive all
replies as they were recorded.
"""

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache
from operator import attrgetter
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.budget import check_deadline, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import gather
from splitbrain.checkers.history.columnar.codes import INVOKE, NONE_CODE, OK, TYPE_BITS
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import ERASE, UPDATES
from splitbrain.checkers.history.leases import RENEW
from splitbrain.checkers.history.operation import Operation, Process
from splitbrain.checkers.history.values import FALSE, TRUE, Boolean
from splitbrain.checkers.models.hooks import hooks_of
from splitbrain.checkers.models.model import Model
from splitbrain.checkers.models.properties import FINAL_READ

CONDITIONAL: Final = frozenset({"cas", "acquire", "release", RENEW})
"""Operations that clients expect to fail. Null is a refusal if others return true, and 0 if others return 1."""
REFUSABLE: Final = UPDATES | CONDITIONAL | {"transfer"}
"""Operations that may return `false` to report that they had no effect."""
MISSING_STRING: Final = ""
DELETES: Final = frozenset({"delete", "del", "remove", ERASE})
REGISTER_SYNONYMS: Final = {"get": "read", "set": "write", "put": "write", FINAL_READ: "read"}
KV_SYNONYMS: Final = {"set": "put"}
# For example FAILED, or the keyword :timeout.
REFUSAL_PATTERN = r"(?i):?(fail(ed|ure)?|false|no|error|timeout|conflict|mismatch|busy|denied|refused|rejected)"


def normalize_history(history: History, model: Model) -> History:
    """Return the history in the form that the built-in model expects; the same object if nothing changes. O(n).

    Raises ModelError for a reply that the model's hook cannot parse.
    """
    return (hooks_of(model).normalize or normalize_replies)(history, model)


def normalize_replies(
    history: History,
    model: Model,
    *,
    synonyms: Mapping[str, str] | None = None,
    acknowledged: str = "",
    zero_may_refuse: bool = True,
) -> History:
    """Return the history with the conventions applied that built-in models share.

    An update that returned `false` had no effect, so it is marked as failed, and a cas as a mismatch. This does not
    apply if booleans are also written, since some clients return the previous value.

    In the `kv` model, a missing key reads as "", even if the system returns null. `delete` writes "" there, and null to
    a register. To a register, `get` is a read, and `set` and `put` are writes; to `kv`, `set` is a `put`.

    - `synonyms` maps other names of operations to the model's own, for a model that is neither of these.
    - `acknowledged` names an update whose reply `true` is dropped, since the step would treat it as a value.
    - `zero_may_refuse` is false if 0 and 1 are values, even as the only replies to a CONDITIONAL operation.
    """
    unknown = operation_names(history) - model.operations
    names = find_synonyms(unknown, model.operations) if synonyms is None else synonyms
    if not unknown.isdisjoint(names):
        history = replace_operations(history, [_rename(op, names[op.f]) if op.f in names else op for op in history])
    if unknown & DELETES and model.operations & {"put", "write"} and "txn" not in model.operations:
        f = "put" if "put" in model.operations else "write"
        history = replace_operations(history, [_as_write(op, f) if op.f in DELETES else op for op in history])
        if ERASE in unknown and f == "write":
            erased = {op.key for op in history if op.f == "write" and op.value is None}
            history = replace_operations(history, [_treat_null_as_absent(op, op.key in erased) for op in history])
    if not _may_need_normalizing(history.operations, model, drops_true=bool(acknowledged)):
        return history
    normalized = _mark_refusals_failed(list(history.operations), zero_may_refuse)
    if acknowledged:
        normalized = [
            replace(op, result=None) if op.f == acknowledged and op.result == TRUE else op for op in normalized
        ]
    return replace_operations(history, _replace_nulls(normalized) if "get" in model.operations else normalized)


def find_synonyms(names: Collection[str], known: Collection[str]) -> dict[str, str]:
    """Return the name that a register or `kv`, whose operations are `known`, has for each of the other `names`."""
    if "txn" in known:
        return {}
    if "write" in known:
        synonyms = REGISTER_SYNONYMS
    elif "put" in known:
        synonyms = KV_SYNONYMS
    else:
        return {}
    return {name: synonyms[name] for name in names if name in synonyms and name not in known}


def operation_names(history: History) -> set[str]:
    """Return the names of the history's operations, without building all of them."""
    return set(map(attrgetter("f"), history.columns.examples))


def _as_write(delete: Operation, f: str) -> Operation:
    """Convert a delete to a write of null called `f`. A delete that returned `false` becomes a failure."""
    if delete.status == "ok" and delete.result == FALSE:
        delete = replace(delete, status="fail", error="refused")
    return replace(delete, f=f, value=None, result=None, echoed=False, recorded_as="delete")


def _treat_null_as_absent(op: Operation, is_key_erased: bool) -> Operation:
    """Return an operation of a history with erases. A write of null is one, and an absent register has no version."""
    if op.f == "write" and op.value is None:
        return replace(op, recorded_as=ERASE, version=None)
    # Before the first write, version 0 is right, and the versions engine needs it.
    if op.version is None or (op.version == 0 and not is_key_erased):
        return op
    may_be_absent = op.result is None if op.f == "read" else op.status == "fail" and op.actual in (None, UNSET)
    return replace(op, version=None) if may_be_absent else op


def _rename(op: Operation, f: str) -> Operation:
    """Return the operation under the name `f`. A `final-read` stays marked, since eventual consistency needs that."""
    return replace(op, f=f, recorded_as=FINAL_READ) if op.f == FINAL_READ else replace(op, f=f)


def mark_final_reads(history: History, final_events: Collection[tuple[int, Process]]) -> History:
    """Return the history with a `final-read` for each read that has an event at one of these (line, process) pairs."""
    # If one line holds the whole history, the mark is taken to be on the last read of the process.
    marked = {
        (line, op.process, op.key): op.call_rank
        for op in history
        for line in (op.line, op.return_line)
        if op.f == "read" and (line, op.process) in final_events
    }
    ranks = set(marked.values())
    operations = [replace(op, recorded_as=FINAL_READ) if op.call_rank in ranks else op for op in history]
    return replace_operations(history, operations)


def replace_operations(history: History, operations: Sequence[Operation]) -> History:
    """Return a copy of the history with these operations, or the history itself if none of them differs."""
    if all(new is old for new, old in zip(operations, history.operations, strict=True)):
        return history
    columns = Columns(operations, history.columns.keys, history.columns.key, history.columns.events)
    return History(operations, history.source, columns, history.note, history.faults)


def _replace_nulls(operations: Iterable[Operation]) -> list[Operation]:
    """Replace null with "" in the arguments of puts and the results of gets."""
    replaced = []
    for op in interruptible(operations):
        if op.f == "get" and op.status == "ok" and op.result is None:
            replaced.append(replace(op, result=MISSING_STRING))
        elif op.f == "put" and op.value is None:
            replaced.append(replace(op, value=MISSING_STRING))
        else:
            replaced.append(op)
    return replaced


def _mark_refusals_failed(operations: Sequence[Operation], zero_may_refuse: bool) -> list[Operation]:
    """Mark as failed every update whose reply says that it had no effect."""
    updates = [op for op in operations if op.f in REFUSABLE]
    replies: dict[str, set[object]] = {}
    for op in interruptible(updates):
        if op.status == "ok":
            replies.setdefault(op.f, set()).add(op.result)
    writes_booleans = any(_has_boolean(op.value) for op in interruptible(updates))
    refusals = {
        f: _find_refusal_replies(f, results, writes_booleans, zero_may_refuse) for f, results in replies.items()
    }
    translated = []
    for op in interruptible(operations):
        if op.status == "ok" and op.f in refusals and op.result in refusals[op.f]:
            error = "mismatch" if op.f == "cas" else "refused"
            translated.append(replace(op, status="fail", error=error))
        else:
            translated.append(op)
    return translated


def _find_refusal_replies(
    f: str, replies: Collection[object], writes_booleans: bool, zero_may_refuse: bool
) -> frozenset[object]:
    """Return the replies to operation `f` that mean that it had no effect.

    `false` does, unless `writes_booleans`. For a CONDITIONAL operation, null and 0 may too, depending on the other
    `replies`.
    """
    refusals: list[object] = [] if writes_booleans else [FALSE]
    if f in CONDITIONAL and TRUE in replies:
        refusals.append(None)
    numbers = {reply for reply in replies if type(reply) is int}
    affirmed = TRUE in replies or 1 in numbers
    if f in CONDITIONAL and affirmed and numbers <= {0, 1} and zero_may_refuse:
        refusals.append(0)
    return frozenset(refusals)


def refusal_detector(history: History) -> Callable[[Operation], bool]:
    """Return a predicate for updates that are recorded as successful, but whose reply looks like a refusal."""

    @cache
    def ever_returns_ok(f: str) -> bool:
        return any(op.f == f and op.result == "OK" for op in history)

    def may_be_refusal(op: Operation) -> bool:
        reply = op.result
        if op.status != "ok" or op.f not in REFUSABLE or op.echoed or type(reply) is Boolean:
            return False
        if reply is None:  # Redis returns null for a refusal
            return op.f in CONDITIONAL and ever_returns_ok(op.f)
        if isinstance(reply, Mapping):
            reply = tuple(reply.values())
        parts = reply if isinstance(reply, tuple) else (reply,)
        arguments = op.value if isinstance(op.value, tuple) else (op.value,)
        return any(part not in arguments and re.fullmatch(REFUSAL_PATTERN, str(part)) for part in parts)

    return may_be_refusal


def _has_boolean(value: object) -> bool:
    """Return whether the frozen value is a boolean, or a list with a boolean as a direct element."""
    return type(value) is Boolean or (isinstance(value, tuple) and any(type(item) is Boolean for item in value))


def _may_need_normalizing(operations: Sequence[Operation], model: Model, drops_true: bool) -> bool:
    """Return whether any reply may need normalizing, without building all operations of a long history."""
    has_strings = "get" in model.operations
    if not isinstance(operations, RecordedOperations):
        if CONDITIONAL & model.operations and any(op.result == 0 for op in operations if op.f in CONDITIONAL):
            return True
        if has_strings and None in [op.result if op.f == "get" else op.value for op in operations]:
            return True
        return Boolean in map(type, map(attrgetter("result"), operations))
    recording = operations.recording
    names = recording.names
    table = recording.table
    unusual = [*filter(table.has, (FALSE, TRUE) if drops_true else (FALSE,))]
    conditional: list[object] = [*unusual, 0]
    if table.has(TRUE):
        conditional.append(None)
    suspects = {
        number << TYPE_BITS | OK: {table.code(reply) for reply in (conditional if name in CONDITIONAL else unusual)}
        for name, number in names.items()
        if name in CONDITIONAL or (unusual and name in REFUSABLE)
    }
    if has_strings:
        null_events = (("put", INVOKE), ("get", OK))
        suspects |= {
            names[name] << TYPE_BITS | event_type: {NONE_CODE} for name, event_type in null_events if name in names
        }
    if not suspects:
        return False

    suspect_events = {(event_code, reply) for event_code, replies in suspects.items() for reply in replies}
    columns = [operations.ends]
    if has_strings:
        columns.append(operations.calls)
    for events in columns:
        check_deadline(len(events))
        recorded = zip(gather(recording.code, events), gather(recording.value, events), strict=True)
        if not suspect_events.isdisjoint(recorded):
            return True
    return False
