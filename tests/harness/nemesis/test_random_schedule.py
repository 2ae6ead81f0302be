"""Random schedules: the pace of each kind, their turns, the end of a run, and what carries out the operations."""

from __future__ import annotations

import asyncio
from collections import Counter
from itertools import pairwise
from random import Random

import pytest
from msgspec import UNSET

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.environments.sim.loop import Loop, SimRuntime
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.generator import AnyOf, Calls, Context, Stagger, Template, TimeLimit, clients, nemesis
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.nemesis import FAULTS as BUILT_IN_FAULTS
from splitbrain.harness.nemesis.faults.process import Killed, KillFault
from splitbrain.harness.nemesis.history import Begun, Continued, Ended, Skipped
from splitbrain.harness.nemesis.random_schedule import (
    MAX_ADAPTIVE_OVERTIME_S,
    MAX_EXTENSION_S,
    ONLY_IF_PROVED,
    Cycle,
    UntilProved,
    fault_generator,
    final_generator,
    random_request,
)
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nemesis.worker import Nemesis

FAULTS = {name: fault for name, fault in BUILT_IN_FAULTS.items() if fault.is_in_all}


def recurring(*names, interval_s=5.0, rarity=1.0):
    """Return the faults of those names, or all."""
    return [
        RecurringFault(FAULTS[name], {}, interval_s, rarity, tuple(FAULTS[name].choices.get("kind", ("",))))
        for name in names or FAULTS
    ]


def period(name):
    return sum(FAULTS[name].pace)


@pytest.mark.parametrize("name", FAULTS)
def test_a_fault_begins_and_ends_in_turn(simulate, name):
    fs = simulate(TimeLimit(400, nemesis(fault_generator(recurring(name))))).fs()
    assert len(fs) > 30
    assert fs == [f"start-{name}" if index % 2 == 0 else f"stop-{name}" for index in range(len(fs))]


def test_a_skipped_fault_is_tried_again_without_an_end_in_between():
    cycle = Cycle(recurring("disk")[0], on_s=2.0, off_s=100.0)
    streams = {NEMESIS: Random(1)}
    free = Context(0, 0, (NEMESIS,), Random(1), streams)
    invocation, cycle = cycle.next(free)
    assert invocation.f == "start-disk"
    skipped = Event(index=0, time=0, type="info", process=NEMESIS, f="start-disk", value={"skipped": "nobody"})
    later, cycle = cycle.update(free, skipped).next(free)
    assert 1e9 <= later.time_ns <= 3e9, "when it would have ended"
    then = Context(later.time_ns, 0, (NEMESIS,), Random(1), streams)
    assert cycle.next(then)[0].f == "start-disk"


def test_the_time_to_apply_a_fault_does_not_count(simulate):
    events = simulate(
        TimeLimit(300, nemesis(fault_generator(recurring("partition", interval_s=3.0)))), latency_ms=1500
    ).events
    in_force = [event.time for event in events if event.f == "start-partition"][1::2]
    ended = [event.time for event in events if event.f == "stop-partition"][::2]
    open_ns = 3.0e9 * FAULTS["partition"].pace[0]
    assert len(ended) > 20
    assert all(stop - start >= open_ns / 2 - 1 for start, stop in zip(in_force, ended, strict=False))


def test_with_a_slow_nemesis_no_kind_starves_and_no_fault_lasts_far_too_long(simulate):
    """By chance a kill stayed for fifteen seconds instead of two, and faults that want a leader waited in vain."""
    faults, latency_s = recurring(interval_s=2.0), 1.5
    events = simulate(TimeLimit(300, nemesis(fault_generator(faults))), latency_ms=1500).events
    a_round_ns = (len(faults) + 1) * latency_s * 1e9  # everybody else once, and what is under way
    for fault in faults:
        own = [event for event in events if event.f.endswith(f"-{fault.fault.name}")]
        longest_ns = 1.5e9 * fault.interval_s * fault.fault.pace[0]
        assert own[0].time <= fault.interval_s * 1e9 + a_round_ns
        for began, ends in zip(own[1::4], own[2::4], strict=False):
            assert ends.time - began.time <= longest_ns + a_round_ns


@pytest.mark.parametrize("rarity", [1.0, 2.5])
@pytest.mark.parametrize("name", FAULTS)
def test_a_rare_fault_comes_less_often_and_lasts_as_long(simulate, name, rarity):
    faults = recurring(name, interval_s=4.0, rarity=rarity)
    times = simulate(TimeLimit(2000, nemesis(fault_generator(faults))), latency_ms=0).times_ms()
    assert len(times) == pytest.approx(2 * 2000 / (4.0 * period(name) * rarity), rel=0.15)
    lengths = [stop - start for start, stop in zip(times[::2], times[1::2], strict=False)]
    open_ms = 4000 * FAULTS[name].pace[0]
    assert min(lengths) >= open_ms * 0.5 - 1
    assert max(lengths) <= open_ms * 1.5 + 1


