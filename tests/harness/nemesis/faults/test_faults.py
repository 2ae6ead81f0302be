"""Every fault: how it resolves, and what it does to its nodes."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

import msgspec
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from msgspec.structs import fields

from splitbrain.harness.agent.measurements import ClockShift
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import ClockSetting, DiskSetting, NodeObservation
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.faults.clock import random_bump_ms, random_drift, random_skew_ms
from splitbrain.harness.nemesis.grudges import SHAPES
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, ClusterView, NoTargetError
from splitbrain.harness.systems.base import System
from support.samples.synthetic_clusters import (
    FIVE,
    calm,
    every_kind,
    faults,
    injection,
    named,
    names,
    of_kind,
    random_views,
    requested,
    seeds,
    with_nodes,
)

every_fault = pytest.mark.parametrize("fault", FAULTS.values(), ids=lambda fault: fault.name)
# -- requests and injections


@every_fault
def test_a_request_has_a_field_for_each_choice_and_parameter(fault):
    assert {field.name for field in fields(fault)} == {
        "draw",
        "nodes",
        "is_closing",
        "at",
        "helper",
        *fault.choices,
        *fault.parameters,
        *fault.text_parameters,
    }


@given(faults, random_views, seeds)
def test_an_injection_survives_being_written_as_json(fault, view, seed):
    try:
        injected = requested(fault, seed).resolve(view, Random(seed))
    except NoTargetError:
        return
    read = fault.decode_injection(msgspec.json.decode(msgspec.json.encode(injected)))
    assert read == injected
    assert injected.nodes
    assert set(injected.nodes) <= set(view.nodes)
    assert "\n" not in injected.describe()
    assert any(node in injected.describe() for node in injected.nodes)


@given(faults, random_views, seeds)
def test_only_nodes_are_hit_that_are_up_and_not_held_by_another_fault(fault, view, seed):
    assume(fault.name != "partition")  # a link can be cut whatever state its ends are in
    # A clock must be readable, a disk in use, and a node within reach of packets, or the fault would not show.
    possible = {
        "clock": view.only_responding,
        "disk": view.only_with_leader,
        "packets": view.only_reachable,
        "transfer": view.without(view.now.leaders),
    }.get(fault.name, view)
    try:
        injected = requested(fault, seed).resolve(view, Random(seed))
    except NoTargetError:
        assert not possible.up or fault.is_triggered or requested(fault, seed).kind == "swap"
    else:
        assert set(injected.nodes) <= set(possible.up) <= set(view.up)


@given(st.sampled_from(["fail", "full", "corrupt"]), st.sampled_from(sorted(TARGET_WEIGHTS)), st.integers(1, 7), seeds)
def test_disk_faults_that_stop_nodes_leave_enough_of_them_to_write_to_each(kind, target, count, seed):
    """The last of them to stop can still vote in a majority, so there are elections, and it writes its vote."""
    nodes = names(count)
    hit = injection(FAULTS["disk"], seed, ClusterView(nodes, calm(nodes)), kind=kind, target=target).nodes
    assert count - len(hit) + 1 >= count // 2 + 1
    assert list(hit) == sorted(hit)


def test_packets_are_not_shaped_at_a_node_that_a_partition_cuts_off_from_all_peers():
    cut = frozenset(("n1", peer) for peer in FIVE) | frozenset((peer, "n2") for peer in FIVE)
    hit = {
        node
        for seed in range(50)
        for target in TARGET_WEIGHTS
        for node in injection(FAULTS["packets"], seed, ClusterView(FIVE, calm(), cut=cut), target=target).nodes
    }
    assert hit == {"n1", "n3", "n4", "n5"}, "n1 hears the others, n2 hears nobody"


@given(st.sampled_from(sorted(SHAPES)), seeds)
def test_a_partition_of_one_node_hits_nothing(shape, seed):
    alone = ClusterView(("n1",), calm(("n1",)))
    with pytest.raises(NoTargetError, match="cuts nothing between 1 nodes"):
        injection(FAULTS["partition"], seed, alone, shape=shape)


AIMED = [fault for fault in FAULTS.values() if any("leader" in words for words in fault.choices.values())]


@pytest.mark.parametrize("fault", [fault for fault in AIMED if fault.name != "transfer"])
def test_a_fault_aimed_at_the_leader_hits_it(fault):
    question = "shape" if fault.name == "partition" else "target"
    injected = injection(fault, 3, ClusterView(FIVE, calm(leader="n4")), **{question: "leader"})
    assert "n4" in injected.nodes
    if fault.name != "partition":
        assert injected.nodes == ("n4",)


def test_given_parameters_are_used():
    def clock(kind, **given):
        (setting,) = of_kind(FAULTS["clock"], kind, target="one", **given).clocks.values()
        return setting

    assert clock("offset", offset=-7.0) == ClockSetting(offset_ms=-7.0)
    assert clock("step", step=9.0) == ClockSetting(offset_ms=9.0)
    assert clock("rate", rate=1.5) == ClockSetting(rate=1.5)
    assert clock("strobe", strobe=90.0).strobe_ms == 90
    assert of_kind(FAULTS["disk"], "slow", delay=30.0).setting.sync_delay_ms == 30
    assert of_kind(FAULTS["memory"], "", size=64.0).megabytes == 64
    assert of_kind(FAULTS["slow"], "duty", share=0.5).share == 0.5
    assert of_kind(FAULTS["slow"], "quota", quota=3.0).quota_ms == 3
    traffic = of_kind(FAULTS["packets"], "delay", delay=20.0, loss=0.5).traffic
    assert traffic == Traffic(delay_ms=20, jitter_ms=10, loss=0.5)


@given(
    st.sampled_from(sorted(FAULTS["packets"].choices["kind"].keys() - {"replay"})),
    st.floats(0, 100),
    st.floats(0, 100) | st.none(),
)
def test_jitter_never_exceeds_the_delay_since_no_queue_could_do_that(kind, delay_ms, jitter_ms):
    given = {"delay": delay_ms} | ({} if jitter_ms is None else {"jitter": jitter_ms})
    traffic = of_kind(FAULTS["packets"], kind, **given).traffic
    assert traffic.jitter_ms <= traffic.delay_ms == delay_ms


def test_clocks_jump_and_drift_in_both_directions():
    random = Random(1)
    jumps = [random_bump_ms(random) for _ in range(500)]
    assert {jump > 0 for jump in jumps} == {True, False}
    assert all(57 <= abs(jump) <= 36_000_000 for jump in jumps)
    assert max(jumps) > 3_600_000
    assert min(abs(random_bump_ms(random, 1)) for _ in range(500)) < 2
    assert all(50 <= abs(random_skew_ms(random)) <= 2000 for _ in range(500))
    rates = [random_drift(random) for _ in range(500)]
    assert all(0.2 <= rate <= 5 and abs(rate - 1) > 0.08 for rate in rates)
    assert 200 < sum(rate < 1 for rate in rates) < 300


# -- what is done


class RecordingEnvironment:
    """An environment that only remembers what it was told to do."""

    has_processes, is_simulated = False, True

    def __init__(self):
        self.done = []

    async def on_all(self, nodes, action):
        return {node: await action(node) for node in nodes}

    def now_ns(self):
        return 0

    async def observe(self, node):
        return NodeObservation()

    async def unexpected_exits(self, node):
        return ()

    async def count_printed_bytes(self, node):
        return 0

    async def count_processes(self, node):
        return {}

    def __getattr__(self, verb):
        async def do(*arguments):
            self.done.append((verb, *arguments))
            return True

        return do


def done_by(step):
    """Return what `step(cluster)` does."""
    environment = RecordingEnvironment()
    environment.helpers = None
    with pytest.raises(StopIteration):
        step(Cluster(environment, System())).send(None)
    return environment.done


UNDONE_BY = {
    "partition": lambda nodes: [("heal",)],
    "clients": lambda nodes: [("cut_clients", ())],
    "packets": lambda nodes: [("shape", {})],
    "clock": lambda nodes: [("set_clock", node, ClockSetting()) for node in nodes],
    "kill": lambda nodes: [("start", node) for node in nodes],
    "pause": lambda nodes: [("resume", node) for node in nodes],
    "slow:duty": lambda nodes: [("slow", node, 0) for node in nodes],
    "slow:quota": lambda nodes: [("throttle", node, 0) for node in nodes],
    "memory": lambda nodes: [("consume_memory", node, 0) for node in nodes],
}


@pytest.mark.parametrize("name", UNDONE_BY)
def test_undoing_a_fault_restores_its_nodes(name):
    fault, kind = named(name)
    injected = of_kind(fault, kind, **({} if name == "partition" else {"target": "minority"}))
    assert done_by(injected.undo) == UNDONE_BY[name](injected.nodes)


@pytest.mark.parametrize("kind", FAULTS["disk"].choices["kind"])
def test_a_disk_is_repaired_before_its_node_starts_but_after_what_it_held_is_lost(kind):
    injected = of_kind(FAULTS["disk"], kind, target="one")
    (node,) = injected.nodes
    death = [("kill", node)] if kind in ("lose", "torn", "corrupt", "fail-lose") else []
    assert done_by(injected.undo) == [*death, ("set_disk", node, DiskSetting()), ("start", node)]


@every_kind
def test_a_fault_does_something_to_just_its_nodes(fault, kind):
    injected = of_kind(fault, kind, **({} if fault.name == "partition" else {"target": "one"}))
    verbs = {
        "partition": "cut",
        "clients": "cut_clients",
        "packets": "shape",
        "clock": "set_clock",
        "memory": "consume_memory",
    }
    actions = done_by(injected.apply)
    if kind == "corrupt":
        assert [actions.pop(0), actions.pop()] == [("kill", *injected.nodes), ("start", *injected.nodes)]
    ((done, *arguments),) = actions
    assert done == ("throttle" if kind == "quota" else {**verbs, "disk": "set_disk"}.get(fault.name, fault.name))
    assert not {ClockSetting(), DiskSetting(), Traffic(), 0} & set(map(_hashable, arguments))
    hit = arguments[0] if isinstance(arguments[0], Mapping | tuple) else [arguments[0]]
    assert set(hit) == set(injected.nodes)


def _hashable(value):
    return tuple(value.values()) if isinstance(value, Mapping) else value


@given(st.sampled_from(sorted(TARGET_WEIGHTS)), seeds)
def test_a_clock_fault_passes_over_nodes_that_do_not_read_their_clocks(target, seed):
    reader = msgspec.structs.replace(calm().nodes["n2"], measured=(ClockShift(0, time_ns=1),))
    view = ClusterView(FIVE, with_nodes(calm(), {"n2": reader}))
    assert injection(FAULTS["clock"], seed, view, target=target).nodes == ("n2",)
