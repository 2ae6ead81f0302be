"""Explicit schedules: what a history tells of its faults, and that it can be issued again as it was."""

from __future__ import annotations

import msgspec
import pytest

from splitbrain.checkers.formats import jsonl
from splitbrain.checkers.history import NEMESIS
from splitbrain.checkers.result import Verdict
from splitbrain.harness.definition.builder import node_names, with_schedule
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.generator import AnyOf, Calls, Template, TimeLimit, clients, nemesis
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.explicit_schedule import (
    FaultWindow,
    fault_generator,
    find_schedule_problems,
    main_phase_seconds,
    schedule_from_history,
)
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.run.runner import run
from splitbrain.harness.store import create_run_directory
from splitbrain.harness.systems.builtin.raft import Raft

S = 1_000_000_000


def window(fault="kill", begin_s=1.0, end_s=2.0, nodes=None, **asked):
    end_ns = None if end_s is None else int(end_s * S)
    resolved = None if nodes is None else {"nodes": list(nodes)}
    return FaultWindow(fault, int(begin_s * S), end_ns, asked or {"target": "one"}, resolved)


@pytest.fixture
def simulated(tmp_path):
    """A function: the verdict and the events of a test in the simulator."""

    def simulated(test):
        directory = create_run_directory(tmp_path / "store", test.name)
        environment = SimEnvironment(test.nodes, lambda notice: None, Raft(), test.seed, directory.path)
        results = run(validate_test(test), environment, Raft(), directory)
        with jsonl.open_binary(directory.history) as lines:
            return results, [event for _, event in jsonl.parse_events(lines, "history", "error")]

    return simulated


def definition(nemesis="partition,kill,pause", **others):
    test = Test(
        environment="sim",
        nodes=node_names(3),
        workload="cas-register",
        nemesis=parse_nemesis(nemesis, 1.0),
        time_limit_s=5.0,
        rate=50.0,
        concurrency=6,
        seed=1,
    )
    return msgspec.structs.replace(test, **others)


def test_faults_begin_and_end_at_their_times_while_clients_continue(simulate):
    schedule = (window("kill", 1, 3), window("pause", 2, 2.5), window("partition", 4, None, shape="bisect"))
    work = clients(Calls(lambda random: Template("read", 1)))
    made = simulate(TimeLimit(6, AnyOf((work, nemesis(fault_generator(schedule))))), latency_ms=100)
    faults = [(time, f) for time, thread, f in made.brief() if thread == NEMESIS]
    assert faults == [
        (1000, "start-kill"),
        (2000, "start-pause"),
        (2500, "stop-pause"),
        (3000, "stop-kill"),
        (4000, "start-partition"),
    ]
    assert made.times_ms()[-1] > 5800


def test_a_busy_nemesis_is_late_but_omits_nothing(simulate):
    schedule = (window("kill", 1, 1.1), window("pause", 1.05, 1.2))
    made = simulate(nemesis(fault_generator(schedule)), latency_ms=500)
    assert made.fs() == ["start-kill", "start-pause", "stop-kill", "stop-pause"]
    assert made.times_ms() == [1000, 1500, 2000, 2500]


def test_at_the_same_instant_ends_come_before_beginnings(simulate):
    schedule = (window("kill", 2, 3), window("kill", 1, 2))
    assert simulate(nemesis(fault_generator(schedule))).fs() == ["start-kill", "stop-kill"] * 2


@pytest.mark.integration
def test_recorded_faults_are_repeated_on_the_same_nodes_at_about_the_same_times(simulated):
    _, events = simulated(definition())
    # A fault may be asked for within the limit and be applied after it, when the clients are through.
    schedule = tuple(one for one in schedule_from_history(events) if one.begin_ns < 5 * S)
    assert {one.fault for one in schedule} == {"partition", "kill", "pause"}
    assert all(one.resolved is not None for one in schedule)
    results, again = simulated(with_schedule(definition(seed=2), schedule))
    assert results.checks["linearizable"].verdict == Verdict.VALID
    done = [(one.fault, one.resolved) for one in schedule_from_history(again)]
    assert done == [(one.fault, one.resolved) for one in schedule]
    for was, now in zip(schedule, schedule_from_history(again), strict=True):
        assert abs(was.begin_ns - now.begin_ns) < S / 2


