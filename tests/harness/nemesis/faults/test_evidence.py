"""Every fault: what proves it, and what remains of it."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from splitbrain.harness.agent.measurements import ClockShift, CpuQuota, DiskCounts, MemoryUse, QueueCounts, Slowdown
from splitbrain.harness.cluster.base import ClusterObservation
from splitbrain.harness.environments.base import NodeObservation
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.faults.partition import Partition
from splitbrain.harness.nemesis.history import is_proved, unproved_nodes
from splitbrain.harness.nemesis.injection import Observations
from splitbrain.harness.nemesis.targets import ClusterView, NoTargetError
from support.samples.synthetic_clusters import (
    EFFECTIVE,
    FIVE,
    MS,
    calm,
    clocks,
    every_kind,
    faults,
    injection,
    named,
    observations,
    of_kind,
    random_observations,
    requested,
    seeds,
    status,
    with_nodes,
)


def fully_effective(fault, injected) -> Observations:
    """Return what is observed when the fault does everything it should."""
    before, nodes = calm(), injected.nodes
    now = with_nodes(before, dict.fromkeys(nodes, EFFECTIVE[fault.name]))
    hit = None
    if fault.name == "clock":
        now = ClusterObservation(0, now.nodes, clocks(off_ns=1000 * MS, passed_ns=1000 * MS))
    if fault.name == "partition":
        before = replace(before, heard=injected.cut_links)
    if fault.name == "kill":
        hit = dict.fromkeys(nodes, True)
    return observations(before, now, hit)


# -- evidence


@every_kind
@pytest.mark.parametrize("target", ["one", "minority", "all"])
def test_a_fully_effective_fault_has_evidence_at_each_of_its_nodes(fault, kind, target):
    injected = of_kind(fault, kind, **({} if fault.name == "partition" else {"target": target}))
    evidence = injected.evidence(fully_effective(fault, injected))
    assert is_proved(evidence)
    (first, *_) = evidence.values()
    assert isinstance(first, Mapping)
    assert set(first) == set(injected.nodes)
    assert msgspec.json.decode(msgspec.json.encode(evidence))


@given(faults, random_observations, seeds)
def test_nothing_that_was_so_before_the_fault_is_evidence(fault, now, seed):
    view = ClusterView(FIVE, now)
    try:
        injected = requested(fault, seed).resolve(view, Random(seed))
    except NoTargetError:
        return
    # These are not counters: they are observed only where nothing but the fault can have caused them.
    quiet = {
        node: replace(seen, measured=tuple(one for one in seen.measured if not isinstance(one, Slowdown | MemoryUse)))
        for node, seen in now.nodes.items()
    }
    now = with_nodes(now, quiet)
    assert injected.evidence(observations(now, now, dict.fromkeys(injected.nodes, False))) is None
    assert injected.evidence(observations(now, now)) is None


@given(
    st.sampled_from([FAULTS[name] for name in ("clients", "packets", "disk")]),
    random_observations,
    random_observations,
    seeds,
)
def test_a_counter_that_did_not_rise_is_no_evidence(fault, before, now, seed):
    injected = injection(fault, seed)

    def lower(node):
        """Return what is seen of the node now, with every counter at most as high as before."""
        was, then = before.nodes[node], now.nodes[node]
        caught = {kind: min(count, was.caught.get(kind, 0)) for kind, count in then.caught.items()}
        measured = (
            least(was.get(QueueCounts), then.get(QueueCounts), "delayed", "dropped", "duplicated", "reordered"),
            least(was.get(DiskCounts), then.get(DiskCounts), "delayed", "failed", "refused", "held", "misread"),
        )
        return replace(then, caught=caught, measured=measured)

    def least(was, then, *counters):
        return then._replace(**{name: min(getattr(was, name), getattr(then, name)) for name in counters})

    fallen = {node: lower(node) for node in FIVE}
    assert injected.evidence(observations(before, with_nodes(now, fallen))) is None


@every_kind
def test_what_happens_to_other_nodes_is_no_evidence(fault, kind):
    if fault.name == "partition":  # it hits every node, so take one that does not
        injected, others = (
            Partition.from_grudge({"n1": frozenset(["n2"])}),
            Partition.from_grudge({n: frozenset(["n1"]) for n in FIVE[1:]}),
        )
    else:
        injected = of_kind(fault, kind, target="minority")
        others = replace(injected, nodes=tuple(node for node in FIVE if node not in injected.nodes))
    seen = fully_effective(fault, others)
    untouched = {node: calm().nodes[node] for node in injected.nodes}
    now = with_nodes(seen.now, untouched)
    if fault.name == "clock":
        right = {node: status("n1", node, clock_ns=1000 * MS, time_ns=1000 * MS) for node in untouched}
        now = ClusterObservation(0, now.nodes, {**now.statuses, **right})
    assert injected.evidence(observations(seen.before, now, dict.fromkeys(injected.nodes, False))) is None


def test_a_partition_is_not_proved_while_anything_gets_through_or_where_nothing_was_dropped():
    partition = FAULTS["partition"]
    cut = injection(partition, shape="leader")
    seen = fully_effective(partition, cut)
    assert cut.evidence(seen)["probes"] == {"heard_before": 8, "heard": 0, "dropped": {}}
    through = replace(seen.now, heard=frozenset([("n1", "n2")]))
    assert cut.evidence(replace(seen, now=through)) is None
    for node in cut.nodes:
        idle = with_nodes(seen.now, {node: NodeObservation(pid=1, caught={"partition": 0})})
        assert cut.evidence(replace(seen, now=idle)) is None, f"the filter of {node} caught nothing"


def test_a_partition_is_proved_by_packets_of_the_system_not_by_probes_alone():
    cut = injection(FAULTS["partition"], shape="leader")
    probed = with_nodes(calm(), {node: NodeObservation(pid=1, caught={"partition": 0}, probes=2) for node in cut.nodes})
    assert cut.evidence(observations(calm(), probed)) is None, "nobody felt it"
    felt = with_nodes(probed, {"n2": NodeObservation(pid=1, caught={"partition": 1}, probes=2)})
    assert cut.evidence(observations(calm(), felt))["packets_dropped"] == {"n2": 1}


def test_a_kill_is_not_proved_if_the_node_was_dead_already_or_came_back():
    kill = FAULTS["kill"]
    killed = injection(kill, target="minority")
    seen = fully_effective(kill, killed)
    (node, other) = killed.nodes
    assert killed.evidence(replace(seen, hit={node: True, other: False})) is None, "it had died by itself"
    assert killed.evidence(replace(seen, hit=None)) is None, "it is not known what was killed"
    alive = with_nodes(seen.now, {node: NodeObservation(pid=999)})
    assert killed.evidence(replace(seen, now=alive)) is None


def test_a_quota_is_not_proved_while_one_of_its_nodes_was_not_throttled():
    throttled = of_kind(FAULTS["slow"], "quota", target="minority")
    (node, other) = throttled.nodes
    before = with_nodes(calm(), {other: NodeObservation(pid=1, measured=(CpuQuota(5, 70),))})
    one = with_nodes(before, {node: NodeObservation(pid=1, measured=(CpuQuota(5, 30),))})
    assert throttled.evidence(observations(before, one)) is None
    both = with_nodes(one, {other: NodeObservation(pid=1, measured=(CpuQuota(5, 80),))})
    assert throttled.evidence(observations(before, both)) == {"throttled_ms": {node: 30, other: 10}}


def test_a_full_disk_is_proved_by_a_refused_write_or_after_a_while():
    full_disk = of_kind(FAULTS["disk"], "full", target="one")
    (node,) = full_disk.nodes

    def evidence(free_bytes, refused, passed_ms=0):
        seen = NodeObservation(pid=1, measured=(DiskCounts(refused=refused, free_bytes=free_bytes),))
        now = replace(with_nodes(calm(), {node: seen}), time_ns=calm().time_ns + passed_ms * MS)
        return full_disk.evidence(observations(calm(), now))

    assert evidence(0, 1) == {"free_bytes": {node: 0}, "refused": {node: 1}}
    assert evidence(0, 0) is None
    assert evidence(0, 0, passed_ms=900) == {"free_bytes": {node: 0}, "refused": {}}
    assert evidence(4096, 1, passed_ms=900) is None
    full = with_nodes(calm(), {node: NodeObservation(pid=1, measured=(DiskCounts(free_bytes=0),))})
    assert full_disk.remains(observations(calm(), full)) == f"the disk of {node} is still full"


def test_packets_that_a_queue_delayed_do_not_count_as_dropped():
    """A filter counts what it hands to the queue as well; what the queue drops, the queue counts."""
    shaped = of_kind(FAULTS["packets"], "loss", target="one", loss=0.2, delay=50.0)
    (node,) = shaped.nodes
    held = with_nodes(
        calm(), {node: NodeObservation(pid=1, caught={"packets": 90}, measured=(QueueCounts(True, delayed=90),))}
    )
    assert unproved_nodes(shaped.evidence(observations(calm(), held))) == (node,)
    lost = with_nodes(
        calm(), {node: NodeObservation(pid=1, caught={"packets": 90}, measured=(QueueCounts(True, 80, 10),))}
    )
    assert shaped.evidence(observations(calm(), lost)) == {
        "packets_delayed": {node: 80},
        "packets_dropped": {node: 10},
    }


def test_clients_are_cut_off_where_there_are_any():
    """Nodes without clients have nothing to drop, but all of them need the filter."""
    injected = injection(FAULTS["clients"], target="all")
    quiet = with_nodes(calm(), dict.fromkeys(FIVE, NodeObservation(pid=1, caught={"clients": 0})))
    felt = with_nodes(quiet, {"n2": NodeObservation(pid=1, caught={"clients": 3})})
    assert injected.evidence(observations(calm(), quiet)) is None
    assert injected.evidence(observations(calm(), felt)) == {"packets_dropped": {"n2": 3}}
    assert injected.evidence(observations(calm(), with_nodes(felt, {"n4": NodeObservation(pid=1)}))) is None


@pytest.mark.parametrize("name", ["packets", "disk", "clock"])
def test_evidence_at_one_node_does_not_prove_the_fault_at_the_others(name):
    fault = FAULTS[name]
    injected = of_kind(fault, next(iter(fault.choices.get("kind", ("",)))), target="all")
    whole = fully_effective(fault, injected)
    only = with_nodes(calm(), {"n1": whole.now.nodes["n1"]})
    statuses = {node: (whole.now if node == "n1" else calm()).statuses[node] for node in FIVE}
    evidence = injected.evidence(observations(whole.before, replace(only, statuses=statuses)))
    assert unproved_nodes(evidence) == ("n2", "n3", "n4", "n5")
    assert not is_proved(evidence)
    assert is_proved(injected.evidence(whole))


@every_kind
def test_a_fault_is_lost_when_nothing_of_it_is_in_force_any_more(fault, kind):
    given = {} if fault.name == "partition" else {"target": "all"}
    injected = of_kind(fault, kind, **given, **({kind: 1000.0} if kind in ("offset", "step") else {}))
    whole = fully_effective(fault, injected)
    if fault.name == "slow":
        slowed = NodeObservation(pid=1, measured=(Slowdown(0.8), CpuQuota(5)))
        whole = replace(whole, now=with_nodes(calm(), dict.fromkeys(FIVE, slowed)))
    assert injected.lost(whole) is None
    lost = injected.lost(observations(whole.before, calm()))
    if fault.name == "disk" or (kind in ("rate", "strobe") and fault.name == "clock"):
        assert lost is None, "its counters may stand still, and a clock that flips is right half of the time"
    else:
        assert all(node in lost for node in injected.nodes)


@given(st.integers(-20 * MS, 20 * MS), st.integers(0, 10**12), st.integers(0, 5 * MS), st.integers(0, 5 * MS))
def test_a_clock_must_be_off_by_more_than_the_error_of_its_reading(off_ns, passed_ns, first_ns, second_ns):
    wrong = of_kind(FAULTS["clock"], "offset", target="one")
    (node,) = wrong.nodes
    then = replace(status("n1", node), error_ns=first_ns)
    later = replace(status("n1", node, clock_ns=passed_ns + off_ns, time_ns=passed_ns), error_ns=second_ns)
    before, now = (ClusterObservation(0, calm().nodes, {node: one}) for one in (then, later))
    if abs(off_ns) <= first_ns + second_ns:
        assert wrong.evidence(observations(before, now)) is None
    elif abs(off_ns) > 3 * max(1, first_ns + second_ns):
        assert wrong.evidence(observations(before, now))["off_ms"] == {node: off_ns / MS}


def test_the_evidence_of_a_clock_has_its_measured_rate():
    wrong = of_kind(FAULTS["clock"], "rate", target="one", rate=1.5)
    (node,) = wrong.nodes
    seen = [ClusterObservation(0, calm().nodes, {node: status("n1", node, 1, 0, int(1.5 * t), t)}) for t in (0, 10**9)]
    assert wrong.evidence(observations(*seen)) == {"off_ms": {node: 500.0}, "rate": {node: 1.5}}


@pytest.mark.parametrize("silent", ["before", "now"])
def test_there_is_no_evidence_of_a_clock_that_cannot_be_read(silent):
    wrong = of_kind(FAULTS["clock"], "offset", target="one")
    nobody = ClusterObservation(0, calm().nodes, {})
    off = ClusterObservation(0, calm().nodes, clocks(off_ns=10**10))
    seen = observations(calm(), nobody) if silent == "now" else observations(nobody, off)
    assert wrong.evidence(seen) is None


def test_a_clock_that_the_node_does_not_report_is_seen_from_outside():
    wrong = of_kind(FAULTS["clock"], "offset", target="one")
    off = NodeObservation(pid=1, measured=(ClockShift(-2000 * MS, error_ns=MS),))
    right, now = (ClusterObservation(0, dict.fromkeys(FIVE, seen), {}) for seen in (NodeObservation(pid=1), off))
    assert wrong.evidence(observations(right, now))["off_ms"] == dict.fromkeys(wrong.nodes, -2000)
    assert wrong.remains(observations(right, now)) is not None
    assert wrong.evidence(observations(right, right)) is None


# -- what remains


@every_kind
def test_nothing_remains_of_a_fault_on_a_calm_cluster(fault, kind):
    assert of_kind(fault, kind).remains(observations(calm(), calm())) is None


REMAINS = {
    "partition": (NodeObservation(pid=1, caught={"partition": 0}), "packet filters are still in place"),
    "clients": (NodeObservation(pid=1, caught={"clients": 0}), "packet filters are still in place"),
    "packets": (NodeObservation(pid=1, caught={"packets": 0}), "packet filters are still in place"),
    "pause": (NodeObservation(pid=1, paused=True), "still paused"),
    "slow:duty": (NodeObservation(pid=1, measured=(Slowdown(0.2),)), "still slowed down"),
    "slow:quota": (NodeObservation(pid=1, measured=(CpuQuota(5),)), "still limited"),
    "memory": (NodeObservation(pid=1, measured=(MemoryUse(1),)), "still taken"),
    "disk": (NodeObservation(pid=1, measured=(DiskCounts(free_bytes=0),)), "still full"),
}


@pytest.mark.parametrize("name", REMAINS)
def test_what_remains_is_reported_with_its_node(name):
    (fault, kind), (seen, words) = named(name), REMAINS[name]
    injected = of_kind(fault, kind)
    node = injected.nodes[0]
    remains = injected.remains(observations(calm(), with_nodes(calm(), {node: seen})))
    assert words in remains
    assert node in remains


def test_a_clock_that_is_still_wrong_is_reported_unless_it_does_not_answer():
    clock = of_kind(FAULTS["clock"], "offset", target="one")
    wrong = ClusterObservation(0, calm().nodes, clocks(off_ns=10**9))
    assert clock.nodes[0] in clock.remains(observations(calm(), wrong))
    assert clock.remains(observations(calm(), ClusterObservation(0, calm().nodes, {}))) is None
