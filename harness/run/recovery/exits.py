"""Notice the nodes that exit during an examination, and restart the nodes whose exit must not end the run."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.checks.exit_policy import ExitPolicy, excuse_exit
from splitbrain.harness.checks.findings import Findings, report_problem
from splitbrain.harness.checks.wanted import is_wanted_exit
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Node
from splitbrain.harness.systems.base import Problem


async def start_after_expected_exits(cluster: Cluster) -> None:
    """Start the nodes whose last exit is one that the adapter expects."""
    if cluster.system.expected_exits and cluster.environment.policy.watches_exits:
        await cluster.exits.poll()
        await cluster.on_all(_list_expected(cluster), cluster.start)


async def start_after_other_crashes(cluster: Cluster, test: Test) -> None:
    """If the test looks for one failure, start the nodes that have crashed with another, which still fails the run."""
    wanted = test.look_for
    if not wanted or not cluster.environment.policy.watches_exits:
        return
    if wanted.partition(":")[0] == RECOVERY:  # a crash may be the very reason why the cluster does not recover
        return
    await cluster.exits.poll()
    policy = ExitPolicy.from_system(cluster.system)
    last_exits = {node_exit.node: node_exit for node_exit in cluster.exits.seen}
    crashed = []
    for node, last in last_exits.items():
        if not policy.is_failure(last) or is_wanted_exit(wanted, last, policy):
            continue
        # An excused crash fails the run only if the node stays down, so a start could turn a failure into a pass.
        is_excused = any(excuse_exit(last, cluster.ledger.excuses, is_certain) for is_certain in (True, False))
        if not is_excused and node in cluster.list_required():
            crashed.append(node)
    await cluster.on_all(crashed, cluster.start)


def _list_expected(cluster: Cluster) -> list[Node]:
    last_exits = {node_exit.node: node_exit for node_exit in cluster.exits.seen}
    is_expected = ExitPolicy.from_system(cluster.system).is_expected
    return [node for node, last in last_exits.items() if is_expected(last)]


async def report_exits(cluster: Cluster, nodes: Sequence[Node]) -> Findings:
    """Return the failure of these nodes, if there are any, to stay up during an examination."""
    if not nodes:
        return Findings()
    label = "exited during the final reads, and last printed"
    return report_problem(Problem.combine(await cluster.describe_last_output(nodes, label)))


class ExitWatch:
    """A watch for exits that interrupt the reads of an examination, which then have to begin again.

    A node that is expected to exit regularly may never stay up for a whole audit. So after `begin_supervising`, the
    watch starts such a node itself, gives the cluster `limit_s` to become healthy, and lets the reads continue.
    """

    def __init__(self, cluster: Cluster, limit_s: float) -> None:
        self._supervises = False
        self._awaits_logs = True
        self._cluster = cluster
        self._limit_s = limit_s
        self._handled_count = 0
        self._is_interrupted = False

    def begin_supervising(self) -> None:
        self._supervises = True

    def note_lagging_logs(self) -> None:
        """Note that nodes have needed updates to catch up. None can be sent amid the reads, so do not wait for that."""
        self._awaits_logs = False

    async def begin_attempt(self) -> int:
        """Note that the reads begin, and return the number of exits so far."""
        await self.poll()
        self._is_interrupted = False
        return len(self._cluster.exits.seen)

    async def poll(self, count: int = 0) -> list[Node]:
        """Look for new exits, and return the nodes of `list_exited`."""
        cluster = self._cluster
        if not cluster.environment.policy.watches_exits:
            return []
        await cluster.exits.poll()
        if self._supervises and not self._is_interrupted and self._are_expected(self.list_exited(count)):
            seen_count = len(cluster.exits.seen)
            await start_after_expected_exits(cluster)
            if await cluster.wait_healthy(self._limit_s, awaits_logs=self._awaits_logs) is None:
                self._handled_count = seen_count
        exited = self.list_exited(count)
        if exited:
            # The caller gives up, so no later restart may let this attempt count as complete.
            self._is_interrupted = True
        return exited

    def list_exited(self, count: int) -> list[Node]:
        """Return the nodes that should run, but have exited after the first `count` exits."""
        exits = self._cluster.exits.seen[max(count, self._handled_count) :]
        exited = {node_exit.node for node_exit in exits}
        return [node for node in self._cluster.list_required() if node in exited]

    def can_supervise(self, exited: Sequence[Node], since_ns: int) -> bool:
        """Return whether the nodes may have exited only because an audit takes long: as expected, and after serving."""
        have_served = all(self._cluster.served_ns.get(node, -1) >= since_ns for node in exited)
        return not self._supervises and have_served and self._are_expected(exited)

    def _are_expected(self, exited: Sequence[Node]) -> bool:
        """Return whether there are such nodes, and the adapter expects the last exit of each."""
        return bool(exited) and set(exited).issubset(_list_expected(self._cluster))