@pytest.mark.integration
def test_a_fault_that_is_not_resolved_is_resolved_anew(simulated):
    leader = window("kill", 2, 3, target="leader")
    results, events = simulated(with_schedule(definition(), (leader,)))
    (row,) = results.faults
    (found,) = schedule_from_history(events)
    assert found.asked == {"target": "leader"}
    assert found.resolved["nodes"] == list(row.nodes)
    assert row.effect.leaders[0] == row.nodes


@pytest.mark.integration
def test_random_choices_can_be_fixed_whatever_faults_came_before(simulated):
    last = window("pause", 3, 4, target="one", draw=5)
    before = [(), (window("kill", 1, 2),), (window("kill", 0.5, 1), window("partition", 1, 2, shape="one"))]
    hit = [schedule_from_history(simulated(with_schedule(definition(), (*others, last)))[1])[-1] for others in before]
    assert [one.fault for one in hit] == ["pause"] * 3
    assert len({tuple(one.resolved["nodes"]) for one in hit}) == 1


@pytest.mark.integration
def test_a_node_that_is_down_cannot_be_hit_again(simulated):
    schedule = (window("kill", 1, 3, nodes=["n2"]), window("pause", 2, 2.5, nodes=["n2"]))
    results, events = simulated(with_schedule(definition(), schedule))
    assert [row.fault for row in results.faults] == ["kill"]
    assert [event.value.get("skipped") for event in events if event.f == "start-pause"] == [None, "not running: n2"]
    assert results.verdict == Verdict.UNKNOWN, "a fault that was asked for did not take place"


@pytest.mark.integration
def test_a_schedule_may_be_empty(simulated):
    results, events = simulated(with_schedule(definition(), ()))
    assert results.verdict == Verdict.VALID
    assert schedule_from_history(events) == ()


@pytest.mark.integration
def test_a_scheduled_run_repeats(simulated):
    test = with_schedule(definition(), (window("kill", 1, 3, target="leader"), window("pause", 2, 2.5)))
    assert simulated(test)[0].digest == simulated(test)[0].digest


@pytest.mark.parametrize(
    ("schedule", "words"),
    [
        ((window("gremlins"),), ["gremlins", "unknown fault", *FAULTS]),
        ((window(target="ledaer"),), ["kill at 1 s", "target must be one of leader, one"]),
        ((window("partition"),), ["shape must be one of"]),
        ((window(target="one", size=3),), ["unknown parameter size"]),
        ((window("clock", kind="offset", target="one", offset="far"),), ["Expected `float | null`"]),
        ((window(begin_s=-1),), ["kill at -1 s", "must begin after the run does"]),
        ((window(begin_s=2, end_s=2),), ["before its own end"]),
        ((window("kill", 1, 3), window("kill", 2, 4)), ["kill at 2 s", "overlaps the previous fault"]),
        ((window("kill", 1, None), window("kill", 2, 4)), ["kill at 2 s", "overlaps the previous fault"]),
    ],
)
def test_a_bad_schedule_is_refused(schedule, words):
    with pytest.raises(UsageError) as refused:
        validate_test(with_schedule(definition(), schedule))
    assert all(word in str(refused.value) for word in words)


def test_faults_of_different_kinds_may_overlap():
    assert find_schedule_problems((window("kill", 1, 3), window("pause", 2, 4))) == []


def test_a_schedule_is_kept_with_the_definition():
    test = with_schedule(definition(), (window("kill", 1, 3, nodes=["n2"]),))
    assert msgspec.json.decode(msgspec.json.encode(test), type=Test) == test


@pytest.mark.slow
def test_faults_that_first_came_after_the_time_limit_are_repeated_too(simulated):
    for seed in range(20):
        results, events = simulated(definition("all", seed=seed))
        schedule = schedule_from_history(events, origin_ns=results.began_ns)
        if schedule[0].overtime_ns > S:
            break
    assert schedule[0].overtime_ns > S
    assert simulated(with_schedule(definition(seed=seed), schedule))[1] == events


def test_late_faults_prolong_a_run_only_as_far_as_random_ones_would():
    assert main_phase_seconds((window("kill", 1, 3), window("pause", 4, 60)), 5) == 5
    assert main_phase_seconds((window("kill", 6, 7),), 5) == 7
    assert main_phase_seconds((window("kill", 6, 1e6),), 5) == 10
    assert main_phase_seconds((window("restart", 6, 7, target="all"),), 5) == 5
