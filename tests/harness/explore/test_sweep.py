"""The order in which points are tried, on a model of a program that passes its points one after the other."""

import re
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.environments.points import format_exact_pattern
from splitbrain.harness.explore.memory import DIRECTORY, Memory, merge_sweeps, name_subject, read_sweeps
from splitbrain.harness.explore.sweep import CRASHES, ERRORS, FIRST_UPDATES, FailedPoint, Sweep

POINTS = [
    *("after write log (sync)", "before sync log (write)", "after sync log (write)", "after create a.tmp"),
    *("after rename a.tmp -> a (sync)", "before syncdir . (rename a)", "after syncdir . (rename a)", "after unlink b"),
]


def play(sweep, episodes, points=POINTS, crashes=CRASHES, fails=lambda point, crash: False, seed=0):
    """Return the point and the crash of each episode that reached one."""
    hits, random = [], Random(seed)
    for _ in range(episodes):
        aim = sweep.choose("p", "p", crashes, random)
        reached = [point for point in points if point not in aim.skipped and re.search(aim.pattern, point)]
        if not reached:
            sweep.note_miss("p", points, aim)
            continue
        point = reached[0]
        sweep.note_hit("p", "p", point, aim.crash, points[: points.index(point) + 1])
        sweep.note_outcome(FailedPoint("p", point, aim.crash, seed, aim.draw), fails(point, aim.crash))
        hits.append((point, aim.crash))
    return hits


@pytest.mark.integration
@given(st.permutations(POINTS), st.sampled_from([CRASHES, CRASHES[:1]]), st.integers(0, 100))
def test_every_point_is_tried_once_before_any_is_tried_again(points, crashes, seed):
    hits = play(Sweep(), len(points) + 1, points, crashes, seed=seed)
    assert sorted(point for point, _ in hits) == sorted(points)
    assert {crash for _, crash in hits} <= set(crashes)


def test_renames_and_deletions_come_first_and_are_not_undone():
    assert play(Sweep(), 2) == [("after rename a.tmp -> a (sync)", "kill"), ("after unlink b", "kill")]


def test_every_point_is_tried_with_every_crash_in_the_end():
    assert set(play(Sweep(), 80)) == {(point, crash) for point in POINTS for crash in CRASHES}


def test_a_point_that_is_no_longer_reached_costs_one_episode():
    play(sweep := Sweep(), 3)
    assert len(play(sweep, 20, POINTS[:2])) == 19


def test_no_episode_waits_for_a_kind_of_point_that_earlier_runs_never_saw():
    (sweep := Sweep()).note_seen(POINTS[:3])
    assert len(play(sweep, 1, POINTS[:3])) == 1
    assert not play(Sweep(), 1, POINTS[:3])


def test_a_point_that_another_run_saw_is_looked_for_once():
    play(sweep := Sweep(), 20)
    sweep.note_seen([*POINTS, "after unlink rare", "after unlink elsewhere"])
    assert play(sweep, 1, [*POINTS, "after unlink rare"]) == [("after unlink rare", "kill")]
    assert len(play(sweep, 20)) == 19


def test_a_point_that_was_missed_gets_a_short_wait_until_undisturbed_service_shows_it():
    (sweep := Sweep()).note_miss("p", ["after unlink rare"])
    assert not play(sweep, 1, [])
    sweep.reachable["p"] = ["after unlink rare"]
    assert sweep.choose("p", "p", CRASHES, Random(1)).is_guess
    sweep.note_learned("p", ["after unlink rare"])
    assert not sweep.choose("p", "p", CRASHES, Random(1)).is_guess


def test_the_best_points_of_a_recovery_are_paired_with_every_point_that_service_has_survived():
    (sweep := Sweep()).note_miss("r", [*POINTS, "after unlink shadow"])
    for point in POINTS:
        sweep.note_hit("points-service", "s", point, "kill", ())
    sweep.note_outcome(FailedPoint("points-service", POINTS[0], "kill", 1, 1), has_failed=True)
    firsts, random = set(), Random(1)
    for _ in range(100):
        aim = sweep.choose("points-recovery", "r", CRASHES, random)
        point = next(filter(aim.matches, sweep.reachable["r"]))
        sweep.note_hit("points-recovery", "r", point, aim.crash, ())
        firsts |= {aim.first} if point == "after unlink shadow" else set()
    assert firsts - {None} == set(POINTS[1:])


