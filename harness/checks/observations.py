"""What the runner observed during a run, apart from its history. `judge` derives the verdict from both."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from pathlib import Path

import msgspec

from splitbrain.checkers.history import Key
from splitbrain.harness.checks.exit_policy import ExitPolicy
from splitbrain.harness.checks.fetched_logs import FetchedLogs
from splitbrain.harness.checks.findings import Recovery, merge_recovery_gaps
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.checks.successes import SuccessTable
from splitbrain.harness.clients.base import Blocking
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.leadership import Leadership
from splitbrain.harness.cluster.ledger import Downtime, Excuse
from splitbrain.harness.cluster.load import LostTime
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.gaps import Gap
from splitbrain.harness.nemesis.delays import Delay
from splitbrain.harness.nemesis.impact import Second
from splitbrain.harness.nemesis.substitution import Substitution
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.systems.program import Program


class Round(msgspec.Struct, frozen=True, omit_defaults=True):
    """One round of a scenario, or one episode of `--nemesis explore`. Times are in seconds since the start of the
    run.
    """

    begin: Second
    """When the round began."""
    end: Second
    """When the round ended, which is after its final reads."""
    nodes: tuple[Node, ...] = ()
    """The leader and then the followers, if the system has a leader."""
    problem: str | None = None
    """Why a step failed, if a step did."""
    steps: tuple[str, ...] = ()
    """The steps that repeat the round, if they differ from the test's scenario: either they were chosen at random, or
    they name the crash points that were reached.
    """
    delays: tuple[Delay, ...] = ()
    """The steps that had to wait, although the scenario did not ask them to."""
    condition: str | None = None
    """The condition of an episode."""


def measure_rounds(rounds: Sequence[Round]) -> float:
    """Return the seconds from the start of the first round to the end of the last."""
    return rounds[-1].end - rounds[0].begin if rounds else 0.0


class Preload(msgspec.Struct, frozen=True):
    """The keys that were written before the first fault: the indexes of their events, and the acknowledged `keys`."""

    span: range
    keys: Set[Key]


class RunObservations(msgspec.Struct):
    """The observations of a run that are not in its history.

    - `failure`: the error that aborted the run.
    - `recoveries`: the result of every examination of the cluster (`run.recovery`), in order.
    - `successes`: where each kind of operation has succeeded; None without audits.
    - `probe_spans`: the indexes of the events of probes and of the preload.
    - `unused`: the faults that act on something that the nodes have never used, with the evidence of that.
    - `offered`: the capabilities of the environment on a machine that lacks nothing.
    - `layers`: the layers that the run asked for, each with the reason why the nodes do not have it, or None.
    - `hits`: how many episodes crashed a node at a point, in all clusters of the run.
    - `downtime`, `excuses`, `gaps`: the ledger of the faults (`cluster.ledger`).
    - `leadership`: the changes of leader; None if the cluster did not form.
    - `blocking`: the client methods that blocked their event loop.
    - `digest`: the hash of a simulated run. `origin` relates the times in the history to those in logs and traces.
    - `traces`: the directory of the Raft traces; None if the system writes none.
    - `exits`: the exits of nodes; None if they were not monitored. `exit_policy` says which of them are failures.
    - `stall_limit_s`: None unless stalls of that length are failures of this system.
    - `lost_time`: how long the nodes waited for a processor that other programs used.
    - `logs`: the logs in which to search for `fatal_log_patterns`; None if fetching them failed.
    - `layer_failure`: how the disk or clock layer failed. The ledger then has a doubt about every check.
    - `custom_checks`: the row of each of the adapter's checks.
    - `rounds`: the rounds of a scenario so far.
    - `failed_round`: the round whose failure has ended the rounds, if any.
    - `single_update_indexes`: the indexes of the `rounds` in which the harness gave each key only one update.
    - `missing_update`: why an episode could not begin, although the cluster was healed.
    - `is_first_start`: whether the faults hit the first start. An earlier cluster has then served clients without them.
    - `points`: how often the nodes came to each crash point; None without the disk layer.
    - `substitutions`: the recorded contexts of crash points that did not come.
    - `ended_early_ns`: when `--fail-fast` saw a violation.
    - `main_phase_ends_ns`: when each main phase ended, if the time limit did not decide that.
    - `programs`, `images` and `system_version`: what the nodes run, which is found out once the cluster has formed.
    """

    failure: str | None = None
    recoveries: list[Recovery] = []
    successes: SuccessTable | None = None
    probe_spans: list[range] = []
    preloaded: Preload | None = None
    unused: Mapping[str, str] = {}
    offered: frozenset[Capability] = frozenset()
    layers: Mapping[str, str | None] = {}
    hits: int = 0
    downtime: Sequence[Downtime] = ()
    excuses: Sequence[Excuse] = ()
    gaps: Sequence[Gap] = ()
    leadership: Leadership | None = None
    blocking: Blocking = Blocking()
    digest: str | None = None
    origin: Origin | None = None
    traces: Path | None = None
    exits: Sequence[Exit] | None = None
    stall_limit_s: float | None = None
    lost_time: LostTime = msgspec.field(default_factory=LostTime)
    began_ns: int | None = None
    exit_policy: ExitPolicy = ExitPolicy()
    fatal_log_patterns: Sequence[str] = ()
    logs: FetchedLogs | None = None
    layer_failure: str | None = None
    custom_checks: Mapping[str, Check] = {}
    rounds: Sequence[Round] = ()
    single_update_indexes: set[int] = set()
    failed_round: Round | None = None
    missing_update: str | None = None
    is_first_start: bool = False
    points: Mapping[str, int] | None = None
    ended_early_ns: int | None = None
    main_phase_ends_ns: Sequence[int] = ()
    programs: Mapping[Node, Program] = {}
    images: Mapping[str, str] = {}
    system_version: str = ""
    substitutions: Sequence[Substitution] = ()

    @property
    def after_healing(self) -> list[Recovery]:
        """The examinations of the healed cluster. There are none if the run did not reach a final phase."""
        return [recovery for recovery in self.recoveries if not recovery.has_lasting_faults]

    @property
    def single_update_rounds(self) -> list[Round]:
        """The rounds whose writers were not meant to compete."""
        return [played for index, played in enumerate(self.rounds) if index in self.single_update_indexes]

    def list_gaps(self) -> list[Gap]:
        """Return the gaps that any examination has found, and then the gaps in the ledger."""
        return [*merge_recovery_gaps(self.recoveries), *self.gaps]
