"""The state that the phases of a run share. `run.phases` puts the phases in order."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

from msgspec.structs import replace

from splitbrain.checkers.history import Event, Key
from splitbrain.checkers.models.properties import EVENTUAL
from splitbrain.harness.checks.custom import build_unknown_row
from splitbrain.harness.checks.exit_policy import ExitPolicy
from splitbrain.harness.checks.observations import Round, RunObservations
from splitbrain.harness.checks.successes import SuccessTable
from splitbrain.harness.cleanup.undo_log import FileUndoLog, NullUndoLog
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.definition.revisions import CLOSING_AUDIT, REALISTIC_DATA, RETIRED_KEYS
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.generator import Template
from splitbrain.harness.generator.explicit import ScheduledOperation
from splitbrain.harness.nemesis.player import Played
from splitbrain.harness.nemesis.scenario import (
    WaitForUpdate,
    awaits_first_update,
)
from splitbrain.harness.run.files.history import HistoryFile
from splitbrain.harness.run.operations.data import create_workload
from splitbrain.harness.run.operations.fail_fast import ViolationWatch
from splitbrain.harness.run.operations.sample import PreloadedKeys
from splitbrain.harness.run.rounds.scripts import RoundSource
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.checks import list_checks
from splitbrain.harness.systems.program import SystemVersion
from splitbrain.harness.workloads.auditable import Auditable
from splitbrain.harness.workloads.pace import Pace

_MAX_KEY_STEP = 7


class Session:
    """One cluster of a test, from set-up to teardown, with its history and the observations made so far."""

    def __init__(
        self,
        test: Test,
        environment: Environment,
        system: System,
        directory: RunDirectory,
        recorder: HistoryFile,
        issued: list[ScheduledOperation] | None = None,
        source: RoundSource | None = None,
        control: RunObservations | None = None,
    ) -> None:
        self.test = test
        self.environment = environment
        self.system = system
        self.directory = directory
        self.recorder = recorder
        self.issued = issued
        """A list to which the main phase appends the clients' operations, if the caller wants them."""
        self.source = source
        """Supplies the steps of each round. Without a source, faults are random or follow the test's schedule."""
        self.control = control
        """If this cluster is crashed in its first start, the observations of a cluster that started undisturbed."""

        self.policy = environment.policy
        self.fault_specs = test.nemesis if source is None else source.fault_specs
        self.cluster = Cluster(environment, system)
        self.cluster.members.may_linger = bool(test.behaviour_revision)
        self.system_version = SystemVersion(test.system, system)
        self.observations = self._create_observations()
        self.workload = create_workload(test, system)
        self.audited_workload: Auditable | None = None
        """The workload, if the test has audits and the workload can take part."""
        if test.has_revision(CLOSING_AUDIT) and isinstance(self.workload, Auditable) and self.workload.is_auditable:
            self.audited_workload = self.workload
            self.observations.successes = SuccessTable(test, self.workload, control.successes if control else None)
        self.violation_watch = ViolationWatch(test, self.cluster, self.workload, recorder)

        self.undo_log: FileUndoLog | NullUndoLog = NullUndoLog()
        self.leftovers: str | None = None
        """If teardown was incomplete, a hint on how to remove what it left behind."""
        self.first_event = 0
        """The index in the history from which the final phase takes its keys."""
        self.is_last_phase = False
        """Whether the final phase reads all keys, and gives eventual consistency its whole time."""
        self.preloaded: PreloadedKeys | None = None
        self.toured_keys: set[int] = set()
        """The preloaded keys that have had their `run.recovery.updates`. A second one would repeat its values."""
        self._first_key = 0

    def _create_observations(self) -> RunObservations:
        system = self.system
        # A custom check is unknown until it has run, so an aborted run cannot pass it.
        not_run = "the run did not get that far" if self.policy.runs_custom_checks else "it needs real nodes"
        return RunObservations(
            exit_policy=ExitPolicy.from_system(system),
            traces=self.directory.path if system.has_raft_traces else None,
            fatal_log_patterns=system.fatal_log_patterns,
            system_version=self.system_version.declared,
            offered=type(self.environment).capabilities,
            # These three lists are shared with their owners, and grow during the run.
            downtime=self.cluster.ledger.downtime,
            excuses=self.cluster.ledger.excuses,
            substitutions=() if self.source is None else self.source.substitutes.substitutions,
            custom_checks={check.name: build_unknown_row(check.name, not_run) for check in list_checks(system)},
        )

    @property
    def pace(self) -> Pace:
        """The workload's current parameters: concurrency, node count, rate, first key and writers."""
        first_key = self._first_key
        origin = self.environment.origin
        if self.environment.may_have_old_data and origin:
            # An existing cluster may hold the keys of earlier runs, so keys start at the time in milliseconds.
            first_key = max(first_key, origin.wall_ns // 1_000_000)
        pace = Pace(self.test.concurrency, len(self.test.nodes), self.test.rate, first_key, self.test.writers)
        if self.audited_workload is not None and self.test.has_revision(RETIRED_KEYS):
            return replace(pace, disruptions=self.cluster.ledger)
        return pace

    @property
    def successes(self) -> SuccessTable:
        """The table of successes, up to the end of the history. Only a test with an `audited_workload` has one."""
        table = self.observations.successes
        assert table is not None
        if table.length < len(self.recorder):
            table.extend(self.recorder.peek(table.length))
        return table

    @contextmanager
    def probing(self) -> Iterator[None]:
        """Record that the operations within this block are probes, and not those of the workload's generators."""
        first_index = len(self.recorder)
        try:
            yield
        finally:
            self.observations.probe_spans.append(range(first_index, len(self.recorder)))

    def note_beginning(self) -> None:
        """Note that the schedule of faults and operations begins now, unless the first start had a crash."""
        if not self.observations.began_ns:
            self.observations.began_ns = self.environment.now_ns()

    def generate_unused_keys(self) -> Iterator[int]:
        """Yield keys that neither the history so far nor the test's explicit operations have.

        The gaps between them are random. Otherwise a series of probes might never come to the shard of its node.
        """
        reserved = self.list_scripted_keys()
        key = self._find_first_unused_key()
        random = Random(f"{self.test.seed}/keys/{key}")
        while True:
            if key not in reserved:
                yield key
            key += random.randint(1, _MAX_KEY_STEP)

    def list_scripted_keys(self) -> set[Key]:
        """Return the keys of the test's explicit operations."""
        workload = self.audited_workload
        assert workload is not None
        scripted = (Template(operation.f, operation.key, operation.value) for operation in self.test.operations or ())
        return {key for operation in scripted for key in workload.find_keys(operation)}

    def skip_used_keys(self) -> None:
        """Let the workload use only keys that the history does not have yet. The final phase has the others too."""
        self._first_key = self._find_first_unused_key()

    def _find_first_unused_key(self) -> int:
        used = self.workload.keys(self.recorder.peek(self.first_event))
        return max([self.pace.first_key, *(key + 1 for key in used if isinstance(key, int))])

    def switch_to_fresh_keys(self) -> None:
        """Let the workload, and the next final phase, use only keys that the history does not have yet."""
        events = self.recorder.events(self.first_event)
        used = [key for key in self.workload.keys(events) if isinstance(key, int)]
        self._first_key = max(max(used, default=self._first_key) + 1, self._first_key)
        if self.preloaded is not None:
            self.preloaded.note_events(events)
            self.preloaded.draw_sample()
        self.is_last_phase = False
        self.first_event += len(events)
        self.observations.replica_difference = None  # the round has passed, so a late update explains it

    def switch_to_all_keys(self) -> None:
        """Let the next final phase be the last, which has every key of the history."""
        self.first_event = 0
        self.is_last_phase = True

    @property
    def shortens_convergence(self) -> bool:
        """Whether only the last phase has to wait in full for eventual consistency (`run.recovery.convergence`)."""
        if self.test.consistency != EVENTUAL or not self.test.has_revision(REALISTIC_DATA):
            return False
        has_several_rounds = self.test.has_rounds and self.workload.is_repeatable
        return self.audited_workload is not None or has_several_rounds

    def list_audited_events(self) -> list[Event]:
        """Return the events of the keys that the final phase reads: the round's own, and some preloaded ones."""
        preloaded = self.preloaded
        if preloaded is None or self.is_last_phase:
            return self.recorder.peek(self.first_event)
        before = self.recorder.peek_range(self.first_event, preloaded.span.start)
        after = self.recorder.peek(max(self.first_event, preloaded.span.stop))
        return [*before, *preloaded.list_sample_events(), *after]

    def list_active_events(self) -> list[Event]:
        """Write the history, and return it without the preloaded keys that are left to the last phase."""
        preloaded = self.preloaded
        if preloaded is None or self.is_last_phase:
            return self.recorder.events()
        before = self.recorder.peek_range(0, preloaded.span.start)
        return [*before, *preloaded.list_sampled_updates(), *self.recorder.events(preloaded.span.stop)]

    def should_end_early(self) -> bool:
        """Look for a violation if the test is to fail fast, and return whether one has been seen."""
        if self.test.fail_fast and self.violation_watch.poll():
            self.observations.ended_early_ns = self.violation_watch.seen_ns
        return self.has_ended_early()

    def has_ended_early(self) -> bool:
        return self.observations.ended_early_ns is not None

    def record_skipped(self, name: str, reason: str) -> None:
        """Record why a fault or a profile was not tested."""
        self.observations.skipped = {**self.observations.skipped, name: reason}

    def record_round(self, timing: Round, played: Played) -> None:
        """Record a round that ends now. `timing` has its beginning and the order of its nodes."""
        assert self.source is not None
        observations = self.observations
        steps = tuple(map(str, played.steps)) if self.source.records_steps else ()
        end_s = self.environment.now_ns() / 1e9
        observations.rounds = [*observations.rounds, Round(timing.begin, end_s, timing.nodes, played.problem, steps)]

        has_crashed_after_first_update = awaits_first_update(played.steps) and not played.problem
        if played.point is not None or has_crashed_after_first_update:
            observations.hits += 1

        has_failed_first_step = played.problem and not played.completed
        match played.steps:
            case [WaitForUpdate(), *_] if self.test.profile and has_failed_first_step:
                observations.missing_update = f"an episode could not begin, without any active fault: {played.problem}"

    def close_history(self) -> None:
        """Flush and close the history. If that fails, the run counts as aborted."""
        try:
            self.recorder.close()
        except EnvironmentFailure as failure:
            self.observations.failure = self.observations.failure or str(failure)
