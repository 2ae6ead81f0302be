"""The warnings of a run. A campaign does not show what its runs print, so every warning is also stored."""

from __future__ import annotations

from collections.abc import Callable

from splitbrain.harness.gaps import Effect, Gap

TEARDOWN = "teardown"
"""The topic of what could not be removed or undone."""
EVIDENCE = "evidence"
"""The topic of logs and other files that could not be saved."""
EVIDENCE_ADVICE = "check the free disk space, and that the file exists"
SHUTDOWN = "shutdown"
"""The topic of nodes that had to be killed, because they ignored SIGTERM."""


class Warnings:
    """A list of gaps with the effect `WARN`, for code that notices them while it runs. `say` shows each at once."""

    def __init__(self, say: Callable[[str], None] = lambda notice: None) -> None:
        self.gaps: list[Gap] = []
        self._say = say

    def add(self, topic: str, message: str, advice: str = "", may_be_damage: bool = False) -> None:
        gap = Gap(Effect.WARN, topic, message, advice, may_be_damage=may_be_damage)
        if gap not in self.gaps:
            self.gaps.append(gap)
            self._say(f"warning: {gap}")

    def include(self, other: Warnings) -> None:
        """Add warnings that have been shown already, such as the warnings from before the run."""
        self.gaps += [gap for gap in other.gaps if gap not in self.gaps]
