"""The phases of a run that need its nodes, from setup to teardown. `harness.run.runner` lists them."""

from __future__ import annotations

import math
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import closing, suppress
from random import Random

import msgspec

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks import liveness
from splitbrain.harness.checks.custom import build_unknown_row, run_custom_checks
from splitbrain.harness.checks.exit_policy import ExitPolicy
from splitbrain.harness.checks.judge import judge
from splitbrain.harness.checks.logs import measure_logs
from splitbrain.harness.checks.observations import Round, RunObservations
from splitbrain.harness.cleanup.undo_log import FileUndoLog, NullUndoLog, RunEntry
from splitbrain.harness.clients.base import ANSWERS, Client, finish_clients, is_answer
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.cluster.ledger import PAUSED
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.variation import list_unexplored
from splitbrain.harness.environments.base import Capability, Deployment, Environment, Programs
from splitbrain.harness.environments.crash_recorder import NO_DATA_WANTED
from splitbrain.harness.environments.points import PointWatch
from splitbrain.harness.errors import HEAL_HINT, EnvironmentFailure, UsageError
from splitbrain.harness.generator import (
    EXHAUSTED,
    After,
    AnyOf,
    Generator,
    Limit,
    TimeLimit,
    Until,
    nemesis,
)
from splitbrain.harness.generator.context import Thread
from splitbrain.harness.generator.explicit import ScheduledOperation, scheduled_generator
from splitbrain.harness.generator.interpreter import Completion, Interpreter
from splitbrain.harness.nemesis import explicit_schedule, fault_type, random_schedule
from splitbrain.harness.nemesis.controller import FaultController
from splitbrain.harness.nemesis.faults.clock import ClockFault
from splitbrain.harness.nemesis.faults.custom import CustomFault, stop_abandoned_faults
from splitbrain.harness.nemesis.faults.disk import DiskFault
from splitbrain.harness.nemesis.faults.process import RestartFault, require_known_role
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.nemesis.player import Played, ScenarioPlayer, Script
from splitbrain.harness.nemesis.scenario import (
    Wait,
    WaitForLog,
    WaitForUpdate,
    assign_roles,
    awaits_first_update,
    find_first_start,
)
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nemesis.triggers import TriggerScheduler
from splitbrain.harness.nemesis.worker import Nemesis
from splitbrain.harness.nodes.timeouts import DEFAULT_TIMEOUTS
from splitbrain.harness.run import monitors
from splitbrain.harness.run.crash_evidence import keep_crashes
from splitbrain.harness.run.driver import Driver, Handler, Preparable, Worker
from splitbrain.harness.run.fail_fast import ViolationWatch, is_due_for_check
from splitbrain.harness.run.faults import select_run_faults
from splitbrain.harness.run.final_reads import FinalReads, start_after_expected_exits
from splitbrain.harness.run.history_file import HistoryFile
from splitbrain.harness.run.rounds import RoundPlayer, RoundSource, watch_updates
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.systems.base import Problem, System
from splitbrain.harness.systems.checks import list_checks
from splitbrain.harness.systems.faults import list_custom_faults
from splitbrain.harness.systems.program import SystemVersion, find_programs
from splitbrain.harness.workloads.pace import Pace

_SHORT_RECOVERY_LIMIT_S = 10.0
"""The recovery limit when the outcome cannot count against the cluster, for example because a fault was not undone."""

_POLL_S = 0.1

_MIN_UPTIME_S = 2.0
"""How long a node without `status` is watched after its last start. Many open a port before they load their data."""

_SHORT_HISTORY_EVENTS = 20_000

_CALM = Script([Wait(0.5)])
"""What follows a first start: clients work briefly, to show that the cluster serves them."""

_EARLY_RATE = 20.0
"""The rate until a power failure after the first updates. More could cause a checkpoint, which syncs everything."""

RANDOM_STREAMS = ("generator", "clients", NEMESIS)
"""The names of a test's random streams. Each is seeded separately, so draws from one do not affect the others."""


