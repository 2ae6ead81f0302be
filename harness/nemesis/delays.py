"""Record the waits that a scenario has not asked for, such as a wait until the target of a fault is ready."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct

from splitbrain.harness.nemesis.impact import Second
from splitbrain.harness.safety.untrusted import Count


class Delay(Struct, frozen=True):
    """A step of a scenario that took effect late."""

    step: Count | None
    """The number of the step, counted from 1. None stands for the healing of faults after the last step."""
    seconds: Second
    """How long the step had to wait."""
    reason: str
    """Why the step had to wait."""


class StepDelays:
    """The delays of the steps of one round."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.delays: list[Delay] = []
        self._now_ns = now_ns
        self._step: int | None = None
        self._due_ns = now_ns()
        self._reason: str | None = None

    def begin_step(self, number: int | None) -> None:
        """Note that a step is due. If the previous step has waited in vain, the round's problem says so."""
        self._step = number
        self._due_ns = self._now_ns()
        self._reason = None

    def note_wait(self, reason: str) -> None:
        """Note why the step cannot take effect yet. The first reason is kept."""
        self._reason = self._reason or reason

    def end_wait(self, time_ns: int | None = None) -> None:
        """Note that the step has taken effect, at that time or else now."""
        end_ns = self._now_ns() if time_ns is None else time_ns
        if self._reason is not None:
            self.delays.append(Delay(self._step, round((end_ns - self._due_ns) / 1e9, 3), self._reason))
        self.begin_step(self._step)
