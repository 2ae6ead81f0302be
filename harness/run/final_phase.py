"""What follows the main phase of a run or of a round: end the faults, and observe whether the cluster recovers.

`run.recovery.attempts` has the operations with which clients find that out.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from random import Random

from splitbrain.checkers.history import Event
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks import liveness
from splitbrain.harness.checks.custom import run_custom_checks
from splitbrain.harness.checks.outcome import combine_rounds
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.definition.revisions import CLOSING_AUDIT, RETIRED_KEYS
from splitbrain.harness.generator import (
    Generator,
    nemesis,
)
from splitbrain.harness.nemesis import explicit_schedule, random_schedule
from splitbrain.harness.nemesis.faults.clock import ClockFault
from splitbrain.harness.nemesis.faults.custom import CustomFault
from splitbrain.harness.nemesis.faults.process import RestartFault
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nodes.timeouts import DEFAULT_TIMEOUTS
from splitbrain.harness.run import monitors
from splitbrain.harness.run.actors import Actors
from splitbrain.harness.run.recovery.attempts import FinalReads
from splitbrain.harness.run.recovery.exits import start_after_expected_exits, start_after_other_crashes
from splitbrain.harness.run.session import Session
from splitbrain.harness.systems.base import Problem

_SHORT_RECOVERY_LIMIT_S = 10.0
"""The recovery limit when the outcome cannot count against the cluster, for example because a fault was not undone."""

_MIN_UPTIME_S = 2.0
"""How long a node is watched after its last start. Many open a port before they load their data."""
_MIN_SERVICE_S = 1.5
"""How long it is watched after its first answer, since the start alone may take longer than that."""

_POLL_S = 0.1


class FinalPhase:
    """The steps of the final phase, in the order in which they run. Each records its outcome in the observations."""

    def __init__(self, session: Session, actors: Actors) -> None:
        self._session = session
        self._actors = actors
        self._test = session.test
        self._cluster = session.cluster
        self._environment = session.environment
        self._observations = session.observations
        self._has_unhealed_fault = False
        self._exits_before_last_read = 0
        self._audits = session.test.has_revision(RETIRED_KEYS)
        self._limit_s = session.test.recovery_limit_s
        """How long the final reads may take. `heal_and_read` chooses it, and later steps use the same limit."""

    @property
    def has_recovered(self) -> bool:
        """Whether all faults were healed, and the cluster then became healthy, served every key and caught up."""
        return self._is_serving and self._observations.lag is None

    @property
    def _is_serving(self) -> bool:
        return not (self._has_unhealed_fault or self._observations.unrecovered or self._observations.unserved)

    # -- lasting faults

    async def run_lasting_faults(self) -> None:
        """Start the lasting faults, if any, end all others, and record which keys the cluster then fails to serve."""
        lasting = [fault for fault in self._actors.faults if fault.is_lasting]
        if not lasting or self._session.has_ended_early():
            return
        recorded = explicit_schedule.lasting_generator(self._test.schedule or (), self._observations.began_ns or 0)
        at_random = random_schedule.lasting_generator(lasting, Random(f"{self._test.seed}/lasting"))
        if await self._prepare_for_lasting_faults(is_recorded=recorded is not None):
            await self._drive_nemesis(recorded or at_random)
            await self._drive_nemesis(random_schedule.final_generator(self._actors.transient_faults))
            await self._create_final_reads().check_lasting()

    async def _prepare_for_lasting_faults(self, is_recorded: bool) -> bool:
        """End the transient faults now if they must not overlap the lasting ones. Return whether those may start."""
        transient = self._actors.transient_faults
        has_custom_fault = any(issubclass(fault.fault, CustomFault) for fault in transient)
        if self._session.system.expected_exits or has_custom_fault:
            # A lasting fault could keep a node from starting again, or a custom fault from stopping.
            await self._end_faults(transient)
            return True

        is_drawn = any(spec.lasting and spec.is_drawn for spec in self._test.nemesis)
        if is_drawn or explicit_schedule.heals_before_lasting(self._test.schedule or ()):
            # Other faults may leave no target, and a lasting fault during a membership change may cost the majority.
            await self._end_faults(transient)
            is_wait_scheduled = is_recorded and self._session.policy.schedule_includes_waits
            return is_wait_scheduled or await self._wait_for_members()
        return True

    async def _wait_for_members(self) -> bool:
        """Return whether all membership changes end within the recovery limit."""
        environment = self._environment
        deadline_ns = environment.now_ns() + int(self._test.recovery_limit_s * 1e9)
        await environment.sleep(1e-3)  # so that the times in the schedule show that the other faults ended first
        while environment.now_ns() < deadline_ns:
            if self._cluster.members.is_complete and await self._actors.nemesis.settle(0) is None:
                return True
            await environment.sleep(_POLL_S)
        return False

    # -- healing and final reads

    async def heal_and_read(self) -> None:
        """End all faults, and record whether the cluster then becomes healthy and serves every key."""
        await self._end_faults(self._actors.faults)
        await start_after_other_crashes(self._cluster, self._test)
        membership_problem = await self._settle_membership()

        injected = recorded_faults(self._session.list_active_events())
        self._skip_untriggered_faults({fault.name for fault in injected})
        self._has_unhealed_fault = any(fault.undo_error for fault in injected)

        self._limit_s = await self._choose_recovery_limit(membership_problem)
        await self.read()
        self._observations.unrecovered = self._observations.unrecovered or membership_problem

    async def read(self) -> None:
        """Run the final reads on the healed cluster, and record which nodes another process has killed."""
        # While a fault is active, a node has every reason to refuse or to lag.
        audits = self._audits and not self._has_unhealed_fault
        await self._create_final_reads().check_healed(self._limit_s, audits)
        self._exits_before_last_read = len(self._cluster.exits.seen)
        # This is asked every time, since systemd forgets an exit when the closing faults restart the node.
        killed = await monitors.describe_external_kills(self._cluster)
        self._cluster.ledger.doubt_run(killed, checks=[RECOVERY], untested=[RECOVERY])

    async def _end_faults(self, faults: Sequence[RecurringFault]) -> None:
        """End these faults, and start the nodes that have exited in a way that the adapter expects.

        Waits until all custom faults are stopped. The history records any that cannot be.
        """
        await self._drive_nemesis(random_schedule.final_generator(faults))
        await self._cluster.helpers.finish()
        await start_after_expected_exits(self._cluster)
        await self._cluster.custom_faults.finish(self._test.recovery_limit_s)

    async def _settle_membership(self) -> Problem | None:
        """Wait until the cluster has all of its members back. Return the problem if that takes too long.

        If the environment failed during a membership change or the set-up of a node, that failure is raised instead.
        """
        unfinished = await self._actors.nemesis.settle(self._test.recovery_limit_s)
        if unfinished is None:
            return None
        failure = self._cluster.members.failure or self._cluster.damaged.failure
        if failure:
            raise failure
        return Problem(unfinished, "a change of membership did not end")

    def _skip_untriggered_faults(self, injected_names: set[str]) -> None:
        """Mark each triggered fault as skipped if only `all` selected it and its trigger event never occurred."""
        selected_by_all = {spec.name for spec in self._test.nemesis if not spec.named}
        for recurring in self._actors.transient_faults:
            name = recurring.fault.name
            if recurring.fault.is_triggered and name in selected_by_all and name not in injected_names:
                self._session.record_skipped(name, "no trace event triggered it in time")

    async def _choose_recovery_limit(self, membership_problem: Problem | None) -> float:
        """Return how long the final reads may take: less than usual if waiting is unlikely to change the verdict."""
        killed = await monitors.describe_external_kills(self._cluster)
        events = self._session.list_active_events()
        is_futile = (
            self._has_unhealed_fault
            or killed
            or not self._may_serve_clients(events)
            or liveness.find_never_answered(events)
            or membership_problem
        )
        if is_futile:
            return min(self._test.recovery_limit_s, _SHORT_RECOVERY_LIMIT_S)
        return self._test.recovery_limit_s

    def _may_serve_clients(self, events: Sequence[Event]) -> bool:
        """Return whether the healed cluster can be expected to answer clients."""
        if self._observations.is_first_start:
            return True  # the undisturbed cluster did
        if self._session.policy.starts_instantly:
            return liveness.has_served_before_faults(events)
        # A slow system may not have answered yet when the first fault began, and may be restarting ever since.
        is_slow = self._test.recovery_limit_s > DEFAULT_TIMEOUTS.recovery_timeout
        return is_slow or any(map(is_answer, events))

    # -- after the recovery

    async def run_closing_faults(self) -> None:
        """If the cluster has recovered and the test has restarts, restart once more and repeat the final reads."""
        has_restarts = any(fault.fault is RestartFault for fault in self._actors.faults)
        if not has_restarts or not self.has_recovered or self._session.has_ended_early():
            return
        names = [ClockFault.name, RestartFault.name] if self._has_closing_skew() else [RestartFault.name]
        await self._drive_nemesis(random_schedule.closing_generator(names))
        await self.read()

    def _has_closing_skew(self) -> bool:
        """Return whether the clocks are skewed during the closing restart."""
        if self._test.schedule is not None:
            return any(window.asked == ClockFault.closing for window in self._test.schedule)
        # The user must not have limited the skew, and the nodes must be back before it ends.
        is_unlimited = any(fault.fault is ClockFault and not fault.given for fault in self._actors.faults)
        return is_unlimited and self._session.policy.starts_instantly

    async def run_deferred_reads(self) -> None:
        """Read all keys if the cluster has recovered, but the reads so far had only a sample or a short wait."""
        session = self._session
        if self.has_recovered and (session.preloaded is not None or session.shortens_convergence):
            await self.read_all_keys()

    async def read_all_keys(self) -> None:
        """Run the last final phase, on the keys of the preload and of all rounds."""
        if self._observations.preloaded is not None:
            self._environment.say(f"reading all {len(self._observations.preloaded.keys)} preloaded keys")
        self._session.switch_to_all_keys()
        await self.read()

    async def watch_restarted_nodes(self) -> None:
        """Repeat the final reads if a node exits soon after its last start, although it had opened its port."""
        cluster = self._cluster
        restarts_s = {down.node: down.end for down in cluster.ledger.downtime if down.has_restart}
        # A cluster whose first start was crashed is removed within a second, so its `status` says too little.
        is_confirmed = cluster.has_status and not self._test.crashes_first_start
        if not self.has_recovered or not restarts_s or is_confirmed:
            return
        remaining_s = self._find_end_of_watch_s(restarts_s) - self._environment.now_ns() / 1e9
        await self._environment.sleep(max(remaining_s, 0))
        await cluster.exits.poll()
        if len(cluster.exits.seen) > self._exits_before_last_read:
            await start_after_expected_exits(cluster)
            await self.read()

    def _find_end_of_watch_s(self, restarts_s: Mapping[str, float]) -> float:
        """Return until when the nodes must be watched, given when each was last started."""
        ends_s = [started_s + _MIN_UPTIME_S for started_s in restarts_s.values()]
        unanswered = dict(restarts_s)
        for answer in filter(is_answer, self._session.recorder.peek()):
            node = self._test.find_node(answer.process)
            if node in unanswered and answer.time / 1e9 > unanswered[node]:
                ends_s.append(answer.time / 1e9 + _MIN_SERVICE_S)
                del unanswered[node]
        return max(ends_s)

    async def run_custom_checks(self) -> None:
        """Run the adapter's checks while the nodes are still there."""
        session = self._session
        observations = self._observations
        if not observations.custom_checks or not session.policy.runs_custom_checks:
            return
        earlier = observations.custom_checks if len(observations.rounds) > 1 else {}
        present = [node for node in self._environment.nodes if node not in self._cluster.damaged.absent]
        live = present if self._is_serving else None
        events = session.recorder.events()
        run_checks = partial(run_custom_checks, session.system, self._environment, events, session.directory.path, live)
        rows = await run_checks()
        may_be_early = session.shortens_convergence and not session.is_last_phase
        if may_be_early and any(row.verdict is not Verdict.VALID for row in rows.values()):
            # These checks may compare more of the replicas than clients can read.
            await self._environment.sleep(session.system.convergence_s)
            rows = await run_checks()
        if earlier:
            rows = {name: combine_rounds(earlier[name], row) for name, row in rows.items()}
        observations.custom_checks = rows

    async def run_closing_audit(self) -> None:
        """Read once more, now with an audit, if the test's revision has that only at its very end."""
        if self._test.behaviour_revision == CLOSING_AUDIT and self.has_recovered and self._session.audited_workload:
            self._audits = True
            await self.read()

    async def _drive_nemesis(self, generator: Generator) -> None:
        await self._actors.driver.drive(nemesis(generator))

    def _create_final_reads(self) -> FinalReads:
        return FinalReads(self._session, self._actors.driver, self._actors.workers)
