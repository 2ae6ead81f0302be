"""Replay the witnesses of many small keys in one batch. One by one, that would take longer than the search."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from splitbrain.checkers.budget import BudgetExceededError, interruptible
from splitbrain.checkers.history.columnar.columns import LazyOperations
from splitbrain.checkers.history.history import KeySplit
from splitbrain.checkers.linearizability.engine_result import Decision
from splitbrain.checkers.linearizability.key_decisions import KeyDecisions
from splitbrain.checkers.linearizability.relevant_operations import find_relevant_indexes
from splitbrain.checkers.linearizability.witness_replay import is_valid_columnar_witness
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.validating_wrapper import BuiltInStep
from splitbrain.checkers.result import Result, Verdict, valid_reason

MIN_BATCH_KEYS = 32


@dataclass(frozen=True)
class ValidKeys:
    """The first `count` keys, whose joint witness was replayed. Iterating builds a result for each key."""

    split: KeySplit
    count: int
    decision: Decision
    relevant: Sequence[int]

    def __iter__(self) -> Iterator[Result]:
        history, orders, relevant = (
            self.split.whole,
            self._group_by_key(self.decision.order),
            self._group_by_key(self.relevant),
        )
        for number in range(self.count):
            indexes = self.split.places(number, number + 1)
            key = history.columns.key[indexes[0]]
            witness = history.at(orders[key])
            yield Result(
                verdict=Verdict.VALID,
                reason=valid_reason(len(indexes)),
                engine=self.decision.engine,
                why=self.decision.why,
                operations=len(indexes),
                key=history.columns.keys[key],
                witness=witness if isinstance(witness, LazyOperations) else tuple(witness),
                relevant=history.at(relevant[key]),
            )

    def _group_by_key(self, indexes: Sequence[int]) -> dict[int, list[int]]:
        """Return the operation indexes grouped by key number, in their given order."""
        key, groups = self.split.whole.columns.key, defaultdict(list)
        for index in indexes:
            groups[key[index]].append(index)
        return groups


def verify_batch(decisions: KeyDecisions, model: Model) -> ValidKeys | None:
    """Return the leading keys if one search has linearized many of them and all their witnesses replay, or None.

    If a witness does not replay, the separate replay of its key will report why.
    """
    batch = decisions.decide_leading_keys(MIN_BATCH_KEYS) if isinstance(model.step, BuiltInStep) else None
    if batch is None:
        return None
    (keys, decision), split = batch, decisions.split
    with suppress(BudgetExceededError):  # a later key that is not linearizable can still be confirmed
        indexes, all_relevant = split.places(0, keys), find_relevant_indexes(split.whole, model)
        if len(all_relevant) < len(split.whole):
            indexes = [*filter(set(all_relevant).__contains__, interruptible(indexes))]
        if is_valid_columnar_witness(decision, split.whole, indexes, model, by_key=True):
            return ValidKeys(split, keys, decision, indexes)
    return None
