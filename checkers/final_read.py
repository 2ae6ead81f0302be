"""Checks that require a final read, because a lost update is only visible to a later read.

A history without a final read may be linearizable and still prove nothing. So each key needs a read that was called
after all its updates had returned. For a queue, that is a `dequeue` that found it empty.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from typing import NamedTuple

from splitbrain.checkers.api import check
from splitbrain.checkers.budget import Budget, BudgetExceededError, Meter, interruptible_by
from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.linearizability.keys import build_timeout_result
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.hints import INSERTIONS, as_elements
from splitbrain.checkers.models.properties import EVENTUAL, FINAL_READ, eventual
from splitbrain.checkers.models.replies.normalize import normalize_history
from splitbrain.checkers.result import Result, Verdict, lack_operations


class FinalRead(NamedTuple):
    """The definition of a final read: a successful operation called `f`, whose result must be null if `finds_nothing`.

    `missing_action` completes "no operation ..." in the message about a missing final read.
    """

    f: str
    finds_nothing: bool
    missing_action: str

    def matches(self, operation: Operation) -> bool:
        """Return whether the operation would count as a final read if it came after all updates."""
        return (
            operation.f == self.f and operation.status == "ok" and (not self.finds_nothing or operation.result is None)
        )


READ = FinalRead("read", finds_nothing=False, missing_action="read it")
EMPTY = FinalRead("dequeue", finds_nothing=True, missing_action="found it empty")


def check_with_final_read(
    history: History, model: Model, final: FinalRead, budget: Budget, *, ignore_earlier: bool = False
) -> Result:
    """Check linearizability. The verdict is unknown instead of valid unless every updated key has a final read.

    With `ignore_earlier`, earlier reads may be stale, as Jepsen's `set` and `total-queue` checkers allow. They are
    still checked if no order of the updates until then could have produced their results.
    """
    meter = Meter(budget)
    try:
        with interruptible_by(meter):
            checked = _drop_earlier_reads(history, model, final) if ignore_earlier else history
            result = _require_final_reads(check(checked, model, meter=meter), history, final)
            if result.verdict is not Verdict.VALID or len(checked) == len(history):
                return result
            claim = f"nothing was lost, duplicated or unexpected ({len(history)} operations)"
            return replace(result, reason=f"{claim}; only the last {final.f} of each key had to be up to date")
    except BudgetExceededError as error:
        return build_timeout_result(error, len(history))


def check_eventually(history: History, model: Model, budget: Budget) -> Result:
    """Check a run for eventual consistency. Only its `final-read` operations have waited for convergence."""
    if any(op.f == FINAL_READ for op in history.columns.examples):
        return check(history, model, budget=budget, consistency=EVENTUAL)
    # The other reads may still have returned something that no client wrote.
    result = check(normalize_history(history, model), eventual(model, requires_marks=True), budget=budget)
    if result.verdict is not Verdict.VALID and not result._lacks_operations:
        return result
    return lack_operations(result, "the run did not come to its final reads, so a loss would go undetected")


def _drop_earlier_reads(history: History, model: Model, final: FinalRead) -> History:
    """Return the history without the reads that are not final, except those whose results are impossible."""
    last = {op.call_rank for op in _find_final_reads(history, final).values()}
    return drop_possible_reads(history, model, final, last)


def drop_possible_reads(history: History, model: Model, final: FinalRead, kept_ranks: Collection[int] = ()) -> History:
    """Return the history without the reads that some order of the updates explains, unless their calls are kept."""
    is_satisfiable = _make_satisfiable(history, model)
    is_ahead = _make_is_ahead(history, model)
    indexes = [
        index
        for index, op in enumerate(history)
        if not final.matches(op) or op.call_rank in kept_ranks or not is_satisfiable(op) or is_ahead(op)
    ]
    return history.part(indexes)


def _find_final_reads(history: Iterable[Operation], final: FinalRead) -> dict[Key, Operation]:
    """Return each key's last matching read, unless a later dequeue returned a value after all."""
    last = {op.key: op for op in history if final.matches(op)}
    last_non_empty = {op.key: op for op in history if op.f == final.f and op.status == "ok" and not final.matches(op)}
    return {
        key: op
        for key, op in last.items()
        if key not in last_non_empty or last_non_empty[key].call_rank < op.return_rank
    }


def _make_satisfiable(history: Iterable[Operation], model: Model) -> Callable[[Operation], bool]:
    """Return a function that is false for an operation that is illegal in every state of its key."""
    if model.satisfiable is None:
        return lambda _: True
    by_key: dict[Key, list[Operation]] = {}
    for op in history:
        if model.is_relevant(op):
            by_key.setdefault(op.key, []).append(op)
    predicates = {key: model.satisfiable(operations) for key, operations in by_key.items()}
    return lambda op: predicates[op.key](op)


def _make_is_ahead(history: Iterable[Operation], model: Model) -> Callable[[Operation], bool]:
    """Return a function that is true for a read with an element whose first insertion began after it had returned."""
    initial = as_elements(model.initial)
    first_ranks: dict[tuple[Key, object], int] = {}
    for op in history:
        if op.f in INSERTIONS and op.status != "fail" and op.value not in initial:
            first_ranks.setdefault((op.key, op.value), op.call_rank)

    def is_ahead(read: Operation) -> bool:
        return any(first_ranks.get((read.key, element), 0) > read.return_rank for element in as_elements(read.result))

    return is_ahead


def _require_final_reads(result: Result, history: History, final: FinalRead) -> Result:
    """Return the result, but unknown instead of valid if an update was not followed by a final read of its key."""
    if result.verdict is not Verdict.VALID:
        return result
    last = _find_final_reads(history, final)
    for op in history:
        if op.f == final.f or op.status != "ok":
            continue
        if op.key not in last or last[op.key].call_rank < op.return_rank:
            reason = f"no operation {final.missing_action} after [{op}] had completed, so its loss would go undetected"
            return lack_operations(result, reason)
    return result
