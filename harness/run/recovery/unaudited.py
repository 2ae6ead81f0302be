"""Ask each node for some answer. For custom workloads and older revisions, this stands in for an audit."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from itertools import pairwise, takewhile

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.checks.coverage import find_last_error
from splitbrain.harness.checks.liveness import DEAF_NODE_RULE
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.operations.driver import Worker
from splitbrain.harness.run.recovery.keys import FinalOperations
from splitbrain.harness.run.session import Session
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import Problem


def list_silent_nodes(session: Session, since_ns: int) -> list[Node]:
    """Return the nodes that have answered no client since then, and of which only an open port says that they work."""
    cluster = session.cluster
    if cluster.has_status:
        return []
    client_nodes = session.test.client_nodes
    asked = [node for node in client_nodes if not cluster.ledger.is_down(node)]
    silent = {node for node in asked if cluster.served_ns.get(node, -1) < since_ns}
    never_asked = {down.node for down in cluster.ledger.downtime}.difference(client_nodes)
    return sorted((silent | never_asked).difference(session.observations.absent))


class RollCall:
    """The roll call of one final phase."""

    def __init__(self, session: Session, operations: FinalOperations, workers: Sequence[Worker]) -> None:
        self._operations = operations
        self._workers = workers
        self._test = session.test
        self._cluster = session.cluster
        self._recorder = session.recorder
        self._observations = session.observations
        self._workload = session.workload

    async def ask_every_node(self, since_ns: int, deadline_ns: int, exit_count: int) -> Problem | None:
        """Repeat final operations at the nodes that have answered none. Return the problem if one should, but does not.

        If only the leader may serve, or the node is excused, silence is no problem. The attempts end at the deadline,
        or once there are more exits than `exit_count`.
        """
        cluster = self._cluster
        absent = self._observations.absent  # damaged nodes that are allowed not to work
        keys = self._operations.list_keys()[-1:]  # one key is enough to show that a node serves
        first_index = len(self._recorder.events())
        shared = self._list_shared_operations()
        ever_served = cluster.served_ns.keys()
        required = ever_served & cluster.list_required()

        def select_silent(nodes: Sequence[Node]) -> list[Node]:
            return [node for node in nodes if cluster.served_ns.get(node, -1) < since_ns]

        silent: list[Node] = []
        if keys and (shared or not cluster.has_status):
            present = set(self._test.client_nodes).difference(absent)
            silent = sorted(node for node in present if not cluster.ledger.is_down(node))
        while True:
            began_ns = self._now_ns()
            for node in select_silent(silent):
                await self._operations.request(keys, self._test.list_threads([node]))
            silent = select_silent(silent)

            # A silent node is broken only if it was asked for an operation that every node should serve.
            attempts = [event for event in self._recorder.events(first_index) if event.f in shared]
            asked = {self._test.find_node(event.process) for event in attempts}
            broken = [node for node in silent if node in required and node in asked]
            if not broken or self._now_ns() >= deadline_ns or await self._operations.exits.poll(exit_count):
                break
            self._close_clients(broken)  # they may be stuck on connections from before the faults
            await self._operations.pause_since(began_ns)
        return self._describe_broken(broken, attempts) if broken else None

    def _close_clients(self, nodes: Collection[Node]) -> None:
        for thread in self._test.list_threads(nodes):
            self._workers[thread].close()

    def _describe_broken(self, nodes: Sequence[Node], attempts: Sequence[Event]) -> Problem:
        own_attempts = [event for event in attempts if self._test.find_node(event.process) in nodes]
        error = short(str(find_last_error(own_attempts)))
        message = (
            f"the clients of {', '.join(nodes)} succeeded before the faults, but no longer do; last error: {error}"
        )
        return Problem(message, DEAF_NODE_RULE)

    def _list_shared_operations(self) -> Collection[str]:
        """Return the operations that every node is known to serve. There are none if only the leader may serve.

        That shows before the faults: some node's clients never succeed, never with some operation, or only in turn.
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
        shared = {*served_by_several, *self._workload.reads} - refused_somewhere
        return () if self._have_taken_turns([event for event in completions if event.f in shared]) else shared

    def _have_taken_turns(self, completions: Sequence[Event]) -> bool:
        """Return whether the nodes never all served at the same time, as with a leader that moves."""
        by_node = defaultdict[Node, list[Event]](list)
        for event in completions:
            by_node[self._test.find_node(event.process)].append(event)
        # A node may have stepped down right after the last answer before an error.
        last_answers: set[int] = set()
        for own in by_node.values():
            last_answers.update(event.index for event, following in pairwise(own) if not is_answer(following))

        serving: set[Node] = set()
        for event in completions:
            node = self._test.find_node(event.process)
            if is_answer(event):
                serving.add(node)
            if len(serving) == len(by_node):
                return False
            if event.index in last_answers:
                serving.discard(node)
        return bool(completions)

    def _now_ns(self) -> int:
        return self._cluster.environment.now_ns()
