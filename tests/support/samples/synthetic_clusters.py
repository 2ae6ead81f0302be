"""Made-up clusters, for everything in the nemesis that is pure: views and observations, and how to draw them."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

import pytest
from hypothesis import strategies as st

from splitbrain.harness.agent.measurements import CpuQuota, DiskCounts, MemoryUse, QueueCounts, Slowdown
from splitbrain.harness.cluster.base import ClusterObservation
from splitbrain.harness.environments.base import NodeObservation
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.fault import Fault
from splitbrain.harness.nemesis.injection import Injection, Observations
from splitbrain.harness.nemesis.random_schedule import random_request
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nemesis.targets import ClusterView, Trigger
from splitbrain.harness.systems.base import NodeStatus

MS = 1_000_000
FIVE = ("n1", "n2", "n3", "n4", "n5")


def names(count: int) -> tuple[str, ...]:
    return tuple(f"n{number}" for number in range(1, count + 1))


def status(
    leader: str | None, node: str, term: int = 1, last: int = 0, clock_ns: int = 0, time_ns: int = 0
) -> NodeStatus:
    """Return the status of a node whose clock was read within a millisecond."""
    return NodeStatus(leader == node, term, leader, last, clock_ns, time_ns, error_ns=MS)


def calm(nodes: tuple[str, ...] = FIVE, leader: str | None = "n1", **fields: object) -> ClusterObservation:
    """Return a cluster of running nodes that all follow the leader; `fields` hold for each of them."""
    seen = {node: NodeObservation(pid=100 + index, **fields) for index, node in enumerate(nodes)}  # type: ignore[arg-type]
    return ClusterObservation(0, seen, {node: status(leader, node) for node in nodes})


def with_nodes(observed: ClusterObservation, nodes: Mapping[str, NodeObservation]) -> ClusterObservation:
    """Return the observation with these nodes replaced."""
    return ClusterObservation(observed.time_ns, {**observed.nodes, **nodes}, observed.statuses, observed.heard)


def requested(fault: type[Fault], seed: int = 1, **given: str | float) -> Fault:
    """Return a fault with these answers, and the others drawn."""
    kinds = tuple(fault.choices.get("kind", ()))
    return fault.from_request(random_request(RecurringFault(fault, given, kinds=kinds), Random(seed)))


def injection(fault: type[Fault], seed: int = 1, view: ClusterView | None = None, **given: str | float) -> Injection:
    """Return what such a fault resolves to, on five calm nodes if no view is given."""
    return requested(fault, seed, **given).resolve(view or ClusterView(FIVE, calm()), Random(seed))


def observations(
    before: ClusterObservation, now: ClusterObservation, hit: Mapping[str, bool] | None = None
) -> Observations:
    return Observations(before, now, applied=before, hit=hit)


seeds = st.integers(0, 1 << 32)
faults = st.sampled_from(list(FAULTS.values()))


def random_observation(random: Random, nodes: tuple[str, ...] = FIVE) -> ClusterObservation:
    """Return nodes in any state, of which some answer. They need not agree on who leads."""

    def counts(number: int) -> list[int]:
        return [random.choice([0, random.randrange(100)]) for _ in range(number)]

    seen = {
        node: NodeObservation(
            pid=random.choice([None, *range(1, 9)]),
            paused=random.random() < 0.3,
            caught={
                kind: random.randrange(100) for kind in ("partition", "clients", "packets") if random.random() < 0.5
            },
            measured=(
                Slowdown(random.choice([0.0, 0.1, 0.8])),
                MemoryUse(random.choice([0, 1, 500])),
                QueueCounts(random.random() < 0.5, *counts(4)),
                DiskCounts(*counts(5)),
            ),
        )
        for node in nodes
    }
    statuses = {}
    for node in nodes:
        if seen[node].pid is not None and random.random() < 0.7:
            leader = random.choice([None, *nodes])
            times = random.randrange(10**10), random.randrange(10**10), random.randrange(10**7)
            statuses[node] = NodeStatus(leader == node, random.randrange(4), leader, random.randrange(10), *times)
    links = [(source, destination) for source in nodes for destination in nodes]
    heard = frozenset(link for link in links if random.random() < 0.2)
    return ClusterObservation(random.randrange(10**10), seen, statuses, heard)


def random_view(random: Random) -> ClusterView:
    """Return a cluster of one to seven nodes in any state."""
    nodes = names(random.randint(1, 7))
    held = frozenset(node for node in nodes if random.random() < 0.2)
    trigger = Trigger(random.choice(nodes), "vote", 0.5)
    return ClusterView(nodes, random_observation(random, nodes), random.choice([None, *nodes]), held, trigger=trigger)


# Drawn from a seed: drawing hundreds of small values one by one would take hypothesis most of a test's time.
random_observations = seeds.map(lambda seed: random_observation(Random(seed)))
random_views = seeds.map(lambda seed: random_view(Random(seed)))


EFFECTIVE = {
    "partition": NodeObservation(pid=1, caught={"partition": 2}),
    "clients": NodeObservation(pid=1, caught={"clients": 1}),
    "packets": NodeObservation(pid=1, caught={"packets": 3}, measured=(QueueCounts(True, 1, 1, 1, 1),)),
    "clock": NodeObservation(pid=1),
    "kill": NodeObservation(pid=None),
    "pause": NodeObservation(pid=1, paused=True),
    "slow": NodeObservation(pid=1, measured=(Slowdown(0.8), CpuQuota(5, throttled_ms=40))),
    "memory": NodeObservation(pid=1, measured=(MemoryUse(128),)),
    "disk": NodeObservation(pid=1, measured=(DiskCounts(1, 1, 1, 1, 1),)),
}
"""A node at which a fault does everything it should. Faults that are not listed are tested in the simulator only."""

KINDS = [(FAULTS[name], kind) for name in EFFECTIVE for kind in FAULTS[name].choices.get("kind", ("",))]
KINDS.remove((FAULTS["packets"], "replay"))
every_kind = pytest.mark.parametrize(
    ("fault", "kind"), KINDS, ids=lambda value: value if isinstance(value, str) else ""
)


def of_kind(fault, kind, seed=1, **given):
    return injection(fault, seed, **({"kind": kind} if kind else {}), **given)


def named(name):
    """Return the fault and the kind that a name such as `slow:quota` means."""
    name, _, kind = name.partition(":")
    return FAULTS[name], kind


def clocks(off_ns, passed_ns=0):
    """Return the statuses after `passed_ns`, in which every clock went `off_ns` too far."""
    return {node: status("n1", node, clock_ns=passed_ns + off_ns, time_ns=passed_ns) for node in FIVE}
