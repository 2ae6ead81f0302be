"""List the duties of a healed cluster, from its topology. Nothing here has a clock or does I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from itertools import chain, cycle
from random import Random

from msgspec import Struct, field
from msgspec.structs import replace

from splitbrain.checkers.history import Key
from splitbrain.harness.checks.obligations import (
    ANY_NODE,
    EVERY_KEY,
    OLD_KEY,
    ONE_NODE,
    SEVERAL_KEYS,
    SIZE,
    STEADY,
)
from splitbrain.harness.checks.successes import SuccessTable
from splitbrain.harness.checks.topology import ALL, FIXED, GROUPS, ONE, SOME, Topology
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.recovery.duties import Action, Answers, Duty, list_servers
from splitbrain.harness.workloads.auditable import Auditable, LargeUpdate

_BATCH_KEYS = 250
_SPREAD_KEYS = 50


def split_into_batches(keys: Sequence[Key]) -> list[list[Key]]:
    """Return the keys, which are given from old to new, in the batches in which they are looked at."""
    # Faults harm the newest keys, and compaction the oldest. So a lack of time leaves out those in between.
    from_both_ends = chain.from_iterable(zip(reversed(keys), keys, strict=True))
    # The first batch has keys of every age, since any of them may show that a lagging replica makes progress.
    spread = keys[:: len(keys) // _SPREAD_KEYS] if len(keys) > _BATCH_KEYS else ()
    ordered = list(dict.fromkeys([*spread, *from_both_ends]))
    return [ordered[first : first + _BATCH_KEYS] for first in range(0, len(ordered), _BATCH_KEYS)]


class Planner(Struct, frozen=True, kw_only=True):
    """A source of duties. Duties with the same key must be met in the order in which they are listed."""

    workload: Auditable
    topology: Topology
    successes: SuccessTable
    nodes: tuple[Node, ...]
    """The nodes that can be asked."""
    readers: tuple[Node, ...]
    """The nodes whose copies are looked at."""
    bound: Collection[Node]
    """The nodes that can owe anything."""
    must_agree: bool
    random: Random
    turns: Counter[tuple[str, Node]] = field(default_factory=Counter)
    """How often each node has been drawn for each kind."""

    @property
    def update_kinds(self) -> list[str]:
        """The kinds of update that have worked. The first stores data."""
        return [kind for kind in self.workload.list_update_kinds() if kind in self.successes.kinds]

    @property
    def places_keys(self) -> bool:
        """Whether a key has several readers, but not all nodes."""
        row = self.topology.rows.get(self.workload.look_kind)
        return row is not None and row.serves in GROUPS

    def list_owing(self, kind: str, key: Key, is_new: bool = False) -> list[Node]:
        """Return the nodes that must serve the kind on this very key. A key `is_new` if it is created again."""
        row = self.topology.rows.get(kind)
        servers: Collection[Node] = ()
        if row is not None and row.serves == ALL:
            servers = self.nodes
        elif row is not None and row.serves == FIXED:
            servers = () if is_new else self.successes.calm_servers.get(key, {}).get(kind, ())
        return [node for node in self.nodes if node in servers and node in self.bound]

    def _draw(self, kind: str, owing: Sequence[Node]) -> list[Node]:
        """Return one of the nodes that owe an update, such that each gets its share."""
        if not owing:
            return []
        node = min(self.random.sample(owing, len(owing)), key=lambda node: self.turns[kind, node])
        self.turns[kind, node] += 1
        return [node]

    # -- single duties

    def look(self, key: Key, follows_update: bool = False, is_new: bool = False) -> Duty:
        """Look at the key through every node or, if a look changes the key, through one."""
        kind = self.workload.look_kind
        owing = self.list_owing(kind, key, is_new)
        duty = Duty(EVERY_KEY, Action.LOOK, kind, (key,), self.readers, owing, follows_update=follows_update)
        if self.workload.read_kind is None:
            return replace(duty, owing=self._draw(kind, owing))
        return replace(duty, asks_all=True, must_agree=self.must_agree)

    def update(self, topic: str, key: Key, kind: str = "", is_new: bool = False) -> Duty:
        kind = kind or self.update_kinds[0]
        owing = self.list_owing(kind, key, is_new)
        return Duty(topic, Action.UPDATE, kind, (key,), self.nodes, self._draw(kind, owing))

    # -- the lists

    def list_old_keys(self, keys: Sequence[Key], sizes: Sequence[LargeUpdate] = ()) -> list[Duty]:
        """Look at each key, and then update it. The kinds take turns, and every other deleted key is created again.

        A large update is repeated on its own key, since a limit may depend on the key.
        """
        duties: list[Duty] = []
        updated: set[Key] = set()
        for size, key in sizes:
            duties += self.look(key, follows_update=key in updated), replace(self.update(SIZE, key), size=size)
            updated.add(key)
        is_recreated = cycle([True, False])
        for key, kind in zip(keys, cycle(self.update_kinds)):
            duties += self.look(key, follows_update=key in updated), self.update(OLD_KEY, key, kind)
            if kind == self.workload.key_delete_kind and next(is_recreated):
                duties += self.look(key, follows_update=True, is_new=True), self.update(OLD_KEY, key, is_new=True)
        return sorted(duties, key=lambda duty: duty.keys[0] in updated)  # one key may have many sizes

    def list_readers(self, keys: Sequence[Key], so_far: Answers) -> list[Duty]:
        """Let each node that shares the reads serve one of the keys."""
        return self.list_presence([self.workload.look_kind], keys, so_far, has_old=True)

    def list_replicas(self, new_keys: Sequence[Key]) -> list[Duty]:
        """Let the keys of the calm keep their number of readers. New keys need it too, if it was the same for all."""
        if not self.places_keys:
            return []
        kind = self.workload.look_kind
        row = self.topology.rows[kind]
        counts = {len(servers[kind]) for servers in self.successes.calm_servers.values() if kind in servers}
        count = min(counts, default=0) - len(set(row.nodes).difference(self._list_sharing(kind)))
        if count < 2:
            return []
        keys = [*new_keys] if len(counts) == 1 else []
        if row.serves == SOME:  # a fixed group owes the keys of the calm anyway
            keys += self.successes.calm_servers
        return [Duty(ONE_NODE, Action.PEEK, kind, (key,), self.nodes, min_servers=count) for key in keys]

    def list_groups(self) -> list[Duty]:
        """Repeat the requests with several keys. They share the key None, so that they do not conflict."""
        duties = []
        for group, servers in self.successes.group_servers.items():
            key = group.keys[0] if self.workload.has_independent_keys else None
            owing = self._draw(group.kind, [node for node in self.list_owing(group.kind, key) if node in servers])
            duties.append(Duty(SEVERAL_KEYS, Action.UPDATE, group.kind, (None,), self.nodes, owing, group=group))
        return duties

    def list_presence(self, kinds: Sequence[str], keys: Sequence[Key], so_far: Answers, has_old: bool) -> list[Duty]:
        """Let each kind succeed on one of the keys: at each node that shares it, or else at any node.

        Unless the choice `has_old` keys, a node is asked only if it owes new keys too.
        """
        if not keys:
            return []
        served = {(duty.kind, node) for duty, answers in so_far.items() for node in list_servers(answers)}
        duties = []
        for kind in kinds:
            action = self._choose_action(kind)
            nodes = self._list_sharing(kind) if has_old else self.list_owing(kind, None, is_new=True)
            for node in [node for node in nodes if (kind, node) not in served]:
                choices = self._order_for(node, kind, keys)
                duties.append(Duty(ONE_NODE, action, kind, choices, (node,), (node,)))
            if not nodes and all((kind, node) not in served for node in self.nodes):
                duties.append(Duty(ANY_NODE, action, kind, (*keys,), self.nodes))
        return duties

    def _choose_action(self, kind: str) -> Action:
        return Action.UPDATE if kind in self.workload.list_update_kinds() else Action.PEEK

    def _list_sharing(self, kind: str) -> list[Node]:
        row = self.topology.rows.get(kind)
        if row is None or row.serves == ONE:
            return []
        return [node for node in self.nodes if node in row.nodes and node in self.bound]

    def _order_for(self, node: Node, kind: str, keys: Sequence[Key]) -> tuple[Key, ...]:
        """Return the keys, beginning with the ones that the node is known to have served."""
        calm = self.successes.calm_servers
        return tuple(sorted(keys, key=lambda key: node not in calm.get(key, {}).get(kind, ())))

    def list_beat(self, key: Key) -> list[Duty]:
        """Return an update and a look, which show that the cluster is up. The nodes that owe them take turns."""
        kind = self.workload.look_kind
        look = Duty(STEADY, Action.PEEK, kind, (key,), self.readers, self._draw(kind, self.list_owing(kind, key)))
        return [self.update(STEADY, key), look] if self.update_kinds else [look]

    def list_member_beats(self, keys: Sequence[Key], so_far: Answers) -> list[Duty]:
        """Return an update and a look for the members of a group, which take turns. Any of the keys will do."""
        duties = []
        for kind in dict.fromkeys([*self.update_kinds[:1], self.workload.look_kind]):
            row = self.topology.rows.get(kind)
            members = self._list_sharing(kind) if row is not None and row.serves in GROUPS else []
            for node in self._draw(kind, members):
                choices = _order_by_last_success(keys, kind, node, so_far)
                duties.append(Duty(STEADY, self._choose_action(kind), kind, choices, (node,), (node,)))
        return duties


def _order_by_last_success(keys: Sequence[Key], kind: str, node: Node, so_far: Answers) -> tuple[Key, ...]:
    """Begin with the key that the node has served last. A slow refusal of another key would look like an outage."""
    answers = (answer for duty, own in so_far.items() if duty.kind == kind for answer in own)
    served_s = {answer.key: answer.asked_s for answer in answers if answer.node == node and answer.error is None}
    return tuple(sorted(keys, key=lambda key: -served_s.get(key, 0)))