def test_each_fault_keeps_its_own_interval(simulate):
    both = [*recurring("kill", interval_s=2.0 / period("kill")), *recurring("pause", interval_s=10.0 / period("pause"))]
    fs = simulate(TimeLimit(400, nemesis(fault_generator(both)))).fs()
    assert fs.count("start-kill") == pytest.approx(200, rel=0.15)
    assert fs.count("start-pause") == pytest.approx(40, rel=0.2)


def test_faults_interleave_and_do_not_all_begin_at_once(simulate):
    brief = simulate(TimeLimit(120, nemesis(fault_generator(recurring(interval_s=10.0))))).brief()
    first = {f: time for time, _, f in reversed(brief)}
    beginnings = sorted(first[f"start-{name}"] for name in FAULTS)
    apart_ms = 0.9 * 10_000 / (len(FAULTS) + 1)
    assert beginnings[0] >= apart_ms
    assert all(later - earlier >= apart_ms for earlier, later in pairwise(beginnings))
    open_at_once, most = set(), 0
    for _, _, f in brief:
        kind, _, name = f.partition("-")
        (open_at_once.add if kind == "start" else open_at_once.discard)(name)
        most = max(most, len(open_at_once))
    assert most >= 3, "faults of different kinds overlap"


def test_the_final_generator_ends_every_kind_once(simulate):
    assert simulate(nemesis(final_generator(recurring()))).fs() == [f"stop-{name}" for name in FAULTS]


def test_a_schedule_without_faults_is_exhausted(simulate):
    assert simulate(nemesis(fault_generator([]))).events == simulate(nemesis(final_generator([]))).events == []


# -- faults without evidence


class Unproved:
    """Completes operations as the controller does. Of the named faults there is evidence only from some time on."""

    def __init__(self, names, from_ns=1 << 62):
        self.names, self.from_ns = names, from_ns

    def __call__(self, event):
        kind, _, name = event.f.partition("-")
        hidden = name in self.names and event.time < self.from_ns
        if kind == "start":
            return Completion("info", value=Begun(evidence=None if hidden else {"seen": 1}))
        if kind != "stop":
            return Completion("ok")
        return Completion("info", value=Continued() if hidden and event.value else Ended())


def own(schedule, name):
    """Return time, verb, and whether the fault continued, for each operation of a fault."""
    events = [event for event in schedule.events if event.f.endswith(f"-{name}")]
    pairs = zip(events[::2], events[1::2], strict=False)
    return [(begun.time / 1e9, begun.f.partition("-")[0], isinstance(done.value, Continued)) for begun, done in pairs]


@pytest.mark.parametrize("seed", range(20))
def test_while_a_fault_is_unproved_it_continues_and_no_other_begins(simulate, seed):
    seen_s = 40
    schedule = simulate(
        TimeLimit(60, nemesis(fault_generator(recurring()))), end=Unproved(["packets"], seen_s * 10**9), seed=seed
    )
    began_s, doubted = None, 0
    for event in schedule.events:
        if event.f == "start-packets" and event.time < seen_s * 1e9 and isinstance(event.value, Begun):
            began_s = event.time
        if began_s is not None and event.f == "stop-packets" and event.value == Ended():
            began_s = None
        if began_s is not None and event.time > began_s:
            doubted += 1
            assert not event.f.startswith("start-"), f"{event.f} at {event.time / 1e9} s"
    assert doubted


def test_a_fault_that_is_never_proved_ends_when_patience_is_over(simulate):
    schedule = simulate(TimeLimit(300, nemesis(fault_generator(recurring("packets")))), end=Unproved(["packets"]))
    window_s = 5.0 * FAULTS["packets"].pace[0]
    begun_s = None
    lasted = []
    for at_s, kind, put_off in own(schedule, "packets"):
        if kind == "start":
            begun_s = at_s
        elif not put_off:
            lasted.append(at_s - begun_s)
    assert len(lasted) > 10
    assert all(window_s * 0.5 + MAX_EXTENSION_S <= took <= window_s * 1.5 + MAX_EXTENSION_S + 1 for took in lasted)


@pytest.mark.integration
def test_a_fault_that_was_proved_at_once_lasts_as_long_as_ever(simulate):
    plain = simulate(TimeLimit(300, nemesis(fault_generator(recurring()))))
    seen = simulate(TimeLimit(300, nemesis(fault_generator(recurring()))), end=Unproved([]))
    assert seen.brief() == plain.brief()
    assert not any(event.value == ONLY_IF_PROVED for event in seen.events)


# -- the end of a run


