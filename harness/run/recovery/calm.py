"""The *calm*: before the first fault, find out what the fresh cluster serves, and where.

A few keys are stored. Every node is then asked for each kind of operation on them, for requests with several keys, and
for the largest value. An audit repeats what has succeeded, at the nodes that the topology names (`checks.topology`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence, Set
from itertools import cycle
from typing import cast

from msgspec.structs import replace

from splitbrain.checkers.history import Key
from splitbrain.harness.checks.obligations import EVERY_KEY, NEW_KEY, OLD_KEY, ONE_NODE, SEVERAL_KEYS, SIZE
from splitbrain.harness.checks.topology import ALL, ONE, Row, Serving, Topology, learn_row, list_members
from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run.recovery.asking import ONE_TRY, Asker, Patience
from splitbrain.harness.run.recovery.duties import NOT_ASKED, Action, Answers, Duty, list_pending, list_servers
from splitbrain.harness.run.recovery.subject import Subject
from splitbrain.harness.safety.escape import short

_QUIET_S = 0.5
"""At first, refused requests are repeated until nothing has succeeded for this long."""
_LATE_S = 10.0
"""How long a node that serves nothing is asked again. It may be late, or behind a circuit breaker that is open."""
_TURN_PAUSE_SHARES = (0, 0.3, 1.2)
"""The pauses between turns, as shares of the quiet time. A rate limit or a conflict may refuse quick turns."""


async def learn_topology(subject: Subject) -> Topology:
    """Return the topology, and note it among the successes. Raises `EnvironmentFailure` if `serves` is not met."""
    with subject.avoid_overload(), subject.recorder.probing():
        calm = _Calm(subject)
        await calm.store_keys()
        answers = await calm.survey()
        if await calm.was_too_hasty(answers):
            answers = await calm.survey()
        topology = await calm.conclude(answers)
        while await calm.finds_late_node(topology):
            answers = await calm.survey()
            topology = await calm.conclude(answers)
        answers = await calm.replace_deleted_keys(answers, topology)

    calm_servers: dict[Key, dict[str, Set[Node]]] = {}
    group_servers = {}
    for duty, own in answers.items():
        servers = list_servers(own)
        if duty.group is not None and servers:
            group_servers[duty.group] = servers
        elif duty.topic == EVERY_KEY:
            calm_servers.setdefault(duty.keys[0], {})[duty.kind] = servers
    subject.successes.note_calm(topology, calm_servers, group_servers)
    return topology


def read_declared(subject: Subject) -> dict[str, Serving]:
    """Return what the adapter declares for the workload's kinds of operation."""
    serves = subject.cluster.system.serves
    table = dict.fromkeys(subject.audited.list_kinds(), serves) if isinstance(serves, str) else serves or {}
    return {kind: cast("Serving", table[kind]) for kind in subject.audited.list_kinds() if kind in table}


def find_topology(subject: Subject) -> Topology:
    """Return the topology. If the test has had no calm, only the rows that need none are known."""
    if subject.successes.topology is not None:
        return subject.successes.topology
    nodes = tuple(subject.test.client_nodes)
    declared = read_declared(subject).items()
    return Topology({kind: Row(serves, nodes, is_declared=True) for kind, serves in declared if serves in (ALL, ONE)})


