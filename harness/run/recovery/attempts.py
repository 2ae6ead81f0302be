"""Find out whether a cluster has recovered: it is healthy, serves every key, and every node is up and answers."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count

from msgspec.structs import replace

from splitbrain.checkers.models.properties import EVENTUAL
from splitbrain.harness.checks.audit import list_read_keys, summarize_audit
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.definition.revisions import CLOSING_AUDIT
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.operations.clients import NodeClients
from splitbrain.harness.run.operations.driver import Driver, Worker
from splitbrain.harness.run.recovery.audit import Auditor
from splitbrain.harness.run.recovery.convergence import Convergence, wait_without_audit
from splitbrain.harness.run.recovery.exits import start_after_expected_exits, start_after_other_crashes
from splitbrain.harness.run.recovery.keys import ONE_ATTEMPT, FinalOperations
from splitbrain.harness.run.recovery.unaudited import RollCall, list_silent_nodes
from splitbrain.harness.run.recovery.updates import tour_keys, warm_up
from splitbrain.harness.run.session import Session
from splitbrain.harness.systems.base import Problem

_MAX_INTERRUPTED_AUDITS = 3
"""An exit may do damage, so an audit begins again after it. After this many, it continues despite expected exits."""

_NOT_AUDITED = (
    "the custom workload takes no part in audits, so it is not confirmed that every kind of operation succeeds again, "
    "or that every node has every key"
)


class FinalReads:
    """One look at the keys of `Session.list_audited_events`."""

    def __init__(self, session: Session, driver: Driver, workers: Sequence[Worker]) -> None:
        self._session = session
        self._driver = driver
        self._workers = workers
        self._test = session.test
        self._cluster = session.cluster
        self._recorder = session.recorder
        self._observations = session.observations
        self._operations = FinalOperations(session, driver)
        self._exits = self._operations.exits
        self._clients = NodeClients(session, driver, workers)
        self._auditor: Auditor | None = None

    async def check_lasting(self) -> None:
        """Record which keys the cluster does not serve under its lasting faults, and why it may be right not to."""
        cluster = self._cluster
        began_ns = self._now_ns()
        await self._exits.poll()
        lost = await cluster.list_lost(cluster.list_required())
        deadline_ns = ONE_ATTEMPT if lost else began_ns + int(self._test.recovery_limit_s * 1e9)
        await warm_up(self._session, self._clients)
        unserved = await self._operations.request_all_keys(deadline_ns)
        self._observations.unserved_under_lasting_faults = unserved
        self._observations.lasting_end_ns = self._now_ns()
        if unserved:
            cluster.ledger.doubt_recovery(await self._find_lasting_doubt(), began_ns)

    async def _find_lasting_doubt(self) -> str | None:
        """Return why even a correct cluster might not serve under the lasting faults, if there is a reason."""
        cluster = self._cluster
        lost = await cluster.list_lost(cluster.list_required())
        if 2 * self._test.concurrency < len(self._test.nodes):
            return "all clients may belong to nodes that the lasting fault has cut off; use --concurrency 1n or more"
        if not cluster.members.is_complete:
            return (
                "the lasting fault began during a membership change, and may have affected a majority of the members; "
                "use more nodes"
            )
        if cluster.ledger.list_excused(RECOVERY):
            return "the lasting fault and the damaged nodes may be a majority"
        if lost:
            return f"{', '.join(lost)} had exited, so the lasting fault may have left no majority"
        return self._describe_client_failure()

    async def check_healed(self, limit_s: float, audits: bool) -> None:
        """Record whether the healed cluster recovers within `limit_s` and, if it `audits`, whether it passes that.

        Failed operations are retried, since the leader may change at any time. If a node exits meanwhile, all is done
        again, because its deployment may restart it. The system's own probe and the audit have their own time.
        """
        cluster = self._cluster
        began_ns = self._now_ns()
        end_ns = began_ns + int(limit_s * 1e9)
        exited = list[Node]()
        healed_index = len(self._recorder)
        for attempt in count(1):
            problem = await cluster.wait_healthy(max(end_ns - self._now_ns(), 0) / 1e9)
            status_doubt = await self._find_status_doubt() if problem else None
            if problem is None:
                still_down = [node for node in exited if not await cluster.environment.is_running(node)]
                if still_down:
                    problem = await self._describe_exits(still_down)
            self._observations.unrecovered = problem
            self._observations.absent = cluster.damaged.absent
            exited = await self._read_keys(end_ns, limit_s, audits)
            if problem is not None or not exited:
                break
            is_overdue = self._now_ns() >= end_ns
            if (is_overdue or attempt >= _MAX_INTERRUPTED_AUDITS) and self._can_supervise(exited, began_ns):
                self._exits.supervises = True
                end_ns = self._now_ns() + int(limit_s * 1e9)
            elif is_overdue:
                self._observations.unrecovered = await self._describe_exits(exited)
                break
            await start_after_expected_exits(cluster)
            if attempt < _MAX_INTERRUPTED_AUDITS:  # or else the reads themselves probably crash the node
                await start_after_other_crashes(cluster, self._test)
        if self._auditor is None:
            await self._run_system_probe(limit_s)
        self._record_summary(healed_index)
        if self._has_failed or self._observations.lag:
            await cluster.observe(())  # raises if a machine is lost, which is not the cluster's fault
            cluster.ledger.doubt_recovery(cluster.damaged.find_obstacle() or status_doubt, began_ns)

    async def _find_status_doubt(self) -> str | None:
        """Return why the cluster may only seem unhealthy: all nodes run, but no client could be started to ask one."""
        cluster = self._cluster
        pool = cluster.system.client_process_pool
        required = cluster.list_required()
        unasked = [node for node in required if pool is not None and node in pool.unasked]
        if not unasked:
            return None
        running = await cluster.on_all(required, cluster.environment.is_running)
        if not all(running.values()):
            return None
        return f"no client process became ready to ask {unasked[0]} for its `status`; see {unasked[0]}/client.log"

    def _can_supervise(self, exited: Sequence[Node], since_ns: int) -> bool:
        """Return whether the nodes may have exited only because an audit takes long: as expected, and after serving."""
        if self._auditor is None or self._exits.supervises:
            return False
        have_served = all(self._cluster.served_ns.get(node, -1) >= since_ns for node in exited)
        return have_served and self._exits.are_expected(exited)

    async def _run_system_probe(self, limit_s: float) -> None:
        observations = self._observations
        if not (self._has_failed or observations.absent):
            connections = self._cluster.environment.admin_connections
            probe = self._cluster.system.probe_after_recovery
            observations.unrecovered = await connections.call_adapter(probe, connections, limit_s)

    def _record_summary(self, healed_index: int) -> None:
        events = self._recorder.peek(healed_index)
        preload = self._observations.preloaded
        audited = self._session.audited_workload
        if preload is not None and audited is not None:
            read = {key for event in events for key in list_read_keys(audited, event)}
            preload.read_count = len(read & preload.keys)

        audit = summarize_audit(self._test, self._session.workload, events)
        if self._auditor is not None:
            audit = replace(audit, left_out=len(self._auditor.left_out), unconfirmed=self._auditor.unconfirmed)
        elif self._test.has_revision(CLOSING_AUDIT) and self._session.audited_workload is None:
            audit = replace(audit, unconfirmed=[_NOT_AUDITED])
        self._observations.audit = audit

    async def _read_keys(self, end_ns: int, limit_s: float, audits: bool) -> list[Node]:
        """Read every key, and at every node. Return the nodes that should have stayed up meanwhile, but did not."""
        session = self._session
        cluster = self._cluster
        observations = self._observations
        began_ns = self._now_ns()
        deadline_ns = self._choose_deadline_ns(began_ns, end_ns, limit_s)
        exit_count = await self._exits.begin_attempt()
        if audits and session.audited_workload is not None:
            self._auditor = Auditor(session, session.audited_workload, self._driver, self._clients, self._exits)

        answering = await warm_up(session, self._clients)
        if observations.unrecovered is None:
            tour_began_ns = self._now_ns()
            await tour_keys(session, self._clients, answering)
            deadline_ns += self._now_ns() - tour_began_ns

        observations.unserved = await self._operations.request_all_keys(deadline_ns)
        observations.final_end_ns = self._now_ns()
        if observations.unrecovered is not None:
            return []
        needs_each_node = cluster.environment.policy.watches_exits
        if needs_each_node and self._auditor is None and not observations.unserved:
            roll_call = RollCall(session, self._operations, self._workers)
            observations.unrecovered = await roll_call.ask_every_node(began_ns, deadline_ns, exit_count)
        if not self._has_failed:
            await self._look_at_replicas(exit_count, limit_s)

        if self._has_failed:
            cluster.ledger.doubt_recovery(self._find_client_doubt(), began_ns)
        observations.silent = list_silent_nodes(session, began_ns) if needs_each_node and not self._has_failed else []
        return await self._exits.poll(exit_count)

    async def _look_at_replicas(self, exit_count: int, limit_s: float) -> None:
        """Do what follows once some node has served each key."""
        is_eventual = self._test.consistency == EVENTUAL
        if not is_eventual:
            await self._operations.catch_up(self._test.recovery_limit_s, exit_count)
        if self._auditor is not None:
            await self._run_system_probe(limit_s)  # before the audit's probes, since baselines know its signatures
            await self._auditor.run()
        if is_eventual:
            await self._read_converged()

    async def _read_converged(self) -> None:
        if self._auditor is not None and self._session.shortens_convergence:
            await self._read_converged_if_needed(self._auditor)
        elif self._auditor is not None and self._session.policy.limits_converged_reads:
            # Only an audit has many keys, and can report those that a limit leaves out.
            self._auditor.left_out |= await self._operations.read_converged(self._test.recovery_limit_s)
        elif not await self._converges_early():
            await self._operations.read_converged(limit_s=None)

    async def _converges_early(self) -> bool:
        """Return whether a custom workload can leave its final reads to the last phase."""
        session = self._session
        if not session.shortens_convergence or session.is_last_phase or session.audited_workload is not None:
            return False
        return await wait_without_audit(session, self._driver, self._clients, self._operations.list_keys())

    async def _read_converged_if_needed(self, auditor: Auditor) -> None:
        """Wait in full and run the final reads, but before the last phase only if they might fail."""
        session = self._session
        assert auditor.reads is not None, "a workload with final reads has reads"
        convergence = Convergence(session, self._clients, auditor.reads)
        if not self._has_failed and self._observations.lag is None:
            await convergence.wait_for_agreement(auditor.has_exit)
            self._observations.replica_difference = auditor.reads.describe_difference()
            if not session.is_last_phase and convergence.would_pass(set(self._operations.list_keys())):
                return
        if not self._has_failed and await auditor.has_exit():
            return  # the audit begins again, and replicas need not converge while one is down

        first_index = len(self._recorder)
        await self._operations.read_converged(self._test.recovery_limit_s)
        failed = await convergence.complete_final_reads(first_index)
        if failed:
            auditor.unconfirmed.append(f"some final reads failed at {', '.join(failed)}")
        if session.successes.is_replicated:
            required = self._cluster.list_required()
            self._observations.without_final_reads = [node for node in failed if node in required]

    @property
    def _has_failed(self) -> bool:
        return bool(self._observations.unrecovered or self._observations.unserved)

    def _choose_deadline_ns(self, began_ns: int, end_ns: int, limit_s: float) -> int:
        """Return until when reads that start at `began_ns` are retried. The recovery limit runs out at `end_ns`."""
        attempts = self._cluster.environment.policy.min_final_attempts
        if attempts is None:
            return end_ns
        if self._observations.unrecovered:
            # A node's exit may have ended the wait for a healthy cluster long before the limit.
            return ONE_ATTEMPT
        # However late the cluster became healthy, clients get the time for a few attempts.
        earliest_ns = began_ns + int(min(attempts * self._test.operation_timeout_s, limit_s) * 1e9)
        return earliest_ns if self._are_clients_stranded() else max(end_ns, earliest_ns)

    def _are_clients_stranded(self) -> bool:
        """Return whether all clients belong to damaged nodes that do not work."""
        return set(self._test.client_nodes).issubset(self._observations.absent)

    def _find_client_doubt(self) -> str | None:
        """Return why the clients, and not the healed cluster, may be to blame for failed reads."""
        if self._are_clients_stranded():
            return "all clients belong to damaged nodes, which may refuse to work; use --concurrency 1n or more"
        return self._describe_client_failure()

    async def _describe_exits(self, nodes: Sequence[Node]) -> Problem:
        label = "exited during the final reads, and last printed"
        return Problem.combine(await self._cluster.describe_last_output(nodes, label))

    # -- helpers

    def _describe_client_failure(self) -> str | None:
        """Return how a client process has failed, if that is why the latest operation did."""
        if (pool := self._cluster.system.client_process_pool) is None or pool.last_failure is None:
            return None
        return f"the client {pool.last_failure}, but it should have replied, with `info` if the node did not"

    def _now_ns(self) -> int:
        return self._cluster.environment.now_ns()
