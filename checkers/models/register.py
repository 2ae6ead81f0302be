"""Register models: a single value with read, write and compare-and-set, optionally with a version.

A version counts updates. A revision grows by any amount with each update, as store-wide revisions and timestamps do.

A read may report the version of the last update, or any later version that precedes the next update. The initial value
has no version: a key that does not exist yet, or was deleted, may be reported with any version.

After an `erase`, some stores count from the start, and other stores continue, with or without counting the erase. The
next reply with a version shows where the count resumed.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import itemgetter
from typing import NamedTuple

from msgspec import UNSET

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import ERASE
from splitbrain.checkers.history.operation import NEVER, Key, Operation
from splitbrain.checkers.models.hints import Observation, Update, stale_read_finder
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State, Step, freeze_initial
from splitbrain.checkers.models.properties import FINAL_READ

READS = frozenset({"read"})
WRITES = frozenset({"write"})
READ_WRITE_CAS = frozenset({"read", "write", "cas"})
RELAXED_NAME = "cas-register whose cas need not match"

ERASED_VERSIONED_REGISTER = "erased-versioned-register"
"""The data type of `versioned-register` for a key that is erased."""

NO_VERSION = -1


class VersionRange(NamedTuple):
    """The versions that a register may have between an erase and the next reply with a version."""

    lowest: int
    highest: int


def saw_mismatch(operation: Operation) -> bool:
    """Return whether the checker must consider an operation. This is the `Model.observes` of registers with cas.

    The answer is true for every "ok" or "info" operation. It is also true for a cas that failed because the register
    held a different value. Any other failed operation reveals nothing about the register.
    """
    if operation.status != "fail":
        return True
    return operation.f == "cas" and (operation.actual is not UNSET or operation.error == "mismatch")


def is_update(operation: Operation) -> bool:
    """Return whether the operation writes a value if it takes effect."""
    return operation.f != "read" and operation.status != "fail"


def is_erase(operation: Operation) -> bool:
    """Return whether the operation is an erase that may have taken effect."""
    return operation.recorded_as == ERASE and operation.status != "fail"


def value_after(operation: Operation) -> State:
    """Return the value right after the operation, or UNSET for a failed cas that does not report it."""
    value: State = operation.value
    if operation.f == "read":
        value = operation.result
    elif operation.f == "cas":
        value = operation.actual if operation.status == "fail" else cas_argument(operation)[1]
    return value


def is_single_register(model: Model) -> bool:
    """Return whether the model's operations are those of a single register."""
    return model.single_value or model.name == RELAXED_NAME


def register(initial: object = None) -> Model:
    """Return a register with `read` and `write`.

    `erase`, `delete`, `del` and `remove` make the register absent, so that it reads as null.

    If your history has short names in place of large values, record a reply that is not intact as `{"damaged": "the
    value 7 has 4096 of its 4097 bytes"}`. The history is then invalid with a `damaged value`, and the message quotes
    the text.
    """
    start = freeze_initial("register", initial)
    return Model(
        "register",
        start,
        _cas_register_step,
        datatype="register",
        operations=READS | WRITES,
        reads=READS,
        overwrites=WRITES,
        single_value=True,
        find_anomaly=stale_read_finder(cell_access, lambda _: start, WRITES),
    )


def cas_register(initial: object = None) -> Model:
    """Return a register with `read`, `write` and `cas` of [old, new], which fails if the value is not `old`.

    Deletes and damaged values are recorded as for `register`.
    """
    start = freeze_initial("cas-register", initial)
    return Model(
        "cas-register",
        start,
        _cas_register_step,
        datatype="register",
        operations=READ_WRITE_CAS,
        reads=READS,
        overwrites=WRITES,
        observes=saw_mismatch,
        single_value=True,
        find_anomaly=stale_read_finder(cell_access, lambda _: start, WRITES),
        relaxed=Model(
            RELAXED_NAME, start, _relaxed_step, operations=READ_WRITE_CAS, reads=READS, observes=saw_mismatch
        ),
    )


