"""Decide the keys of a history one after another, with one search for many small keys where that is faster."""

from collections.abc import Iterator
from functools import cached_property
from typing import TYPE_CHECKING

from msgspec.structs import replace

from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.bulk_array_helpers import (
    gather,
)
from splitbrain.checkers.history.history import KeySplit
from splitbrain.checkers.kernels.extension_loader import is_compiled
from splitbrain.checkers.linearizability import completion_order as completion_order
from splitbrain.checkers.linearizability.dispatch import (
    SEARCH,
    WING_GONG,
    Problem,
    choose_first_engine,
    decide,
    is_automatic,
    run_precheck,
)
from splitbrain.checkers.linearizability.engine_result import Answer, Decision
from splitbrain.checkers.models import Model

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.frontier_and_dfs_driver import FrontierSearch


class KeyDecisions:
    """The decisions for all keys that are checked separately, the smallest first. Each is made on demand."""

    def __init__(self, history: History, model: Model, engine: str, meter: Meter) -> None:
        self._history, self._model, self._engine, self._meter = history, model, engine, meter
        self._shared_search = self._create_shared_search()

    def _create_shared_search(self) -> "FrontierSearch | None":
        """Return one compiled search for all keys, or None unless the search is the first engine to try."""
        history, model, meter = self._history, self._model, self._meter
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
        for part in self._history.by_key() if self._model.splits_keys else [self._history]:
            yield part, decide(part, self._model, self._engine, self._meter)

    def _iterate_shared_search(self, search: "FrontierSearch", first: int) -> Iterator[tuple[History, Decision]]:
        """Yield (history, decision) for each key from number `first` on; a rejected key first if time is short."""
        urgent = [search.layout.scalars.key] if self._must_confirm_first(search) else []
        for key in dict.fromkeys([*urgent, *range(first, search.keys)]):
            decision = search.decide_key(key, self._meter)
            yield self._get_key_history(key), replace(decision, why=decision.why or self._why_searched)

    def _must_confirm_first(self, search: "FrontierSearch") -> bool:
        """Return whether a key is rejected, and replaying the keys before it might leave no time to confirm that."""
        return search.answer(self._meter) is Answer.NOT_LINEARIZABLE and self._meter.is_late
