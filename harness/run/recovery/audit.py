"""Audit a cluster that seems to have recovered: can it do all that it did before, and does every replica have the data?

    before the faults  `survey` probes each kind of operation at each node, for the table in `checks.successes`
    main phase         the workload keeps what a fault may have harmed (`workloads.retirement`)
    final phase        `Auditor` probes again (`probes`), and reads every key through every node (`replicas`)

Keys that cannot be read without changing them take a `run.recovery.updates` instead.
`checks.audit` sums up what was looked at.
"""

from __future__ import annotations

from splitbrain.checkers.history import Key
from splitbrain.harness.definition.revisions import RETIRED_KEYS
from splitbrain.harness.run.actors import Actors
from splitbrain.harness.run.operations.clients import NodeClients
from splitbrain.harness.run.operations.driver import Driver
from splitbrain.harness.run.recovery.exits import ExitWatch
from splitbrain.harness.run.recovery.keys import ONE_ATTEMPT, FinalOperations
from splitbrain.harness.run.recovery.probes import Probes
from splitbrain.harness.run.recovery.replicas import ReplicaReads
from splitbrain.harness.run.session import Session
from splitbrain.harness.workloads.auditable import Auditable


async def survey(session: Session, actors: Actors) -> None:
    """Find out what the undisturbed cluster can do, if faults are to follow."""
    test = session.test
    workload = session.audited_workload
    if workload is None or not test.has_revision(RETIRED_KEYS) or not actors.faults:
        return
    clients = NodeClients(session, actors.driver, actors.workers)
    with session.probing():
        await Probes(session, workload, clients, test.client_nodes).survey()
    session.skip_used_keys()


class Auditor:
    """The audit of the final phase that begins now. It gives up if a node exits."""

    def __init__(
        self, session: Session, workload: Auditable, driver: Driver, clients: NodeClients, exits: ExitWatch
    ) -> None:
        self.left_out: set[Key] = set()
        self.unconfirmed: list[str] = []
        self.reads: ReplicaReads | None = None
        self._session = session
        self._observations = session.observations
        self._workload = workload
        self._driver = driver
        self._clients = clients
        self._exits = exits
        self._exit_count = len(session.cluster.exits.seen)
        self._healed_index = len(session.recorder)
        self._nodes = [node for node in session.test.client_nodes if node not in session.observations.absent]

    async def run(self) -> None:
        """Probe each kind of operation, read every key through every node, and record failures in the observations."""
        session = self._session
        observations = self._observations
        began_ns = session.environment.now_ns()
        with session.probing():
            has_failed_probe = observations.unrecovered is None and not await self._probe()
        await self._read_replicas()
        observations.final_end_ns = session.environment.now_ns()

        self.left_out |= observations.untoured_keys
        if untoured := ", ".join(sorted(observations.untoured_nodes)):
            self.unconfirmed.append(
                f"because of errors, not every {self._workload.unit} was looked at through {untoured}"
            )
        if unasked := [node for node in session.test.nodes if node not in session.test.client_nodes]:
            gap = f"no client belongs to {', '.join(unasked)}; use --concurrency 1n or more"
            self.unconfirmed.append(gap)
            may_need_leader = session.successes.kinds != session.successes.shared_kinds
            if has_failed_probe and may_need_leader:
                session.cluster.ledger.doubt_recovery(gap, began_ns)

    async def _probe(self) -> bool:
        """Return whether no kind of operation has failed."""
        session = self._session
        observations = self._observations
        on_probed_keys = FinalOperations(session, self._driver, len(session.recorder), self._exits)
        probes = Probes(session, self._workload, self._clients, self._nodes)
        observations.unrecovered = await probes.confirm(self._healed_index, self.has_exit)
        self.unconfirmed += probes.unconfirmed

        # Like all keys, those of probes need their final operations before the history can be valid.
        if observations.unrecovered is not None:
            await on_probed_keys.request_all_keys(ONE_ATTEMPT)
            return False
        observations.impaired.update(await probes.find_impaired())
        limit_s = session.test.recovery_limit_s
        observations.unserved = await on_probed_keys.request_all_keys(session.environment.now_ns() + int(limit_s * 1e9))
        if not observations.unserved:
            await on_probed_keys.catch_up(limit_s, self._exit_count)
        return True

    async def has_exit(self) -> bool:
        return bool(await self._exits.poll(self._exit_count))

    async def _read_replicas(self) -> None:
        """Read every key through every node, unless that would change the key."""
        session = self._session
        observations = self._observations
        read_kind = self._workload.read_kind
        if read_kind is None:
            return
        events = session.list_audited_events()
        reads = ReplicaReads(session, self._workload, self._clients, self._nodes, events)
        self.reads = reads
        await reads.read_all(session.successes.list_nodes(read_kind, self._healed_index))
        has_failed = observations.unrecovered or observations.unserved
        await reads.settle(session.successes.is_replicated and not has_failed, self.has_exit)

        observations.unrecovered = observations.unrecovered or reads.problem
        observations.lag = reads.lag
        observations.replica_difference = observations.replica_difference or reads.describe_difference()
        self.left_out |= reads.left_out
        self.unconfirmed += reads.list_unconfirmed()
