"""Several registers that are accessed atomically: `read` and `write` of any subset, and `txn`, which mixes both.

A transaction is a list of micro-operations [r, name, value] and [w, name, value], where `read` and `write` may be
spelled out, as in Knossos and Jepsen. It is atomic, and a read sees earlier writes of the same transaction. The result
of a successful transaction holds the values that it read. There, null is a value: it means that the register holds null
or was never written. Reads constrain nothing in an invocation, in an indeterminate transaction, or in a transaction
without a result.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import ClassVar, Final, NamedTuple, TypeGuard

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.steps import normalize_action
from splitbrain.checkers.models.hints import Observation, Update, stale_read_finder
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import (
    ILLEGAL,
    Illegal,
    Model,
    ModelError,
    Predicate,
    Projections,
    State,
    freeze_initial,
)
from splitbrain.checkers.models.register import cas_register
from splitbrain.checkers.models.schema import LIST, MAP, NULL, Field, Schema
from splitbrain.checkers.models.transactions import forget_reads

Effects = dict[State, tuple[State | UnsetType, State | UnsetType]]
MIN_CACHED_REGISTERS = 16
READS = frozenset({"r", "read"})
WRITES = frozenset({"w", "write"})


class Contradiction:
    """The type of CONTRADICTION."""

    def __repr__(self) -> str:
        return "two values at once"


CONTRADICTION: Final = Contradiction()
"""The observed value of a register from which a transaction read inconsistent values. It equals no value."""


class MicroOp(NamedTuple):
    """A read or a write in a transaction. The value is UNSET for a read whose result is not known."""

    writes: bool
    name: State
    value: State | UnsetType


def multi_register(initial: object = None) -> Model:
    """Return a model of several named registers, in which one operation can access many registers.

    - `write` takes a list of [name, value] pairs, such as `[["x", 1], ["y", 2]]`.
    - `read` returns such pairs for the registers that it read.
    - `txn` takes a list of reads and writes, such as `[["r", "x", 1], ["w", "y", 2]]`.

    `initial` gives the starting values, also as pairs. A register that is not in `initial` starts as null. Any list of
    pairs can also be written as a map, such as `{"x": 1}`.
    """
    if initial is None:
        initial = {}
    pairs = [*initial.items()] if isinstance(initial, Mapping) else initial
    frozen = freeze_initial("multi-register", pairs)
    if not are_pairs(frozen):
        raise ModelError(f"model multi-register: the initial value must be a map of names to values, not {initial!r}")
    start = frozenset(_pairs(frozen))
    return Model(
        "multi-register",
        start,
        _step,
        datatype="multi-register",
        operations=frozenset({"read", "write", "txn"}),
        reads=frozenset({"read"}),
        satisfiable=_make_satisfiable(start),
        projections=_make_register_projections(start),
        find_anomaly=stale_read_finder(_cell_access, dict(start).get, frozenset({"write", "txn"}), projected=True),
    )


def are_pairs(value: object) -> TypeGuard[tuple[tuple[State, State], ...] | Mapping[State, State]]:
    """Return whether the value is a map or a list of pairs."""
    if isinstance(value, Mapping):
        return True
    return isinstance(value, tuple) and all(isinstance(pair, tuple) and len(pair) == 2 for pair in value)


def is_transaction(value: object) -> TypeGuard[tuple[tuple[State, ...], ...]]:
    """Return whether the value is a list of reads and writes."""
    return isinstance(value, tuple) and all(_is_micro_op(step) for step in value)


def _is_micro_op(step: object) -> bool:
    """Return whether `step` is [read, name], [read, name, value] or [write, name, value], in any accepted spelling."""
    if not isinstance(step, tuple) or len(step) not in (2, 3):
        return False
    spelled = normalize_action(step[0])
    return spelled in READS or (spelled in WRITES and len(step) == 3)


def _pairs(value: tuple[tuple[State, State], ...] | Mapping[State, State]) -> Sequence[tuple[State, State]]:
    """Return a map or a list of pairs as a sequence of (register, value) pairs."""
    return [*value.items()] if isinstance(value, Mapping) else value


def strip_null_read(step: object) -> object:
    """Drop the result of a read micro-operation if it is null, so that the read constrains nothing."""
    if isinstance(step, list) and len(step) == 3 and step[2] is None and normalize_action(step[0]) in READS:
        return step[:2]
    return step


def parse_micro_ops(operation: Operation) -> list[MicroOp]:
    """Return the operation's reads and writes, as far as they are known. Raises ModelError for a malformed value."""
    if operation.f == "txn":
        return _transaction_micro_ops(operation)
    writes = operation.f == "write"
    if not writes and operation.status != "ok":
        return []
    value = operation.value if writes else operation.result
    if not are_pairs(value):
        raise ModelError(f"expected [[name, value], ...], not {value!r}")
    return [MicroOp(writes, name, register_value) for name, register_value in _pairs(value)]


