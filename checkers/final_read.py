"""Checks that need a final read: what was lost shows only to somebody who looks afterwards.

A history without one may have a linearization and still prove nothing. So each key needs a read that was called after
all its updates had returned. For a queue, that is a `dequeue` that found it empty.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import NamedTuple

from splitbrain.checkers.api import check
from splitbrain.checkers.budget import Budget, Meter, PausableClock, SpentError, paced_by
from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.linearizability.check import build_timeout_result
from splitbrain.checkers.models import Model
from splitbrain.checkers.result import Result, Verdict


class FinalRead(NamedTuple):
    """What counts as a final read: a successful operation of that name and, if it must find nothing, with that result.

    `lacking` continues "no operation", and says what was not there.
    """

    f: str
    finds_nothing: bool
    lacking: str

    def is_like(self, operation: Operation) -> bool:
        one = operation
        return one.f == self.f and one.status == "ok" and (not self.finds_nothing or one.result is None)


READ = FinalRead("read", finds_nothing=False, lacking="read it")
EMPTY = FinalRead("dequeue", finds_nothing=True, lacking="found it empty")


def check_with_final_read(
    history: History, model: Model, final: FinalRead, budget: Budget, *, ignore_earlier: bool = False
) -> Result:
    """Return whether the history is linearizable; unknown without a final read of every key that was updated.

    With `ignore_earlier`, earlier reads may be out of date, as Jepsen's `set` and `total-queue` allow. They still count
    if no order of the updates could have led to what they returned.
    """
    meter = Meter(budget, PausableClock())
    try:
        with paced_by(meter):
            kept = _without_earlier(history, model, final) if ignore_earlier else history
            return _with_proof(check(kept, model, meter=meter), history, final)
    except SpentError as spent:
        return build_timeout_result(spent, len(history))


def _without_earlier(history: History, model: Model, final: FinalRead) -> History:
    last = {key: one.call_rank for key, one in _final_reads(history, final).items()}
    possible = _possible(history, model)
    kept = [
        place
        for place, one in enumerate(history)
        if not final.is_like(one) or last.get(one.key) == one.call_rank or not possible(one)
    ]
    return history.part(kept)


def _final_reads(history: Iterable[Operation], final: FinalRead) -> dict[Key, Operation]:
    """Return the final read of each key that has one: the last, unless something was found after it all the same."""
    last = {one.key: one for one in history if final.is_like(one)}
    found = {one.key: one for one in history if one.f == final.f and one.status == "ok" and not final.is_like(one)}
    return {key: one for key, one in last.items() if key not in found or found[key].call_rank < one.return_rank}


def _possible(history: Iterable[Operation], model: Model) -> Callable[[Operation], bool]:
    """Return a function that is false for an operation that is illegal in every state of its key."""
    if model.satisfiable is None:
        return lambda _: True
    of_key: dict[Key, list[Operation]] = {}
    for one in history:
        if model.is_relevant(one):
            of_key.setdefault(one.key, []).append(one)
    fits = {key: model.satisfiable(operations) for key, operations in of_key.items()}
    return lambda one: fits[one.key](one)


def _with_proof(result: Result, history: History, final: FinalRead) -> Result:
    """Return the result, but unknown instead of valid if an update was not followed by a final read of its key."""
    if result.verdict is not Verdict.VALID:
        return result
    last = _final_reads(history, final)
    for one in history:
        if one.f == final.f or one.status != "ok":
            continue
        if one.key not in last or last[one.key].call_rank < one.return_rank:
            reason = f"no operation {final.lacking} after [{one}] had completed, so nobody would know if that was lost"
            return replace(result, verdict=Verdict.UNKNOWN, reason=reason, witness=None)
    return result
