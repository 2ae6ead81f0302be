"""Registers: one value that is read, written and compared; with or without a count of its updates."""

from collections.abc import Callable, Iterable

from msgspec import UNSET

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State, frozen_initial
from splitbrain.checkers.models.stale_reads import Observation, Update, stale_cells

READS = frozenset({"read"})
WRITES = frozenset({"write"})
READ_WRITE_CAS = frozenset({"read", "write", "cas"})
RELAXED = "cas-register whose cas need not match"


def saw_mismatch(operation: Operation) -> bool:
    """Return whether the operation constrains anything: all but failures, unless a cas reported a mismatch."""
    if operation.status != "fail":
        return True
    return operation.f == "cas" and (operation.actual is not UNSET or operation.error == "mismatch")


def updates(operation: Operation) -> bool:
    """Return whether the operation wrote a value, if it took place."""
    return operation.f != "read" and operation.status != "fail"


def value_after(operation: Operation) -> State:
    """Return the value right after the operation, or UNSET for a failed cas that does not report it."""
    value: State = operation.value
    if operation.f == "read":
        value = operation.result
    elif operation.f == "cas":
        value = operation.actual if operation.status == "fail" else cas_argument(operation)[1]
    return value


def holds_one_value(model: Model) -> bool:
    """Return whether the model's operations are those of a single register."""
    return model.single_value or model.name == RELAXED


def register(initial: object = None) -> Model:
    """Return a register with `read` and `write`."""
    start = frozen_initial("register", initial)
    return Model(
        "register",
        start,
        _cas_register_step,
        datatype="register",
        operations=READS | WRITES,
        reads=READS,
        overwrites=WRITES,
        single_value=True,
        find_anomaly=stale_cells(cell_access, lambda _: start, WRITES),
    )


def cas_register(initial: object = None) -> Model:
    """Return a register with `read`, `write` and `cas` of [old, new], which fails if the value is not `old`."""
    start = frozen_initial("cas-register", initial)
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
        find_anomaly=stale_cells(cell_access, lambda _: start, WRITES),
        relaxed=Model(RELAXED, start, _relaxed_step, operations=READ_WRITE_CAS, reads=READS, observes=saw_mismatch),
    )


def versioned_register(initial: object = None) -> Model:
    """Return a cas register whose state is (value, version). Each successful write or cas increments the version.

    A reply carries the version after the operation. Where it has none, the version is not compared.
    """
    start = frozen_initial("versioned-register", initial), 0
    return Model(
        "versioned-register",
        start,
        _versioned_register_step,
        datatype="versioned-register",
        operations=READ_WRITE_CAS,
        reads=READS,
        observes=saw_mismatch,
        versioned=True,
        normalizer=_known_versions,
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
    if operation.f == "read":
        return value if operation.status != "ok" or operation.result == value else ILLEGAL
    if operation.f == "write":
        written: State = operation.value
        return written
    old, new = cas_argument(operation)
    if operation.status == "fail":
        return value if value != old and operation.actual in (UNSET, value) else ILLEGAL
    return new if value == old else ILLEGAL


def _relaxed_step(value: State, operation: Operation) -> State | Illegal:
    """Like `_cas_register_step`, but a cas succeeds on any value, and a failed one need not have had a reason."""
    if operation.f != "cas":
        return _cas_register_step(value, operation)
    if operation.status == "fail":
        return value if operation.actual in (UNSET, value) else ILLEGAL
    return cas_argument(operation)[1]


def cell_access(operation: Operation) -> tuple[list[Update], list[Observation]]:
    """Return what an operation wrote, and what it observed if it returned."""
    one = operation
    if one.f == "write":
        return ([Update(None, one.value, one)] if one.status != "fail" else []), []
    if one.f == "read":
        return [], [Observation(None, one.result, one)] if one.returned and one.status == "ok" else []
    old, new = cas_argument(one)
    if one.status == "fail":
        return [], [Observation(None, one.actual, one)] if one.returned and one.actual is not UNSET else []
    return [Update(None, new, one)], [Observation(None, old, one)] if one.returned else []


def _versioned_register_step(state: State, operation: Operation) -> State | Illegal:
    assert isinstance(state, tuple)
    value, version = state
    after = _cas_register_step(value, operation)
    if isinstance(after, Illegal):
        return ILLEGAL
    if operation.f != "read" and operation.status != "fail":
        version += 1
    reported = operation.status != "info" and operation.version is not None
    return (after, version) if not reported or operation.version == version else ILLEGAL


def values_by_version(operations: Iterable[Operation]) -> dict[int, State]:
    """Return the first value that a reply gives for each version."""
    found: dict[int, State] = {}
    for one in paced(operations):
        if one.version is not None and one.returned and saw_mismatch(one) and (value := value_after(one)) is not UNSET:
            found.setdefault(one.version, value)
    return found


def _known_versions(operations: Iterable[Operation]) -> Callable[[State], State | Illegal]:
    """Return a function that rules out states that contradict a reply."""
    value_of = values_by_version(operations)

    def possible(state: State) -> State | Illegal:
        assert isinstance(state, tuple)
        value, version = state
        return state if value_of.get(version, value) == value else ILLEGAL

    return possible


def _saw_version(operation: Operation) -> bool:
    return operation.version is not None and operation.status != "info" and saw_mismatch(operation)


def _gapped_step(state: State, operation: Operation) -> State | Illegal:
    """Step a versioned register between whose operations there may be others that we do not know of."""
    assert isinstance(state, tuple)
    value, version = state
    seen = operation.version
    if operation.f == "read" or operation.status == "fail":
        found = operation.result if operation.f == "read" else operation.actual
        if operation.f == "cas" and (found == cas_argument(operation)[0] or found is UNSET):
            return state if found is UNSET and seen >= version else ILLEGAL
        return (found, seen) if seen > version or (found, seen) == state else ILLEGAL
    if seen <= version:
        return ILLEGAL
    if operation.f == "write":
        return (operation.value, seen)
    old, new = cas_argument(operation)
    return (new, seen) if seen > version + 1 or value == old else ILLEGAL


def cas_argument(operation: Operation) -> tuple[State, State]:
    """Return (old, new) of a cas. Raises ModelError for an argument of any other shape."""
    if isinstance(operation.value, tuple) and len(operation.value) == 2:
        return operation.value
    raise ModelError(f"cas takes [old, new], not {operation.value!r}")
