"""The order in which requests to helpers are disturbed, on a model of a node that sends them in turn."""

from collections import Counter
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.checks.points import list_point_rows
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.layers import needs_link_layer
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.profiles import PROFILES, RECOVERY, REQUESTS
from splitbrain.harness.explore.requests import OUTCOMES, RequestSweep
from splitbrain.harness.explore.sweep import CRASHES, FailedPoint, Sweep
from support.runs.gateway_runs import ADAPTER

COMMIT = "db: COMMIT (INSERT jobs ~001)"
WRITES = [COMMIT, "db: INSERT jobs ~001", "s3: PUT /data/#"]
READ = "s3: GET /data/# (read)"


def list_points(requests):
    return [f"{moment} {request}" for request in requests for moment in ("before", "after")]


class Run:
    """The episodes of one run, whose nodes have sent the requests `at_start` several times before the first."""

    def __init__(self, requests, sweep=None, at_start=(), between=()):
        self.between = list_points(between)
        self.points = list_points(requests)
        self.sweep = sweep or Sweep()
        self.requests = RequestSweep()
        self.counts = Counter(list_points(at_start) * 3)

    def play(self, episodes):
        """Return the request and the outcome of each episode. The request is None if the episode has missed."""
        hits = []
        for number in range(episodes):
            self.counts = self.counts + Counter([*self.points, *self.between] * 2)
            self.requests.note_counts(self.counts)
            aim = self.requests.choose(self.sweep, OUTCOMES, Random(number), has_hit=bool(hits))
            if point := next(filter(aim.matches, self.points), None):
                self.sweep.note_hit(REQUESTS, REQUESTS, point, aim.crash, ())
            else:
                self.requests.note_miss(aim)
            hits.append((point and point.split(" ", 1)[1], aim.crash))
        return hits


@given(st.permutations([*WRITES, READ]))
def test_every_write_loses_a_reply_before_any_has_a_second_outcome(requests):
    hits = Run(requests).play(14)
    assert hits[0] == (COMMIT, "lose-reply")
    assert set(hits[:3]) == {(write, "lose-reply") for write in WRITES}
    expected = {(write, outcome) for write in WRITES for outcome in OUTCOMES if outcome != "error" or "PUT" in write}
    assert set(hits[:-1]) == expected
    assert hits[-1] == (READ, "lose-request")


def test_a_later_run_continues_the_sweep():
    first = Run(WRITES)
    hits = first.play(2)
    assert first.requests.has_untried_writes(first.sweep)
    second = Run(WRITES, first.sweep)
    hits += second.play(1)
    assert not second.requests.has_untried_writes(second.sweep)
    assert sorted(request for request, _ in hits) == sorted(WRITES)


def test_at_most_one_episode_waits_for_the_requests_of_the_start():
    run = Run(WRITES[1:], at_start=["db: COMMIT (CREATE ~002)", "db: CREATE ~002"])
    assert [request for request, _ in run.play(9)].count(None) == 1
    assert not run.requests.has_untried_writes(run.sweep)
    assert run.requests.list_undisturbed_writes(run.sweep) == []


def test_a_write_that_an_episode_has_missed_is_reported_until_any_profile_hits_it():
    run = Run(WRITES[1:], between=[COMMIT, READ])
    run.play(9)
    assert not run.requests.has_untried_writes(run.sweep)
    assert run.requests.list_undisturbed_writes(run.sweep) == [f"after {COMMIT}"]
    run.sweep.note_hit(RECOVERY, RECOVERY, f"after {COMMIT}", "kill", ())
    assert run.requests.list_undisturbed_writes(run.sweep) == []


def test_a_known_failure_sits_out_one_sweep():
    sweep = Sweep(failures=[FailedPoint(REQUESTS, f"after {COMMIT}", "lose-reply", 1, 1)])
    assert Run(WRITES, sweep).play(13).index((COMMIT, "lose-reply")) == 12


def test_one_episode_waits_for_a_read_that_comes_only_between_episodes():
    hits = Run([COMMIT], between=[READ]).play(9)
    assert [request for request, _ in hits].count(None) == 1
    assert hits[5:] == hits[:4]


def test_other_profiles_crash_a_node_only_after_a_write():
    points = ["after write log", *list_points([COMMIT, READ])]
    sweep = Sweep(reachable={"p": points})
    sweep.note_seen(points)
    assert sweep.seen == [f"after {COMMIT}", "after write log"]
    for number in range(2):
        aim = sweep.choose("p", "p", CRASHES, Random(number))
        sweep.note_hit("p", "p", next(filter(aim.matches, sweep.seen)), aim.crash, ())
    assert sorted(sweep.hits["p"]) == sweep.seen


def test_the_reply_to_a_read_is_not_counted_as_left():
    rows = list_point_rows(Counter(list_points([COMMIT, READ])), faults=())
    assert {row.point for row in rows} == {*list_points([COMMIT]), f"before {READ}"}


@pytest.mark.parametrize(("nemesis", "has_requests"), [("explore", True), ("explore,-link", False)])
def test_the_profile_and_the_proxy_need_the_fault(nemesis, has_requests):
    options = Options(system=ADAPTER, env="local", nodes=3, nemesis=nemesis)
    tests = [define(options, seed) for seed in range(len(PROFILES))]
    assert (REQUESTS in {test.profile for test in tests}) == has_requests
    assert any(needs_link_layer(test) for test in tests) == has_requests
