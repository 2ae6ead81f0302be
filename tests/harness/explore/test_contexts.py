"""The order in which the sweep tries the calls at its points, on a model of a program that makes them in a cycle."""

import dataclasses
from random import Random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from splitbrain import simulate
from splitbrain.harness.definition.profiles import RECOVERY, Situation
from splitbrain.harness.environments.points import group_contexts
from splitbrain.harness.errors import UsageError
from splitbrain.harness.explore.contexts import MAX_CONTEXTS
from splitbrain.harness.explore.episodes import Episodes
from splitbrain.harness.explore.sweep import CRASHES, FailedPoint, Sweep
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow, find_schedule_problems
from splitbrain.harness.nemesis.scenario import WaitForPoint, parse_scenario

WRITE = "after write log"
UNLINK = "after unlink part.#"
TRUNCATE = "after truncate log"
CALLS = [
    *((WRITE, "a"), (WRITE, "b"), ("after sync log", "a")),
    *((UNLINK, "a"), (UNLINK, "b"), (UNLINK, "c"), (TRUNCATE, "a")),
]


def play(sweep, episodes, calls=CALLS, crashes=CRASHES, seed=0):
    """Return the point, the context and the crash of each episode that reached a point."""
    random = Random(seed)
    hits = []
    for _ in range(episodes):
        aim = sweep.choose("p", "p", crashes, random)
        for index, (point, context) in enumerate(calls):
            if aim.matches(point) and context not in aim.skipped_contexts.get(point, ()):
                passed = group_contexts(calls[: index + 1])
                sweep.note_hit("p", "p", point, aim.crash, passed)
                sweep.contexts.note_passed("p", passed)
                sweep.contexts.note_hit("p", point, context, aim.crash)
                hits.append((point, context, aim.crash))
                break
        else:
            sweep.note_miss("p", group_contexts(calls), aim)
            sweep.contexts.note_miss("p", group_contexts(calls))
    return hits


@given(st.permutations(CALLS), st.integers(0, 100))
def test_every_point_comes_first_and_then_the_deletions_and_truncations_again(calls, seed):
    hits = play(Sweep(), 8, calls, seed=seed)
    assert {point for point, _, _ in hits[:4]} == {point for point, _ in CALLS}
    assert [point for point, _, _ in hits[4:]] == [UNLINK, UNLINK, TRUNCATE]
    assert {hit for hit in hits if UNLINK in hit} == {(UNLINK, context, "kill") for context in "abc"}


def test_every_call_gets_every_crash_and_hits_are_counted_by_point():
    sweep = Sweep()
    hits = play(sweep, 50)
    assert set(hits) == {(*call, crash) for call in CALLS for crash in CRASHES}
    assert sum(sweep.hits["p"][UNLINK].values()) == sum(UNLINK in hit for hit in hits)


def test_an_error_is_tried_in_each_context_of_its_call():
    sweep = Sweep()
    sweep.note_miss("p", [WRITE])
    sweep.contexts.note_miss("p", {WRITE: ["a", "b"]})
    sweep.note_hit("p", "p", "before write log", "failed-write", ())
    sweep.contexts.note_hit("p", "before write log", "a", "failed-write")
    assert sweep.choose("p", "p", ["failed-write"], Random(1)).skipped_contexts == {"before write log": ["a"]}


def test_a_point_with_ever_new_contexts_is_bounded_and_does_not_starve_the_others():
    sweep = Sweep()
    hits = []
    for episode in range(40):
        hits += play(sweep, 1, [(UNLINK, f"{episode}a"), (UNLINK, f"{episode}b"), (WRITE, "a")])
    assert {crash for point, _, crash in hits if point == WRITE} == set(CRASHES)
    assert len(sweep.contexts.hits["p"][UNLINK]) == len(sweep.contexts.reachable["p"][UNLINK]) == MAX_CONTEXTS


def test_a_context_that_no_longer_comes_costs_one_episode():
    sweep = Sweep()
    play(sweep, 5)
    assert len(play(sweep, 30, [call for call in CALLS if "c" not in call])) == 29


def test_a_merged_copy_continues_with_the_next_context():
    original = Sweep()
    play(original, 6)
    merged = Sweep()
    merged.merge(msgspec.json.decode(msgspec.json.encode(original), type=Sweep))
    assert play(merged, 1) == [(UNLINK, "c", "kill")]


@pytest.mark.parametrize(("failed", "passed", "passes"), [("b", "a", 0), ("b", "b", 1), (None, "a", 1)])
def test_only_a_pass_of_the_call_that_failed_counts(failed, passed, passes):
    failure = FailedPoint("p", UNLINK, "kill", 1, 1, context=failed)
    sweep = Sweep(failures=[failure])
    sweep.note_outcome(replace(failure, context=passed), has_failed=False)
    assert sweep.failures == [replace(failure, passes=passes)]


@pytest.mark.parametrize(
    ("first", "second", "expected"), [("a", "b.#", ["^a$", r"^b\.#$"]), (None, None, [None, None])]
)
def test_a_retry_waits_for_the_contexts_of_both_its_points(first, second, expected):
    failure = FailedPoint(RECOVERY, UNLINK, "kill", 1, 1, first=WRITE, first_context=first, context=second)
    episodes = Episodes(Situation(["n1"], False, False, ["kill"]), Random(1), 5, {})
    steps = parse_scenario(episodes.draw(RECOVERY, failure.aim))
    assert [step.context for step in steps if isinstance(step, WaitForPoint)] == expected


@pytest.mark.parametrize("while_starting", [False, True])
def test_the_patterns_of_a_step_may_have_slashes(while_starting):
    step = WaitForPoint(1, ("any",), "unlink wal/#/", while_starting, "/snap/#")
    assert parse_scenario([str(step)]) == [step]


@pytest.mark.parametrize("context", ["", "("])
def test_a_context_that_is_no_pattern_is_refused(context):
    with pytest.raises(UsageError, match="step 1"):
        parse_scenario([f"wait up to 1s for any to reach /unlink/ in context /{context}/"])
    window = FaultWindow("kill", 1, 2, {"target": "source", "at": "unlink"}, context="sync")
    assert not find_schedule_problems([window])
    assert find_schedule_problems([replace(window, context=context)])
    assert find_schedule_problems([replace(window, asked={"target": "one"})])


@pytest.mark.integration
def test_an_exported_test_that_passes_in_another_context_warns():
    run = simulate(seed=1, nodes=1, nemesis="none", rate=50, time_limit=1)
    missed = dataclasses.replace(run, results=replace(run.results, warnings={"context": "it did not come"}))
    with pytest.warns(UserWarning, match="it did not come"):
        missed.assert_valid()
