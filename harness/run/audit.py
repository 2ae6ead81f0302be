"""Audit a cluster that seems to have recovered: can it do all that it did before, and does every replica have the data?

    before the faults  `survey` probes each kind of operation at each node, for the table in `checks.successes`
    main phase         the workload keeps what a fault may have harmed (`workloads.retirement`)
    final phase        `Auditor` probes again (`run.probes`), and reads every key through every node (`run.replicas`)

Keys that cannot be read without changing them take a `run.tour` instead. `checks.audit` sums up what was looked at.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from splitbrain.harness.definition.revisions import RETIRED_KEYS
from splitbrain.harness.run.actors import Actors
from splitbrain.harness.run.node_clients import NodeClients
from splitbrain.harness.run.probes import Probes
from splitbrain.harness.run.replicas import ReplicaReads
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
    """The audit of one final phase. Its steps record failures in the observations, and give up if a node exits."""

    def __init__(
        self,
        session: Session,
        workload: Auditable,
        clients: NodeClients,
        healed_index: int,
        has_exit: Callable[[], Awaitable[bool]],
    ) -> None:
        self.left_out = 0
        self.unconfirmed: list[str] = []
        self._session = session
        self._observations = session.observations
        self._workload = workload
        self._clients = clients
        self._healed_index = healed_index
        self._has_exit = has_exit
        self._nodes = [node for node in session.test.client_nodes if node not in session.observations.absent]

    async def probe(self) -> str | None:
        """Probe each kind of operation. If one fails, return any reason why the cluster may not be to blame."""
        test = self._session.test
        probes = Probes(self._session, self._workload, self._clients, self._nodes)
        with self._session.probing():
            self._observations.unrecovered = await probes.confirm(self._healed_index, self._has_exit)
        self.unconfirmed += probes.unconfirmed

        unasked = [node for node in test.nodes if node not in test.client_nodes]
        if not unasked:
            return None
        gap = f"no client belongs to {', '.join(unasked)}; use --concurrency 1n or more"
        self.unconfirmed.append(gap)
        table = self._session.successes
        may_need_leader = table.kinds != table.shared_kinds
        return gap if self._observations.unrecovered and may_need_leader else None

    async def read_replicas(self) -> None:
        """Read every key through every node, unless that would change the key."""
        session = self._session
        observations = self._observations
        read_kind = self._workload.read_kind
        if read_kind is None:
            return
        events = session.recorder.peek(session.first_event)
        reads = ReplicaReads(session, self._workload, self._clients, self._nodes, events)
        await reads.read_all(session.successes.list_nodes(read_kind, self._healed_index))
        has_failed = observations.unrecovered or observations.unserved
        await reads.settle(session.successes.is_replicated and not has_failed, self._has_exit)

        observations.unrecovered = observations.unrecovered or reads.problem
        observations.lag = reads.lag
        observations.replica_difference = observations.replica_difference or reads.describe_difference()
        self.left_out = len(reads.left_out)
        self.unconfirmed += reads.unconfirmed
