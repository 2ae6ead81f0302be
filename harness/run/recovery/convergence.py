"""Wait for the replicas of an eventually consistent system, but no longer than a verdict needs.

Only operations named `final-read` are checked, and they always follow a wait of the whole `convergence_s`. A round
records none if its plain reads would pass as final ones. It leaves its keys to the last phase, so an update that lands
late, or a stale replica that no read has reached yet, cannot contradict anything.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence, Set

from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event, History, Key
from splitbrain.checkers.models.properties import FINAL_READ
from splitbrain.checkers.result import Verdict
from splitbrain.harness import generator
from splitbrain.harness.environments.base import Node
from splitbrain.harness.generator import EachProcess, Template, operations
from splitbrain.harness.run.operations.clients import NodeClients
from splitbrain.harness.run.operations.driver import Driver
from splitbrain.harness.run.recovery.replicas import ReplicaReads
from splitbrain.harness.run.session import Session
from splitbrain.harness.workloads.auditable import NoSuccess

_MAX_FAILURES = 5
"""How many final reads in a row may fail before a client gives up."""
_RETRY_PAUSE_S = 0.1


class Convergence:
    """What follows the `reads` of an audit."""

    def __init__(self, session: Session, clients: NodeClients, reads: ReplicaReads) -> None:
        self._session = session
        self._clients = clients
        self._reads = reads

    async def wait_for_agreement(self, has_exit: Callable[[], Awaitable[bool]]) -> None:
        """Read the keys on which replicas differ until they no longer do, or only as the workload allows."""
        clients = self._clients
        began_s = clients.now_s()
        deadline_s = began_s + self._reads.limit_s
        while disputed := self._reads.list_disputed_keys():
            if self.would_pass(set(disputed)) or clients.now_s() >= deadline_s or await has_exit():
                return
            await clients.back_off(began_s)
            await self._reads.read_again(disputed, deadline_s)

    def would_pass(self, keys: Set[Key]) -> bool:
        """Return whether these keys would be valid if each node repeated its last answers in final reads."""
        answers = [(key, value) for _, key, value in self._reads.list_answers() if key in keys]
        return _predict_verdict(self._session, keys, answers) is Verdict.VALID

    async def complete_final_reads(self, first_index: int) -> list[Node]:
        """Give each answer in the audit a final read at the same node, unless it has had one since that event.

        Returns the nodes at which that has failed.
        """
        test = self._session.test
        events = self._session.recorder.peek(first_index)
        done = {(test.find_node(event.process), event.key) for event in events if event.type == "ok"}
        unread: dict[Node, list[Key]] = {node: [] for node in test.client_nodes}
        for node, key, _ in self._reads.list_answers():
            if (node, key) not in done:
                unread[node].append(key)

        async def read_on(thread: int) -> None:
            keys = unread[test.find_node(thread)]
            failures = 0
            while keys and failures < _MAX_FAILURES:
                key = keys.pop()
                try:
                    await self._clients.perform(thread, Template(FINAL_READ, key))
                except NoSuccess:
                    keys.append(key)
                    failures += 1
                    self._clients.reconnect(thread)
                    await self._session.environment.sleep(failures * _RETRY_PAUSE_S)
                else:
                    failures = 0

        await self._clients.on_all(range(test.concurrency), read_on)
        return [node for node, keys in unread.items() if keys]


async def wait_without_audit(session: Session, driver: Driver, clients: NodeClients, keys: Sequence[Key]) -> bool:
    """Let every client read the keys of a custom workload until that would pass, for up to `convergence_s`.

    Returns whether the final reads can be left to the last phase.
    """
    invocations = (event for event in session.list_audited_events() if event.type == "invoke")
    if not any(event.f == "read" and event.value is None for event in invocations):
        return False  # the workload may know only `final-read`

    began_s = clients.now_s()
    while True:
        first_index = len(session.recorder)
        reads = operations(Template("read", key) for key in keys)
        await driver.drive(generator.clients(EachProcess(reads)))
        answers = [(event.key, event.value) for event in session.recorder.peek(first_index) if event.type == "ok"]
        if _predict_verdict(session, set(keys), answers) is Verdict.VALID:
            # A custom check may take all updates for lost if there is no final read.
            return _predict_verdict(session, set(keys), answers=[]) in (Verdict.VALID, Verdict.UNKNOWN)
        if clients.now_s() - began_s >= session.system.convergence_s:
            return False
        await clients.back_off(began_s)


def _predict_verdict(session: Session, keys: Set[Key], answers: Sequence[tuple[Key, object]]) -> Verdict | None:
    """Return the verdict on these keys if final reads with these answers followed; None if the check raises."""
    events = [event for event in session.list_audited_events() if event.key in keys or event.process == NEMESIS]
    time_ns = session.environment.now_ns()
    process = 1 + max((event.process for event in events if isinstance(event.process, int)), default=0)
    index = len(session.recorder)
    for key, value in answers:
        invocation = Event(index=index, time=time_ns, type="invoke", process=process, f=FINAL_READ, key=key)
        events += [invocation, replace(invocation, index=index + 1, type="ok", value=value)]
        index += 2
    try:
        result = session.workload.check(History.of_events(events), session.policy.prefix_budget)
    except Exception:  # noqa: BLE001 - the final check meets the same error, and reports it
        return None
    return result.verdict
