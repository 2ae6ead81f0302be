"""Several registers that are read and written together: `read` and `write` of some of them, `txn` of both in order.

A transaction is a list of [r, name, value] and [w, name, value], or with `read` and `write` spelled out, as in Knossos
and Jepsen. It takes place atomically, and a read sees what the same transaction wrote before it. The values that a
successful transaction read are in its result, where null is a value: that of a register that holds null or was never
written. Reads constrain nothing in an invocation, in a transaction that may have happened, and in one without a result.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple, TypeGuard

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, Projections, State, frozen_initial
from splitbrain.checkers.models.registers import cas_register
from splitbrain.checkers.models.stale_reads import Observation, Update, stale_cells

Possible = Callable[[Operation], bool]
Views = dict[State, tuple[State | UnsetType, State | UnsetType]]
MIN_CACHED_REGISTERS = 16
READS = frozenset({"r", "read"})
WRITES = frozenset({"w", "write"})


class Contradiction:
    """The type of CONTRADICTION."""

    def __repr__(self) -> str:
        return "two values at once"


CONTRADICTION: Final = Contradiction()
"""What a transaction saw of a register if it read two values without writing in between. It equals no value."""


class Step(NamedTuple):
    """A read or a write in a transaction. The value is UNSET for a read whose result is not known."""

    writes: bool
    name: State
    value: State | UnsetType


def multi_register(initial: object = None) -> Model:
    """Return several registers: `read` and `write` of [[name, value], ...], `txn` of [[r or w, name, value], ...].

    A read names the registers that it looked at. A register that was never written holds null, or what `initial` says.
    A map of names to values can be used instead of a list of pairs, there and in reads and writes.
    """
    pairs = [*initial.items()] if isinstance(initial, Mapping) else [] if initial is None else initial
    found = frozen_initial("multi-register", pairs)
    if not are_pairs(found):
        raise ModelError(f"model multi-register: the initial value must be a map of names to values, not {initial!r}")
    start = frozenset(_pairs(found))
    return Model(
        "multi-register",
        start,
        _step,
        datatype="multi-register",
        operations=frozenset({"read", "write", "txn"}),
        reads=frozenset({"read"}),
        satisfiable=_written_before(start),
        projections=_of_registers(start),
        find_anomaly=stale_cells(_cell_access, dict(start).get, frozenset({"write", "txn"}), projected=True),
    )


def are_pairs(value: object) -> TypeGuard[tuple[tuple[State, State], ...] | Mapping[State, State]]:
    """Return whether the value is a map or a list of pairs."""
    if isinstance(value, Mapping):
        return True
    return isinstance(value, tuple) and all(isinstance(pair, tuple) and len(pair) == 2 for pair in value)


def is_transaction(value: object) -> TypeGuard[tuple[tuple[State, ...], ...]]:
    """Return whether the value is a list of reads and writes."""
    return isinstance(value, tuple) and all(_is_step(step) for step in value)


def _is_step(step: object) -> bool:
    if not isinstance(step, tuple) or len(step) not in (2, 3):
        return False
    spelled = _spelled(step[0])
    return spelled in READS or (spelled in WRITES and len(step) == 3)


def _spelled(name: object) -> str:
    return str(name).removeprefix(":")


def _pairs(value: tuple[tuple[State, State], ...] | Mapping[State, State]) -> Sequence[tuple[State, State]]:
    return [*value.items()] if isinstance(value, Mapping) else value


def without_null(step: object) -> object:
    """Return a read in a transaction without its result if that is null, so that it constrains nothing."""
    if isinstance(step, list) and len(step) == 3 and step[2] is None and _spelled(step[0]) in READS:
        return step[:2]
    return step


def steps(operation: Operation) -> list[Step]:
    """Return what the operation did, as far as it is known. Raises ModelError for a malformed value."""
    if operation.f == "txn":
        return _steps_of_transaction(operation)
    writes = operation.f == "write"
    if not writes and operation.status != "ok":
        return []
    value = operation.value if writes else operation.result
    if not are_pairs(value):
        raise ModelError(f"expected [[name, value], ...], not {value!r}")
    return [Step(writes, name, held) for name, held in _pairs(value)]


def _steps_of_transaction(operation: Operation) -> list[Step]:
    reported = operation.status == "ok" and operation.result is not None
    called = _parsed(operation.value, reported=False)
    if not reported:
        return called
    found = _parsed(operation.result, reported=True)
    asked, done = ([(one.name, one.value) for one in some if one.writes] for some in (called, found))
    if asked != done:
        raise ModelError(f"its invocation writes {asked!r}, but its result says {done!r}; they must agree")
    return found


def _parsed(value: object, reported: bool) -> list[Step]:
    if not is_transaction(value):
        raise ModelError(f"a txn must be [[r, name, value], [w, name, value], ...], not {value!r}")
    return [
        Step(writes, step[1], step[2] if writes or (reported and len(step) == 3) else UNSET)
        for step in value
        for writes in [_spelled(step[0]) in WRITES]
    ]


def _step(state: State, operation: Operation) -> State | Illegal:
    assert isinstance(state, frozenset)
    held = dict(state)
    return frozenset(held.items()) if applied(operation, held) else ILLEGAL


def applied(operation: Operation, held: dict[State, State]) -> bool:
    """Apply the operation to the registers, and return whether it is legal."""
    for writes, name, value in steps(operation):
        if writes:
            held[name] = value
        elif value is not UNSET and held.get(name) != value:
            return False
    return True


def registers(operations: Iterable[Operation]) -> set[State]:
    """Return the names of all registers that the operations use."""
    return {step.name for operation in operations for step in _known(operation)}


def _written_before(initial: frozenset[tuple[State, State]]) -> Callable[[Iterable[Operation]], Possible]:
    """Return `satisfiable`: every value that was read was there initially, or was written to that register."""

    def possible(operations: Iterable[Operation]) -> Possible:
        first = dict(initial)
        written = {(one.name, one.value) for operation in paced(operations) for one in _known(operation) if one.writes}

        def fits(operation: Operation) -> bool:
            for name, (found, _) in _views(operation).items():
                if found is CONTRADICTION or not (
                    found is UNSET or (name, found) in written or first.get(name) == found
                ):
                    return False
            return True

        return fits

    return possible


def _of_registers(initial: frozenset[tuple[State, State]]) -> Projections:
    """Return the projections: each register is a cas register."""
    first = dict(initial)
    wide: dict[int, tuple[Operation, Views]] = {}  # by call; each of their many registers asks for all of them

    def views_of(operation: Operation) -> Views:
        cached = wide.get(operation.call_rank)
        if cached is not None and cached[0] is operation:
            return cached[1]
        views = _views(operation)
        if len(views) >= MIN_CACHED_REGISTERS:
            wide[operation.call_rank] = operation, views
        return views

    def project(name: Hashable, operation: Operation) -> Operation | None:
        view = views_of(operation).get(name)
        if view is None:
            return None
        found, left = view
        if left is UNSET:
            return replace(operation, f="read", value=None, result=found)
        if found is UNSET:
            return replace(operation, f="write", value=left, result=left)
        return replace(operation, f="cas", value=(found, left), result=(found, left))

    return Projections(names=_views, model=lambda name: cas_register(first.get(name)), project=project)


def _views(operation: Operation) -> Views:
    """Return, for each register, the value that the operation found there and the one that it left, or UNSET."""
    views: Views = {}
    for writes, name, value in _known(operation):
        found, left = views.get(name, (UNSET, UNSET))
        if writes:
            views[name] = found, value
        elif value is not UNSET and left is UNSET:
            views[name] = value if found in (UNSET, value) else CONTRADICTION, left
        elif value not in (UNSET, left):
            views[name] = CONTRADICTION, left
    return views


def _cell_access(operation: Operation) -> tuple[list[Update], list[Observation]]:
    """Return what the operation wrote to each register, and what it observed there if it returned."""
    if operation.status == "fail":
        return [], []
    views = _views(operation)
    updates = [Update(name, left, operation) for name, (_, left) in views.items() if not isinstance(left, UnsetType)]
    if not operation.returned:
        return updates, []
    observations = [
        Observation(name, found, operation)
        for name, (found, _) in views.items()
        if not isinstance(found, UnsetType | Contradiction)
    ]
    return updates, observations


def _known(operation: Operation) -> list[Step]:
    """Return the steps, or none if the model would reject the value."""
    try:
        return steps(operation)
    except ModelError:
        return []
