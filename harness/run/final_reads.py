"""Find out whether a cluster has recovered: it is healthy, serves every key, and every node is up and answers."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Sequence
from functools import partial
from itertools import cycle, takewhile

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event, Key
from splitbrain.checkers.models.properties import EVENTUAL, FINAL_READ
from splitbrain.harness.checks.audit import summarize_audit
from splitbrain.harness.checks.coverage import find_last_error
from splitbrain.harness.checks.exit_policy import ExitPolicy
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.definition.revisions import CLOSING_AUDIT
from splitbrain.harness.environments.base import Node
from splitbrain.harness.generator import After, EachProcess, Generator, Template, Until, clients, operations
from splitbrain.harness.generator.combinators import OnThreads, Step
from splitbrain.harness.generator.context import PENDING, Context
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.run.audit import Auditor
from splitbrain.harness.run.driver import Driver, Worker
from splitbrain.harness.run.node_clients import NodeClients
from splitbrain.harness.run.session import Session
from splitbrain.harness.run.tour import tour_keys, warm_up
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import Problem
from splitbrain.harness.workloads.base import CatchesUp
from splitbrain.harness.workloads.pace import Pace

_MIN_RETRY_INTERVAL_S = 0.1
"""The minimum time between attempts to read unserved keys. Without it, a cluster that refuses at once is flooded."""

_ONE_ATTEMPT = 0
"""A deadline that has passed already, so that operations are tried once and not retried."""

_GRACE_TIMEOUTS = 5
"""With many keys, how many operation timeouts the cluster has after its latest progress, even beyond the deadline."""

_NOT_AUDITED = (
    "the custom workload takes no part in audits, so it is not confirmed that every kind of operation succeeds again, "
    "or that every node has every key"
)


async def start_after_expected_exits(cluster: Cluster) -> None:
    """Start the nodes whose last exit is one that the adapter expects."""
    if cluster.system.expected_exits and cluster.environment.policy.watches_exits:
        await cluster.exits.poll()
        last_exits = {node_exit.node: node_exit for node_exit in cluster.exits.seen}
        is_expected = ExitPolicy.from_system(cluster.system).is_expected
        await cluster.on_all([node for node, last in last_exits.items() if is_expected(last)], cluster.start)


class FinalReads:
    """The final operations on the keys that the history has from `first_event` on, by default the session's."""

    def __init__(
        self, session: Session, driver: Driver, workers: Sequence[Worker], first_event: int | None = None
    ) -> None:
        self._session = session
        self._clients = NodeClients(session, driver, workers)
        self._driver = driver
        self._workers = workers
        self._test = session.test
        self._cluster = session.cluster
        self._recorder = session.recorder
        self._observations = session.observations
        self._workload = session.workload
        self._pace = session.pace
        self._first_event = session.first_event if first_event is None else first_event
        self._began_ns = self._now_ns()
        self._auditor: Auditor | None = None

    async def check_lasting(self) -> None:
        """Record which keys the cluster does not serve under its lasting faults, and why it may be right not to."""
        cluster = self._cluster
        began_ns = self._now_ns()
        await self._poll_exits()
        lost = await cluster.list_lost(cluster.list_required())
        deadline_ns = _ONE_ATTEMPT if lost else began_ns + int(self._test.recovery_limit_s * 1e9)
        await warm_up(self._session, self._clients)
        unserved = await self.request_all_keys(deadline_ns)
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
        while True:
            problem = await cluster.wait_healthy(max(end_ns - self._now_ns(), 0) / 1e9)
            if problem is None:
                still_down = [node for node in exited if not await cluster.environment.is_running(node)]
                if still_down:
                    problem = await self._describe_exits(still_down)
            self._observations.unrecovered = problem
            self._observations.absent = cluster.damaged.absent
            exited = await self._read_keys(end_ns, limit_s, audits)
            if problem is not None or not exited:
                break
            if self._now_ns() >= end_ns:
                self._observations.unrecovered = await self._describe_exits(exited)
                break
            await start_after_expected_exits(cluster)
        if self._auditor is None:
            await self._run_system_probe(limit_s)
        self._record_summary(healed_index)
        if self._observations.unrecovered or self._observations.unserved or self._observations.lag:
            await cluster.observe(())  # raises if a machine is lost, which is not the cluster's fault
            cluster.ledger.doubt_recovery(cluster.damaged.find_obstacle(), began_ns)

    async def _run_system_probe(self, limit_s: float) -> None:
        observations = self._observations
        if not (observations.unrecovered or observations.unserved or observations.absent):
            connections = self._cluster.environment.admin_connections
            probe = self._cluster.system.probe_after_recovery
            observations.unrecovered = await connections.call_adapter(probe, connections, limit_s)

    def _record_summary(self, healed_index: int) -> None:
        audit = summarize_audit(self._test, self._workload, self._recorder.peek(healed_index))
        if self._auditor is not None:
            left_out = self._auditor.left_out + self._observations.untoured_keys
            audit = replace(audit, left_out=left_out, unconfirmed=self._auditor.unconfirmed)
        elif self._test.has_revision(CLOSING_AUDIT) and self._session.audited_workload is None:
            audit = replace(audit, unconfirmed=[_NOT_AUDITED])
        self._observations.audit = audit

    async def _read_keys(self, end_ns: int, limit_s: float, audits: bool) -> list[Node]:
        """Read every key, and at every node. Return the nodes that should have stayed up meanwhile, but did not."""
        cluster = self._cluster
        observations = self._observations
        began_ns = self._now_ns()
        deadline_ns = self._choose_deadline_ns(began_ns, end_ns, limit_s)
        await self._poll_exits()
        exit_count = len(cluster.exits.seen)
        healed_index = len(self._recorder)

        answering = await warm_up(self._session, self._clients)
        if answering and observations.unrecovered is None:
            tour_began_ns = self._now_ns()
            observations.untoured_keys += await tour_keys(self._session, self._clients, answering)
            deadline_ns += self._now_ns() - tour_began_ns
        observations.unserved = await self.request_all_keys(deadline_ns)
        observations.final_end_ns = self._now_ns()
        if observations.unrecovered is not None:
            return []
        if not observations.unserved and cluster.environment.policy.watches_exits:
            if self._pace.retires_keys:  # the many keys may have used up the time
                deadline_ns = max(deadline_ns, self._now_ns() + self._grace_ns)
            observations.unrecovered = await self._ask_every_node(began_ns, deadline_ns, exit_count)

        if not (observations.unserved or observations.unrecovered):
            is_eventual = self._test.consistency == EVENTUAL
            if not is_eventual:
                await self.catch_up(self._test.recovery_limit_s, exit_count)
            if audits:
                await self._audit(healed_index, exit_count, limit_s)
            if is_eventual:
                reads = EachProcess(operations(Template(FINAL_READ, key) for key in self._list_keys()))
                await self._driver.drive(clients(After(cluster.system.convergence_s, reads)))

        if observations.unserved or observations.unrecovered:
            cluster.ledger.doubt_recovery(self._find_client_doubt(), began_ns)
        return await self._poll_exits(exit_count)

    async def _audit(self, healed_index: int, exit_count: int, limit_s: float) -> None:
        """Probe each kind of operation, and read every key through every node, if the workload allows that."""
        session = self._session
        observations = self._observations
        if session.audited_workload is None:
            return

        async def has_exit() -> bool:
            return bool(await self._poll_exits(exit_count))

        self._auditor = Auditor(session, session.audited_workload, self._clients, healed_index, has_exit)
        await self._run_system_probe(limit_s)  # first, since baselines know its signatures
        doubt = None
        if observations.unrecovered is None:
            probed_keys = FinalReads(session, self._driver, self._workers, first_event=len(self._recorder))
            doubt = await self._auditor.probe()
            await probed_keys._finish_probes(exit_count)
        await self._auditor.read_replicas()
        observations.final_end_ns = self._now_ns()
        self._cluster.ledger.doubt_recovery(doubt, self._began_ns)

    async def _finish_probes(self, exit_count: int) -> None:
        """Give the keys of probes their final operations, without which the check could not be valid."""
        observations = self._observations
        if observations.unrecovered is not None:
            await self.request_all_keys(_ONE_ATTEMPT)
            return
        limit_s = self._test.recovery_limit_s
        observations.unserved = await self.request_all_keys(self._now_ns() + int(limit_s * 1e9))
        if not observations.unserved:
            await self.catch_up(limit_s, exit_count)

    def _choose_deadline_ns(self, began_ns: int, end_ns: int, limit_s: float) -> int:
        """Return until when reads that start at `began_ns` are retried. The recovery limit runs out at `end_ns`."""
        attempts = self._cluster.environment.policy.min_final_attempts
        if attempts is None:
            return end_ns
        if self._observations.unrecovered:
            # A node's exit may have ended the wait for a healthy cluster long before the limit.
            return _ONE_ATTEMPT
        # However late the cluster became healthy, clients get the time for a few attempts.
        earliest_ns = began_ns + int(min(attempts * self._test.operation_timeout_s, limit_s) * 1e9)
        return earliest_ns if self._are_clients_stranded() else max(end_ns, earliest_ns)

    def _are_clients_stranded(self) -> bool:
        """Return whether all clients belong to damaged nodes that do not work."""
        return self._list_client_nodes().issubset(self._observations.absent)

    def _find_client_doubt(self) -> str | None:
        """Return why the clients, and not the healed cluster, may be to blame for failed reads."""
        if self._are_clients_stranded():
            return "all clients belong to damaged nodes, which may refuse to work; use --concurrency 1n or more"
        return self._describe_client_failure()

    async def catch_up(self, limit_s: float, exit_count: int) -> None:
        """Let reads that may lag catch up, while the system has no excuse: no fault is active, and no node exits."""
        workload = self._workload
        cluster = self._cluster
        if not isinstance(workload, CatchesUp) or any(f.undo_error for f in recorded_faults(self._recorder.events())):
            return

        def has_exit() -> bool:
            return any(node_exit.node in required for node_exit in cluster.exits.seen[exit_count:])

        required = cluster.list_required()
        present = self._list_client_nodes().difference(cluster.damaged.absent)
        generator = workload.catch_up_generator(self._build_pace(), limit_s)
        await self._driver.drive(Until(has_exit, self._restrict(generator, present)))

    async def request_all_keys(self, deadline_ns: int) -> Sequence[Key]:
        """Run the final operations on every key, until the deadline or a node's exit. Return the unserved keys."""
        recorder = self._recorder
        workload = self._workload
        exit_count = len(self._cluster.exits.seen)
        keys = self._list_keys()
        first_index = len(recorder.events())
        unserved: Sequence[Key] = keys
        working = self._list_client_nodes().difference(self._cluster.ledger.list_excused(RECOVERY))
        # An excused node need not answer. But every other attempt has all clients, which a custom workload may need.
        choices = cycle([working, None] if working and working != self._list_client_nodes() else [None])
        # Retired keys are many. Asking for them may take any time, which must not count against the cluster.
        has_many_keys = self._pace.retires_keys
        is_advancing = has_many_keys
        while unserved:
            began_ns = self._now_ns()
            generator = workload.final_generator(unserved, self._build_pace())
            if has_many_keys:
                generator = Until(partial(self._is_hopeless, began_ns, deadline_ns), generator)
            answering = self._list_answering_nodes() if is_advancing else None
            if nodes := answering or next(choices):
                generator = self._restrict(generator, nodes)
            await self._driver.drive(generator)

            asked = unserved
            unserved = workload.unserved(keys, recorder.events(first_index))
            is_advancing = has_many_keys and len(unserved) < len(asked)
            if is_advancing and deadline_ns != _ONE_ATTEMPT:
                deadline_ns = max(deadline_ns, self._now_ns() + self._grace_ns)
            if self._now_ns() >= deadline_ns or (unserved and await self._poll_exits(exit_count)):
                return workload.starved(keys, recorder.events(first_index))
            if unserved and not is_advancing:
                await self._pause_since(began_ns)
        return unserved

    def _list_answering_nodes(self) -> set[Node]:
        return {node for node, served_ns in self._cluster.served_ns.items() if served_ns >= self._began_ns}

    def _is_hopeless(self, attempt_ns: int, deadline_ns: int) -> bool:
        """Return whether the deadline has passed, and the attempt that began at that time gets no more answers."""
        latest_ns = max([attempt_ns, *self._cluster.served_ns.values()])
        return self._now_ns() >= max(deadline_ns, latest_ns + self._grace_ns)

    @property
    def _grace_ns(self) -> int:
        return int(_GRACE_TIMEOUTS * self._test.operation_timeout_s * 1e9)

    # -- single nodes

    async def _ask_every_node(self, since_ns: int, deadline_ns: int, exit_count: int) -> Problem | None:
        """Repeat final operations at the nodes that have answered none. Return the problem if one should, but does not.

        If only the leader may serve, or the node is excused, silence is no problem. But it is recorded unless `status`
        vouches for the node. The attempts end at the deadline, or once there are more exits than `exit_count`.
        """
        cluster = self._cluster
        absent = self._observations.absent  # damaged nodes that are allowed not to work
        keys = self._list_keys()[-1:]  # one key is enough to show that a node serves
        first_index = len(self._recorder.events())
        shared = self._list_shared_operations()
        ever_served = cluster.served_ns.keys()
        required = ever_served & cluster.list_required()

        def select_silent(nodes: Sequence[Node]) -> list[Node]:
            return [node for node in nodes if cluster.served_ns.get(node, -1) < since_ns]

        silent: list[Node] = []
        if keys and (shared or not cluster.has_status):
            present = self._list_client_nodes().difference(absent)
            silent = sorted(node for node in present if not cluster.ledger.is_down(node))
        while True:
            began_ns = self._now_ns()
            for node in select_silent(silent):
                generator = self._workload.final_generator(keys, self._build_pace())
                await self._driver.drive(self._restrict(generator, [node]))
            silent = select_silent(silent)

            # A silent node is broken only if it was asked for an operation that every node should serve.
            attempts = [event for event in self._recorder.events(first_index) if event.f in shared]
            asked = {self._test.find_node(event.process) for event in attempts}
            broken = [node for node in silent if node in required and node in asked]
            if not broken or self._now_ns() >= deadline_ns or await self._poll_exits(exit_count):
                break
            self._close_clients(broken)  # they may be stuck on connections from before the faults
            await self._pause_since(began_ns)

        disturbed = {down.node for down in cluster.ledger.downtime}
        never_asked = disturbed.difference(self._list_client_nodes(), absent)
        self._observations.silent = [] if cluster.has_status or broken else sorted({*silent, *never_asked})
        return self._describe_broken(broken, attempts) if broken else None

    def _close_clients(self, nodes: Collection[Node]) -> None:
        for thread, worker in enumerate(self._workers):
            if self._test.find_node(thread) in nodes:
                worker.close()

    def _describe_broken(self, nodes: Sequence[Node], attempts: Sequence[Event]) -> Problem:
        own_attempts = [event for event in attempts if self._test.find_node(event.process) in nodes]
        error = short(str(find_last_error(own_attempts)))
        message = (
            f"the clients of {', '.join(nodes)} succeeded before the faults, but no longer do; last error: {error}"
        )
        return Problem(message, "the clients of a node no longer succeed")

    def _list_shared_operations(self) -> Collection[str]:
        """Return the operations that every node is known to serve. There are none if only the leader may serve.

        That shows before the faults: some node's clients never succeed, or never with some operation.
        """
        before_faults = takewhile(lambda event: event.process != NEMESIS, self._recorder.events())
        completions = [event for event in before_faults if event.type != "invoke"]
        asked = {(self._test.find_node(event.process), event.f) for event in completions}
        answered = {(self._test.find_node(event.process), event.f) for event in completions if is_answer(event)}

        asked_nodes = {node for node, _ in asked}
        serving_nodes = {node for node, _ in answered}
        if len(serving_nodes) < 2 or serving_nodes != asked_nodes:
            return ()
        node_counts = Counter(f for _, f in answered)
        served_by_several = {f for f, count in node_counts.items() if count > 1}
        refused_somewhere = {f for _, f in asked - answered}
        return {*served_by_several, *self._workload.reads} - refused_somewhere

    def _restrict(self, generator: Generator, nodes: Collection[Node]) -> Generator:
        """Return the generator on the threads of these nodes' clients."""
        threads = {thread for thread in range(self._test.concurrency) if self._test.find_node(thread) in nodes}
        return OnThreads("clients", threads.__contains__, _WhilePossible(generator))

    def _list_client_nodes(self) -> set[Node]:
        return {*self._test.client_nodes}

    async def _poll_exits(self, count: int = 0) -> list[Node]:
        """Return the nodes that should run, but have exited after the first `count` exits."""
        if not self._cluster.environment.policy.watches_exits:
            return []
        await self._cluster.exits.poll()
        exited = {node_exit.node for node_exit in self._cluster.exits.seen[count:]}
        return [node for node in self._cluster.list_required() if node in exited]

    async def _describe_exits(self, nodes: Sequence[Node]) -> Problem:
        label = "exited during the final reads, and last printed"
        return Problem.combine(await self._cluster.describe_last_output(nodes, label))

    # -- helpers

    def _describe_client_failure(self) -> str | None:
        """Return how a client process has failed, if that is why the latest operation did."""
        if (pool := self._cluster.system.client_process_pool) is None or pool.last_failure is None:
            return None
        return f"the client {pool.last_failure}, but it should have replied, with `info` if the node did not"

    def _build_pace(self) -> Pace:
        rate = math.inf if self._pace.retires_keys else self._pace.rate
        return replace(self._pace, rate=rate, events=self._recorder.peek(self._first_event))

    def _list_keys(self) -> list[Key]:
        return self._workload.keys(self._recorder.events(self._first_event))

    async def _pause_since(self, began_ns: int) -> None:
        if (early_ns := began_ns + int(_MIN_RETRY_INTERVAL_S * 1e9) - self._now_ns()) > 0:
            await self._cluster.environment.sleep(early_ns / 1e9)

    def _now_ns(self) -> int:
        return self._cluster.environment.now_ns()


class _WhilePossible(msgspec.Struct, frozen=True):
    """Runs a generator until it waits for threads that it does not have, as that of a custom workload may."""

    generator: Generator

    def next(self, context: Context) -> Step | None:
        step = self.generator.next(context)
        if step is None:
            return None
        operation, rest = step
        if operation is PENDING and not context.busy:  # no thread is busy, so the wait would never end
            return None
        return operation, _WhilePossible(rest)

    def update(self, context: Context, event: Event) -> Generator:
        return _WhilePossible(self.generator.update(context, event))
