"""The versions engine, for registers whose replies carry the number of updates so far. O(n log n).

If the versions contradict real time or each other, a pair of operations shows it. Otherwise, sorting by version gives
the only possible order, up to indeterminate updates. If that order is legal, it is a linearization. All other cases are
left to the search. A reply without a value (UNSET) agrees with every value.
"""

from array import array
from bisect import bisect_left
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import UNSET

from splitbrain.checkers.budget import Budget, Meter, interruptible
from splitbrain.checkers.history.columnar.arrays import gather, indexes_where, map_columns, sort_indexes
from splitbrain.checkers.history.columnar.columns import select_operations
from splitbrain.checkers.history.columnar.events import NO_VERSION
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.register.encoding import (
    BLIND_FAILED_CAS,
    FAILED_CAS,
    RegisterRows,
    encode_operations,
)
from splitbrain.checkers.linearizability.register.kernel import CAS, WRITE
from splitbrain.checkers.linearizability.wing_gong import search
from splitbrain.checkers.linearizability.witness import replay
from splitbrain.checkers.models import Model, State, cas_argument
from splitbrain.checkers.models.register import is_update, value_after

NAME = "versions"
MAX_VERSION = 1 << 61  # so that sort keys fit into a machine word


def decide(operations: Sequence[Operation], model: Model) -> Decision | None:
    """Return the decision that follows from the versions, or None if they do not decide the history."""
    if not (isinstance(model.initial, tuple) and isinstance(model.initial[-1], int)):
        return None
    if (rows := encode_operations(operations, model.initial[0])) is None:
        return None
    order, suspects = _order_by_version(rows, _extract_versions(operations), model.initial[1])
    if order is None:
        is_long = isinstance(operations, RecordedOperations)  # the suspects may spare building all operations
        decision = _reject_by_pair(operations, suspects, model) if is_long else None
        return decision or _reject_by_pair(operations, range(len(operations)), model)
    if model.datatype == "versioned-register":
        return Decision(Answer.LINEARIZABLE, NAME, order=order)
    error = replay(select_operations(operations, order), operations, model)  # a custom step may be stricter
    return None if error else Decision(Answer.LINEARIZABLE, NAME, order=order, replayed=True)


def _reject_by_pair(operations: Sequence[Operation], indexes: Sequence[int], model: Model) -> Decision | None:
    """Return a negative decision if two of these operations conflict, and the Wing-Gong search confirms it."""
    candidates = [operations[index] for index in interruptible(indexes)]
    pair = find_conflict(candidates)
    if not pair or search(pair[:2], model.with_gaps or model, Meter(Budget())).answer is not Answer.NOT_LINEARIZABLE:
        return None
    core = [indexes[bisect_left(candidates, op.call_rank, key=lambda op: op.call_rank)] for op in pair[:2]]
    return Decision(
        Answer.NOT_LINEARIZABLE,
        NAME,
        core=core,
        sentence=pair.sentence,
        blocked=core[1],
        core_model=model.with_gaps,
        core_conflicts_by_version=True,
    )


def _extract_versions(operations: Sequence[Operation]) -> "array[int]":
    """Return the version that each operation reported, or NO_VERSION.

    Unless they come from a columnar recording, those beyond MAX_VERSION count as NO_VERSION.
    """
    if isinstance(operations, RecordedOperations) and operations.recording.version:
        return gather(operations.recording.version, operations.ends)
    versions = (op.version for op in interruptible(operations))
    return array(
        "q", [NO_VERSION if version is None or abs(version) > MAX_VERSION else version for version in versions]
    )


def _order_by_version(
    rows: RegisterRows, version: "array[int]", current: int
) -> tuple[Sequence[int] | None, Sequence[int]]:
    """Return the indexes sorted by version if that is a linearization, filling gaps with indeterminate updates.

    Otherwise return None. The second result then holds a few operations that may conflict, if any are known.
    """
    role, old, new, call, ret, value, _ = rows
    returned = indexes_where(lambda ret: ret != NEVER, ret)
    versions = gather(version, returned)
    if indexes_where(lambda version: (version < 0) | (version > MAX_VERSION), versions):
        return None, ()
    # An update sorts just before the other operations that report its version.
    keys = map_columns(
        lambda version, role: 2 * version - 1 if role in (WRITE, CAS) else 2 * version, versions, gather(role, returned)
    )
    indeterminate = _list_indeterminate_updates(rows, returned)
    order = array("q")
    last = -1
    for index in interruptible(gather(returned, sort_indexes(range(len(keys)), keys))):
        before = _value_before(rows, index)
        is_update = role[index] in (WRITE, CAS)
        version_before = version[index] - 1 if is_update else version[index]
        while (gap := version_before - current) > 0:
            legal = (
                candidate
                for candidate in interruptible(indeterminate)
                if _value_before(rows, candidate) in (None, value)
            )
            # The last update in a gap must leave the value that this operation observed.
            fitting = (candidate for candidate in legal if gap > 1 or before in (None, new[candidate]))
            missing = next(fitting, None)
            if missing is None:
                return None, ()
            indeterminate.remove(missing)
            order.append(missing)
            current += 1
            value = new[missing]
            last = max(last, missing)
        last = max(last, index)  # indexes are in call order
        if gap or ret[index] < call[last] or before not in (None, value):
            return None, sorted({*order[-1:], last, index})
        if role[index] in (FAILED_CAS, BLIND_FAILED_CAS) and old[index] == value:
            return None, ()
        if is_update:
            current += 1
            value = new[index]
        order.append(index)
    return order, ()