def _transaction_micro_ops(operation: Operation) -> list[MicroOp]:
    """Return a txn's steps from its reply, or else its invocation. Raises ModelError if their writes differ."""
    reported = operation.status == "ok" and operation.result is not None
    called = _parse_transaction(operation.value, reported=False)
    if not reported:
        return called
    completed = _parse_transaction(operation.result, reported=True)
    invoked_writes, completed_writes = (
        [(step.name, step.value) for step in micro_ops if step.writes] for micro_ops in (called, completed)
    )
    if invoked_writes != completed_writes:
        raise ModelError(
            f"its invocation writes {invoked_writes!r}, but its result says {completed_writes!r}; they must agree"
        )
    return completed


def _parse_transaction(value: object, reported: bool) -> list[MicroOp]:
    """Parse the value of a `txn`. Reads keep their results only if `reported`. Raises ModelError."""
    if not is_transaction(value):
        raise ModelError(f"a txn must be [[r, name, value], [w, name, value], ...], not {value!r}")
    return [
        MicroOp(writes, step[1], step[2] if writes or (reported and len(step) == 3) else UNSET)
        for step in value
        for writes in [normalize_action(step[0]) in WRITES]
    ]


def _step(state: State, operation: Operation) -> State | Illegal:
    """Return the (register, value) pairs after the operation's reads and writes, or ILLEGAL if a read disagrees."""
    assert isinstance(state, frozenset)
    values = dict(state)
    return frozenset(values.items()) if apply_micro_ops(operation, values) else ILLEGAL


def apply_micro_ops(operation: Operation, values: dict[State, State]) -> bool:
    """Apply the operation's writes to `values` in place, and return whether all its reads agree."""
    for writes, name, value in parse_micro_ops(operation):
        if writes:
            values[name] = value
        elif value is not UNSET and values.get(name) != value:
            return False
    return True


def register_names(operations: Iterable[Operation]) -> set[State]:
    """Return the names of all registers that the operations use."""
    return {step.name for operation in operations for step in _micro_ops_or_empty(operation)}


def _make_satisfiable(initial: frozenset[tuple[State, State]]) -> Callable[[Iterable[Operation]], Predicate]:
    """Return `satisfiable`: every value that was read was there initially, or was written to that register."""

    def satisfiable(operations: Iterable[Operation]) -> Predicate:
        initial_values = dict(initial)
        written = {
            (step.name, step.value)
            for operation in interruptible(operations)
            for step in _micro_ops_or_empty(operation)
            if step.writes
        }

        def is_possible(operation: Operation) -> bool:
            for name, (before, _) in _compute_effects(operation).items():
                if before is CONTRADICTION or not (
                    before is UNSET or (name, before) in written or initial_values.get(name) == before
                ):
                    return False
            return True

        return is_possible

    return satisfiable