def versioned_register(initial: object = None) -> Model:
    """Return a cas register whose state is (value, version). Each successful write or cas adds 1 to the version.

    A reply reports the version that the register had after the operation. If a reply has no version, only its value is
    checked.

    After an `erase`, the versions may restart or continue. In a history with erases, the version of an absent register
    is ignored.
    """
    start = freeze_initial("versioned-register", initial), 0
    return Model(
        "versioned-register",
        start,
        _versioned_register_step,
        datatype="versioned-register",
        operations=READ_WRITE_CAS,
        reads=READS,
        observes=saw_mismatch,
        versioned=True,
        normalizer=_make_version_normalizer,
        with_gaps=Model(
            "gapped-versioned-register",
            start,
            _gapped_step,
            operations=READ_WRITE_CAS,
            observes=_saw_version,
            reads_change_state=True,
        ),
    )


def _cas_register_step(value: State, operation: Operation) -> State | Illegal:
    """Return the register's value after a read, write or cas, or ILLEGAL if the outcome contradicts `value`."""
    if operation.f == "read":
        return value if operation.status != "ok" or operation.result == value else ILLEGAL
    if operation.f == "write":
        written: State = operation.value
        return written
    old, new = cas_argument(operation)
    if operation.status == "fail":
        return value if value != old and operation.actual in (UNSET, value) else ILLEGAL
    return new if value == old else ILLEGAL


Hooks(eventual="eventual-register", implies_eventual=frozenset({FINAL_READ})).attach_to(_cas_register_step)


def _relaxed_step(value: State, operation: Operation) -> State | Illegal:
    """Like `_cas_register_step`, but a cas may succeed or fail regardless of the current value."""
    if operation.f != "cas":
        return _cas_register_step(value, operation)
    if operation.status == "fail":
        return value if operation.actual in (UNSET, value) else ILLEGAL
    return cas_argument(operation)[1]


def cell_access(op: Operation) -> tuple[list[Update], list[Observation]]:
    """Return the operation's update of the register, and its observation if it returned."""
    if op.f == "write":
        return ([Update(None, op.value, op)] if op.status != "fail" else []), []
    if op.f == "read":
        return [], [Observation(None, op.result, op)] if op.returned and op.status == "ok" else []
    old, new = cas_argument(op)
    if op.status == "fail":
        return [], [Observation(None, op.actual, op)] if op.returned and op.actual is not UNSET else []
    return [Update(None, new, op)], [Observation(None, old, op)] if op.returned else []


def _versioned_register_step(state: State, operation: Operation) -> State | Illegal:
    """Step (value, version). An update increments the version; reporting any other version is ILLEGAL."""
    assert isinstance(state, tuple)
    value, version = state
    after = _cas_register_step(value, operation)
    if isinstance(after, Illegal):
        return ILLEGAL
    if operation.recorded_as == ERASE or type(version) is VersionRange:
        return _step_version_range(after, version, operation)
    if operation.f != "read" and operation.status != "fail":
        version += 1
    reported = operation.status != "info" and operation.version is not None
    return (after, version) if not reported or operation.version == version else ILLEGAL


def _step_version_range(after: State, version: int | VersionRange, operation: Operation) -> State | Illegal:
    """Return the state with the value `after`, for an erase or a register whose version an erase has left open."""
    lowest, highest = version if isinstance(version, VersionRange) else (version, version)
    if is_update(operation):
        lowest = 0 if is_erase(operation) else lowest + 1
        highest += 1
    if operation.status == "info" or operation.version is None:
        return after, VersionRange(lowest, highest)
    return (after, operation.version) if lowest <= operation.version <= highest else ILLEGAL


def values_by_version(operations: Iterable[Operation]) -> dict[int, State]:
    """Return the first value that a reply gives for each version."""
    values: dict[int, State] = {}
    for op in interruptible(operations):
        if op.version is not None and op.returned and saw_mismatch(op) and (value := value_after(op)) is not UNSET:
            values.setdefault(op.version, value)
    return values


def _make_version_normalizer(operations: Iterable[Operation]) -> Callable[[State], State | Illegal]:
    """Return a normalizer that rejects a state if a reply reported another value for the same version."""
    value_of = values_by_version(operations)

    def normalize(state: State) -> State | Illegal:
        assert isinstance(state, tuple)
        value, version = state
        return state if value_of.get(version, value) == value else ILLEGAL

    return normalize


