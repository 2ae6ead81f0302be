"""Registers whose version grows by any amount with each update, such as store-wide revisions or timestamps.

A read may report the version of the last update, or any later version that precedes the next update. The initial value
has no version: a key that does not exist yet, or was deleted, may be reported with any version.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import itemgetter

from msgspec import UNSET

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.operation import NEVER, Key, Operation
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, State, Step, freeze_initial
from splitbrain.checkers.models.registers import (
    READ_WRITE_CAS,
    READS,
    cas_argument,
    cas_register,
    is_update,
    saw_mismatch,
    value_after,
)

NO_VERSION = -1


def revision_register(initial: object = None) -> Model:
    """Return a cas register whose state is (value, version).

    Each successful write or cas increases the version by any amount.

    If a reply has no version, the version is not compared.
    """
    start = freeze_initial("revision-register", initial)
    plain = cas_register(initial)
    return Model(
        "revision-register",
        (start, NO_VERSION),
        _make_step(plain.step, start),
        datatype="revision-register",
        operations=READ_WRITE_CAS,
        reads=READS,
        reads_change_state=True,
        observes=saw_mismatch,
        likely_order=_order_by_version(start),
        find_anomaly=plain.find_anomaly,
        relaxed=plain.relaxed,
    )


def may_be_counts(operations: Iterable[Operation]) -> bool:
    """Return whether the register versions in the replies could be counts of updates.

    The result is true unless a key has a version greater than the number of updates of that key.
    """
    update_counts: Counter[Key] = Counter()
    highest: dict[Key, int] = {}
    for op in interruptible(operations):
        update_counts[op.key] += is_update(op)
        if op.version is not None:
            highest[op.key] = max(op.version, highest.get(op.key, 0))
    return all(version <= update_counts[key] for key, version in highest.items())


def binding_version(operation: Operation, start: State) -> int | None:
    """Return the operation's version if it constrains other operations, and None otherwise."""
    return None if operation.status == "info" or value_after(operation) == start else operation.version


def _make_step(register_step: Step, start: State) -> Step:
    """Extend `register_step` to (value, version) states. Updates raise the version; writing `start` resets it."""

    def step(state: tuple[State, int], operation: Operation) -> State | Illegal:
        value, version = state
        after = register_step(value, operation)
        if isinstance(after, Illegal):
            return ILLEGAL
        if is_update(operation) and after == start:  # the key may have been deleted, which can reset its version
            return after, NO_VERSION
        min_version, reported = version + is_update(operation), binding_version(operation, start)
        if reported is None:
            return after, min_version
        return (after, reported) if reported >= min_version else ILLEGAL

    return step


def _order_by_version(start: State) -> Callable[[Sequence[Operation]], list[Operation]]:
    """Return a `likely_order` hint that sorts by version, using the version seen with a value if there is none."""

    def likely_order(operations: Sequence[Operation]) -> list[Operation]:
        version_of: dict[State, int] = {}
        """The lowest version that any reply reported for each value."""
        for op in interruptible(operations):
            if (version := binding_version(op, start)) is not None:
                version_of[value_after(op)] = min(version, version_of.get(value_after(op), version))

        def sort_key(op: Operation) -> int:
            version = binding_version(op, start)
            version = version_of.get(value_after(op), NO_VERSION) if version is None else version
            return 2 * version + (not is_update(op))

        known = [
            op
            for op in interruptible(operations)
            if op.returned and (not is_update(op) or value_after(op) in version_of)
        ]
        unversioned = [
            op
            for op in interruptible(operations)
            if op.returned and is_update(op) and value_after(op) not in version_of
        ]
        # stable: ties stay in call order
        keyed = sorted(zip(map(sort_key, interruptible(known)), known, strict=True), key=itemgetter(0))
        order = _insert_unversioned([op for _, op in keyed], unversioned, version_of)
        return _insert_indeterminate(
            order, {value_after(op): op for op in interruptible(operations) if not op.returned}, start
        )

    return likely_order


def _insert_unversioned(
    order: list[Operation], unversioned: list[Operation], version_of: Mapping[State, int]
) -> list[Operation]:
    """Insert the updates of unknown version into `order`, each as early as real time and the known versions allow."""
    earliest, returns = [0] * len(order), NEVER
    for index in interruptible(reversed(range(len(order)))):
        returns = earliest[index] = min(returns, order[index].return_rank)
    waiting = deque(sorted(unversioned, key=lambda op: op.call_rank))
    merged: list[Operation] = []
    version = NO_VERSION
    for index, op in interruptible(enumerate(order)):
        if is_update(op):  # an update hides the values of the updates inserted just before it
            while waiting and waiting[0].call_rank < earliest[index] and version + 1 < version_of[value_after(op)]:
                merged.append(waiting.popleft())
                version += 1
            version = version_of[value_after(op)]
        merged.append(op)
    return [*merged, *waiting]


def _insert_indeterminate(
    order: list[Operation], indeterminate: dict[State, Operation], start: State
) -> list[Operation]:
    """Insert each indeterminate update whose value was observed into `order`, just before the first observer."""
    merged: list[Operation] = []
    current = start
    for op in interruptible(order):
        needed = cas_argument(op)[0] if op.f == "cas" and op.status != "fail" else value_after(op)
        if op.f != "write" and needed not in (UNSET, current) and needed in indeterminate:
            merged.append(indeterminate.pop(needed))
        merged.append(op)
        current = current if value_after(op) is UNSET else value_after(op)
    return merged
