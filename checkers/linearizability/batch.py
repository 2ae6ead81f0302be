"""Prove many small keys linearizable at once. One by one, that would take longer than it took to decide them."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from splitbrain.checkers.budget import SpentError, paced
from splitbrain.checkers.history.columnar.columns import LazyOperations
from splitbrain.checkers.history.history import KeySplit
from splitbrain.checkers.linearizability.decision import Decision
from splitbrain.checkers.linearizability.dispatch import KeyDecisions, relevant
from splitbrain.checkers.linearizability.witness import replays_in_columns
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.validation import BuiltInStep
from splitbrain.checkers.result import Result, Verdict, valid_reason

FEWEST_KEYS = 32


@dataclass(frozen=True)
class ValidKeys:
    """The first keys, and the replayed decision about all of them. Their results are built when they are asked for."""

    split: KeySplit
    count: int
    decision: Decision
    relevant: Sequence[int]

    def __iter__(self) -> Iterator[Result]:
        history, orders, relevant = self.split.whole, self._by_key(self.decision.order), self._by_key(self.relevant)
        for number in range(self.count):
            places = self.split.places(number, number + 1)
            key = history.columns.key[places[0]]
            witness = history.at(orders[key])
            yield Result(
                verdict=Verdict.VALID,
                reason=valid_reason(len(places)),
                engine=self.decision.engine,
                why=self.decision.why,
                operations=len(places),
                key=history.columns.keys[key],
                witness=witness if isinstance(witness, LazyOperations) else tuple(witness),
                relevant=history.at(relevant[key]),
            )

    def _by_key(self, places: Sequence[int]) -> dict[int, list[int]]:
        key, found = self.split.whole.columns.key, defaultdict(list)
        for place in places:
            found[key[place]].append(place)
        return found


def replayed_together(decisions: KeyDecisions, model: Model) -> ValidKeys | None:
    """Return the first keys if one search has linearized many, and their witnesses replay.

    If one does not, the replay of its key alone will say why.
    """
    found = decisions.of_first_keys(FEWEST_KEYS) if isinstance(model.step, BuiltInStep) else None
    if found is None:
        return None
    (keys, decision), split = found, decisions.split
    with suppress(SpentError):  # a refuted key can still be confirmed
        places, everywhere = split.places(0, keys), relevant(split.whole, model)
        if len(everywhere) < len(split.whole):
            places = [*filter(set(everywhere).__contains__, paced(places))]
        if replays_in_columns(decision, split.whole, places, model, by_key=True):
            return ValidKeys(split, keys, decision, places)
    return None
