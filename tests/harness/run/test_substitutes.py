"""The rounds that follow a missed context, on a model of a program that makes the calls at each point in a cycle."""

import re
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.environments.points import Point
from splitbrain.harness.nemesis.player import Miss, Played, Script
from splitbrain.harness.nemesis.scenario import WaitForPoint
from splitbrain.harness.nemesis.substitution import MAX_FRUITLESS_ATTEMPTS, describe_substitutions
from splitbrain.harness.run.rounds.substitutes import SubstituteRounds


def play(script, cycles):
    """Hold the node at the first matching call of each wait. `cycles` has the contexts of each wait's point."""
    played = Played()
    for index, cycle in enumerate(cycles):
        watch = script.build_watch(index, ("n1",))
        matching = [context for context in cycle if re.search(watch.context, context)]
        if not matching:
            played.miss = Miss(script, index, watch, cycle)
            played.problem = "missed"
            break
        played.reached[index] = Point("n1", watch.pattern, "file", 0, matching[0])
    return played


def begin(cycles, context="^gone$"):
    rounds = SubstituteRounds()
    script = Script([WaitForPoint(1, ("any",), "point", context=context)] * len(cycles))
    rounds.note_round(play(script, cycles), is_complete=False)
    return rounds


def finish(rounds, cycles, failing=None):
    """Return the contexts of each complete round. The fault fails in the context `failing`."""
    completed = []
    for _ in range(1000):
        if not rounds.is_pending:
            return completed
        played = play(rounds.choose_script(), cycles)
        contexts = tuple(point.context for point in played.reached.values())
        if failing in contexts:
            played.problem = "the fault came too late"
        if not played.problem:
            completed.append(contexts)
        rounds.note_round(played, is_complete=not played.problem)
    pytest.fail("the rounds do not end")


CYCLES = st.lists(st.text("ab.|(", min_size=1), min_size=1, max_size=4, unique=True)


@given(st.lists(CYCLES, min_size=1, max_size=3))
def test_each_combination_of_contexts_is_played_once(cycles):
    rounds = begin(cycles)
    assert sorted(finish(rounds, cycles)) == sorted(product(*cycles))
    assert not any(substitution.untried or substitution.problem for substitution in rounds.substitutions)


@pytest.mark.parametrize(("cycle", "context"), [([], "^gone$"), (["a"], "mistyped")])
def test_a_missing_point_or_a_written_pattern_has_no_substitutes(cycle, context):
    assert not begin([cycle], context).is_pending


@pytest.mark.parametrize("has_leader", [True, False])
def test_a_few_fruitless_rounds_before_each_context_lose_none(has_leader):
    cycles = [["a", "b"]]
    rounds = begin(cycles)
    for _ in cycles[0]:
        for _ in range(MAX_FRUITLESS_ATTEMPTS - 1):
            played = play(rounds.choose_script(), [[]]) if has_leader else Played(problem="no leader")
            rounds.note_round(played, is_complete=False)
        rounds.note_round(play(rounds.choose_script(), cycles), is_complete=True)
    assert rounds.substitutions[0].tried == ["a", "b"]


def test_a_context_whose_fault_keeps_failing_is_a_problem():
    cycles = [["a", "b"]]
    rounds = begin(cycles)
    finish(rounds, cycles, failing="b")
    (substitution,) = rounds.substitutions
    assert rounds.has_given_up
    assert substitution.untried == ["b"]
    assert "too late" in substitution.problem


def test_a_context_that_never_comes_again_is_named_but_is_no_problem():
    rounds = begin([["first write", "a"]])
    assert finish(rounds, [["a"]]) == [("a",)]
    assert not rounds.has_given_up
    assert rounds.substitutions[0].problem is None
    assert "first write" in describe_substitutions(rounds.substitutions)


def test_the_rounds_end_without_a_problem_if_a_later_point_is_gone():
    cycles = [["a", "b"], []]
    rounds = begin(cycles)
    assert finish(rounds, cycles) == []
    assert not rounds.has_given_up