def test_every_call_gets_each_error_that_it_can_have():
    (sweep := Sweep()).note_miss("p", POINTS)
    calls = ["before write log (sync)", "before sync log (write)", "before create a.tmp", "before syncdir . (rename a)"]
    hits, random = set(), Random(1)
    for _ in range(24):
        aim = sweep.choose("errors", "p", [*ERRORS], random)
        point = next(filter(aim.matches, calls))
        sweep.note_hit("errors", "p", point, aim.crash, ())
        hits.add((point, aim.crash))
        if len(hits) == 3:
            assert {kind for _, kind in hits} == {"failed-syncs", "failed-writes", "full-disk"}
    assert hits == {(call, kind) for call in calls for kind in ERRORS if call.split()[1] in ERRORS[kind].calls}


def test_the_power_failure_after_the_first_updates_alternates_until_it_fails():
    sweep, kinds = Sweep(), []
    for _ in range(3):
        kinds.append(sweep.choose_power_failure("p", CRASHES[1:], Random(1)).crash)
        sweep.note_hit("p", "p", FIRST_UPDATES, kinds[-1], ())
    sweep.note_outcome(FailedPoint("p", FIRST_UPDATES, "lose", 1, 1), has_failed=True)
    assert (kinds, sweep.choose_power_failure("p", CRASHES[1:], Random(1))) == (["lose", "torn", "lose"], None)


@pytest.mark.integration
def test_a_known_failure_is_rare_but_not_forgotten():
    def count(episodes):
        hits = play(Sweep(), episodes, fails=lambda point, crash: "rename a.tmp" in point)
        return sum("rename a.tmp" in point for point, _ in hits)

    assert (count(80), count(400) > 1) == (1, True)


def test_a_torn_write_that_fails_gets_one_more_try():
    failing = ("before sync log (write)", "torn")
    assert play(Sweep(), 60, fails=lambda *hit: hit == failing).count(failing) == 2


def test_a_crash_that_fails_everywhere_does_not_hide_the_others():
    hits = play(Sweep(), 60, fails=lambda point, crash: crash != "kill")
    assert {point for point, crash in hits if crash == "kill"} == set(POINTS)
    assert sum(crash != "kill" for _, crash in hits) <= 2 * len(POINTS)


@given(st.text(st.characters(min_codepoint=32, max_codepoint=126), min_size=1))
def test_an_exact_pattern_matches_only_its_point(name):
    pattern = format_exact_pattern(name)
    assert (bool(re.search(pattern, name)), re.search(pattern, f"{name}x")) == (True, None)


def test_runs_continue_the_sweep_of_the_same_subject(tmp_path):
    def try_one(subject):
        with Memory(tmp_path, subject, pytest.fail).open() as sweep:
            return play(sweep, 1)

    assert try_one("a") == try_one("b") != try_one("a")


def test_a_store_continues_from_what_its_copies_have_tried(tmp_path):
    def try_some(store):
        with Memory(tmp_path / store, name_subject("a"), pytest.fail).open() as sweep:
            return play(sweep, 2, fails=lambda point, crash: "unlink" in point)

    hits = try_some("home")
    merge_sweeps(tmp_path / "worker", read_sweeps(tmp_path / "home"))
    hits += try_some("worker")
    merge_sweeps(tmp_path / "home", {**read_sweeps(tmp_path / "worker"), "../../escaped": Sweep()})
    assert read_sweeps(tmp_path / "home") == read_sweeps(tmp_path / "worker")
    hits += try_some("home")
    assert (len(set(hits)), list(tmp_path.glob("escaped*"))) == (5, [])


@pytest.mark.parametrize("damage", ["text", "link"])
def test_a_file_that_cannot_be_used_is_reported_once_and_left_alone(tmp_path, damage):
    with Memory(tmp_path, "a", pytest.fail).open():
        pass
    (path,) = (tmp_path / DIRECTORY).iterdir()
    path.write_text("{")
    if damage == "link":
        (tmp_path / DIRECTORY).rename(tmp_path / "elsewhere")
        (tmp_path / DIRECTORY).symlink_to("elsewhere")
    notices, hits = [], []
    memory = Memory(tmp_path, "a", lambda message, advice: notices.append(message + advice))
    for _ in range(2):
        with memory.open() as sweep:
            hits += play(sweep, 1)
    assert (len(notices), len(set(hits)), path.read_text()) == (1, 2, "{")


@pytest.mark.parametrize(("crash", "passes"), [("kill", 6), ("lose", 6), ("torn", 10)])
def test_a_failure_is_forgotten_later_if_its_crash_is_random(crash, passes):
    (sweep := Sweep()).note_outcome(failure := FailedPoint("p", POINTS[0], crash, 1, 1), has_failed=True)
    for _ in range(passes):
        assert sweep.failures
        sweep.note_outcome(failure, has_failed=False)
    assert not sweep.failures