class Session:
    """One execution of a test, from setup to teardown. Its faults are random or scheduled, unless it has a `source`.

    Each round from that has all phases from the main phase to the custom checks, except the closing faults. A cluster
    that is crashed in its first start has only that round. It needs a `control`: the observations of an earlier cluster
    that started undisturbed (`run.first_start`).
    """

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
        self.cluster = Cluster(environment, system)
        self.cluster.members.may_linger = bool(test.behaviour_revision)
        self.directory = directory
        self.recorder = recorder
        self.undo_log: FileUndoLog | NullUndoLog = NullUndoLog()
        self._version = SystemVersion(test.system, system)
        not_run = "the run did not get that far" if environment.policy.runs_custom_checks else "it needs real nodes"
        self.observations = RunObservations(
            exit_policy=ExitPolicy.from_system(system),
            traces=directory.path if system.has_raft_traces else None,
            fatal_log_patterns=system.fatal_log_patterns,
            system_version=self._version.declared,
            offered=type(environment).capabilities,
            downtime=self.cluster.ledger.downtime,
            excuses=self.cluster.ledger.excuses,
            substitutions=() if source is None else source.substitutes.substitutions,
            custom_checks={check.name: build_unknown_row(check.name, not_run) for check in list_checks(system)},
        )
        self.leftovers: str | None = None
        """If teardown was incomplete, a hint on how to remove what it left behind."""
        self._issued = issued
        self._source = source
        self._control = control
        self._fault_specs = test.nemesis if source is None else source.fault_specs
        self._first_script: Script | None = None
        self._first_start: Played | None = None
        self._checked_length = 0
        self._policy = environment.policy
        self._workload = test.new_workload()
        self._violation_watch = ViolationWatch(self.cluster, self._workload, recorder, self.observations.exit_policy)
        self._workers: list[Worker] = []
        self._has_unhealed_fault = False
        self._first_event = 0
        """The index in the history from which the final phase takes its keys."""
        self._first_key = 0

    async def execute(self) -> None:
        """Run all phases from setup to teardown.

        An `EnvironmentFailure` during setup or a phase is recorded in `observations`. One during teardown, or while the
        undo log is created, propagates.
        """
        if self._source is not None and self._control is not None:
            self._watch_first_start(self._source, self._control)
        elif self.test.tests_first_start:
            self.environment.first_start_watch = PointWatch((), "")
        if isinstance(self.environment, Programs) and (self.test.drop_data or not self.system.keep_data):
            self.environment.crashes.no_data = NO_DATA_WANTED
        remains = self.environment.cleanup_record()
        if remains is not None:
            self.undo_log = FileUndoLog(RunEntry(self.environment.name, str(self.directory.path), remains))
        try:
            await self.environment.setup()
            await self._run_phases()
        except EnvironmentFailure as failure:
            self.observations.failure = str(failure)
            if self.observations.exits is not None:
                with suppress(EnvironmentFailure):  # a crash may be why the run was aborted
                    await self.cluster.exits.poll()
        finally:
            await self._tear_down(is_interrupted=sys.exception() is not None)

    def close_history(self) -> None:
        """Flush and close the history. If that fails, the run counts as aborted."""
        try:
            self.recorder.close()
        except EnvironmentFailure as failure:
            self.observations.failure = self.observations.failure or str(failure)

    async def _run_phases(self) -> None:
        """Run the phases between the start of the nodes and teardown."""
        for spec in self._fault_specs:
            require_known_role(spec.name, spec.given, self.environment.roles())
        if not await self._set_up():
            await self._collect_observations()
            return
        faults = await self._select_faults()
        self._workers = workers = await self._prepare_workers()
        await self.environment.sync_baseline()  # installers and initdb need not be crash-safe
        injector = self._create_nemesis()
        if self._policy.watches_machines:
            monitors.start_recording(self.cluster, self.directory.path)
        with closing(injector):
            driver = self._create_driver(workers, injector)
            self.observations.began_ns = self.observations.began_ns or self.environment.now_ns()
            if self.test.fail_fast and self._policy.watches_traces and self.observations.traces is not None:
                self.environment.spawn(self._violation_watch.watch_traces(self.observations.traces))
            await self._test_cluster(driver, injector, faults)
        await self._collect_observations()

    async def _test_cluster(self, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault]) -> None:
        """Run the phases from the main phase to the custom checks. If rounds are not possible, faults are random."""
        if self._source is not None:
            if (obstacle := await self._try_rounds(self._source, driver, injector, faults)) is None:
                return
            self.observations.skipped = {**self.observations.skipped, f"profile {self.test.profile}": obstacle}
            # A system need not survive the other kinds of disk faults.
            faults = [fault for fault in faults if fault.fault is not DiskFault]
        await self._run_main_phase(driver, injector, faults, self.observations.began_ns or 0)
        limit_s = await self._recover(driver, injector, faults)
        await self._run_closing_faults(driver, faults, limit_s)
        await self._watch_started_nodes(driver, limit_s)
        injector.close()
        await self._run_custom_checks()

    async def _recover(self, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault]) -> float:
        """Run the phases from the lasting faults to the final phase. Return the recovery limit that applied."""
        if not self._has_ended_early():
            await self._run_lasting_faults(driver, injector, faults)
        membership_problem = await self._heal(driver, injector, faults)
        limit_s = await self._choose_recovery_limit(membership_problem)
        await self._run_final_phase(driver, limit_s)
        self.observations.unrecovered = self.observations.unrecovered or membership_problem
        return limit_s

    # -- phases

    async def _set_up(self) -> bool:
        """Form a cluster from the started nodes, and begin to monitor their processes. False if `_form` says so."""
        if self._policy.watches_exits and self.observations.exit_policy.fails_on_signals:
            self.observations.exits = self.cluster.exits.seen  # so that a crash is reported even if the run is aborted
        if not await self._form():
            return False
        self.observations.leadership = self.cluster.leadership
        self.observations.programs = programs = await find_programs(
            self.environment, self.system, self.environment.is_formed
        )
        images = await self.environment.identify_images() if isinstance(self.environment, Programs) else ()
        self.observations.system_version = self._version.describe(programs, images)
        if self._policy.watches_exits:
            self.environment.spawn(self.cluster.exits.poll_forever())
        if self._policy.watches_machines:
            self.environment.spawn(monitors.watch_ports(self.environment))
            self.environment.spawn(monitors.watch_layers(self.environment))
        return True

    async def _form(self) -> bool:
        """Return whether the run can continue. Raises `EnvironmentFailure` if no healthy cluster forms in time."""
        if self._first_script and self.environment.points and await self._crash_first_start(self._first_script):
            return self.observations.unrecovered is None
        if problem := await self.cluster.form(self.test.timeouts.startup_timeout):
            raise EnvironmentFailure(problem)
        return True

    async def _run_main_phase(
        self, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault], began_ns: int
    ) -> None:
        """Run the workload under all faults except the lasting ones."""
        test = self.test
        transient = [fault for fault in faults if not fault.is_lasting]
        timed = [fault for fault in transient if not fault.has_trigger]
        random = Random(f"{test.seed}/events")
        triggers = TriggerScheduler(self.environment, injector, random, test.time_limit_s, self._has_ended_early)
        await triggers.run_during(self._drive_workload(driver, timed, triggers, began_ns), transient, test.schedule)
        self.observations.substitutions = [*self.observations.substitutions, *triggers.substitutions]
        if self._has_ended_early() or test.max_operations or explicit_schedule.has_open_end(test.schedule or ()):
            self.observations.main_phase_ends_ns = [self.environment.now_ns()]

    async def _run_lasting_faults(self, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault]) -> None:
        """Start the lasting faults, if any, end all others, and record which keys the cluster then fails to serve."""
        test = self.test
        began_ns = self.observations.began_ns or 0
        if lasting := [fault for fault in faults if fault.is_lasting]:
            recorded = explicit_schedule.lasting_generator(test.schedule or (), began_ns)
            at_random = random_schedule.lasting_generator(lasting, Random(f"{test.seed}/lasting"))
            transient = [fault for fault in faults if not fault.is_lasting]
            is_drawn = any(spec.lasting and spec.is_drawn for spec in test.nemesis)
            if self.system.expected_exits or any(issubclass(fault.fault, CustomFault) for fault in transient):
                await self._end_faults(driver, transient)  # a lasting fault could prevent that
            elif is_drawn or explicit_schedule.heals_before_lasting(test.schedule or ()):
                # Other faults may leave no target, and together with a membership change it may cost the majority.
                await self._end_faults(driver, transient)
                is_timed = recorded is not None and self._policy.schedule_includes_waits
                if not is_timed and not await self._wait_for_members(injector):
                    return
            await driver.drive(nemesis(recorded or at_random))
            await driver.drive(nemesis(random_schedule.final_generator(transient)))
            await self._create_final_reads(driver).check_lasting(self.observations)

    async def _heal(self, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault]) -> Problem | None:
        """End all faults. Return the problem if the cluster does not get all of its members back in time.

        Raises the environment's failure instead if a membership change, or the setup of a node, had one. Also marks
        faults that were never triggered as skipped, if only `all` selected them.
        """
        await self._end_faults(driver, faults)
        unfinished = await injector.settle(self.test.recovery_limit_s)
        if unfinished is not None and (failure := self.cluster.members.failure or self.cluster.damaged.failure):
            raise failure
        self._mark_untriggered_as_skipped([fault for fault in faults if not fault.is_lasting], self.recorder.events())
        return None if unfinished is None else Problem(unfinished, "a change of membership did not end")

    async def _run_final_phase(self, driver: Driver, limit_s: float) -> None:
        """Record whether the healed cluster recovers, and which nodes another process has killed."""
        observations = self.observations
        await self._create_final_reads(driver).check_healed(observations, limit_s)
        # After each final phase, since systemd forgets an exit when the closing faults restart the node.
        killed = await monitors.describe_external_kills(self.cluster)
        observations.interference = observations.interference or killed

    async def _run_closing_faults(self, driver: Driver, faults: Sequence[RecurringFault], limit_s: float) -> None:
        """If the cluster has recovered, inject the closing faults and repeat the final phase."""
        if self._has_recovered and not self._has_ended_early() and (names := self._select_closing_faults(faults)):
            await driver.drive(nemesis(random_schedule.closing_generator(names)))
            await self._run_final_phase(driver, limit_s)

    async def _watch_started_nodes(self, driver: Driver, limit_s: float) -> None:
        """Repeat the final phase if a node exits soon after its last start, although it had opened its port."""
        cluster = self.cluster
        restarts = [down for down in cluster.ledger.downtime if down.cause != PAUSED and down.end < math.inf]
        if self.test.profile and self._control is not None:  # a node that has answered has loaded its data
            restarts = [down for down in restarts if cluster.served_ns.get(down.node, 0) / 1e9 < down.end]
        starts_s = [down.end for down in restarts]
        if self._has_recovered and starts_s and not cluster.has_status:
            count = len(cluster.exits.seen)
            await self.environment.sleep(max(max(starts_s) + _MIN_UPTIME_S - self.environment.now_ns() / 1e9, 0))
            await cluster.exits.poll()
            if len(cluster.exits.seen) > count:
                await start_after_expected_exits(cluster)
                await self._run_final_phase(driver, limit_s)

    async def _run_custom_checks(self) -> None:
        """Run the adapter's checks. One that had no verdict in an earlier round is not valid because of a later one."""
        observations = self.observations
        if observations.custom_checks and self._policy.runs_custom_checks:
            earlier = observations.custom_checks if len(observations.rounds) > 1 else {}
            present = [node for node in self.environment.nodes if node not in self.cluster.damaged.absent]
            live = present if self._has_recovered else None
            rows = await run_custom_checks(
                self.system, self.environment, self.recorder.events(), self.directory.path, live
            )
            observations.custom_checks = {
                name: earlier.get(name, row) if row.verdict is Verdict.VALID else row for name, row in rows.items()
            }

    async def _tear_down(self, is_interrupted: bool) -> None:
        """Stop any custom faults that are left, fetch the logs and crashes, remove the nodes and close the undo log.

        Nothing is awaited between the last two steps, so a signal cannot separate them. Sets `leftovers` if teardown is
        incomplete.
        """
        try:
            retraction = await self._close_client_processes()
            self.observations.layer_failure = (
                await self.environment.find_layer_failure(needs_disk=self.test.names_fault(DiskFault.name))
                or retraction
                or (await self.environment.find_distortion() if isinstance(self.environment, Deployment) else None)
            )
            self.observations.images = self.environment.images
            await stop_abandoned_faults(self.cluster)
            await self._fetch_logs()
            if not is_interrupted:
                await keep_crashes(self.test, self.cluster, self.observations, self.recorder, self.directory.path)
        finally:
            is_clean = False
            self.cluster.ledger.close()
            try:
                is_clean = await self.environment.teardown()
            finally:
                self.leftovers = None if is_clean else f"{HEAL_HINT} of the run {self.directory.path}"
                self.undo_log.close(is_clean)

    # -- rounds

    async def _try_rounds(
        self, source: RoundSource, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault]
    ) -> str | None:
        """Play the rounds, or return why random faults must replace them. A named profile raises `UsageError`."""
        if (obstacle := await source.find_obstacle(self.cluster, faults)) is None:
            await self._play_rounds(source, driver, injector, faults)
            if not self._workload.is_repeatable or not (obstacle := await source.find_obstacle(self.cluster, faults)):
                return None
            self._begin_next_round()
        elif self.test.names_profile:
            raise UsageError(f"--nemesis explore:{self.test.profile}: not possible: {obstacle}")
        return obstacle

    async def _play_rounds(
        self, source: RoundSource, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault]
    ) -> None:
        """Play rounds until one fails, or until the source has no more."""
        cluster = self.cluster
        observations = self.observations
        is_single = self.test.crashes_first_start
        with closing(self._create_player(source, injector, faults)) as player:
            nodes = min(self.test.concurrency, len(self.test.nodes)) if self._policy.watches_exits else 0
            rounds = RoundPlayer(cluster, driver, player, self.recorder, source.random, self._should_end_early, nodes)
            while True:
                script = await self._choose_script(source)
                is_early = awaits_first_update(script.steps) and not observations.rounds
                pace = self._pace
                pace = msgspec.structs.replace(pace, rate=min(pace.rate, _EARLY_RATE)) if is_early else pace
                timing, played = await rounds.play(self._workload.generator(pace), script)
                played = self._first_start or played
                observations.main_phase_ends_ns = [*observations.main_phase_ends_ns, self.environment.now_ns()]
                limit_s = await self._recover(driver, injector, faults)
                self._add_round(source, timing, played)
                await self._run_custom_checks()
                has_failed = not self._has_recovered or self._has_ended_early() or await self._has_failed()
                source.note_outcome(played, has_failed)
                if has_failed or observations.missing_update:
                    return
                is_done = not is_early and (is_single or not source.needs_another_round(observations.rounds))
                if is_done or not self._workload.is_repeatable:
                    break
                self._begin_next_round()
        if self._first_event:  # a later round may have destroyed the data of an earlier one
            self._first_event = 0
            await self._run_final_phase(driver, limit_s)
        await self._watch_started_nodes(driver, limit_s)

    async def _choose_script(self, source: RoundSource) -> Script:
        if not self.test.crashes_first_start:
            return source.choose_script(self.cluster, self.test.recovery_limit_s / 2)
        is_fresh = self._control is None and not self.observations.rounds
        return (await source.choose_control_script(self.cluster) if is_fresh else None) or _CALM

    def _watch_first_start(self, source: RoundSource, control: RunObservations) -> None:
        """Choose the steps of the first start, and have the environment hold a node for them."""
        # Some systems answer only once `form` has run, which must not be interrupted.
        script = source.choose_script(self.cluster, patience_s=round(2 + 2 * (control.began_ns or 0) / 1e9, 1))
        self.observations.hits = control.hits
        self._first_script, step = msgspec.structs.replace(script, is_watched=True), find_first_start(script.steps)
        assert step is not None
        roles = assign_roles(self.test.nodes, has_leader=False)
        watched = tuple(node for node in self.test.nodes if any(node in roles[role] for role in step.roles))
        self.environment.first_start_watch = script.build_watch(0, watched)

    async def _crash_first_start(self, script: Script) -> bool:
        """Play the steps, and return whether they reached their point. The cluster must form after that."""
        source = self._source
        cluster = self.cluster
        observations = self.observations
        faults = await self._select_faults()
        assert source is not None
        assert self._control is not None
        observations.began_ns = self.environment.now_ns()
        observations.is_first_start = True
        observations.system_version = self._control.system_version
        with (
            closing(self._create_nemesis()) as injector,
            closing(self._create_player(source, injector, faults)) as player,
        ):
            self._first_start = played = await player.play(script, assign_roles(self.test.nodes, has_leader=False))
        limit_s = max(self.test.recovery_limit_s, self.test.timeouts.startup_timeout)
        if played.point is not None and (problem := await cluster.form(limit_s)):
            observations.unrecovered = await cluster.wait_healthy(0) or Problem(problem, "it did not form")
            observations.unserved = []
            self._add_round(source, Round(0, 0), played)
            source.note_outcome(played, has_failed=True)
        return played.point is not None

    def _create_player(
        self, source: RoundSource, injector: Nemesis, faults: Sequence[RecurringFault]
    ) -> ScenarioPlayer:
        return ScenarioPlayer(
            self.cluster,
            injector,
            {step.pattern for step in self.test.steps if isinstance(step, WaitForLog)},
            lambda spec: source.find_fault(spec, faults),
            lambda: watch_updates(self.recorder, self._workload.is_update),
            source.random,
            self._has_ended_early,
        )

    def _add_round(self, source: RoundSource, timing: Round, played: Played) -> None:
        steps = tuple(map(str, played.steps)) if source.records_steps else ()
        added = Round(timing.begin, self.environment.now_ns() / 1e9, timing.nodes, played.problem, steps)
        self.observations.rounds = [*self.observations.rounds, added]
        self.observations.hits += played.point is not None or (awaits_first_update(played.steps) and not played.problem)
        match played.steps:
            case [WaitForUpdate(seconds), *_] if self.test.profile and played.problem and not played.completed:
                self.observations.missing_update = f"no update succeeded within {seconds:g} s without any active fault"

    def _begin_next_round(self) -> None:
        """Choose keys that no earlier round has used, and allow custom faults again."""
        self.cluster.custom_faults.reopen()
        events = self.recorder.events(self._first_event)
        used = [key for key in self._workload.keys(events) if isinstance(key, int)]
        self._first_key = max(used, default=self._first_key) + 1
        self._first_event += len(events)

    async def _has_failed(self) -> bool:
        """Return whether a round has failed so far.

        A long history is checked again only when it has grown enough, or the rounds would mostly wait for the checks.
        """
        has_failed_check = any(check.verdict is Verdict.INVALID for check in self.observations.custom_checks.values())
        if has_failed_check or self.observations.unserved_under_lasting_faults:  # the next round would overwrite these
            return True
        if not is_due_for_check(length := len(self.recorder.peek()), self._checked_length, _SHORT_HISTORY_EVENTS):
            return False
        self._checked_length = length
        if self.system.fatal_log_patterns or self.system.has_raft_traces:
            await self._fetch_logs()
        await self._collect_exits()
        return judge(self.test, self.observations, self.recorder.events(), None).verdict is Verdict.INVALID

    # -- helpers of the phases

    async def _close_client_processes(self) -> str | None:
        """Stop the client processes, if there are any. Return why their replies cannot be trusted, if that is so."""
        if (pool := self.system.client_process_pool) is None:
            return None
        await pool.close(self.system.close_timeout_s)
        pool.save_logs(self.directory.path)
        return pool.retraction

    async def _prepare_workers(self) -> list[Worker]:
        """Return a worker for each client thread, with its client already opened unless the test has no `writers`."""
        workers = [self._create_worker(thread) for thread in range(self.test.concurrency)]
        if self.test.writers:  # connect now, so that the first operation is not late relative to the schedule
            await self.environment.on_all(workers, Worker.prepare)
        return workers

    def _should_end_early(self) -> bool:
        """Return whether the test is to fail fast, and a violation has become visible."""
        if self.test.fail_fast and self._violation_watch.poll():
            self.observations.ended_early_ns = self._violation_watch.seen_ns
        return self._has_ended_early()

    def _has_ended_early(self) -> bool:
        return self.observations.ended_early_ns is not None

    async def _fetch_logs(self) -> None:
        """Copy the logs and traces to the run's directory, and record what the check of the logs needs."""
        await self.environment.fetch(self.directory.path)
        self.observations.logs = measure_logs(self.directory.path, self.test.nodes, self.system.logs)

    async def _collect_exits(self) -> None:
        """Record the exits of nodes, and the stall limit."""
        if self.system.node_exit_is_failure or self._policy.watches_exits:
            await self.cluster.exits.poll()
            self.observations.exits = [*self.cluster.exits.seen]
        self.observations.stall_limit_s = self.system.stall_limit_s

    async def _end_faults(self, driver: Driver, faults: Sequence[RecurringFault]) -> None:
        """End these faults, and start the nodes that have exited in a way that the adapter expects.

        Waits until all custom faults are stopped. The history records any that cannot be.
        """
        await driver.drive(nemesis(random_schedule.final_generator(faults)))
        await self.cluster.helpers.finish()
        await start_after_expected_exits(self.cluster)
        await self.cluster.custom_faults.finish(self.test.recovery_limit_s)

    async def _wait_for_members(self, injector: Nemesis) -> bool:
        """Return whether all membership changes end within the recovery limit."""
        deadline_ns = self._deadline_ns(self.test.recovery_limit_s)
        await self.environment.sleep(1e-3)  # so that the times in the schedule show that the other faults ended first
        while self.environment.now_ns() < deadline_ns:
            if self.cluster.members.is_complete and await injector.settle(0) is None:
                return True
            await self.environment.sleep(_POLL_S)
        return False

    async def _choose_recovery_limit(self, membership_problem: Problem | None) -> float:
        """Return how long the final phase may take: less than usual if waiting is unlikely to change the verdict.

        Also sets `_has_unhealed_fault`, which suppresses the closing faults.
        """
        self._has_unhealed_fault = any(fault.undo_error for fault in recorded_faults(self.recorder.events()))
        killed = await monitors.describe_external_kills(self.cluster)
        events = self.recorder.events()
        limit_s = self.test.recovery_limit_s
        is_futile = self._has_unhealed_fault or killed or not self._may_serve_clients(events)
        if is_futile or liveness.find_never_answered(events) or membership_problem:
            return min(limit_s, _SHORT_RECOVERY_LIMIT_S)
        return limit_s

    def _may_serve_clients(self, events: Sequence[Event]) -> bool:
        """Return whether the healed cluster can be expected to answer clients.

        A slow system may not have answered yet when the first fault begins, and may be restarting ever since.
        """
        if self.observations.is_first_start:
            return True
        if self._policy.starts_instantly:
            return liveness.has_served_before_faults(events)
        return self.test.recovery_limit_s > DEFAULT_TIMEOUTS.recovery_timeout or any(map(is_answer, events))

    async def _collect_observations(self) -> None:
        """Close the clients, and record node exits, the stall limit, and the client methods that blocked."""
        await self._collect_exits()
        self.observations.has_unconfirmed_members = self.cluster.members.is_unconfirmed
        if (points := self.environment.points) is not None:
            self.observations.points = await points.count(self.test.nodes)
        self.observations.unused = await self.environment.find_unused()
        self.observations.stray_data = await self.environment.describe_stray_data()
        self.cluster.ledger.doubt_recovery(self.cluster.members.find_obstacle(), since_ns=0)
        if obstacle := await self.environment.find_recovery_obstacle(max(self.cluster.served_ns.values(), default=0)):
            self.cluster.ledger.doubt_recovery(*obstacle)
        for worker in self._workers:  # before teardown, since a client may contact its node when it closes
            worker.close()
        self.observations.blocking = await self.environment.call_adapter(
            finish_clients, self.system, self.system.close_timeout_s
        )

    def _select_closing_faults(self, faults: Sequence[RecurringFault]) -> list[str]:
        """Return the names of the faults to inject once more after recovery.

        That is a restart, if the test has restarts. Clocks are skewed first if the test's schedule has that closing
        fault or, without a schedule, if it has clock faults without parameters and nodes restart before they end.
        """
        if self.test.schedule is not None:
            has_clocks = any(window.asked == ClockFault.closing for window in self.test.schedule)
        else:
            is_unlimited = any(fault.fault is ClockFault and not fault.given for fault in faults)
            has_clocks = self._policy.starts_instantly and is_unlimited
        if not any(fault.fault is RestartFault for fault in faults):
            return []
        return [ClockFault.name, RestartFault.name] if has_clocks else [RestartFault.name]

    def _mark_untriggered_as_skipped(self, faults: Sequence[RecurringFault], events: Sequence[Event]) -> None:
        """Mark each triggered fault as skipped if only `all` selected it and its trigger event never occurred."""
        selected_by_all = {spec.name for spec in self.test.nemesis if not spec.named}
        for name in [
            fault.fault.name for fault in faults if fault.fault.is_triggered and fault.fault.name in selected_by_all
        ]:
            if not any(fault.name == name for fault in recorded_faults(events)):
                self.observations.skipped = {**self.observations.skipped, name: "no trace event triggered it in time"}

    async def _drive_workload(
        self, driver: Driver, faults: Sequence[RecurringFault], triggers: TriggerScheduler, began_ns: int
    ) -> None:
        """Run faults and operations until the time limit, and until all scripted operations have completed.

        Client operations are appended to `_issued`, if that is a list.
        """
        test = self.test

        def record_issued(event: Event) -> None:
            if self._issued is not None and isinstance(event.process, int):
                client = event.process % test.concurrency
                self._issued.append(ScheduledOperation(event.time - began_ns, client, event.f, event.key, event.value))

        if test.operations is None:
            endless = self._workload.generator(self._pace)
            generator = self._add_faults(
                Limit(test.max_operations, endless) if test.max_operations else endless, faults, triggers
            )
        else:
            only_faults = self._add_faults(After(test.time_limit_s, EXHAUSTED), faults, triggers)
            generator = AnyOf((scheduled_generator(test.operations, began_ns), only_faults))
        await driver.drive(Until(self._should_end_early, generator) if test.fail_fast else generator, record_issued)

    def _should_skip_faults(self) -> bool:
        """Return whether to skip randomly scheduled faults for now, because the cluster is not serving clients.

        Faults that do not adapt are skipped only under `--nemesis all`, which otherwise has no quiet periods. Without
        one, the next fault would free a leader that has stopped committing before the stall check could detect it.
        """
        is_adaptive = self._policy.adapts_faults
        is_nemesis_all = self.test.schedule is None and not all(spec.named for spec in self.test.nemesis)
        if self._source is not None or not (is_adaptive or is_nemesis_all) or not (events := self.recorder.peek()):
            return False
        now_ns = self.environment.now_ns()
        # The last faults cannot wait, except in the overtime of an adaptive schedule.
        waiting_limit_s = self.test.time_limit_s + (self.test.recovery_limit_s if is_adaptive else -1)
        has_time = now_ns < events[0].time + waiting_limit_s * 1e9
        ignored = () if self._policy.reads_show_recovery else self._workload.reads
        return has_time and liveness.is_down(events, now_ns, ignored)

    async def _select_faults(self) -> Sequence[RecurringFault]:
        """Return the test's faults that can be injected here, and record the others in `observations.skipped`.

        Raises `UsageError` if an explicitly named one cannot be injected.
        """
        environment = self.environment
        obstacles = await self.environment.find_obstacles()
        if any(isinstance(step, WaitForLog) for step in self.test.steps) and Capability.LOGS in obstacles:
            raise UsageError(f"scenario: it cannot wait for a log line: {obstacles[Capability.LOGS]}")
        test = msgspec.structs.replace(self.test, nemesis=self._fault_specs)
        faults, skipped = select_run_faults(test, self.system, environment.name, environment.capabilities, obstacles)
        self.observations.skipped = {**skipped, **list_unexplored(self.test)}
        wanted = self.test.select_layers(self.system) | ({DiskFault.name} if self.test.needs_disk_layer else set())
        self.observations.layers = {name: obstacles.get(fault_type(name).capability) for name in sorted(wanted)}
        if (request := self.test.disk_layer_request) and (reason := await self.cluster.describe_missing_points()):
            raise UsageError(f"{request} are not possible: {reason}")
        return faults

    def _create_final_reads(self, driver: Driver) -> FinalReads:
        return FinalReads(
            self.test, self.cluster, driver, self._workers, self.recorder, self._workload, self._pace, self._first_event
        )

    def _deadline_ns(self, seconds: float) -> int:
        """Return the run's time `seconds` from now, in nanoseconds."""
        return self.environment.now_ns() + int(seconds * 1e9)

    @property
    def _has_recovered(self) -> bool:
        """Whether all faults were healed, and the cluster then became healthy and served every key."""
        return not (self._has_unhealed_fault or self.observations.unrecovered or self.observations.unserved)

    @property
    def _pace(self) -> Pace:
        """The workload's parameters for this run: concurrency, node count, rate, first key and writers."""
        # An existing cluster may hold the keys of earlier runs, so keys start at the current time.
        origin = self.environment.origin
        first_key = origin.wall_ns // 1_000_000 if self.environment.may_have_old_data and origin else 0
        first_key = max(first_key, self._first_key)
        return Pace(self.test.concurrency, len(self.test.nodes), self.test.rate, first_key, self.test.writers)

    def _create_nemesis(self) -> Nemesis:
        targets = Random(f"{self.test.seed}/targets")
        controller = FaultController(
            self.cluster, self.undo_log, targets, self._should_skip_faults, self.test.names_fault
        )
        return Nemesis(self.environment, controller, self.recorder.record, list_custom_faults(self.system))

    def _create_driver(self, workers: Sequence[Worker], injector: Nemesis | None = None) -> Driver:
        """Return a driver that passes client operations to the workers, and nemesis operations to the injector."""
        streams = {name: Random(f"{self.test.seed}/{name}") for name in RANDOM_STREAMS}
        handlers: dict[Thread, Handler] = {thread: worker.handle for thread, worker in enumerate(workers)}
        if injector is not None:
            handlers[NEMESIS] = injector.handle
        # Tests recorded without `writers` must replay unchanged: their operations began before the client was open.
        prepared: dict[Thread, Preparable] = dict(enumerate(workers)) if self.test.writers else {}
        return Driver(self.environment, Interpreter(self.test.concurrency, streams), handlers, self.recorder, prepared)

    def _add_faults(
        self, operations: Generator, faults: Sequence[RecurringFault], triggers: TriggerScheduler
    ) -> Generator:
        """Combine the operations with the faults of the test's schedule, or with random faults if it has none.

        The generator also ends the main phase: at the time limit, or later if the schedule has overtime or late faults,
        or while a random fault is unproved or, for a limited time, has not been injected yet.
        """
        limit_s = self.test.time_limit_s
        recorded = self.test.schedule
        if recorded is not None:
            return explicit_schedule.main_phase_generator(operations, recorded, limit_s, triggers.is_finished)
        if not faults:
            return TimeLimit(limit_s, operations)
        is_adaptive = self._policy.adapts_faults
        combined = AnyOf((operations, nemesis(random_schedule.fault_generator(faults, limit_s, is_adaptive))))
        missing = Counter(fault.fault.name for fault in faults)
        return random_schedule.UntilProved(limit_s, combined, missing, is_adaptive=is_adaptive)

    def _create_worker(self, thread: int) -> Worker:
        """Return the worker of a thread. Threads are assigned to nodes round-robin."""
        node = self.test.nodes[thread % len(self.test.nodes)]
        limit_s = self.test.operation_timeout_s
        carry_out = self._workload.carry_out if self.test.operations is None else self._execute_scripted

        async def serve(client: Client, operation: Event) -> Completion:
            completion = await carry_out(client, operation)
            if completion.type == "ok" or completion.error in ANSWERS:
                served_ns[node] = max(operation.time, served_ns.get(node, 0))
            return completion

        served_ns = self.cluster.served_ns
        return Worker(
            lambda: self.environment.create_client(
                (self.system.client_process_pool or self.system).open_client, node, limit_s
            ),
            serve,
            lambda: self.environment.address_changes,
        )

    async def _execute_scripted(self, client: Client, operation: Event) -> Completion:
        """Execute a scripted operation. Raises `UsageError` if the workload does not understand it."""
        try:
            return await self._workload.carry_out(client, operation)
        except (TypeError, ValueError, LookupError) as error:
            description = short(f"{operation.f} with key {operation.key!r} and value {operation.value!r}")
            hint = f"write it as the histories of {self._workload.name} have it"
            raise UsageError(f"operations: {description}: {short(str(error))}; {hint}") from error
