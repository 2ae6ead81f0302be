"""`--rate mixed` draws a rate for each run, whichever way it is asked for."""

import pytest

from splitbrain.harness.campaign.plan.expand import expand_cells
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.errors import UsageError
from splitbrain.harness.testing.keywords import define_case


def rates(axes, **plan):
    return [cell.rate for cell in expand_cells(load_plan(None, {"seeds": {"count": 1}, "axes": axes, **plan}))]


def test_the_seed_decides_and_the_test_is_that_of_the_rate_drawn():
    tests = [define_case(seed=seed, rate="mixed") for seed in range(30)]
    assert {test.rate for test in tests} == {10, 30, 100}
    assert tests == [define_case(seed=test.seed, rate=test.rate) for test in tests]
    assert tests == [define_case(seed=test.seed, rate="mixed") for test in tests]


def test_a_plan_may_mix_all_rates_or_those_of_the_simulator():
    assert rates({"env": "sim", "rate": ["mixed", "50", 20]}) == ["mixed", 50, 20]
    assert rates({"env": ["sim", "local"]}, sim_rate="mixed") == ["mixed", 200]
    assert rates({"env": "sim", "rate": 50}, sim_rate="mixed") == [50]


def test_any_other_word_is_refused():
    for define in (lambda: define_case(seed=1, rate="fast"), lambda: rates({"rate": "fast"})):
        with pytest.raises(UsageError, match=r"fast: must be greater than 0 and at most 1000000, or mixed$"):
            define()