class _Calm:
    def __init__(self, subject: Subject) -> None:
        self._subject = subject
        self._workload = subject.audited
        self._nodes = tuple(subject.test.client_nodes)
        self._keys: list[Key] = []
        self._asker = self._create_asker()
        self._quiet_s = _QUIET_S
        now_s = subject.clients.now_s()
        self._stored_s = now_s
        self._late_until_s = now_s + _LATE_S
        self._startup_until_s = now_s + subject.test.timeouts.startup_timeout

    def _create_asker(self) -> Asker:
        return Asker(self._subject, self._nodes, spares_hanging_nodes=True)

    async def _ask(self, duties: Sequence[Duty], until_s: float = 0) -> Answers:
        asker = self._asker

        def find_limit_s(duty: Duty, first_try_s: float) -> float:
            return max(until_s, asker.progress_s + self._quiet_s)

        # Followers refuse for good, so the pauses double.
        await asker.ask(duties, Patience(find_limit_s, last_tries_s=0, pause_share=1))
        return {duty: asker.answers[duty] for duty in duties}

    async def store_keys(self) -> None:
        """Store data under new keys. A cluster may look healthy before it accepts updates."""
        kind = self._workload.list_update_kinds()[0]
        duties = [Duty(NEW_KEY, Action.UPDATE, kind, (key,), self._nodes) for key in self._subject.create_keys()]
        is_declared = bool(read_declared(self._subject))
        first = await self._ask(duties[:1], self._startup_until_s if is_declared else self._late_until_s)
        answers = {**first, **await self._ask(duties[1:])}
        self._keys = [duty.keys[0] for duty, own in answers.items() if list_servers(own)]
        self._stored_s = self._asker.progress_s
        if is_declared and duties and not self._keys:
            raise self._describe_unmet(duties[0], answers)
        # Nodes that did not answer before the cluster had formed do not hang.
        self._asker = self._create_asker()

    async def survey(self) -> Answers:
        """Ask every node for each kind of request. Raises `EnvironmentFailure` if a declared row is not met."""
        workload = self._workload
        nodes = self._nodes
        duties = self._list_kinds()
        declared = read_declared(self._subject)
        if not duties:
            return {}
        required = await self._require([duty for duty in duties if duty.kind in declared], declared)
        duties = [duty for duty in duties if declared.get(duty.kind) != ALL]
        for group in workload.list_groups(self._keys):
            duties.append(Duty(SEVERAL_KEYS, Action.UPDATE, group.kind, (None,), nodes, nodes, group=group))
        # An audit repeats the sizes that the history shows, and a short run may have no large value. The turns may
        # delete the first keys.
        if workload.max_size is not None:
            kind = workload.list_update_kinds()[0]
            duties.append(Duty(SIZE, Action.UPDATE, kind, (self._keys[-1],), nodes, size=workload.max_size))
        return {**required, **await self._ask(duties)}

    def _list_kinds(self) -> list[Duty]:
        """Look at each key and store data in it, at every node. The other kinds share the keys among them."""
        workload = self._workload
        nodes = self._nodes
        first, *others = updates = workload.list_update_kinds()
        looks = [] if workload.look_kind in updates else [workload.look_kind]
        keys = self._keys
        pairs = [(kind, key) for kind in (*looks, first) for key in keys]
        if keys and others:
            count = max(len(keys), len(others))
            pairs += [pair for _, pair in zip(range(count), zip(cycle(others), cycle(keys)), strict=False)]
        return [
            Duty(EVERY_KEY, Action.PEEK if kind in looks else Action.UPDATE, kind, (key,), nodes, nodes)
            for kind, key in pairs
        ]

    async def _require(self, duties: Sequence[Duty], declared: Mapping[str, Serving]) -> Answers:
        """Wait until the cluster does what is declared."""
        required = [replace(duty, owing=duty.owing if declared[duty.kind] == ALL else ()) for duty in duties]
        asker = Asker(self._subject, self._nodes)
        await asker.ask(required, Patience(lambda duty, first_s: self._startup_until_s, _QUIET_S))
        for duty in required:
            if list_pending(duty, asker.answers[duty]):
                raise self._describe_unmet(duty, asker.answers)
        return asker.answers

    def _describe_unmet(self, duty: Duty, answers: Answers) -> EnvironmentFailure:
        pending = list_pending(duty, answers[duty])
        errors = [each.error for each in answers[duty] if each.node in pending and each.error not in (None, NOT_ASKED)]
        limit_s = self._subject.test.timeouts.startup_timeout
        problem = f"{', '.join(pending)} did not serve {duty.kind} within {limit_s:g} s of a start without faults"
        advice = "correct `serves`, or raise `startup_timeout_s`"
        return EnvironmentFailure(f"the cluster does not meet `serves`: {problem} ({short(str(errors[-1]))}); {advice}")

    async def was_too_hasty(self, survey: Answers) -> bool:
        """Return whether the keys, which have refused every update in the survey, accept one after all.

        A key may need a rest between its updates. So from now on, each request gets as long as this one has needed.
        """
        kind = self._workload.list_update_kinds()[0]
        updates = [own for duty, own in survey.items() if duty.topic == EVERY_KEY and duty.kind == kind]
        if not updates or any(map(list_servers, updates)):
            return False
        duty = Duty(OLD_KEY, Action.UPDATE, kind, (self._keys[-1],), self._nodes)
        self._asker = self._create_asker()
        answers = await self._ask([duty], self._late_until_s)
        if not list_servers(answers[duty]):
            return False
        self._quiet_s += self._asker.progress_s - self._stored_s
        return True

    async def conclude(self, answers: Answers) -> Topology:
        declared = read_declared(self._subject)
        by_kind = defaultdict[str, dict[Duty, Set[Node]]](dict)
        for duty, own in answers.items():
            if duty.topic == EVERY_KEY and (servers := list_servers(own)):
                by_kind[duty.kind][duty] = servers
        rows = {duty.kind: Row(ONE, ()) for duty in answers if duty.topic == EVERY_KEY}
        for kind, by_duty in by_kind.items():
            groups = list(by_duty.values())
            if kind in declared:
                members = self._nodes if declared[kind] == ALL else list_members(groups, self._nodes)
                rows[kind] = Row(declared[kind], members, is_declared=True)
                continue
            widest = max(by_duty, key=lambda duty: len(by_duty[duty]))
            rows[kind] = learn_row(groups, self._nodes, await self._take_turns(widest, by_duty[widest]))
        serving = set[Node]().union(*map(list_servers, answers.values()), *(row.nodes for row in rows.values()))
        return Topology(rows, idle=tuple(node for node in self._nodes if node not in serving))

    async def _take_turns(self, duty: Duty, servers: Collection[Node]) -> bool:
        """Return whether the servers can take two turns each on the duty's key, without a refusal."""
        nodes = [node for node in self._nodes if node in servers]
        if len(nodes) < 2:
            return False
        for share in _TURN_PAUSE_SHARES:
            for node in 2 * nodes:
                await self._subject.cluster.environment.sleep(share * self._quiet_s)
                turn = replace(duty, nodes=(node,), owing=())
                await self._asker.ask([turn], ONE_TRY)
                if not list_servers(self._asker.answers[turn]):
                    break
            else:
                return True
        return False

    async def replace_deleted_keys(self, survey: Answers, topology: Topology) -> Answers:
        """Return the answers with new keys in place of the deleted ones, which no node can owe.

        To store the same keys again would hide their loss if any update may win.
        """
        workload = self._workload
        deleted = {duty.keys[0] for duty in survey if duty.kind == workload.key_delete_kind}
        if not deleted:
            return survey

        def plan(action: Action, kind: str, key: Key) -> Duty:
            row = topology.rows[kind]
            return Duty(EVERY_KEY, action, kind, (key,), self._nodes, () if row.serves == ONE else row.nodes)

        kind = workload.list_update_kinds()[0]
        updates = await self._ask([plan(Action.UPDATE, kind, key) for key in self._subject.create_keys()])
        stored = {duty: own for duty, own in updates.items() if list_servers(own)}
        looks = await self._ask([plan(Action.PEEK, workload.look_kind, duty.keys[0]) for duty in stored])
        return {duty: own for duty, own in survey.items() if duty.keys[0] not in deleted} | stored | dict(looks)

    async def finds_late_node(self, topology: Topology) -> bool:
        """Ask the idle nodes again for a while, unless the adapter explains them. Return whether one now serves."""
        rows = topology.rows.values()
        has_followers = self._subject.cluster.system.has_leader and all(row.serves == ONE for row in rows)
        if not self._keys or not topology.idle or has_followers or all(row.is_declared for row in rows):
            return False
        if self._subject.clients.now_s() >= self._late_until_s:
            return False
        look = self._list_kinds()[0]
        self._asker = self._create_asker()
        duty = replace(look, topic=ONE_NODE, keys=(*self._keys,), nodes=topology.idle, owing=())
        answers = await self._ask([duty], self._late_until_s)
        self._asker = self._create_asker()
        return bool(list_servers(answers[duty]))