def run_of(faults, seconds, missing=(), is_adaptive=False):
    """The main phase of such a run: a client that is always at work, and the nemesis."""
    reads = clients(Stagger(0.1, Calls(lambda random: Template("read", 1))))
    both = AnyOf((reads, nemesis(fault_generator(faults, seconds, is_adaptive))))
    return UntilProved(seconds, both, Counter(list(missing)), is_adaptive=is_adaptive)


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("seconds", [4, 10, 20, 60])
def test_a_run_ends_in_time_if_all_is_proved_and_begins_nothing_shortly_before(simulate, seconds, seed):
    schedule = simulate(run_of(recurring(interval_s=2.0), seconds, FAULTS), end=Unproved([]), seed=seed)
    begins_s = {}
    for event, _ in schedule.invocations:
        assert event.time < seconds * 1e9
        if event.f.startswith("start-"):
            begins_s.setdefault(event.f, []).append(event.time / 1e9)
    assert len(begins_s) == len(FAULTS)
    assert all(times[0] <= seconds / 2 for times in begins_s.values())
    quiet_s = min(2, seconds / 10)
    assert all(later <= seconds - quiet_s for times in begins_s.values() for later in times[1:])


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("after_s", [0.5, 1, 2])
def test_clients_continue_until_the_last_faults_are_proved(simulate, after_s, seed):
    seconds = 10
    schedule = simulate(
        run_of(recurring(), seconds), end=Unproved(list(FAULTS), int((seconds + after_s) * 1e9)), seed=seed
    )
    last = max(event.time for event, _ in schedule.invocations if event.f == "read") / 1e9
    assert seconds + after_s - 0.2 <= last <= seconds + after_s + 1
    assert not any(event.f.startswith("start-") for event, _ in schedule.invocations if event.time > seconds * 1e9)
    ends = [event for event in schedule.events if event.f.startswith("stop-")][1::2]
    assert ends[-1].value == Ended()
    assert any(isinstance(event.value, Continued) for event in ends)


@pytest.mark.parametrize("seconds", [4, 10, 60])
def test_clients_do_not_continue_for_ever_for_an_unproved_fault(simulate, seconds):
    schedule = simulate(run_of(recurring(), seconds, FAULTS), end=Unproved(list(FAULTS)))
    assert seconds < schedule.ended_ms / 1000 <= seconds + min(MAX_EXTENSION_S, seconds) + 1


def test_a_run_without_faults_ends_in_time(simulate):
    schedule = simulate(run_of([], 10))
    assert 9.5 <= schedule.ended_ms / 1000 <= 10.5


@pytest.mark.parametrize("seed", range(10))
def test_a_kind_that_was_always_skipped_is_waited_for(simulate, seed):
    def end(event):
        return Completion("info", value=Skipped() if event.time < 10e9 else Begun(evidence={"seen": 1}))

    schedule = simulate(run_of(recurring("disk", "kill"), 10, ["disk", "kill"]), end=end, seed=seed)
    begins = [event for event in schedule.events if event.f.startswith("start-")]
    assert {event.f for event in begins[1::2] if isinstance(event.value, Begun)} == {"start-disk", "start-kill"}
    assert schedule.ended_ms < 12_000


def test_a_kind_that_is_always_skipped_is_not_waited_for_for_ever(simulate):
    schedule = simulate(run_of(recurring("disk"), 10, ["disk"]), end=lambda event: Completion("info", value=Skipped()))
    assert 19_900 <= schedule.ended_ms <= 20_100


# -- the adaptive schedule of real nodes


def list_started(schedule):
    return [event.f.removeprefix("start-") for event, _ in schedule.invocations if event.f.startswith("start-")]


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("step_ms", [3500, 5000])
def test_on_a_slow_machine_every_kind_gets_its_turn_before_any_repeats(simulate, step_ms, seed):
    def run(is_adaptive):
        generator = run_of(recurring(), 30, FAULTS, is_adaptive)
        return simulate(generator, end=Unproved([]), latency_ms=lambda event: step_ms, seed=seed)

    assert set(list_started(run(is_adaptive=False))) < set(FAULTS)
    assert sorted(list_started(run(is_adaptive=True))) == sorted(FAULTS)


def test_a_fault_without_evidence_delays_the_others_but_does_not_exclude_them(simulate):
    schedule = simulate(run_of(recurring(), 10, FAULTS, is_adaptive=True), end=Unproved(["partition", "packets"]))
    assert set(list_started(schedule)) == set(FAULTS)
    assert schedule.ended_ms < 40_000


def test_an_adaptive_run_does_not_wait_for_a_kind_that_makes_no_progress(simulate):
    generator = run_of(recurring("disk"), 10, ["disk"], is_adaptive=True)
    assert 19_900 <= simulate(generator, end=lambda event: Completion("info", value=Skipped())).ended_ms <= 20_100


