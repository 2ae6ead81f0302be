"""Transactions on lists and on registers, as in Elle: [[r, key, result], [append or w, key, value], ...].

The models execute one transaction at a time, which defines strict serializability. `checkers.transactions` decides that
much faster than a search does, and also checks weaker isolation levels.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from functools import partial
from typing import Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.steps import normalize_action
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State, freeze_initial
from splitbrain.checkers.models.schema import LIST, NULL, Field, Schema

Actions = Mapping[str, str]
"""The names that steps may have in a history, each with its canonical action. Messages use the first name."""
_ACTIONS: Actions = {"r": "r", "read": "r", "w": "w", "write": "w", "append": "append"}

LIST_APPEND = "list-append"
RW_REGISTER = "rw-register"
Store = frozenset[tuple[State, Any]]


class TransactionStep(NamedTuple):
    """One step of a transaction. `action` is r, w or append. The value of a read is UNSET if it is not known."""

    action: str
    key: State
    value: Any


def parse_transaction(operation: Operation, are_lists: bool) -> list[TransactionStep]:
    """Return the steps of a transaction, with what it read if it succeeded. Raises ModelError."""
    steps = steps_with_raw_reads(operation, are_lists)
    if not are_lists:
        return steps
    return [normalize_list_read(step) if step.action == "r" else step for step in steps]


def steps_with_raw_reads(operation: Operation, are_lists: bool, actions: Actions = _ACTIONS) -> list[TransactionStep]:
    """Like `parse_transaction`, but do not validate or normalize the results of list reads. Raises ModelError.

    An operation other than `txn` with neither argument nor result has no steps.
    """
    invocation = operation.value
    reply = operation.result
    if invocation is None and reply is None and operation.f != "txn":  # such as Jepsen's :init
        return []
    parse = partial(parse_steps, are_lists=are_lists, actions=actions)
    if operation.status != "ok":
        steps = parse((reply or ()) if invocation is None and operation.status == "fail" else invocation)
        return [step._replace(value=UNSET) if step.action == "r" else step for step in steps]
    steps = parse(recorded_steps(operation))
    if reply is None and any(step.action == "r" and step.value in (None, UNSET) for step in steps):
        raise ModelError("the transaction succeeded without a result; expected its steps, with what each read returned")
    if invocation is not None and _strip_read_results(parse(invocation)) != _strip_read_results(steps):
        raise ModelError(f"{format_value(invocation)} was answered with {format_value(reply)}; expected the same steps")
    return steps


def recorded_steps(operation: Operation) -> object:
    """Return the steps in the reply of a transaction, or those in its invocation if the reply has none."""
    return operation.value if operation.status != "ok" or operation.result is None else operation.result


def forget_reads(operation: Operation, should_keep: Callable[[object], bool]) -> Operation:
    """Return the transaction with no value in the steps that should not be kept, so that they constrain nothing."""
    steps = recorded_steps(operation)
    if not isinstance(steps, tuple):
        return replace(operation, result=None)
    return replace(operation, result=tuple(step if should_keep(step) else step[:2] for step in steps))


def get_action(step: object, actions: Actions = _ACTIONS) -> str | None:
    """Return the canonical action of a transaction step, or None if the step is malformed."""
    if not isinstance(step, tuple | list) or len(step) not in (2, 3):
        return None
    return actions.get(normalize_action(step[0]))


def parse_steps(steps: object, are_lists: bool, actions: Actions = _ACTIONS) -> list[TransactionStep]:
    """Parse the steps of an invocation or a reply, without validating read results. Raises ModelError."""
    write = "append" if are_lists else "w"
    if not isinstance(steps, tuple):
        expected = f'[["{_spell("r", actions)}", key, null], ["{_spell(write, actions)}", key, 1]]'
        raise ModelError(f"{format_value(steps)} is not a transaction; expected steps: {expected}")
    result = []
    for step in steps:
        action = get_action(step, actions)
        if action is None or (action != "r" and (action != write or len(step) == 2)):
            expected = f'["{_spell("r", actions)}", key, result] or ["{_spell(write, actions)}", key, value]'
            raise ModelError(f"step {format_value(step)}: expected {expected}")
        if action == "w" and step[2] is None:
            raise ModelError(f"step {format_value(step)} writes null, which stands for no value; use multi-register")
        result.append(TransactionStep(action, step[1], step[2] if len(step) == 3 else UNSET))
    return result


def _spell(action: str, actions: Actions) -> str:
    """Return the name of a canonical action for messages."""
    return next(name for name in actions if actions[name] == action)


def _strip_read_results(steps: Iterable[TransactionStep]) -> list[object]:
    """Return the steps with each read reduced to (action, key), so that invocation and reply can be compared."""
    return [step[:2] if step.action == "r" else step for step in steps]


def normalize_list_read(read: TransactionStep) -> TransactionStep:
    """Return the read with a null result as the empty list. Raises ModelError for a result that is not a list."""
    if read.value is None:
        return read._replace(value=())
    if read.value is not UNSET and not isinstance(read.value, tuple):
        raise ModelError(
            f"the read of {format_value(read.key)} returned {format_value(read.value)}; expected a list, or null"
        )
    return read


class _Keys(Enum):
    OTHERS = "any other key"  # in a store, the key of the value that unwritten registers hold

    def __repr__(self) -> str:
        return self.value


def list_append(initial: object = None) -> Model:
    """Return a model of transactions that read and append to lists. No element may be appended to a key twice.

    The value of an operation is a list of steps, such as `[["r", "x", [1, 2]], ["append", "x", 3]]`. The names of steps
    may be in capitals. Every key starts empty, and a read of null counts as the empty list. An element of a failed
    transaction may be appended again.
    """
    if initial is not None:
        raise ModelError(
            f"model {LIST_APPEND} takes no initial value; begin the history with a transaction that writes it"
        )
    return Model(LIST_APPEND, frozenset(), _list_append_step)


def rw_register(initial: object = None) -> Model:
    """Return a model of transactions that read and write registers. No value may be written to a key twice.

    `initial` is the value that every register holds at first, or a map that gives some registers a value.
    """
    values = dict(initial) if isinstance(initial, Mapping) else {_Keys.OTHERS: initial}
    pairs = (freeze_initial(RW_REGISTER, pair) for pair in values.items() if pair[1] is not None)
    return Model(RW_REGISTER, frozenset(pairs), _rw_register_step)


def get_register(store: Mapping[State, object], key: State) -> object:
    """Return the value of a register in a state of `rw_register`."""
    return store.get(key, store.get(_Keys.OTHERS))


def _has_isolation_levels(model: Model) -> bool:
    """Return whether isolation levels can be checked: the model is rw-register, or list-append with empty lists."""
    return model.step is _rw_register_step or (model.step is _list_append_step and not model.initial)


def has_appends(values: Iterable[object]) -> bool:
    """Return whether the first writing transaction appends. Stops at a non-null value that is not a transaction."""
    for steps in (value for value in values if value is not None):
        if not isinstance(steps, tuple | list) or not all(map(get_action, steps)):
            return False
        if writes := {*map(get_action, steps)} - {"r"}:
            return "append" in writes
    return False


def guess_transaction_model(operations: Iterable[Operation]) -> str | None:
    """Return the model of these transactions by their first write, or else by what they read; None for others."""
    model = None
    for steps in (value for value in map(recorded_steps, operations) if value is not None):
        if not isinstance(steps, tuple) or not all(map(get_action, steps)):
            return None
        if writes := {*map(get_action, steps)} - {"r"}:
            return LIST_APPEND if "append" in writes else RW_REGISTER
        model = LIST_APPEND if any(isinstance(step[-1], tuple) for step in steps) else model or RW_REGISTER
    return model


def _list_append_step(state: Store, operation: Operation) -> Store | Illegal:
    """Return the store after a transaction of appends and list reads, or ILLEGAL if a read disagrees."""
    return _execute_steps(state, parse_transaction(operation, are_lists=True), are_lists=True)


def _rw_register_step(state: Store, operation: Operation) -> Store | Illegal:
    """Return the store after a transaction of register reads and writes, or ILLEGAL if a read disagrees."""
    return _execute_steps(state, parse_transaction(operation, are_lists=False), are_lists=False)


def _execute_steps(state: Store, steps: Iterable[TransactionStep], *, are_lists: bool) -> Store | Illegal:
    """Apply the steps to the store; return ILLEGAL if a read disagrees."""
    store = dict(state)
    appended: dict[State, list[object]] = {}  # joined only when needed, since each join copies the list
    for action, key, value in steps:
        if action == "append":
            appended.setdefault(key, []).append(value)
        elif action == "w":
            store[key] = value
        elif value is not UNSET:
            if key in appended:
                store[key] = (*store.get(key, ()), *appended.pop(key))
            if value != (store.get(key, ()) if are_lists else get_register(store, key)):
                return ILLEGAL
    return frozenset((store | {key: (*store.get(key, ()), *elements) for key, elements in appended.items()}).items())


class TransactionSchema(Schema):
    """The values that the steps of transactions read and write."""

    actions = _ACTIONS
    list_types: tuple[type[Iterable[object]], ...] = (tuple,)

    def __init__(self, *, are_lists: bool) -> None:
        self._are_lists = are_lists

    def list_typed_fields(self, op: Operation) -> Iterator[tuple[Field, Iterable[object]]]:
        if _has_no_steps(op):
            yield Field(op.f, (LIST,)), (op.result,)
            return
        values = self._list_values(recorded_steps(op), writes=False)
        if self._are_lists:
            yield Field(op.f, (LIST, NULL)), values
            values = [element for value in values if isinstance(value, self.list_types) for element in value]
        yield Field(op.f), values

    def list_written_values(self, op: Operation) -> Iterable[object]:
        return self._list_values(op.value if _has_no_steps(op) else recorded_steps(op), writes=True)

    def list_initial_values(self, state: Store) -> Iterable[object]:
        values = dict(state).values()
        return [element for elements in values for element in elements] if self._are_lists else values

    def may_be_spelling(self, op: Operation, is_numeral: bool) -> bool:
        return _has_no_steps(op)  # the reply may be the client's marker for a commit or an abort

    def without_mistyped(self, op: Operation, is_well_typed: Callable[[object], bool]) -> Operation | None:
        return None if _has_no_steps(op) else forget_reads(op, is_well_typed)

    def _list_values(self, steps: object, writes: bool) -> list[object]:
        """Return the values that the steps wrote or read; none if they are malformed, which the model reports."""
        with suppress(ModelError):
            known = (step for step in parse_steps(steps, self._are_lists, self.actions) if step.value is not UNSET)
            return [step.value for step in known if (step.action != "r") == writes]
        return []


def _has_no_steps(op: Operation) -> bool:
    """Return whether a transaction was answered with something other than a list."""
    return op.status == "ok" and op.f == "txn" and not isinstance(op.result, tuple | None)


Hooks(
    has_isolation_levels=_has_isolation_levels, transaction_model=LIST_APPEND, schema=TransactionSchema(are_lists=True)
).attach_to(_list_append_step)
Hooks(
    has_isolation_levels=_has_isolation_levels, transaction_model=RW_REGISTER, schema=TransactionSchema(are_lists=False)
).attach_to(_rw_register_step)
