"""The obligation of each replica to catch up, for workloads whose reads may lag.

No check of the history can tell a lagging read from a loss, so the reads are repeated until the deadline. A replica
whose answers still change by then may only be slow, and the run cannot say that it has lost anything.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from splitbrain.checkers.history import Event, Key
from splitbrain.harness.checks.findings import MISSING_DATA_RULE, doubt_order
from splitbrain.harness.checks.obligations import CATCH_UP, FAILED, MET, NOT_TRIED, OLD_KEY, Evidence, Obligation
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.recovery.attempts import Attempt
from splitbrain.harness.run.recovery.clock import LAST_TRIES_S
from splitbrain.harness.run.recovery.convergence import would_pass
from splitbrain.harness.run.recovery.evidence import gather_for_key, name_key
from splitbrain.harness.run.recovery.replicas import ReplicaReads
from splitbrain.harness.run.recovery.subject import Subject
from splitbrain.harness.safety.escape import short
from splitbrain.harness.workloads.auditable import Missing

_Behind = Mapping[Node, Sequence[Key]]


async def wait_for_last_updates(
    subject: Subject, attempt: Attempt, replicas: ReplicaReads, events: Sequence[Event]
) -> list[Obligation]:
    """Wait until each key shows its last update among the events, if the check of the history does not require that.

    A failure is only a warning. An earlier update may win, for example with a timestamp from a clock that was ahead.
    """
    expected = subject.audited.expect_last_updates(events)
    timer = attempt.clock.start_convergence_timer()

    def is_unchanged(key: Key) -> bool:
        answers = replicas.find_answers(key)
        return bool(answers) and expected[key] not in answers.values()

    while (unchanged := list(filter(is_unchanged, expected))) and not timer.has_expired:
        if await attempt.is_interrupted():
            return []
        await subject.clients.back_off(timer.began_s)
        await replicas.read_again(unchanged, math.inf)
    if not unchanged:
        return []
    problem = f"{len(unchanged)} of {len(expected)} old keys do not show their last update"
    problem += ", which is damage unless an earlier update may win"
    evidence = gather_for_key(subject, unchanged[0], ())
    return [Obligation(topic=OLD_KEY, outcome=FAILED, if_failed="warning", problem=problem, evidence=evidence)]


class CatchUp:
    """The wait until the replicas of the `keys` show the updates among the `events`, if their reads may lag."""

    def __init__(
        self, subject: Subject, attempt: Attempt, replicas: ReplicaReads, keys: Sequence[Key], events: Sequence[Event]
    ) -> None:
        self._subject = subject
        self._attempt = attempt
        self._clients = subject.clients
        self._replicas = replicas
        self._keys = keys
        self._find_missing = subject.audited.expect_updates(events)
        self._required = [node for node in subject.cluster.list_required() if node in attempt.present_nodes]
        self._changed_s: dict[Node, float] = {}
        """When each node last gave a new answer for a key on which it was behind."""

    async def wait(self, deadline_s: float) -> list[Obligation]:
        """Return the obligation of each node that serves reads."""
        if self._find_missing is None or self._subject.audited.read_kind is None:
            return []
        for key in self._keys:
            if not self._replicas.find_answers(key):
                await self._replicas.read_anywhere(key, self._attempt.present_nodes)  # or a lagging read stays the last
        behind = await self._read_while_behind(self._keys, deadline_s)
        return [] if behind is None else await self._conclude(behind, deadline_s)

    async def find_late_replica(self, deadline_s: float) -> Obligation | None:
        """Wait for one key at a time, so that slow reads of the other keys give a replica no more time.

        Returns the failure of a replica that is behind in the end. That only makes the verdict unknown, since the
        replica may be catching up on keys outside this sample.
        """
        if self._find_missing is None:
            return None
        for key in self._keys:
            # If the wait for another key has taken all the time, the answers for this key are out of date.
            behind = await self._read_while_behind([key], max(deadline_s, self._clients.now_s()))
            if behind is None:
                return None
            for node in behind:
                if node not in self._replicas.find_errors(key):
                    return self._describe_lateness(key, node, is_lagging=bool(self._find_lagging(key)))
        return None

    async def _read_while_behind(self, keys: Sequence[Key], deadline_s: float) -> _Behind | None:
        """Return what is still behind after the deadline, or None if a node's exit has interrupted the reads."""
        clients = self._clients
        began_s = clients.now_s()
        behind = self._find_behind(keys)
        asked_s = began_s
        while behind and asked_s < deadline_s + LAST_TRIES_S:
            if await self._attempt.is_interrupted():
                return None
            await clients.back_off(began_s, limit_s=self._attempt.clock.allowance_s / 2)
            asked_s = clients.now_s()
            await clients.on_all(list(behind), partial(self._read_again, behind))
            behind = self._find_behind(list(dict.fromkeys(key for own in behind.values() for key in own)))
        return behind

    def _find_lagging(self, key: Key) -> dict[Node, Missing]:
        assert self._find_missing is not None
        answers = self._replicas.find_answers(key)
        missing = {node: self._find_missing(key, state) for node, state in answers.items()}
        return {node: update for node, update in missing.items() if update is not None}

    def _find_behind(self, keys: Sequence[Key]) -> _Behind:
        """Return the keys that each required node has to read again, because it lags or differs from the others."""
        behind: dict[Node, list[Key]] = {node: [] for node in self._required}
        disputed = set(self._replicas.list_disputed_keys(keys)) if self._subject.is_eventual else set()
        if disputed and would_pass(self._subject, self._replicas, disputed):
            disputed = set()
        for key in keys:
            lagging = self._find_lagging(key)
            nodes = self._replicas.find_answers(key) if key in disputed and not lagging else lagging
            for node in nodes.keys() & behind.keys():
                behind[node].append(key)
        return {node: own for node, own in behind.items() if own}

    async def _read_again(self, behind: _Behind, node: Node) -> None:
        replicas = self._replicas
        thread = self._clients.find_thread(node)
        extract_content = self._subject.audited.extract_content
        for key in behind[node]:
            before = extract_content(replicas.find_answers(key)[node])
            if not await replicas.read(key, thread):
                self._clients.reconnect(thread)
                return
            if extract_content(replicas.find_answers(key)[node]) != before:
                self._changed_s[node] = self._clients.now_s()

    async def _conclude(self, behind: _Behind, deadline_s: float) -> list[Obligation]:
        outcomes = {node: self._judge(node, behind, deadline_s) for node in self._attempt.present_nodes}
        blamed = [
            node for node, outcome in outcomes.items() if outcome.outcome == FAILED and outcome.if_failed == "invalid"
        ]
        # Some checks look only at the last read of a key, which must come from a node that is at fault, if any.
        for key in self._keys:
            if lagging := self._find_lagging(key):
                up_to_date = [node for node in self._replicas.find_answers(key) if node not in lagging]
                await self._replicas.read_anywhere(key, [node for node in blamed if node in lagging] or up_to_date)
        reading = [outcome for node, outcome in outcomes.items() if node in self._replicas.serving_nodes]
        return sorted(reading, key=lambda outcome: outcome.nodes[0] not in blamed)

    def _judge(self, node: Node, behind: _Behind, deadline_s: float) -> Obligation:
        lagging = [key for key in self._keys if node in self._find_lagging(key)]
        met = Obligation(topic=CATCH_UP, outcome=MET, nodes=(node,))
        if not lagging and node not in behind:
            return met
        key = next((key for key in lagging if self._is_certain(key, node)), (lagging or behind[node])[0])
        if node not in behind or node in self._replicas.find_errors(behind[node][0]):
            problem = f"{node} had not caught up, but did not have to serve"
            return replace(met, outcome=NOT_TRIED, problem=problem, evidence=Evidence(node=node))

        # If replicas only differ, any of them may be the replica that is behind.
        changed_s = self._changed_s.get(node, 0) if lagging else max(self._changed_s.values(), default=0)
        if changed_s >= deadline_s - self._attempt.clock.allowance_s:
            return self._describe_lateness(key, node, is_lagging=bool(lagging))
        failure = self._build_failure(key, node)
        if not lagging:
            return replace(failure, problem=f"the replicas still differ on {name_key(self._subject, key)}")
        return self._describe_missing(failure, key, node)

    def _build_failure(self, key: Key, node: Node) -> Obligation:
        evidence = replace(gather_for_key(self._subject, key, ()), node=node)
        return Obligation(topic=CATCH_UP, outcome=FAILED, nodes=(node,), evidence=evidence)

    def _describe_lateness(self, key: Key, node: Node, is_lagging: bool) -> Obligation:
        activity = f"{node} was still catching up" if is_lagging else "the replicas were still converging"
        problem = f"{activity} at the recovery timeout, for example on {name_key(self._subject, key)}"
        failure = self._build_failure(key, node)
        return replace(failure, if_failed="unknown", problem=problem, advice="raise --recovery-timeout")

    def _is_certain(self, key: Key, node: Node) -> bool:
        """Whichever update is the last, replicas that still disagree have not converged."""
        lagging = self._find_lagging(key)
        return lagging[node].is_certain or len(lagging) < len(self._replicas.find_answers(key))

    def _describe_missing(self, failure: Obligation, key: Key, node: Node) -> Obligation:
        lagging = self._find_lagging(key)
        alike = ", ".join(other for other in self._required if lagging.get(other) == lagging[node])
        lack = f"at {alike}, {name_key(self._subject, key)} still lacks {lagging[node].description}"
        problem = short(f"acknowledged data is missing: {lack}", 300)
        if not self._is_certain(key, node):
            return replace(failure, if_failed="unknown", problem=doubt_order(problem))
        # Without a rule, the failure is left to the check of the history, which has a counterexample.
        return replace(
            failure, problem=problem, rule="" if self._subject.audited.checks_last_read else MISSING_DATA_RULE
        )
