"""Transactions on lists and on registers, as in Elle: [[r, key, result], [append or w, key, value], ...].

The models execute one transaction at a time, which defines strict serializability. `checkers.transactions` decides that
much faster than a search does, and also checks weaker isolation levels.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from typing import Any

from msgspec import UNSET

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State, freeze_initial
from splitbrain.checkers.models.parse_transactions import (
    TransactionStep,
    forget_reads,
    get_action,
    parse_steps,
    parse_transaction,
    recorded_steps,
)
from splitbrain.checkers.models.schema import LIST, NULL, Field, Schema

LIST_APPEND, RW_REGISTER = "list-append", "rw-register"
Store = frozenset[tuple[State, Any]]


class _Keys(Enum):
    OTHERS = "any other key"  # in a store, the key of the value that unwritten registers hold

    def __repr__(self) -> str:
        return self.value


def list_append(initial: object = None) -> Model:
    """Return a model of transactions that read and append to lists. No element may be appended to a key twice."""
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


def built_in_name(model: Model) -> str:
    """Return "list-append" or "rw-register" for a transactional model, even if a user has renamed it."""
    return LIST_APPEND if model.step is _list_append_step else RW_REGISTER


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


class _TransactionSchema(Schema):
    def __init__(self, *, are_lists: bool) -> None:
        self._are_lists = are_lists

    def list_typed_fields(self, op: Operation) -> Iterator[tuple[Field, Iterable[object]]]:
        if _has_no_steps(op):
            yield Field(op.f, (LIST,)), (op.result,)
            return
        values = self._list_values(recorded_steps(op), writes=False)
        if self._are_lists:
            yield Field(op.f, (LIST, NULL)), values
            values = [element for value in values if isinstance(value, tuple) for element in value]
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
            known = (step for step in parse_steps(steps, self._are_lists) if step.value is not UNSET)
            return [step.value for step in known if (step.action != "r") == writes]
        return []


def _has_no_steps(op: Operation) -> bool:
    """Return whether a transaction was answered with something other than a list."""
    return op.status == "ok" and op.f == "txn" and not isinstance(op.result, tuple | None)


Hooks(has_isolation_levels=_has_isolation_levels, schema=_TransactionSchema(are_lists=True)).attach_to(
    _list_append_step
)
Hooks(has_isolation_levels=_has_isolation_levels, schema=_TransactionSchema(are_lists=False)).attach_to(
    _rw_register_step
)
