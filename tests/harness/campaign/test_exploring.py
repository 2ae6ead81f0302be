"""Campaigns with `--nemesis explore`: their cells, seeds, repeated failures and gate."""

from random import Random

import pytest

from splitbrain.harness.campaign.coverage import PointProgress
from splitbrain.harness.campaign.create import create_campaign
from splitbrain.harness.campaign.gate.decision import evaluate_gate
from splitbrain.harness.campaign.plan.expand import expand_cells, expand_seeds
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.campaign.plan.schema import Gate
from splitbrain.harness.checks.exercised import PointRow, list_coverage_gaps
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.stored_runs.jobs import Cell
from support.runs.campaigns import Rows, save_rows

EXPLORING = Cell(env="sim", nodes=3, nemesis="explore")


@pytest.mark.parametrize(
    ("nemesis", "profile", "faults", "passes"),
    [
        ("explore", "power", {"kill": 1}, True),
        ("explore", "power", {"kill": 0}, False),
        ("explore", "load", {}, True),
        ("explore,pause", "power", {"kill": 1}, True),
        ("explore,pause", "mix", {"kill": 1}, False),
        ("explore,pause", "mix", {"pause": 1}, True),
    ],
)
def test_the_gate_requires_the_faults_that_the_profiles_inject(nemesis, profile, faults, passes):
    row = Rows()(cell=Cell(env="sim", nodes=3, nemesis=nemesis), profile=profile, faults=faults)
    assert evaluate_gate([row], Gate()).passed == passes


@pytest.mark.parametrize(
    ("axes", "settings", "expected"),
    [
        ({}, {}, (None, None)),
        ({"rate": 200}, {}, (200, None)),
        ({"concurrency": "2n"}, {"sim_rate": "mixed"}, ("mixed", "2n")),
    ],
)
def test_the_load_is_left_to_the_profile_unless_the_user_gave_it(axes, settings, expected):
    plan = load_plan(None, {"axes": {"nemesis": ["explore", "kill"], **axes}, "seeds": {"count": 1}, **settings})
    exploring, other = cells = expand_cells(plan)
    assert (exploring.rate, exploring.concurrency) == expected
    assert None not in (other.rate, other.concurrency)
    assert expand_cells(load_plan(None, plan.to_record())) == cells


def test_fresh_seeds_are_consecutive_so_that_they_cover_all_profiles():
    seeds = expand_seeds(load_plan(None, {"axes": {"nemesis": "explore"}, "seeds": {"fresh": 10}}), Random(1))
    assert seeds == list(range(seeds[0], seeds[0] + 10))


def test_a_campaign_has_hit_all_points_only_after_a_run_of_each_profile():
    cell = Cell(env="local", nodes=1, nemesis="explore:points-service:points-recovery")
    make, progress, states = Rows(), PointProgress([cell]), []
    for points in ({"a": (5, 1)}, {"a": (5, 0), "b": (1, 0)}, {"b": (1, 1)}):
        progress.add(make(cell=cell, points=points))
        states.append((progress.left, bool(progress.describe_end())))
    assert states == [(0, False), (1, False), (0, True)]


def test_a_campaign_gives_up_on_points_after_three_rotations_without_a_new_hit():
    cell = Cell(env="local", nodes=1, nemesis="explore:points-service:points-recovery")
    make, progress, runs = Rows(), PointProgress([cell]), 0
    while not progress.describe_end():
        progress.add(make(cell=cell, points={"a": (5, 1), "b": (1, 0)}))
        runs += 1
    assert (runs, progress.left) == (1 + 3 * 2, 1)


def test_a_campaign_without_crash_points_cannot_run_until_all_are_hit(tmp_path):
    plan = load_plan(None, {"axes": {"nemesis": "explore"}, "seeds": {"count": 1}, "budget": {"until_all_hit": True}})
    with pytest.raises(UsageError, match="--until-all-hit"):
        create_campaign(tmp_path, plan)


@pytest.mark.parametrize(("point", "warns"), [("after truncate wal (sync)", False), ("after write wal (sync)", True)])
def test_a_truncation_may_be_a_compaction(point, warns):
    assert any(gap.topic == "files" for gap in list_coverage_gaps(False, True, [PointRow(point, 1)])) == warns


@pytest.mark.integration
def test_only_the_newest_failure_of_each_signature_is_run_again(tmp_path):
    plan = load_plan(None, {"axes": {"nemesis": "explore"}, "seeds": {"fresh": 1}})
    (cell,) = create_campaign(tmp_path, plan).definition().cells
    make, lost = Rows(), Signature("linearizable", "lost write", "")
    rows = [make("invalid", cell=cell, signature=lost), *make.many(3, "invalid", cell=cell)]
    save_rows(tmp_path, *rows, make("invalid", cell=EXPLORING))  # the last one is of another plan
    assert create_campaign(tmp_path, plan).definition().failed == [(cell, 4), (cell, 1)]