def test_an_adaptive_run_waits_for_a_cluster_that_is_slow_to_restart(simulate):
    def end(event):
        return Completion("info", value=Skipped(is_deferred=True) if event.time < 70e9 else Begun(evidence={"seen": 1}))

    assert 70_000 < simulate(run_of(recurring("disk"), 10, ["disk"], is_adaptive=True), end=end).ended_ms < 72_000
    assert simulate(run_of(recurring("disk"), 10, ["disk"]), end=end).ended_ms <= 20_100


def test_an_adaptive_run_ends_even_if_no_fault_is_ever_proved(simulate):
    schedule = simulate(run_of(recurring(), 60, FAULTS, is_adaptive=True), end=Unproved(list(FAULTS)))
    assert 60 + MAX_EXTENSION_S < schedule.ended_ms / 1000 <= 60 + MAX_ADAPTIVE_OVERTIME_S + 1


# -- requests


@pytest.mark.parametrize("fault", recurring(), ids=lambda fault: fault.fault.name)
def test_each_choice_is_drawn_by_weight_from_the_given_stream(fault):
    random = Random(1)
    requests = [random_request(fault, random) for _ in range(3000)]
    for question, words in fault.fault.choices.items():
        counts = Counter(request[question] for request in requests)
        total = sum(words.values())
        assert counts.keys() == {word for word in words if words[word]}
        assert all(count == pytest.approx(3000 * words[word] / total, rel=0.5) for word, count in counts.items())
    assert random_request(fault, Random(5)) == random_request(fault, Random(5))


def test_given_answers_are_not_drawn():
    fault = RecurringFault(FAULTS["clock"], {"kind": "offset", "offset": 2000.0}, kinds=("offset",))
    requests = [random_request(fault, Random(seed)) for seed in range(50)]
    assert {(request["kind"], request["offset"]) for request in requests} == {("offset", 2000.0)}


def test_only_possible_kinds_are_drawn():
    fault = RecurringFault(FAULTS["packets"], {}, kinds=("loss", "rate"))
    assert {random_request(fault, Random(seed))["kind"] for seed in range(50)} == {"loss", "rate"}


# -- carrying out


class FakeController:
    """Remembers what it was asked to do, or fails."""

    def __init__(self, error=None):
        self.error = error
        self.calls = []

    async def begin(self, fault, recorded, announce, trigger, background=None, note_wait=None):
        return self._called(Begun(), "begin", fault, recorded)

    async def end(self, name, announce, *, only_if_proved=False):
        return self._called(Ended(), "end", name, only_if_proved)

    def _called(self, outcome, *call):
        self.calls.append(call)
        if self.error:
            raise self.error
        return outcome


def carried_out(controller, f, value=None):
    event = Event(index=0, time=0, type="info", process=NEMESIS, f=f, value=value)
    return asyncio.run(Nemesis(SimRuntime(Loop()), controller, [].append).handle(event))


def test_operations_are_carried_out_by_the_controller():
    controller = FakeController()
    asked = {"target": "leader"}
    assert carried_out(controller, "start-kill", asked) == Completion("info", value=Begun(asked=asked))
    carried_out(controller, "start-kill", {**asked, "resolved": {"nodes": ["n2"]}})
    assert carried_out(controller, "stop-pause") == Completion("info", value=Ended())
    carried_out(controller, "stop-pause", ONLY_IF_PROVED)
    assert controller.calls == [
        ("begin", KillFault(target="leader"), None),
        ("begin", KillFault(target="leader"), Killed(("n2",))),
        ("end", "pause", False),
        ("end", "pause", True),
    ]


@pytest.mark.parametrize(("f", "value"), [("start-kill", {"target": "one"}), ("stop-kill", None)])
def test_a_fault_that_could_not_be_applied_or_undone_completes_with_an_error(f, value):
    completion = carried_out(FakeController(EnvironmentFailure("n2 is broken")), f, value)
    assert completion == Completion("info", error="n2 is broken")
    assert completion.value is UNSET


def test_bugs_are_not_caught():
    with pytest.raises(LookupError):
        carried_out(FakeController(LookupError("a bug")), "stop-kill")


@pytest.mark.parametrize(("given", "shape"), [({}, "leader-in-majority"), ({"shape": "bridge"}, "bridge")])
def test_every_second_partition_may_be_aimed_at_followers_unless_a_shape_is_given(simulate, given, shape):
    fault = RecurringFault(FAULTS["partition"], given, alternates=True)
    invocations = simulate(TimeLimit(100, nemesis(fault_generator([fault])))).invocations
    shapes = [event.value["shape"] for event, _ in invocations if event.f == "start-partition"]
    assert set(shapes[::2]) == {shape}
    assert given or "leader" in shapes[1::2]
