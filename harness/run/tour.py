"""Look at keys that no operation shows without changing them, such as queues and locks.

A queue can be drained only once, so damage to one replica may stay hidden behind the others. Before the drain, each key
therefore takes a *tour*: the workload's probe runs on it at each node in turn. For a queue, that is an enqueue and a
dequeue, so every node has to say which element is first.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import count

from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.node_clients import NodeClients
from splitbrain.harness.run.probes import ProbedKey, Probes
from splitbrain.harness.run.session import Session
from splitbrain.harness.workloads.auditable import NoSuccess
from splitbrain.harness.workloads.pace import VALUES_PER_KEY, find_first_value

_WARM_UP_ATTEMPTS = 3


async def warm_up(session: Session, clients: NodeClients) -> list[Node]:
    """Let each client meet the errors that faults have left for it, on a key where they explain no loss.

    Returns the nodes that have answered. There are none if the workload needs no warm-up.
    """
    workload = session.audited_workload
    if workload is None or workload.warm_up is None or not session.pace.retires_keys:
        return []
    operation = workload.warm_up._replace(key=next(session.generate_unused_keys()))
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


async def tour_keys(session: Session, clients: NodeClients, nodes: Sequence[Node]) -> int:
    """Take the keys of the last main phase through the nodes. Return for how many the recovery timeout left no time."""
    workload = session.audited_workload
    if workload is None or len(nodes) < 2:
        return 0
    events = session.recorder.peek(session.first_event)
    recent = [event for event in events if event.time > session.observations.final_end_ns]
    keys = {event.key for event in recent if isinstance(event.key, int) and workload.shows_success(event)}
    remaining = deque(sorted(keys, reverse=True))

    probes = Probes(session, workload, clients, nodes)
    kind = workload.list_kinds()[-1]
    deadline_s = clients.now_s() + session.test.recovery_limit_s
    failing: set[Node] = set()

    async def tour_from(start: int) -> None:
        while remaining and clients.now_s() < deadline_s:
            number = remaining.popleft()
            key = ProbedKey(number, count(find_first_value(number) + VALUES_PER_KEY // 2))  # beyond those in use
            for node in (*nodes[start:], *nodes[:start]):
                if node in failing:
                    continue
                try:
                    await probes.probe(kind, node, key, prepares_itself=True)
                except NoSuccess as failure:
                    if not is_answer(failure.completion):  # more indeterminate operations would explain more losses
                        failing.add(node)

    with session.probing():
        await clients.on_all(range(len(nodes)), tour_from)
    return len(remaining)
