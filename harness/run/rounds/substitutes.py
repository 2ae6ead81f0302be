"""The extra rounds that follow a round which has missed a recorded context; see `nemesis.substitution`."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness.environments.points import is_exact_pattern
from splitbrain.harness.nemesis.player import Miss, Played, Script
from splitbrain.harness.nemesis.substitution import MAX_FRUITLESS_ATTEMPTS, Substitution


class _Series(Struct):
    """The rounds for the step at `index`. `fruitless` are the rounds since a context was last tried."""

    script: Script
    index: int
    substitution: Substitution
    fruitless: list[Played] = []

    def aim_at(self, contexts: Sequence[str]) -> Script:
        return replace(self.script, substitutes={**self.script.substitutes, self.index: tuple(contexts)})


class SubstituteRounds:
    """The repetitions of a script, until the wait that missed has been tried in each context that came instead.

    If a later wait of the script misses its context too, it gets a whole series for each context of the first wait.
    """

    def __init__(self) -> None:
        self.substitutions: list[Substitution] = []
        self.has_given_up = False
        """Whether the rounds for the latest script were dropped."""
        self._stack: list[_Series] = []

    @property
    def is_pending(self) -> bool:
        return bool(self._stack)

    def choose_script(self) -> Script:
        """Return the script of the round that is pending."""
        series = self._stack[-1]
        return series.aim_at(series.substitution.untried)

    def note_round(self, played: Played, is_complete: bool) -> None:
        """Learn from any round of the run. A complete round has tested the points that it reached."""
        miss = played.miss
        if not self._stack:
            self.has_given_up = False
            if miss is not None:
                self._begin_series(miss.script, miss)
            return

        series = self._stack[-1]
        point = played.reached.get(series.index)
        # A crash in this context need not lead to the point of a later wait. There is nothing more to test then.
        if point is None or point.context is None or not (is_complete or miss):
            self._note_fruitless(series, played)
            return

        series.substitution.note_tried(point.context)
        series.fruitless.clear()
        if not series.substitution.untried:
            self._stack.pop()
        if miss is not None:
            self._begin_series(series.aim_at([point.context]), miss)

    def give_up(self, problem: str) -> None:
        """Drop the pending rounds, which makes the run inconclusive."""
        self._stack[-1].substitution.problem = problem
        self._stack.clear()
        self.has_given_up = True

    def _begin_series(self, script: Script, miss: Miss) -> None:
        """Begin a series, unless the point itself is gone or its context was not a recorded one."""
        if miss.contexts and is_exact_pattern(miss.watch.context):
            substitution = Substitution(miss.watch, untried=list(miss.contexts))
            self.substitutions.append(substitution)
            self._stack.append(_Series(script, miss.index, substitution))

    def _note_fruitless(self, series: _Series, played: Played) -> None:
        series.fruitless.append(played)
        if len(series.fruitless) < MAX_FRUITLESS_ATTEMPTS:
            return
        failed = [outcome for outcome in series.fruitless if outcome.miss is None]
        if failed:
            self.give_up(f"the rounds for them failed: {failed[-1].problem}")
        else:
            # Every wait ran to its end, so these contexts do not come again, like that of a node's first write.
            self._stack.pop()