def _saw_version(operation: Operation) -> bool:
    """Return whether the operation succeeded or was a cas mismatch, and reported a version."""
    return operation.version is not None and operation.status != "info" and saw_mismatch(operation)


def _gapped_step(state: State, operation: Operation) -> State | Illegal:
    """Step a versioned register, allowing for unrecorded updates between the recorded operations."""
    assert isinstance(state, tuple)
    value, version = state
    reported_version = operation.version
    if operation.f == "read" or operation.status == "fail":
        observed = operation.result if operation.f == "read" else operation.actual
        if operation.f == "cas" and (observed == cas_argument(operation)[0] or observed is UNSET):
            return state if observed is UNSET and reported_version >= version else ILLEGAL
        return (
            (observed, reported_version)
            if reported_version > version or (observed, reported_version) == state
            else ILLEGAL
        )
    if reported_version <= version:
        return ILLEGAL
    if operation.f == "write":
        return (operation.value, reported_version)
    old, new = cas_argument(operation)
    return (new, reported_version) if reported_version > version + 1 or value == old else ILLEGAL


def erasable_gapped_register(initial: State) -> Model:
    """Return a versioned register that allows for unrecorded writes, except directly after an erase."""
    return Model(
        "versioned-register with gaps",
        (initial, 0),
        _erasable_gapped_step,
        operations=READ_WRITE_CAS,
        observes=saw_mismatch,
        reads_change_state=True,
    )


def _erasable_gapped_step(state: tuple[State, int], operation: Operation) -> State | Illegal:
    value, version = state
    if is_erase(operation):
        return None, NO_VERSION
    if version == NO_VERSION:
        if _cas_register_step(None, operation) is ILLEGAL:
            return ILLEGAL
        return (value_after(operation), operation.version or 0) if is_update(operation) else state
    if _saw_version(operation):
        return _gapped_step(state, operation)
    after = _relaxed_step(value, operation)
    return ILLEGAL if after is ILLEGAL else (after, version)


def cas_argument(operation: Operation) -> tuple[State, State]:
    """Return (old, new) of a cas. Raises ModelError for an argument of any other form."""
    if isinstance(operation.value, tuple) and len(operation.value) == 2:
        return operation.value
    raise ModelError(f"cas takes [old, new], not {operation.value!r}")


def require_cas_pairs(history: History) -> None:
    """Raise ModelError for the first cas whose argument is not [old, new]."""
    operations = history.operations
    examples: Iterable[Operation] = history.columns.examples
    if isinstance(operations, RecordedOperations):
        examples = operations.without_simple_pair("cas")
    for op in examples:
        if op.f == "cas" and not (isinstance(op.value, tuple) and len(op.value) == 2):
            problem = f"cas takes [old, new], not {op.value!r}"
            raise ModelError(f"{history.where(op)}: {problem}; if they are in two fields, use --field cas=OLD,NEW")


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
        if is_update(op):
            update_counts[op.key] += 1
        if op.version is not None:
            highest[op.key] = max(op.version, highest.get(op.key, 0))
    return all(version <= update_counts[key] for key, version in highest.items())


def binding_version(operation: Operation, start: State) -> int | None:
    """Return the operation's version if it constrains other operations, and None otherwise."""
    return None if operation.status == "info" or value_after(operation) == start else operation.version


def resets_revision(operation: Operation, start: State) -> bool:
    """Return whether the operation may have deleted the key, which can reset its version."""
    return is_update(operation) and (value_after(operation) == start or is_erase(operation))


def _make_step(register_step: Step, start: State) -> Step:
    """Extend `register_step` to (value, version) states. Updates raise the version; writing `start` resets it."""

    def step(state: tuple[State, int], operation: Operation) -> State | Illegal:
        value, version = state
        after = register_step(value, operation)
        if isinstance(after, Illegal):
            return ILLEGAL
        if resets_revision(operation, start):
            return after, NO_VERSION
        min_version = version + 1 if is_update(operation) else version
        reported = binding_version(operation, start)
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
            # An update sorts just before the other operations that have its version.
            return 2 * version if is_update(op) else 2 * version + 1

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
    earliest = [0] * len(order)
    returns = NEVER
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
