"""The fault controller: every step in its order, and a step that fails leaves what can be put right later."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import ClassVar

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.liveness import is_down
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.controller import FaultController
from splitbrain.harness.nemesis.fault import NodeFault
from splitbrain.harness.nemesis.faults.partition import Partition
from splitbrain.harness.nemesis.history import Begun, Continued, Ended, Skipped
from splitbrain.harness.nemesis.injection import Injection
from splitbrain.harness.nemesis.targets import NoTargetError, Trigger
from splitbrain.harness.systems.builtin.raft import Raft
from support.samples.synthetic_clusters import requested

NODES = ("n1", "n2", "n3")


@dataclass
class Trail:
    """The steps that were taken, and those that are to fail. `views` are what faults were resolved on."""

    steps: list[str] = field(default_factory=list)
    fails: set[str] = field(default_factory=set)
    views: list[object] = field(default_factory=list)

    def take(self, step):
        self.steps.append(step)
        return step not in self.fails

    def brief(self):
        """Return the steps, with repeated ones once."""
        return [step for index, step in enumerate(self.steps) if index == 0 or self.steps[index - 1] != step]


class NoInjection(Injection, frozen=True):
    """An injection that only records its steps."""

    trail: ClassVar[Trail]

    def describe(self):
        return "n2, in imagination"

    async def apply(self, environment):
        if not self.trail.take("apply"):
            raise EnvironmentFailure("apply failed")

    async def undo(self, environment):
        if not self.trail.take("undo"):
            raise EnvironmentFailure("undo failed")

    def evidence(self, observed):
        return {"seen": len(self.trail.steps)} if self.trail.take("evidence") else None

    def remains(self, observed):
        return None if self.trail.take("remains") else "a spectre"


class Imagined(NodeFault, frozen=True, kw_only=True):
    name = "imagined"
    about = proof = "nothing"
    capability = Capability.KILL
    holds_nodes = True

    target: str = "one"

    def resolve(self, view, random):
        NoInjection.trail.views.append(view)
        if not NoInjection.trail.take("resolve"):
            raise NoTargetError("there is no target")
        return NoInjection(("n2",))


class AlsoImagined(Imagined):
    name = "also imagined"


class UndoLog:
    """Remembers its open entries, and takes its steps among those of the fault."""

    def __init__(self, trail):
        self.trail, self.open, self.entered = trail, {}, 0

    def record_fault(self, fault, resolved, description):
        self.trail.take("enter")
        self.entered += 1
        self.open[self.entered] = (fault, resolved, description)
        return self.entered

    def mark_undone(self, number):
        self.trail.take("strike")
        del self.open[number]


class World:
    """A simulated cluster, an undo log, and the faults of one run."""

    def __init__(self, directory, fails):
        system = Raft()
        self.environment = SimEnvironment(NODES, lambda notice: None, system, seed=1, directory=directory)
        self.cluster = Cluster(self.environment, system)
        self.trail = NoInjection.trail = Trail(fails=set(fails))
        self.undo_log = UndoLog(self.trail)
        self.controller = FaultController(self.cluster, self.undo_log, Random(1))

    def run(self, test):
        """Return what `test()` returns on the healthy cluster."""

        async def main():
            await self.environment.setup()
            assert await self.cluster.wait_healthy(30) is None
            return await test()

        return self.environment.run(main)


@pytest.fixture
def world(tmp_path) -> Callable[..., World]:
    """A function that returns a world in which those steps fail."""
    return lambda *fails: World(tmp_path, fails)


def test_the_steps_of_a_fault_are_in_order(world):
    it = world()

    async def test():
        begun = await it.controller.begin(Imagined())
        assert it.trail.steps == ["resolve", "enter", "apply", "evidence"]
        assert it.undo_log.open == {1: ("imagined", {"nodes": ("n2",)}, "n2, in imagination")}
        return begun, await it.controller.end("imagined")

    begun, ended = it.run(test)
    assert it.trail.steps == ["resolve", "enter", "apply", "evidence", "evidence", "undo", "remains", "strike"]
    assert it.undo_log.open == {}
    assert (begun.nodes, begun.description, begun.evidence) == (("n2",), "n2, in imagination", {"seen": 4})
    assert begun.believed_ms >= 0
    assert len(begun.leaders) == 1
    assert begun.term >= 1
    assert (ended.undone, ended.evidence) == (True, {"seen": 5})


def test_a_fault_without_a_target_touches_nothing(world):
    it = world("resolve")

    async def test():
        return await it.controller.begin(Imagined()), await it.controller.end("imagined")

    assert it.run(test) == (Skipped(reason="there is no target"), Skipped(reason="nothing to undo"))
    assert set(it.trail.steps) == {"resolve"}, "again and again, for a while"
    assert it.undo_log.entered == 0


def test_a_fault_that_could_not_be_applied_is_undone_since_it_may_be_in_force(world):
    it = world("apply")

    async def test():
        with pytest.raises(EnvironmentFailure, match="apply failed"):
            await it.controller.begin(Imagined())
        assert list(it.undo_log.open) == [1]
        return await it.controller.end("imagined")

    assert isinstance(it.run(test), Ended)
    assert it.trail.brief() == ["resolve", "enter", "apply", "evidence", "undo", "remains", "strike"]
    assert it.undo_log.open == {}


class NeedsMajority(Imagined):
    needs_majority = is_undone_in_background = True


def test_a_fault_does_not_begin_again_while_the_cluster_has_not_completed_its_undo(world):
    it = world("remains")

    async def test():
        await it.controller.begin(NeedsMajority())
        assert (await it.controller.end("imagined")).lifted
        again = await it.controller.begin(NeedsMajority())
        it.trail.fails.clear()
        await it.controller.end("imagined")
        return again

    assert it.run(test) == Skipped(reason="imagined is not undone yet: a spectre")
    assert it.trail.steps.count("apply") == 1
    assert it.undo_log.open == {}


def test_evidence_is_waited_for_but_not_for_ever(world):
    it = world("evidence")

    async def test():
        before_ns = it.environment.now_ns()
        begun = await it.controller.begin(Imagined())
        waited_s = (it.environment.now_ns() - before_ns) / 1e9
        return begun, waited_s, await it.controller.end("imagined")

    begun, waited_s, ended = it.run(test)
    assert (begun.evidence, begun.believed_ms, ended.evidence) == (None, None, None)
    assert 1 <= waited_s < 1.5
    assert it.trail.steps.count("evidence") > 10


def test_late_evidence_counts_and_early_evidence_is_kept(world):
    it = world("evidence")

    async def late():
        begun = await it.controller.begin(Imagined())
        it.trail.fails.clear()
        return begun.evidence, (await it.controller.end("imagined")).evidence

    first, last = it.run(late)
    assert first is None
    assert last

    it = world()

    async def early():
        begun = await it.controller.begin(Imagined())
        it.trail.fails.add("evidence")
        return begun.evidence, (await it.controller.end("imagined")).evidence

    first, last = it.run(early)
    assert first == last


def test_a_fault_that_may_end_only_if_it_is_proved_continues_until_then(world):
    it = world("evidence")

    async def test():
        await it.controller.begin(Imagined())
        early = await it.controller.end("imagined", only_if_proved=True)
        assert "undo" not in it.trail.steps
        assert list(it.undo_log.open) == [1]
        it.trail.fails.clear()
        return early, await it.controller.end("imagined", only_if_proved=True)

    early, ended = it.run(test)
    assert early == Continued()
    assert ended.evidence
    assert it.undo_log.open == {}


def test_a_fault_that_was_proved_when_it_began_may_end_without_further_evidence(world):
    it = world()

    async def test():
        await it.controller.begin(Imagined())
        it.trail.fails.add("evidence")
        return await it.controller.end("imagined", only_if_proved=True)

    assert isinstance(it.run(test), Ended)


def test_a_fault_that_cannot_be_observed_at_its_end_may_not_have_lasted(world, monkeypatch):
    it = world()

    async def unreachable(*_):
        raise EnvironmentFailure("n2: no connection")

    async def test():
        await it.controller.begin(Imagined())
        with monkeypatch.context() as patched:
            patched.setattr(it.controller, "_observe_with_probes", unreachable)
            return await it.controller.end("imagined")

    assert it.run(test).lost == "it could not be observed: n2: no connection"


def test_packets_are_shaped_only_at_nodes_that_the_current_partition_leaves_within_reach(world):
    it = world()
    delay = requested(FAULTS["packets"], kind="delay", target="all")

    async def test():
        alone = Partition.from_grudge({"n1": frozenset(["n2", "n3"])})
        await it.controller.begin(requested(FAULTS["partition"]), alone)
        during = await it.controller.begin(delay)
        await it.controller.end("partition")
        await it.controller.end("packets")
        return during.nodes, (await it.controller.begin(delay)).nodes

    assert it.run(test) == (("n2", "n3"), NODES)


@pytest.mark.parametrize(("step", "error"), [("undo", "undo failed"), ("remains", "not undone: a spectre")])
def test_a_fault_that_could_not_be_undone_stays_in_the_undo_log_and_can_be_ended_again(world, step, error):
    it = world(step)

    async def test():
        await it.controller.begin(Imagined())
        for _ in range(2):
            with pytest.raises(EnvironmentFailure, match=error):
                await it.controller.end("imagined")
            assert list(it.undo_log.open) == [1]
        it.trail.fails.clear()
        assert isinstance(await it.controller.end("imagined"), Ended)

    it.run(test)
    assert it.undo_log.open == {}


def test_a_fault_that_could_not_be_undone_is_undone_before_the_next_of_its_kind(world):
    """Otherwise the nodes of the first one would be forgotten, and stay as they are."""
    it = world("undo")

    async def test():
        await it.controller.begin(Imagined())
        with pytest.raises(EnvironmentFailure):
            await it.controller.end("imagined")
        with pytest.raises(EnvironmentFailure, match="undo failed"):
            await it.controller.begin(Imagined())
        assert list(it.undo_log.open) == [1]
        it.trail.fails.clear()
        await it.controller.begin(Imagined())
        assert list(it.undo_log.open) == [2]
        await it.controller.end("imagined")

    it.run(test)
    assert it.undo_log.open == {}


def test_a_fault_knows_which_nodes_another_one_holds(world):
    it = world()

    async def test():
        await it.controller.begin(Imagined())
        await it.controller.begin(AlsoImagined())
        await it.controller.end("imagined")
        await it.controller.begin(Imagined())

    it.run(test)
    assert [view.held for view in it.trail.views] == [frozenset(), frozenset(["n2"]), frozenset(["n2"])]


def test_the_former_leader_is_remembered(world):
    it = world()

    async def test():
        (old,) = (await it.cluster.observe()).leaders
        await it.controller.begin(Imagined())
        await it.controller.end("imagined")
        await it.environment.kill(old)
        while not any(status.leads for status in (await it.cluster.statuses()).values()):
            await it.environment.sleep(0.1)
        await it.controller.begin(Imagined())
        return old

    old = it.run(test)
    assert [view.former_leader for view in it.trail.views] == [None, old]


@pytest.mark.parametrize(
    "fault", [Imagined(target="leader"), requested(FAULTS["partition"], shape="leader"), Imagined()]
)
def test_only_a_fault_of_the_leader_waits_for_an_election_and_not_for_ever(world, fault):
    it = world()

    async def test():
        for node in NODES[:2]:
            await it.environment.kill(node)
        await it.environment.sleep(5)
        before_ns = it.environment.now_ns()
        await it.controller.begin(fault)
        return (it.environment.now_ns() - before_ns) / 1e9

    waited_s = it.run(test)
    assert 2 <= waited_s < 5 if fault.wants_leader else waited_s < 2


@pytest.mark.integration
@pytest.mark.parametrize(("name", "kind"), [(f.name, k) for f in FAULTS.values() for k in f.choices.get("kind", ("",))])
def test_every_fault_of_the_simulator_is_applied_proved_and_undone(world, name, kind):
    """On a cluster that is at work."""
    it = world()
    fault = FAULTS[name]
    if (capability := fault.capabilities()[kind]) not in it.environment.capabilities:
        pytest.skip(f"the simulator lacks {capability}")
    leader = {"shape": "leader"} if name == "partition" else {"target": "leader"}
    sizes = {"offset": 2000.0, "step": 10_000.0}
    size = {kind: sizes[kind]} if kind in sizes else {}
    if name == "membership":
        size = {"linger": 0}  # a member that is left running outlasts this test

    async def work():
        client = Raft().open_client(it.environment, "n1", 1.0)
        while it.undo_log.entered == 0 or it.undo_log.open:
            try:
                await client.open()
                await client.write(1, 1)
            except Exception:  # noqa: BLE001 - the cluster is being broken
                await it.environment.sleep(0.01)
        client.close()

    async def test():
        it.environment.spawn(work())
        begun = await it.controller.begin(
            requested(fault, **leader, **({"kind": kind} if kind else {}), **size), trigger=Trigger("n1", "vote", 0.0)
        )
        assert isinstance(begun, Begun)
        await it.environment.sleep(1)
        ended = await it.controller.end(name)
        await it.environment.sleep(1)
        return begun, ended, await it.cluster.wait_healthy(30)

    begun, ended, problem = it.run(test)
    assert ended.evidence, begun
    assert problem is None
    assert it.undo_log.open == {}


@pytest.mark.parametrize(
    ("completions", "now_s", "begins"),
    [(["ok", "info"], 2, False), (["ok", "info"], 1, True), (["fail", "ok"], 9, True), (["fail"], 9, True)],
    ids=["down", "only just", "idle", "never served"],
)
def test_no_fault_is_drawn_while_the_cluster_is_down(tmp_path, completions, now_s, begins):
    events = [Event(time=0, type=kind, process=0, f="write") for kind in completions]
    world = World(tmp_path, ())
    down = partial(is_down, events, now_s * 10**9)
    controller = FaultController(world.cluster, world.undo_log, Random(1), down)
    world.run(lambda: controller.begin(Imagined()))
    assert ("apply" in world.trail.steps) == begins
