"""The laws by which the runs of the first rotation are shortened."""

import heapq

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.campaign.rotation import FirstJob
from splitbrain.harness.campaign.timetable import MIN_TIME_LIMIT_S, Timetable
from splitbrain.harness.stored_runs.jobs import Cell, Job, Turn
from support.runs.campaigns import Rows

CELL = Cell(env="local", nodes=3, nemesis="explore")


def first_job(seed, profile="power", time_limit_s=30.0, may_be_shortened=True, episodes=0):
    return FirstJob(Job(0, CELL, seed), Turn(profile, time_limit_s), may_be_shortened, episodes)


ROTATION = [
    first_job(1, "points-actions", 75.0),
    *map(first_job, range(2, 10)),
    first_job(10, "nested", episodes=15),
    first_job(11, "load"),
    first_job(12, "mix"),
]


def play(first_jobs, wall_s, parallelism, overheads_s, **history):
    """Return when each run begins, and its turn."""
    timetable = Timetable(first_jobs, wall_s, parallelism, **history)
    now_s, running, begun = 0.0, [], []
    for first, overhead_s in zip(first_jobs, overheads_s, strict=False):
        if len(running) == parallelism:
            now_s, _, row = heapq.heappop(running)
            timetable.note_end(row)
        turn = timetable.begin_next(now_s)
        seconds = overhead_s + (turn.time_limit_s if turn.is_shortened else max(turn.time_limit_s, 8 * first.episodes))
        row = Rows()(job=first.job.key, cell=CELL, turn=turn, seconds=seconds)
        heapq.heappush(running, (now_s + seconds, first.job.seed, row))
        begun.append((now_s, turn))
    assert timetable.begin_next(now_s) is None
    return begun


def list_limits_s(*arguments, **history):
    return [turn.time_limit_s for _, turn in play(*arguments, **history)]


walls = st.floats(1, 2000)
parallelisms = st.integers(1, 5)
overheads = st.lists(st.floats(0, 100), min_size=12, max_size=12)


@given(walls, parallelisms, overheads)
def test_a_run_gets_between_the_minimum_and_its_full_time(wall_s, parallelism, overheads_s):
    for first, (_, turn) in zip(ROTATION, play(ROTATION, wall_s, parallelism, overheads_s), strict=True):
        assert MIN_TIME_LIMIT_S <= turn.time_limit_s <= first.turn.time_limit_s
        assert turn.is_shortened or turn == first.turn


@given(walls, parallelisms, st.floats(0, 37))
def test_all_runs_begin_in_time_if_the_shortest_would_with_a_margin(wall_s, parallelism, overhead_s):
    shortest = play(ROTATION, 1, parallelism, [38] * 12)
    if shortest[-1][0] < 0.8 * wall_s:
        assert play(ROTATION, wall_s, parallelism, [overhead_s] * 12)[-1][0] < wall_s


@given(walls, walls, parallelisms)
def test_more_time_never_shortens_the_first_run_further(wall_s, more_s, parallelism):
    less, more = (Timetable(ROTATION, each, parallelism).begin_next(0) for each in (wall_s, wall_s + more_s))
    assert less.time_limit_s <= more.time_limit_s


@given(st.none() | st.floats(5000, 1e6), parallelisms, overheads)
def test_nothing_is_shortened_if_there_is_time(wall_s, parallelism, overheads_s):
    assert not any(turn.is_shortened for _, turn in play(ROTATION, wall_s, parallelism, overheads_s))


@given(walls, parallelisms, overheads)
def test_a_time_limit_of_the_user_is_kept(wall_s, parallelism, overheads_s):
    fixed = [first_job(seed, may_be_shortened=False) for seed in range(12)]
    assert [turn for _, turn in play(fixed, wall_s, parallelism, overheads_s)] == [first.turn for first in fixed]


@given(walls, st.integers(0, 11), st.none() | st.integers(5, 30))
def test_a_seed_that_failed_gets_at_least_the_time_that_it_had(wall_s, index, had_s):
    first = ROTATION[index]
    had = None if had_s is None else Turn(first.turn.profile, had_s, is_shortened=True)
    failure = Rows()("invalid", cell=CELL, seed=first.job.seed, turn=had)
    _, turn = play(ROTATION, wall_s, 2, [20] * 12, failures=[failure])[index]
    assert turn == first.turn if had_s is None else turn.time_limit_s >= had_s


@pytest.mark.parametrize("overhead_s", [5, 15, 30, 45, 50])
def test_five_minutes_on_two_cores_suffice_for_fast_and_slow_systems(overhead_s):
    assert play(ROTATION, 300, 2, [overhead_s] * 12)[-1][0] < 300


def test_the_limits_follow_the_overhead_of_the_finished_runs():
    fast, slow = (list_limits_s(ROTATION, 300, 2, [overhead_s] * 12) for overhead_s in (5, 45))
    assert fast[1] == slow[1]
    assert fast[5] > fast[1] > slow[5]


def test_the_runs_of_earlier_campaigns_improve_the_first_guess():
    earlier = Rows().many(3, cell=CELL, turn=Turn("power", 30.0), seconds=35.0)
    hung = Rows()("crash", cell=CELL, turn=Turn("power", 30.0), seconds=3000.0)
    informed = Timetable(ROTATION, 300, 2, earlier=[*earlier, hung]).begin_next(0)
    assert informed.time_limit_s > Timetable(ROTATION, 300, 2).begin_next(0).time_limit_s


@pytest.mark.parametrize("wall_s", [10, 300])
def test_actions_keep_their_larger_share(wall_s):
    actions_s, other_s, *_ = list_limits_s(ROTATION, wall_s, 2, [30] * 12)
    assert actions_s == pytest.approx(2.5 * other_s, abs=3)


def test_nested_gives_up_its_episodes_before_any_run_loses_time():
    first_jobs = [first_job(1), first_job(2, "nested", episodes=15), first_job(3)]
    turns = [turn for _, turn in play(first_jobs, 200, 1, [30] * 3)]
    assert [(turn.time_limit_s, turn.is_shortened) for turn in turns] == [(30, False), (30, True), (30, False)]