def _list_indeterminate_updates(rows: RegisterRows, returned: Sequence[int]) -> list[int]:
    """Return the indeterminate updates. Those whose value was observed come last, to be saved for that observation."""
    indexes = [index for index in indexes_where(lambda ret: ret == NEVER, rows.ret) if rows.role[index] in (WRITE, CAS)]
    written = {rows.new[index] for index in indexes}
    seen = written and written.intersection(_value_before(rows, index) for index in interruptible(returned))
    return sorted(indexes, key=lambda index: rows.new[index] in seen)


def _value_before(rows: RegisterRows, index: int) -> int | None:
    """Return the code of the value that an operation observed, or None if its reply does not say."""
    role = rows.role[index]
    if role in (WRITE, BLIND_FAILED_CAS):
        return None
    return rows.old[index] if role == CAS else rows.new[index]


class Conflict(NamedTuple):
    """Two operations, in order of their returns, whose replies cannot both be true, and why, as in `Anomaly`."""

    first: Operation
    second: Operation
    sentence: str


def find_conflict(operations: Sequence[Operation]) -> Conflict | None:
    """Return two operations whose versions contradict real time or each other, or None."""
    reported = [op for op in interruptible(operations) if op.version is not None and op.returned]
    return _find_real_time_conflict(reported) or _find_value_conflict(reported)


def _find_real_time_conflict(reported: Sequence[Operation]) -> Conflict | None:
    """Return a pair of which the first returned before the second was called, but with a later version."""
    returns = sorted(reported, key=lambda op: op.return_rank)
    newest: Operation | None = None
    index = 0
    for second in interruptible(sorted(reported, key=lambda op: op.call_rank)):
        while index < len(returns) and returns[index].return_rank < second.call_rank:
            if newest is None or _version_key(returns[index]) > _version_key(newest):
                newest = returns[index]
            index += 1
        if newest is not None and _version_key(newest) > _version_key(second):
            return Conflict(newest, second, f" after version {newest.version} had been returned")
    return None


def _find_value_conflict(reported: Sequence[Operation]) -> Conflict | None:
    """Return two operations that observed different values for one version, or that both created it."""
    first: dict[int | None, Operation] = {}
    creator: dict[int | None, Operation] = {}
    for op in interruptible(reported):
        if value_after(op) is not UNSET:
            other = first.setdefault(op.version, op)
            if value_after(other) != value_after(op):
                return _build_conflict(other, op)
        if is_update(op) and creator.setdefault(op.version, op) is not op:
            return _build_conflict(creator[op.version], op)
    return None


def explain_impossible_reply(op: Operation, initial: State) -> str:
    """Return why a single reply is impossible whatever else happened, or "" if no reason is known."""
    if op.version is None:
        return ""
    if op.f == "cas" and op.status == "fail" and op.actual == cas_argument(op)[0]:
        return ", which is the value that it wanted to replace"
    if is_update(op) and op.version < 1:
        return ", but an update creates version 1 or higher"
    if op.version == 0:
        return f", but version 0 is the initial value, {format_value(initial)}"
    if op.f == "cas" and is_update(op) and op.version == 1:
        return f", but version 0 was the initial value, {format_value(initial)}"
    return ""


def _build_conflict(op: Operation, other: Operation) -> Conflict:
    """Return the conflict between two operations, ordered by their returns."""
    first, second = sorted((op, other), key=lambda operation: operation.return_rank)
    return Conflict(first, second, f", although {describe_operation(first)}")


def _version_key(operation: Operation) -> tuple[int, bool]:
    """Return the sort key of an operation: by version, with the update before the operations that observed it."""
    assert operation.version is not None
    return operation.version, not is_update(operation)
