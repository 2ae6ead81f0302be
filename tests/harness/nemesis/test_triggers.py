"""Scheduled faults at a crash point, on a model of one node with a virtual clock."""

import asyncio
import re
from random import Random

from splitbrain.harness.environments.points import Point
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.nemesis.history import Begun, Skipped
from splitbrain.harness.nemesis.triggers import TriggerScheduler

POINT = "after unlink part.#"
SECOND = 1_000_000_000


class Model:
    """The environment, its points and the nemesis. The node makes the `calls(seconds)` in a row, again and again."""

    nodes = ("n1",)

    def __init__(self, calls, refused):
        self.calls = calls
        self.refused = refused
        self.points = self
        self.time_ns = 0
        self.hits = []

    def now_ns(self):
        return self.time_ns

    async def sleep(self, seconds):
        self.time_ns += int(max(seconds, 0.1) * SECOND)

    def call_at(self, time_ns, callback):
        self.time_ns = max(self.time_ns, time_ns)
        callback()

    future = staticmethod(asyncio.Future)
    spawn = staticmethod(asyncio.create_task)

    def follow_logs(self, patterns, callback):
        pass

    async def on_all(self, nodes, action):
        return {node: await action(node) for node in nodes}

    async def watch(self, node, watch):
        self.wanted = watch.context or ""
        self.passed = []

    async def claim(self, node, now_ns):
        for context in self.calls(now_ns / SECOND):
            self.passed.append(context)
            if re.search(self.wanted, context):
                return Point(node, POINT, "part", now_ns, context)
        return None

    async def unwatch(self, node):
        return {POINT: self.passed}

    async def release(self, node):
        pass

    async def start(self, name, request, resolved, trigger):
        if trigger.point.context == self.refused:
            return Completion("info", value=Skipped(reason="no target"))
        self.hits.append(trigger.point.context)
        return Completion("info", value=Begun(point=trigger.point))

    async def stop(self, name, only_if_proved):
        pass


def kill(context, begin=0, seconds=1):
    end_ns = seconds and (begin + seconds) * SECOND
    return FaultWindow("kill", begin * SECOND, end_ns, {"target": "source", "at": "unlink"}, context=f"^{context}$")


def play(*schedule, calls=lambda seconds: "ab", refused=None):
    """Return the contexts that a run of 30 s hits, and for each substitution the untried ones and whether it failed."""
    model = Model(calls, refused)
    scheduler = TriggerScheduler(model, model, Random(0), 30)
    asyncio.run(asyncio.wait_for(scheduler.run_during(model.sleep(0), (), schedule), 60))
    return model.hits, [(each.untried, each.problem is not None) for each in scheduler.substitutions]


def test_each_fault_waits_for_its_recorded_context():
    assert play(kill("b"), kill("a", 5)) == (["b", "a"], [])


def test_a_missing_context_is_replaced_by_all_others_and_displaces_no_fault():
    assert play(kill("x"), kill("x", 5), kill("b", 10)) == (["a", "b", "a", "b", "b"], [([], False)] * 2)


def test_a_missing_point_is_reported():
    assert play(kill("x"), calls=lambda seconds: "") == ([], [([], False)])


def test_a_rare_context_gets_a_full_wait_even_at_the_end_of_the_run():
    assert play(kill("x", 28), calls=lambda seconds: "ax" if seconds > 50 else "a") == (["x"], [])


def test_a_fault_that_was_recorded_after_the_time_limit_is_replayed():
    assert play(kill("b", 40)) == (["b"], [])


def test_a_context_that_never_comes_again_is_no_problem():
    assert play(kill("x"), calls=lambda seconds: "a" if seconds > 1 else "ab") == (["a"], [(["b"], False)])


def test_a_node_that_becomes_idle_is_a_problem():
    assert play(kill("x"), calls=lambda seconds: "" if seconds > 31 else "ab") == (["a"], [(["b"], True)])


def test_the_overtime_is_bounded_and_what_does_not_fit_is_a_problem():
    hits, [(untried, has_failed)] = play(kill("x", seconds=30), calls=lambda seconds: "abcdefghijkl")
    assert (len(hits), untried, has_failed) == (10, ["k", "l"], True)


def test_a_fault_without_an_end_is_not_started_twice():
    assert play(kill("x", seconds=None)) == (["a"], [(["b"], True)])


def test_a_context_whose_fault_is_skipped_is_not_tried():
    assert play(kill("x"), refused="b") == (["a"], [(["b"], True)])


def test_a_fault_that_is_skipped_in_its_recorded_context_is_a_problem():
    assert play(kill("a"), kill("b", 5), refused="b") == (["a"], [([], True)])
