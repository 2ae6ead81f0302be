"""Look at keys that no operation shows without changing them, such as queues and locks.

A queue can be drained only once, so damage to one replica may stay hidden behind the others. Before the drain, each key
therefore takes a *tour*, on which each node in turn has to give a reply that depends on its own copy.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from functools import partial
from itertools import count

from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.operations.clients import NodeClients
from splitbrain.harness.run.session import Session
from splitbrain.harness.workloads.auditable import NoSuccess, Stop, Tours
from splitbrain.harness.workloads.pace import VALUES_PER_KEY, find_first_value

_WARM_UP_ATTEMPTS = 3


async def warm_up(session: Session, clients: NodeClients) -> list[Node]:
    """Let each client meet the errors that faults have left for it, on a key where they explain no loss.

    The first operation on a connection that a fault has broken is indeterminate, and an indeterminate dequeue excuses
    a lost element.

    Returns the nodes that have answered. There are none if the workload needs no warm-up.
    """
    workload = session.audited_workload
    if not isinstance(workload, Tours) or not session.pace.retires_keys:
        return []
    operation = workload.build_warm_up(next(session.generate_unused_keys()))
    deadline_s = clients.now_s() + session.test.operation_timeout_s
    answering: set[Node] = set()

    async def repeat_until_answered(thread: int) -> None:
        for _ in range(_WARM_UP_ATTEMPTS):
            try:
                completion = await clients.perform(thread, operation)
            except NoSuccess as failure:
                completion = failure.completion
            if is_answer(completion):
                answering.add(session.test.find_node(thread))
                return
            if clients.now_s() >= deadline_s:
                return

    with session.probing():
        await clients.on_all(range(session.test.concurrency), repeat_until_answered)
    return [node for node in session.test.nodes if node in answering]


async def tour_keys(session: Session, clients: NodeClients, nodes: Sequence[Node]) -> None:
    """Take the new and the preloaded keys through the nodes, until the recovery timeout. Record what is left out."""
    workload = session.audited_workload
    if not isinstance(workload, Tours) or not session.pace.retires_keys or len(session.test.client_nodes) < 2:
        return
    events = session.list_audited_events()
    since_ns = session.observations.final_end_ns
    recent = [event for event in events if event.time > since_ns or event.key in workload.preloaded_keys]
    keys = {event.key for event in recent if isinstance(event.key, int) and workload.shows_success(event)}
    remaining = deque(sorted(keys - session.toured_keys, reverse=True))

    deadline_s = clients.now_s() + session.test.recovery_limit_s
    working = list(nodes)

    async def run_tours(lane: int) -> None:
        while remaining and len(working) > 1 and clients.now_s() < deadline_s:
            key = remaining.popleft()
            if key in workload.preloaded_keys:
                session.toured_keys.add(key)
            try:
                await workload.run_tour(key, _list_stops(clients, key, working, lane))
            except NoSuccess as failure:
                # Further indeterminate operations would explain further losses.
                node = session.test.find_node(failure.completion.process)
                if node in working:
                    working.remove(node)

    if len(working) > 1:
        with session.probing():
            await clients.on_all(range(len(nodes)), run_tours)

    if clients.now_s() >= deadline_s:
        session.observations.untoured_keys.update(remaining)
    if keys:
        # If only the leader serves, its followers have no copies that a client could see.
        expected = session.test.client_nodes if session.successes.shared_kinds else nodes
        session.observations.untoured_nodes.update(node for node in expected if node not in working)


def _list_stops(clients: NodeClients, key: int, nodes: Sequence[Node], lane: int) -> list[Stop]:
    """Return the stops of a tour. Concurrent tours have different lanes, and so mostly different threads."""
    values = count(find_first_value(key) + VALUES_PER_KEY // 2)  # beyond those of the main phase
    stops = []
    for node in (*nodes[lane:], *nodes[:lane]):
        threads = clients.list_threads(node)
        thread = threads[lane % len(threads)]
        stops.append(Stop(partial(clients.perform, thread), thread, next(values)))
    return stops
