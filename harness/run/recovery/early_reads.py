"""The repeated reads of the audits of early revisions, which have no obligations. They get no new features."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count

from splitbrain.checkers.history import Key
from splitbrain.harness.checks.coverage import describe_last_error
from splitbrain.harness.checks.findings import FailedAudit, Findings, Lag, doubt_order, report_suspicious
from splitbrain.harness.checks.obligations import CATCH_UP, READS
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.recovery.attempts import Attempt
from splitbrain.harness.run.recovery.clock import Timer
from splitbrain.harness.run.recovery.evidence import name_key
from splitbrain.harness.run.recovery.replicas import ReplicaReads
from splitbrain.harness.run.recovery.subject import Subject
from splitbrain.harness.safety.escape import short
from splitbrain.harness.workloads.auditable import Missing

_LATE_TRIES = 5
"""How often a key is read after the recovery timeout. Other keys may have used up the time."""


async def read_until_settled(subject: Subject, attempt: Attempt, replicas: ReplicaReads, has_failed: bool) -> Findings:
    """Read every key through every node.

    Reads that lag are repeated. So are reads that fail, if every node has served any key before, and no earlier stage
    `has_failed`.
    """
    return await _Retries(subject, attempt, replicas).run(has_failed)


class _Retries:
    def __init__(self, subject: Subject, attempt: Attempt, replicas: ReplicaReads) -> None:
        self._subject = subject
        self._attempt = attempt
        self._replicas = replicas
        self._workload = subject.audited
        self._clients = subject.clients
        self._nodes = attempt.present_nodes
        self._events = subject.keys.list_events()
        self._keys = replicas.keys
        self._find_missing = self._workload.expect_updates(self._events)
        self._required = [node for node in subject.cluster.list_required() if node in self._nodes]
        self._behind: set[Node] = set()
        """The nodes that still lag, but are not to blame."""
        self._lag: Lag | None = None
        self._failure: FailedAudit | None = None

    async def run(self, has_failed: bool) -> Findings:
        if self._workload.read_kind is not None:
            await self._replicas.read_through_every_node(self._keys)
            await self._settle(requires_answers=self._subject.successes.is_replicated and not has_failed)
        findings = Findings(
            failures=() if self._failure is None else (self._failure,),
            lag=self._lag,
            left_out=self._replicas.left_out,
            end_ns=self._subject.now_ns(),
        )
        return findings + self._report_unconfirmed()

    async def _settle(self, requires_answers: bool) -> None:
        """Repeat the reads that lag and, with `requires_answers`, the reads that failed, until the recovery timeout."""
        timer = self._attempt.clock.start_replica_timer()
        for key in self._keys:
            if self._find_missing is not None and not self._replicas.find_answers(key):
                await self._replicas.read_anywhere(key, self._nodes)  # or an earlier read that lags would be the last
            if not await self._settle_key(key, timer, requires_answers and self._failure is None):
                return
            if lagging := self._find_lagging(key):  # these nodes are excused, or have stopped answering
                self._behind.update(lagging)
                await self._replicas.read_anywhere(
                    key, [node for node in self._replicas.find_answers(key) if node not in lagging]
                )

    def _report_unconfirmed(self) -> Findings:
        """Report what may be damage, although the rules allow it."""
        findings = Findings()
        if behind := ", ".join(sorted(self._behind)):
            findings += report_suspicious(
                CATCH_UP, f"{behind} had not caught up, but did not have to serve", min(self._behind)
            )
        if self._failure is not None:
            return findings
        for node in sorted(self._replicas.serving_nodes):
            if keys := self._list_abandoned_keys(node):
                problem = f"{node} did not read {len(keys)} of the keys that it had served before"
                example = f"{name_key(self._subject, keys[0])} ({short(self._replicas.find_errors(keys[0])[node])})"
                findings += report_suspicious(READS, f"{problem}, such as {example}", node)
        return findings

    def _list_abandoned_keys(self, node: Node) -> list[Key]:
        """Return the keys that the node has served, and now refuses. They are damaged, unless a shard has moved."""
        refused = [key for key in self._keys if node in self._replicas.find_errors(key)]
        if not refused:
            return []
        served: set[Key] = set()
        for event in self._events:
            if event.type == "ok" and self._subject.test.find_node(event.process) == node:
                served.update(self._workload.find_keys(event))
        return [key for key in refused if key in served]

    async def _settle_key(self, key: Key, timer: Timer, requires_answers: bool) -> bool:
        """Read the key again where that is needed. Return False if there is no point in going on to other keys."""
        clients = self._clients
        key_began_s = clients.now_s()
        unsettled: list[Node] = []
        late_tries = 0
        late_answers: set[Node] = set()
        for number in count():
            previous = unsettled
            unsettled = self._list_unsettled(key, requires_answers)
            if not unsettled:
                return True
            if unsettled != previous:  # the last read of the key must come from a node that is at fault
                late_tries = 0
                late_answers.clear()
            if late_tries == _LATE_TRIES:
                break

            is_late = timer.has_expired
            if number > 0:
                if await self._attempt.is_interrupted():
                    return False
                await clients.back_off(clients.now_s() if is_late else key_began_s)
            late_tries += is_late
            for node in unsettled:
                clients.prepare_try(node, number)
                if await self._replicas.read(key, clients.find_thread(node)) and is_late:
                    late_answers.add(node)

        if late_answers:
            self._record_lag(key, [node for node in unsettled if node in late_answers])
            return self._lag is not None and not self._lag.is_certain
        if requires_answers:
            self._failure = self._describe_unserved(key, unsettled)
        self._required = [node for node in self._required if node not in unsettled]
        return True

    def _list_unsettled(self, key: Key, requires_answers: bool) -> list[Node]:
        lagging = self._find_lagging(key)
        failing = self._replicas.find_errors(key) if requires_answers else {}
        return [node for node in self._required if node in lagging or node in failing]

    def _find_lagging(self, key: Key) -> dict[Node, Missing]:
        if self._find_missing is None:
            return {}
        missing = {node: self._find_missing(key, state) for node, state in self._replicas.find_answers(key).items()}
        return {node: update for node, update in missing.items() if update is not None}

    def _record_lag(self, key: Key, nodes: Sequence[Node]) -> None:
        lagging = self._find_lagging(key)
        missing = lagging[nodes[0]]
        # Whichever update is the last, replicas that still disagree have not converged.
        is_certain = missing.is_certain or len(lagging) < len(self._replicas.find_answers(key))
        if self._lag is None or is_certain:
            alike = ", ".join(node for node in nodes if lagging[node] == missing)
            name = name_key(self._subject, key)
            message = short(f"acknowledged data is missing: at {alike}, {name} still lacks {missing.description}", 300)
            self._lag = Lag(
                message if is_certain else doubt_order(message), is_certain, self._workload.checks_last_read
            )

    def _describe_unserved(self, key: Key, nodes: Sequence[Node]) -> FailedAudit:
        last_error = describe_last_error(
            short(self._replicas.find_errors(key)[nodes[0]]), self._subject.test.operation_timeout_s
        )
        message = (
            f"{', '.join(nodes)} cannot read {name_key(self._subject, key)}, although all nodes read any key before"
        )
        return FailedAudit(f"{message}; {last_error}", "a node no longer serves a key")
