"""The estimate of `--dry-run` includes preloads. These tests compare estimates, and run nothing."""

import pytest

from splitbrain.harness.campaign import estimate
from splitbrain.harness.campaign.plan.load import load_plan


@pytest.fixture
def estimate_s(tmp_path):
    def estimate_s(env, nemesis="kill", nodes=3, seeds=1, **options):
        table = {"axes": {"env": env, "nodes": nodes, "nemesis": nemesis}, "seeds": {"count": seeds}, **options}
        return estimate.estimate_campaign(load_plan(None, table), tmp_path, (1, 1)).seconds

    return estimate_s


@pytest.mark.parametrize("env", ["sim", "local"])
def test_the_estimate_grows_with_the_keys_and_the_nodes(estimate_s, env):
    def added_s(preload, nodes):
        return estimate_s(env, nodes=nodes, preload=preload) - estimate_s(env, nodes=nodes)

    assert added_s(100_000, 3) == pytest.approx(10 * added_s(10_000, 3))
    assert added_s(10_000, 5) > added_s(10_000, 3) > 0


@pytest.mark.integration
@pytest.mark.parametrize("earlier_s", [[], [20.0]])
def test_only_the_seeds_that_draw_a_preload_add_to_it(estimate_s, monkeypatch, earlier_s):
    monkeypatch.setattr(estimate, "_load_durations", lambda store, cells: dict.fromkeys(cells, earlier_s))
    assert estimate_s("local", "explore", seeds=2) == estimate_s("local", "explore", seeds=2, preload=0)
    assert estimate_s("local", "explore", seeds=48) > estimate_s("local", "explore", seeds=48, preload=0)


def test_earlier_runs_have_had_the_same_preload(estimate_s, monkeypatch):
    monkeypatch.setattr(estimate, "_load_durations", lambda store, cells: {cell: [20.0] for cell in cells})
    assert estimate_s("local", preload=100_000) == 20
