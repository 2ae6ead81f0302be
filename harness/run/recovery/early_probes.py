"""The probes of early revisions, whose audits have no obligations. They get no new features.

Each kind of operation is probed before the faults to learn where it works, and afterwards to see that it still does.
A probe works on a fresh key that it prepares, so a correct system has no reason to refuse it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count

from msgspec import Struct

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.coverage import describe_last_error
from splitbrain.harness.checks.findings import (
    FailedAudit,
    Findings,
    report_doubt,
    report_problem,
    report_unconfirmed,
    report_unserved,
)
from splitbrain.harness.checks.liveness import DEAF_NODE_RULE
from splitbrain.harness.checks.obligations import ANY_NODE, NEVER_SERVED_ADVICE, ONE_NODE, READS
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.environments.base import Node
from splitbrain.harness.generator import Template
from splitbrain.harness.run.operations.clients import NodeClients
from splitbrain.harness.run.recovery.attempts import Attempt
from splitbrain.harness.run.recovery.clock import ONE_ATTEMPT
from splitbrain.harness.run.recovery.keys import FinalOperations
from splitbrain.harness.run.recovery.subject import Subject
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import Problem
from splitbrain.harness.workloads.auditable import NoSuccess
from splitbrain.harness.workloads.base import HasStreamReads
from splitbrain.harness.workloads.deletion import Deleting
from splitbrain.harness.workloads.pace import find_first_value

_LEARNING_LIMIT_S = 1.0
_MAX_IDLE_PASSES = 5
"""The probes before the faults end after this many passes without news. A node of a shard needs several keys."""

_MIN_TRIES = 4
"""How often a probe is retried even if the time is over. That covers both ways to prepare it, and a new client."""


async def probe_before_faults(subject: Subject) -> None:
    """Let the table of successes learn which kinds of operation each node of the undisturbed cluster serves."""
    with subject.recorder.probing():
        await _Probes(subject, subject.test.client_nodes).learn_kinds()


async def probe_after_faults(subject: Subject, attempt: Attempt) -> Findings:
    """Report a kind of operation that no longer succeeds where it must. Gives up if a node exits."""
    clock = attempt.clock
    on_probed_keys = FinalOperations(subject, attempt.exits, subject.now_ns(), first_index=len(subject.recorder))
    probes = _Probes(subject, attempt.present_nodes)
    with subject.recorder.probing():
        findings = await probes.confirm(attempt)
        findings += _report_nodes_without_clients(subject, has_failed=bool(findings.failures))

        # Like all keys, the keys of probes need their final operations before the history can be valid.
        if findings.failures:
            await on_probed_keys.request_all_keys(ONE_ATTEMPT)
            return findings
        findings += Findings(damaged=frozenset(await probes.find_impaired()))
        findings += report_unserved(await on_probed_keys.request_all_keys(clock.start_timer().deadline_ns))
        if not findings.failures:
            await on_probed_keys.catch_up(clock.timeout_s, attempt.exit_count)
    return findings


def _report_nodes_without_clients(subject: Subject, has_failed: bool) -> Findings:
    """Report the nodes that no probe can reach. If a probe has failed, such a node may be the leader that it needs."""
    unasked = [node for node in subject.test.nodes if node not in subject.test.client_nodes]
    if not unasked:
        return Findings()
    findings = report_unconfirmed(READS, f"no client belongs to {', '.join(unasked)}", "use --concurrency 1n or more")
    may_need_leader = subject.successes.kinds != subject.successes.shared_kinds
    return findings + report_doubt(str(findings.gaps[0]) if has_failed and may_need_leader else None)


class _FreshKey(Struct, frozen=True):
    """A key, with values that it has never had."""

    number: int
    values: Iterator[int]


class _Probe(Struct):
    """An attempt to make one kind of operation succeed, as `workloads.auditable.Probe` describes it."""

    kind: str
    key: int
    thread: int
    values: Iterator[int]
    clients: NodeClients
    choose_thread: Callable[[Template], int]
    began_s: float
    patience_s: float

    async def perform(self, operation: Template) -> Event:
        return await self.clients.perform(self.choose_thread(operation), operation)

    def new_value(self) -> int:
        return next(self.values)

    async def wait(self) -> bool:
        if self.clients.now_s() - self.began_s >= self.patience_s:
            return False
        await self.clients.back_off(self.began_s)
        return True


class _Probes:
    """One series of probes at these `nodes`. Their operations are part of the history, and are checked with it."""

    def __init__(self, subject: Subject, nodes: Sequence[Node]) -> None:
        workload = subject.audited
        self._subject = subject
        self._workload = workload
        self._clients = subject.clients
        self._nodes = nodes
        self._stream_reads = workload.stream_reads if isinstance(workload, HasStreamReads) else ()
        self._delete_kind = workload.delete_kind if isinstance(workload, Deleting) and workload.may_delete else None
        self._keys = subject.keys.generate_unused()
        self._first_index = len(subject.recorder)
        self._reads_since_index = self._first_index
        self._healed_ns = subject.now_ns()

    # -- before the faults

    async def learn_kinds(self) -> None:
        """Probe each kind at every node, since the first fault may come too soon for the workload to do that."""
        self._subject.successes.note_calm()
        deadline_s = self._clients.now_s() + _LEARNING_LIMIT_S
        idle_passes = 0
        for number in count():
            table = self._subject.successes
            kinds = [kind for kind in self._workload.list_kinds() if kind not in table.shared_kinds]
            if not kinds or idle_passes == _MAX_IDLE_PASSES or self._clients.now_s() >= deadline_s:
                return
            known = self._count_known()
            await self._probe_at_once(dict.fromkeys(self._nodes, kinds), prepares_itself=number % 2 == 0)
            idle_passes = idle_passes + 1 if self._count_known() == known else 0

    def _count_known(self) -> int:
        table = self._subject.successes
        return len(table.shared_kinds) + sum(len(table.list_nodes(kind)) for kind in table.kinds)

    # -- after the faults

    async def confirm(self, attempt: Attempt) -> Findings:
        """Report the first kind of operation that no longer succeeds where it must. Gives up if a node exits.

        The attempt's earlier reads count as well, since they needed no preparation.
        """
        self._reads_since_index = attempt.first_index
        since_healed = self._subject.recorder.peek(attempt.first_index)
        self._healed_ns = min((event.time for event in since_healed), default=self._healed_ns)
        kinds = self._workload.list_kinds()
        plan: dict[Node, list[str]] = {node: [] for node in self._nodes}
        for kind in kinds:
            owing = self._list_owing(kind)
            if not self._list_required(kind):
                owing = owing[:1]
            for node in owing:
                plan[node].append(kind)
        await self._probe_at_once(plan, prepares_itself=False)

        findings = Findings()
        for kind in kinds:
            if kind == self._delete_kind:
                await self._seek_first_success(kind)
            if kind not in self._subject.successes.kinds:
                findings += report_unconfirmed(
                    ANY_NODE, f"{kind} has never succeeded, so its recovery is not confirmed", NEVER_SERVED_ADVICE
                )
                continue
            errors = await self._retry(kind, attempt)
            if errors is None:
                break
            findings += self._judge(kind, errors)
            if findings.failures:
                break
        return findings

    async def _seek_first_success(self, kind: str) -> None:
        """Try a kind twice at each node, unless it has succeeded. Deletes are so rare that all may fail by chance."""
        for node in self._nodes:
            for number in range(2):
                if kind in self._subject.successes.kinds:
                    return
                self._clients.prepare_try(node, number)
                with suppress(NoSuccess):
                    await self._probe(kind, node, self._create_key(), prepares_itself=True)

    async def find_impaired(self) -> list[Node]:
        """Return the nodes that are excused from recovering, and at which a kind fails that all others serve."""
        excused = [node for node in self._subject.cluster.ledger.list_excused(RECOVERY) if node in self._nodes]
        shared = [kind for kind in self._workload.list_kinds() if kind in self._subject.successes.shared_kinds]

        def find_lacking() -> dict[Node, list[str]]:
            kinds = {node: [kind for kind in shared if node not in self._list_succeeded(kind)] for node in excused}
            return {node: own for node, own in kinds.items() if own}

        # No verdict depends on these nodes, so they do not get the whole recovery timeout.
        for number in range(_MIN_TRIES):
            for node, kinds in find_lacking().items():
                self._clients.prepare_try(node, number)
                await self._probe_at_once({node: kinds}, prepares_itself=number % 2 == 1)
        return list(find_lacking())

    async def _retry(self, kind: str, attempt: Attempt) -> dict[Node, str] | None:
        """Probe one node at a time, until the recovery timeout. Return their last errors, or None if a node exits."""
        clients = self._clients
        timer = attempt.clock.start_timer()
        errors: dict[Node, str] = {}
        for number in count():
            waited_s = min(timer.elapsed_s, timer.limit_s)
            prepares_itself = number % 2 == 1
            for node in self._list_owing(kind):
                if not self._list_owing(kind):  # one node was enough
                    break
                clients.prepare_try(node, number)
                try:
                    await self._probe(kind, node, self._create_key(), prepares_itself, waited_s)
                except NoSuccess as failure:
                    if self._workload.find_kind(failure.completion) == kind:
                        errors[node] = str(failure)

            is_over = waited_s >= timer.limit_s and number + 1 >= _MIN_TRIES
            if is_over or not self._list_owing(kind):
                break
            if await attempt.is_interrupted():
                return None
            await clients.back_off(timer.began_s)
        return errors

    def _judge(self, kind: str, errors: Mapping[Node, str]) -> Findings:
        """Report the kind if it has failed for good. It is only unconfirmed if its key was never prepared."""
        owing = sorted(self._list_owing(kind), key=self._nodes.index)
        if not owing:
            return Findings()
        failed = [node for node in owing if node in errors]
        if not failed or (failed != owing and not self._list_required(kind)):
            untried = ", ".join(node for node in owing if node not in errors)
            return report_unconfirmed(
                ONE_NODE,
                f"{kind} was not tried at {untried}, since no key could be prepared for it",
                "look for the cause in the logs",
                may_be_damage=True,
            )

        # Followers may only say that they do not lead, so quote the node that served last.
        witness = next(node for node in self._list_owing(kind) if node in errors)
        last_error = describe_last_error(short(errors[witness]), self._subject.test.operation_timeout_s)
        message = f"{kind} no longer succeeds at {', '.join(failed)}; {last_error}"
        served_ns = self._subject.cluster.served_ns
        is_deaf = all(served_ns.get(node, -1) < self._healed_ns for node in failed)
        if is_deaf:  # baselines know this failure from the roll call
            message = f"the clients of {', '.join(failed)} succeeded before the faults, but no longer do; {last_error}"
            return report_problem(Problem(message, DEAF_NODE_RULE))
        if self._list_succeeded(kind):
            return Findings(failures=(FailedAudit(message, f"{kind} no longer succeeds at a node"),))
        if not self._has_any_update():
            message = f"it accepts no updates: {message}"
        return Findings(failures=(FailedAudit(message, f"{kind} no longer succeeds"),))

    def _has_any_update(self) -> bool:
        workload = self._workload
        return any(self._list_succeeded(kind) for kind in workload.list_kinds() if kind not in workload.reads)

    def _list_succeeded(self, kind: str) -> list[Node]:
        since_index = self._reads_since_index if self._is_plain_read(kind) else self._first_index
        return self._subject.successes.list_nodes(kind, since_index)

    def _is_plain_read(self, kind: str) -> bool:
        """Return whether the kind reads any key without preparation. A stream has to deliver something new."""
        return kind == self._workload.read_kind and kind not in self._stream_reads

    def _list_required(self, kind: str) -> list[Node]:
        """Return the nodes at each of which the kind must succeed. There are none if any one node suffices."""
        if kind not in self._subject.successes.shared_kinds:
            return []
        return [node for node in self._subject.cluster.list_required() if node in self._nodes]

    def _list_owing(self, kind: str) -> list[Node]:
        """Return the nodes at which the kind still has to be probed, beginning with the likeliest to succeed."""
        succeeded = self._list_succeeded(kind)
        if required := self._list_required(kind):
            return [node for node in required if node not in succeeded]
        return [] if succeeded else self._rank_nodes(kind)

    def _rank_nodes(self, kind: str) -> list[Node]:
        """Return the nodes by how recently the kind has succeeded there."""
        ranked = dict.fromkeys([*self._subject.successes.list_nodes(kind), *self._nodes])
        return [node for node in ranked if node in self._nodes]

    # -- single probes

    async def _probe_at_once(self, plan: Mapping[Node, Sequence[str]], prepares_itself: bool) -> None:
        """Probe these kinds once, at all nodes concurrently. That is fast, but a failure may be due to contention."""
        first_index = len(self._subject.recorder)
        deadline_s = self._clients.now_s() + self._subject.test.operation_timeout_s
        read_key = self._create_key()  # if all nodes read one key, the table learns that they are no shards

        async def probe_node(node: Node) -> None:
            key = self._create_key()
            for kind in reversed(plan[node]):  # the preparation of a later kind may do for an earlier one
                is_read = kind == self._workload.read_kind
                is_done = node in self._subject.successes.list_nodes(kind, first_index)
                if is_read and self._delete_kind in plan[node]:
                    is_done = False  # that probe has read only its own key
                if is_done or self._clients.now_s() >= deadline_s:
                    continue
                try:
                    await self._probe(kind, node, read_key if is_read else key, prepares_itself)
                except NoSuccess:
                    key = self._create_key()

        await self._clients.on_all(list(plan), probe_node)

    async def _probe(self, kind: str, node: Node, key: _FreshKey, prepares_itself: bool, waited_s: float = 0) -> None:
        """Probe the kind at the node. Raises `NoSuccess`.

        The key of a shard can be prepared only by the node itself, and that of a follower only by the leader. The
        longer the retries have `waited_s`, the longer this one waits for a delivery.
        """
        clients = self._clients
        test = self._subject.test
        if kind == self._delete_kind and self._subject.is_eventual:
            prepares_itself = True  # a node need delete only what it has seen

        def choose_thread(operation: Template) -> int:
            own_kind = self._workload.find_kind(operation)
            stays_here = prepares_itself or own_kind == kind or own_kind in self._subject.successes.shared_kinds
            return clients.find_thread(node if stays_here else self._rank_nodes(own_kind)[0])

        patience_s = max(test.operation_timeout_s, waited_s)
        thread = clients.find_thread(node)
        probe = _Probe(kind, key.number, thread, key.values, clients, choose_thread, clients.now_s(), patience_s)
        await self._workload.run_probe(probe)

    def _create_key(self) -> _FreshKey:
        number = next(self._keys)
        return _FreshKey(number, count(find_first_value(number) + 1))