def _make_register_projections(initial: frozenset[tuple[State, State]]) -> Projections:
    """Return the projections: each register is a cas register."""
    initial_values = dict(initial)
    cache: dict[int, tuple[Operation, Effects]] = {}  # by call rank; a wide operation is projected once per register

    def cached_effects(operation: Operation) -> Effects:
        cached = cache.get(operation.call_rank)
        if cached is not None and cached[0] is operation:
            return cached[1]
        effects = _compute_effects(operation)
        if len(effects) >= MIN_CACHED_REGISTERS:
            cache[operation.call_rank] = operation, effects
        return effects

    def project(name: Hashable, operation: Operation) -> Operation | None:
        effect = cached_effects(operation).get(name)
        if effect is None:
            return None
        before, after = effect
        if after is UNSET:
            return replace(operation, f="read", value=None, result=before)
        if before is UNSET:
            return replace(operation, f="write", value=after, result=after)
        return replace(operation, f="cas", value=(before, after), result=(before, after))

    return Projections(
        names=_compute_effects, model=lambda name: cas_register(initial_values.get(name)), project=project
    )


def _compute_effects(operation: Operation) -> Effects:
    """Return, for each register, the value that the operation observed and the value that it wrote, or UNSET.

    The observed value is CONTRADICTION if its reads disagree with each other or with its own write. A malformed
    operation has no effects.
    """
    effects: Effects = {}
    for writes, name, value in _micro_ops_or_empty(operation):
        before, after = effects.get(name, (UNSET, UNSET))
        if writes:
            effects[name] = before, value
        elif value is not UNSET and after is UNSET:
            effects[name] = value if before in (UNSET, value) else CONTRADICTION, after
        elif value not in (UNSET, after):
            effects[name] = CONTRADICTION, after
    return effects


def _cell_access(operation: Operation) -> tuple[list[Update], list[Observation]]:
    """Return what the operation wrote to each register, and what it observed there if it returned."""
    if operation.status == "fail":
        return [], []
    effects = _compute_effects(operation)
    updates = [
        Update(name, after, operation) for name, (_, after) in effects.items() if not isinstance(after, UnsetType)
    ]
    if not operation.returned:
        return updates, []
    observations = [
        Observation(name, before, operation)
        for name, (before, _) in effects.items()
        if not isinstance(before, UnsetType | Contradiction)
    ]
    return updates, observations


def _micro_ops_or_empty(operation: Operation) -> list[MicroOp]:
    """Return the micro-operations, or an empty list if the operation's value is malformed."""
    try:
        return parse_micro_ops(operation)
    except ModelError:
        return []


class _MultiRegisterSchema(Schema):
    result_types: ClassVar = {"read": (MAP, LIST), "txn": (LIST, NULL)}

    def list_typed_fields(self, op: Operation) -> Iterator[tuple[Field, Iterable[object]]]:
        yield Field(op.f), _list_values(op, writes=False)

    def list_written_values(self, op: Operation) -> Iterable[object]:
        return _list_values(op, writes=True)

    def list_initial_values(self, state: frozenset[tuple[State, State]]) -> Iterable[object]:
        return dict(state).values()

    def list_insertion_flags(self, op: Operation) -> list[bool]:
        return [value is not None for value in _list_values(op, writes=True)]

    def is_partial_read(self, read: Operation) -> bool:
        return read.value is not None

    def without_mistyped(self, op: Operation, is_well_typed: Callable[[object], bool]) -> Operation | None:
        if op.f == "read" and are_pairs(op.result):
            pairs = ((step.name, step.value) for step in parse_micro_ops(op))
            return replace(op, result=tuple(filter(is_well_typed, pairs)))
        return forget_reads(op, is_well_typed) if op.f == "txn" else None


def _list_values(op: Operation, writes: bool) -> list[object]:
    """Return the values that an operation wrote or read; none if it is malformed, which the step reports."""
    with suppress(ModelError):
        return [step.value for step in parse_micro_ops(op) if step.writes == writes and step.value is not UNSET]
    return []


Hooks(schema=_MultiRegisterSchema()).attach_to(_step)
