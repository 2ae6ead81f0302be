"""What a run does when the recorded context of a crash point no longer comes.

The fix of a bug often keeps the point and changes the call before it. But so does a change that only moves the bug.
The fault is therefore injected in each context that came instead: by more rounds (`run.rounds.substitutes`), or by
repeating the fault of a schedule (`nemesis.triggers`).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import Struct

from splitbrain.harness.environments.points import PointWatch
from splitbrain.harness.safety.escape import short

MAX_FRUITLESS_ATTEMPTS = 3
"""How often a run may fail to try a new context. Once proves little: a context may be rare, or a node slow."""

CONTEXT_ADVICE = "if the program has changed, update the context"
_MAX_LISTED = 3


class Substitution(Struct):
    """A watch that has missed its context, and the contexts that came instead.

    `problem` says why the run could not make up for the miss, and makes it inconclusive.
    """

    missed: PointWatch
    untried: list[str]
    tried: list[str] = []
    problem: str | None = None

    def note_tried(self, context: str | None) -> None:
        """Note that the fault was injected in this context."""
        if context is not None and context in self.untried:
            self.untried.remove(context)
            self.tried.append(context)

    def __str__(self) -> str:
        parts = [f"no fault hit /{short(self.missed.pattern)}/ in context /{short(self.missed.context or '')}/"]
        if self.tried:
            parts.append(f"tried instead: {format_contexts(self.tried)}")
        if self.untried:
            parts.append(f"seen but not tried: {format_contexts(self.untried)}")
        if self.problem:
            parts.append(self.problem)
        return "; ".join(parts)


def describe_substitutions(substitutions: Sequence[Substitution]) -> str:
    """Return one line about the substitutions, beginning with those that have left the most contexts untried."""
    ranked = sorted(substitutions, key=lambda substitution: -len(substitution.untried))
    parts = list(dict.fromkeys(map(str, ranked)))
    if len(parts) > _MAX_LISTED:
        parts[_MAX_LISTED:] = [f"and {len(parts) - _MAX_LISTED} more"]
    return "; ".join(parts)


def format_contexts(contexts: Iterable[str]) -> str:
    return short(", ".join(f"`{context}`" for context in contexts), 600)
