"""The interface of what chooses the steps of each round."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Protocol

from splitbrain.harness.checks.exercised import PairRow, Request
from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.checks.observations import Round
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.gaps import Gap
from splitbrain.harness.nemesis.option import NemesisSpec
from splitbrain.harness.nemesis.player import Played, Script
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.run.rounds.substitutes import SubstituteRounds

MAX_INCOMPLETE_ROUNDS = 3
"""How many rounds a run tries, even after its time limit, while none has carried out every step."""


class ScriptSource(Protocol):
    """A source of the steps of each round, for all clusters of a run: a scenario, or the episodes of `explore`."""

    fault_specs: tuple[NemesisSpec, ...]
    """The faults that the steps may start."""
    records_steps: bool
    """Whether a replay needs the steps of each round, because the steps of the test would not repeat it."""
    random: Random
    substitutes: SubstituteRounds
    """The rounds that must be played next, even after the time limit."""

    @property
    def lacks_failover(self) -> bool:
        """Whether the rounds have shown that no other node takes over, although the adapter does not say so."""

    async def find_obstacle(self, cluster: Cluster, faults: Sequence[RecurringFault]) -> str | None:
        """Return why the rounds cannot be played with these faults, if that is known by now."""

    async def prepare_round(self, cluster: Cluster) -> None:
        """Find out from the nodes what `choose_script` needs to know."""

    def choose_script(self, cluster: Cluster, patience_s: float) -> Script:
        """Return the steps of the next round. `patience_s` bounds each of their waits for the cluster."""

    async def choose_undisturbed_script(self, cluster: Cluster) -> Script | None:
        """Return steps, if any, for the cluster that has shown that an undisturbed first start works."""

    def find_fault(self, spec: NemesisSpec, faults: Sequence[RecurringFault]) -> RecurringFault:
        """Return the fault of a `start` step."""

    def note_outcome(self, played: Played, has_failed: bool) -> None:
        """Learn from a round that is over."""

    def needs_another_round(self, rounds: Sequence[Round]) -> bool:
        """Return whether to continue after these rounds, none of which has ended the run."""

    def note_cluster(self, cluster: Judgement) -> None:
        """Learn from a cluster that has been checked."""

    def list_retries(self) -> Sequence[Request | Gap]:
        """Return the crash points that have failed before, and that the run has retried or leaves to its campaign."""

    def list_pairs(self) -> Sequence[PairRow]:
        """Return the actions under conditions that the run sweeps, if any."""

    def list_gaps(self) -> Sequence[Gap]:
        """Return what else only this source knows that the run has not tested."""
