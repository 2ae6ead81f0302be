"""Transactions that insert rows and select them by predicate: [[insert, group, row], [select, group, rows], ...].

A group stands for a predicate that exactly its rows match. `checkers.transactions.predicates` checks isolation levels.
"""

from collections import Counter
from collections.abc import Iterable

from msgspec import UNSET

from splitbrain.checkers.history import NEVER, History, Operation
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError
from splitbrain.checkers.models.transactions import (
    Store,
    TransactionSchema,
    TransactionStep,
    get_action,
    normalize_list_read,
    steps_with_raw_reads,
)

PREDICATE = "predicate"
PREDICATE_ACTIONS = {"select": "r", "insert": "append"}


def predicate(initial: object = None) -> Model:
    """Return a model of transactions that insert rows into groups and select groups. No row may be inserted twice.

    The steps are `["insert", group, row]` and `["select", group, rows]`, with the rows in any order.

    For this model, `repeatable-read` allows phantoms. It requires `read-committed`, and that no transaction misses a
    row that it has inserted or selected. A level without real time cannot tell lost rows from an old snapshot, so the
    verdict is unknown if all selects are empty despite earlier inserts.
    """
    if initial is not None:
        raise ModelError(f"model {PREDICATE} takes no initial value; begin the history with a transaction that inserts")
    return Model(PREDICATE, frozenset(), _predicate_step)


def has_predicates(values: Iterable[object]) -> bool:
    """Return whether the first value that is not empty consists of inserts and selects."""
    steps = next(filter(None, values), None)
    return isinstance(steps, tuple | list) and all(get_action(step, PREDICATE_ACTIONS) for step in steps)


def parse_predicate_steps(operation: Operation) -> list[TransactionStep]:
    """Return the selects as reads of their groups, and the inserts as appends to them. Raises ModelError."""
    steps = steps_with_raw_reads(operation, True, PREDICATE_ACTIONS)
    return [_normalize_select(step) if step.action == "r" else step for step in steps]


def _normalize_select(select: TransactionStep) -> TransactionStep:
    """Return the select with a tuple of rows. They have no order, so they may have been recorded as a set."""
    if isinstance(select.value, frozenset):
        return select._replace(value=tuple(sorted(select.value, key=repr)))
    return normalize_list_read(select)


def _predicate_step(state: Store, operation: Operation) -> Store | Illegal:
    """Return the (group, row) pairs after a transaction, or ILLEGAL if a select disagrees."""
    for action, group, value in parse_predicate_steps(operation):
        if action != "r":
            state |= {(group, value)}
        elif value is not UNSET and Counter(value) != Counter(row for other, row in state if other == group):
            return ILLEGAL
    return state


def _explain_vacuity(history: History) -> str:
    """Return a reason if no select ever found a row that was there. Levels without real time would allow that."""
    inserted: dict[object, int] = {}
    has_missed = False
    for op in history:
        if op.status != "ok":
            continue
        for action, group, value in parse_predicate_steps(op):
            first = inserted.get((op.key, group), NEVER)
            if action != "r":
                inserted[op.key, group] = min(first, op.return_rank)
            elif value:
                return ""
            else:
                has_missed |= first < op.call_rank
    if has_missed:
        return "no select returned a row, even after an insert was acknowledged; check the client's query"
    return ""


class _PredicateSchema(TransactionSchema):
    actions = PREDICATE_ACTIONS
    list_types = (tuple, frozenset)

    def may_be_spelling(self, op: Operation, is_numeral: bool) -> bool:
        return True  # drivers return rows in many shapes, so a wrong type does not prove corruption


Hooks(
    has_isolation_levels=lambda model: not model.initial,
    transaction_model=PREDICATE,
    schema=_PredicateSchema(are_lists=True),
    explain_vacuity=_explain_vacuity,
).attach_to(_predicate_step)
