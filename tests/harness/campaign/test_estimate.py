"""The estimate of `--dry-run` includes preloads. These tests compare estimates, and run nothing."""

from functools import partial
from pathlib import Path
from tempfile import mkdtemp

import pytest

from splitbrain.harness.campaign import estimate
from splitbrain.harness.campaign.create import create_campaign
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.stored_runs.catalogue import open_catalogue
from support.runs.campaigns import Rows, save_rows


@pytest.fixture
def estimate_s(tmp_path):
    def estimate_s(env, nemesis="kill", nodes=3, seeds=1, earlier_s=(), **options):
        table = {"axes": {"env": env, "nodes": nodes, "nemesis": nemesis}, "seeds": {"count": seeds}, **options}
        plan, store = load_plan(None, table), Path(mkdtemp(dir=tmp_path))
        if earlier_s:
            (cell,) = create_campaign(store, plan).definition().cells
            make = Rows()
            save_rows(store, *(make(cell=cell, seconds=seconds) for seconds in earlier_s))
            with open_catalogue(store) as index:
                index.refresh()
        return estimate.estimate_campaign(plan, store, (1, 1)).seconds

    return estimate_s


@pytest.mark.parametrize("env", ["sim", "local"])
def test_the_estimate_grows_with_the_keys_and_the_nodes(estimate_s, env):
    def added_s(preload, nodes):
        return estimate_s(env, nodes=nodes, preload=preload) - estimate_s(env, nodes=nodes)

    assert added_s(100_000, 3) == pytest.approx(10 * added_s(10_000, 3))
    assert added_s(10_000, 5) > added_s(10_000, 3) > 0


@pytest.mark.integration
@pytest.mark.parametrize("earlier_s", [[], [20.0]])
def test_only_the_seeds_that_draw_a_preload_add_to_it(estimate_s, earlier_s):
    estimate_s = partial(estimate_s, earlier_s=earlier_s)
    assert estimate_s("local", "explore", seeds=2) == estimate_s("local", "explore", seeds=2, preload=0)
    assert estimate_s("local", "explore", seeds=48) > estimate_s("local", "explore", seeds=48, preload=0)


def test_earlier_runs_have_had_the_same_preload(estimate_s):
    assert estimate_s("local", preload=100_000, earlier_s=[20.0]) == 20


def test_the_time_for_actions_adds_to_it_unless_the_user_limits_the_time(estimate_s):
    options = {"nemesis": "explore:points-actions", "preload": 0}
    assert estimate_s("local", **options) > estimate_s("local", **options, time_limit_s=30)
