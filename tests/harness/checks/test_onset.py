"""Only a crash point that came before a violation is blamed for it."""

import pytest
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.checks.judge import judge
from splitbrain.harness.checks.observations import Round
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.environments.points import Point
from splitbrain.harness.explore.memory import Memory
from splitbrain.harness.explore.sweep import FailedPoint, Sweep
from splitbrain.harness.nemesis.history import Begun, Ended
from splitbrain.harness.run.rounds.retries import FailedPoints
from splitbrain.harness.store import LOG_TIMES, RunDirectory, save
from splitbrain.harness.systems.base import Problem
from support.runs.logs import search_logs
from support.samples.observations import examined, judge_run

TEST = define(Options(env="sim", nemesis="kill", nodes=3, workload="register"), seed=1)
FIRST, SECOND = "after sync log", "after rename snapshot"
SEGFAULT = ProcessExit(pid=7, code=139)
S = 10**9
BY_TIME = pytest.mark.parametrize(("time_s", "point"), [(2, None), (6, FIRST), (9, SECOND)])


def crash_at(point, time_s):
    held = Point("n1", point, "log", time_s * S)
    begun = Begun(nodes=("n1",), applied_ns=time_s * S, evidence={"killed": {"n1": 7}}, point=held)
    steps = [("start-kill", {"target": "one"}), ("start-kill", begun), ("stop-kill", None), ("stop-kill", Ended())]
    return [Event(type="info", process=NEMESIS, f=f, value=value, time=time_s * S) for f, value in steps]


def call(f, value, time_s, process=0):
    invocation = Event(type="invoke", process=process, f=f, key=0, value=None if f == "read" else value)
    return [replace(invocation, time=time_s * S), replace(invocation, type="ok", value=value, time=time_s * S + 1)]


def build_history(*further):
    """Return a history with crashes at 5 s and 8 s."""
    events = [*call("write", 1, 1), *call("read", 1, 1, process=2), *crash_at(FIRST, 5), *crash_at(SECOND, 8), *further]
    return [replace(event, index=index) for index, event in enumerate(sorted(events, key=lambda event: event.time))]


def observe_exit(time_s, **observed):
    """Return the observations of a run in which n3 crashed, and stayed down."""
    problem = Problem("n3 has exited", "exited", endings=(SEGFAULT,))
    exits = [Exit("n3", SEGFAULT, (time_s - 1) * S, time_s * S)]
    return examined(unhealthy=problem, end_ns=20 * S, exits=exits, **observed)


def assert_blamed(results, check, point):
    assert (results.last_point or None) == point
    named = [each for each in (FIRST, SECOND) if each in results.checks[check].reason]
    assert named == ([point] if point else [])


@pytest.fixture
def run(tmp_path):
    run = tmp_path / "tests" / "run"
    for node in TEST.nodes:
        (run / node).mkdir(parents=True)
        (run / node / "node.log").write_text("up\n")
    save(run / "test.json", TEST)
    return run


@BY_TIME
@pytest.mark.parametrize("check", ["exits", "recovery"])
def test_a_crash_and_the_failure_to_recover_from_it(check, time_s, point):
    results = judge_run(TEST, observe_exit(time_s), build_history())
    assert_blamed(results, check, point)
    assert results.checks[check].violation.shape == (point or "")


def test_an_exit_that_was_noticed_late(run):
    save(run / "n3" / LOG_TIMES, LogTimes(exits=[(int(4.5 * S), -11)]))
    observations = observe_exit(5, logs=search_logs(run, TEST.nodes, ["panic"]))
    assert_blamed(judge_run(TEST, observations, build_history()), "exits", None)


@BY_TIME
def test_a_counterexample(time_s, point):
    assert_blamed(judge_run(TEST, examined(), build_history(*call("read", 2, time_s))), "linearizable", point)


@BY_TIME
def test_the_first_fatal_line_of_any_node(run, time_s, point):
    for node, printed_s in (("n1", 10), ("n2", time_s)):
        (run / node / "node.log").write_text("up\npanic\n")
        save(run / node / LOG_TIMES, LogTimes({"node.log": [(S, 3), (printed_s * S, 9)]}))
    observations = examined(fatal_log_patterns=["panic"], logs=search_logs(run, TEST.nodes, ["panic"]))
    assert_blamed(judge_run(TEST, observations, build_history()), "log-patterns", point)


def test_a_failed_audit_follows_all_points():
    assert_blamed(judge_run(TEST, examined(unserved=[0], end_ns=20 * S), build_history()), "recovery", SECOND)


@pytest.mark.parametrize(("time_s", "point"), [(6, FIRST), (7, None)])
def test_only_a_point_in_the_round_of_the_violation(time_s, point):
    observations = observe_exit(time_s, rounds=[Round(0, 6.5), Round(6.5, 20)])
    assert_blamed(judge_run(TEST, observations, build_history()), "exits", point)


@pytest.mark.parametrize(("time_s", "remembered"), [(2, []), (6, []), (9, [SECOND])])
def test_later_runs_retry_and_avoid_only_a_point_before_the_failure(run, tmp_path, time_s, remembered):
    failed = FailedPoints(TEST, RunDirectory(tmp_path, run), Memory(tmp_path, "sweep", print), has_many_keys=False)
    sweep = Sweep()
    failed.note_hit(sweep, FailedPoint("points-recovery", SECOND, "kill", 1, 1), has_failed=True)
    failed.note_rules(sweep, judge(TEST, observe_exit(time_s), build_history()), has_failed_round=True)
    assert [failure.point for failure in sweep.failures] == remembered
    assert bool(sweep.without_point) == (time_s == 2)
