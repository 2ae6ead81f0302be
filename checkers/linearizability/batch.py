"""Decide the keys of a history one after another. Many small keys are searched, and replayed, in one batch.

To replay their witnesses one by one would take longer than the search.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from msgspec.structs import replace

from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import gather
from splitbrain.checkers.history.columnar.columns import LazyOperations
from splitbrain.checkers.history.history import KeySplit
from splitbrain.checkers.kernels.loader import is_compiled
from splitbrain.checkers.linearizability import completion_order as completion_order
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.dispatch import (
    SEARCH,
    WING_GONG,
    Problem,
    choose_first_engine,
    decide,
    is_automatic,
    run_precheck,
)
from splitbrain.checkers.linearizability.register.erases import adapt_to_erases
from splitbrain.checkers.linearizability.relevance import find_relevant_indexes
from splitbrain.checkers.linearizability.witness import is_valid_columnar_witness
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.validation import BuiltInStep
from splitbrain.checkers.result import Result, Verdict, valid_reason

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.driver import FrontierSearch

MIN_BATCH_KEYS = 32


class KeyDecisions:
    """The decisions for all keys that are checked separately, the smallest first. Each is made on demand."""

    def __init__(self, history: History, model: Model, engine: str, meter: Meter) -> None:
        self._history = history
        self._model = model
        self._engine = engine
        self._meter = meter
        self._shared_search = self._create_shared_search()

    def _create_shared_search(self) -> "FrontierSearch | None":
        """Return one compiled search for all keys, or None unless the search is the first engine to try."""
        history = self._history
        model = self._model if self._is_split else adapt_to_erases(self._model, history.operations)
        meter = self._meter
        if not history.columns.events or self._engine not in ("auto", "search"):
            return None
        has_strings = bool(model.splits_keys and model.appends)
        is_search_first = not self._is_split and (
            self._engine == "search" or choose_first_engine(Problem(history, model, meter)) is SEARCH
        )
        if not ((has_strings or is_search_first) and is_compiled("search")):
            return None
        from splitbrain.checkers.linearizability.search import engine

        def precheck(key: int, check_parts: bool) -> Decision | None:
            return run_precheck(self._get_key_history(key), model, meter, check_parts)

        if has_strings and (string_search := engine.create_string_search(history, model, meter, precheck)):
            return string_search
        return engine.try_create_search(history, model, meter, precheck) if is_search_first else None

    @property
    def _is_split(self) -> bool:
        """Whether there are several keys that are checked separately."""
        return self._model.splits_keys and len(self._history.columns.keys) > 1

    @property
    def _why_searched(self) -> str:
        """Why the shared search was chosen."""
        return SEARCH.why if is_automatic(self._engine) else WING_GONG.why

    @cached_property
    def split(self) -> KeySplit:
        """The history's operations, grouped by key."""
        return KeySplit(self._history)

    def _get_key_history(self, key: int) -> History:
        """Return the history of key number `key`, or the whole history if it is not checked key by key."""
        return self.split.part(key, lazily=True) if self._is_split else self._history

    def decide_leading_keys(self, min_keys: int) -> tuple[int, Decision] | None:
        """Return how many leading keys the shared search has linearized, and their concatenated witnesses.

        Returns None if they are fewer than `min_keys`. The last key is never among them, so that `iterate_from` has one
        left.
        """
        search = self._shared_search
        if search is None or search.keys <= min_keys:
            return None
        search.answer(self._meter)
        keys = min(search.layout.scalars.key, search.keys - 1)
        if keys < min_keys or self._must_confirm_first(search):
            return None
        order = gather(self.split.places(0, keys), search.layout.concatenate_witnesses(keys))
        return keys, Decision(Answer.LINEARIZABLE, search.name, self._why_searched, order=order)

    @property
    def answer(self) -> Answer:
        """The answer for the first key without a linearization, or LINEARIZABLE."""
        shared_answer = self._shared_search and self._shared_search.answer(self._meter)
        if shared_answer:
            return shared_answer
        answers = (decision.answer for _, decision in self)
        return next((answer for answer in answers if answer is not Answer.LINEARIZABLE), Answer.LINEARIZABLE)

    def __iter__(self) -> Iterator[tuple[History, Decision]]:
        """Yield the history of each key and the decision about it."""
        return self.iterate_from(0)

    def iterate_from(self, skipped_keys: int) -> Iterator[tuple[History, Decision]]:
        """Yield the history and the decision of each key, skipping the `skipped_keys` that `decide_leading_keys`
        covered.
        """
        if self._shared_search:
            yield from self._iterate_shared_search(self._shared_search, skipped_keys)
            return
        parts = self._history.by_key() if self._model.splits_keys else [self._history]
        for part in parts:
            yield part, decide(part, adapt_to_erases(self._model, part.operations), self._engine, self._meter)

    def _iterate_shared_search(self, search: "FrontierSearch", first: int) -> Iterator[tuple[History, Decision]]:
        """Yield (history, decision) for each key from number `first` on; a rejected key first if time is short."""
        urgent = [search.layout.scalars.key] if self._must_confirm_first(search) else []
        for key in dict.fromkeys([*urgent, *range(first, search.keys)]):
            decision = search.decide_key(key, self._meter)
            yield self._get_key_history(key), replace(decision, why=decision.why or self._why_searched)

    def _must_confirm_first(self, search: "FrontierSearch") -> bool:
        """Return whether a key is rejected, and replaying the keys before it might leave no time to confirm that."""
        return search.answer(self._meter) is Answer.NOT_LINEARIZABLE and self._meter.is_late


@dataclass(frozen=True)
class ValidKeys:
    """The first `count` keys, whose joint witness was replayed. Iterating builds a result for each key."""

    split: KeySplit
    count: int
    decision: Decision
    relevant: Sequence[int]

    def __iter__(self) -> Iterator[Result]:
        history = self.split.whole
        orders = self._group_by_key(self.decision.order)
        relevant = self._group_by_key(self.relevant)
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
        key = self.split.whole.columns.key
        groups = defaultdict(list)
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
    keys, decision = batch
    split = decisions.split
    with suppress(BudgetExceededError):  # a later key that is not linearizable can still be confirmed
        indexes = split.places(0, keys)
        all_relevant = find_relevant_indexes(split.whole, model)
        if len(all_relevant) < len(split.whole):
            indexes = [*filter(set(all_relevant).__contains__, interruptible(indexes))]
        if is_valid_columnar_witness(decision, split.whole, indexes, model, by_key=True):
            return ValidKeys(split, keys, decision, indexes)
    return None
