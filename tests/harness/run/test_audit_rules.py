"""Rules that each prevent a false alarm or a miss, and whose loss the other examples of recovery would not show.

A case is written as `WORKLOAD/SHAPES/FLAWS`; see `support.defects.shaped_cases`.
"""

import pytest
from msgspec import UNSET

from splitbrain import simulate
from splitbrain.harness.environments.sim.programs import support
from support import SUPPORT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here"),
]


def test_a_violation_that_a_wrong_clock_explains_does_not_end_the_run_early():
    system = f"{SUPPORT / 'toys' / 'lease_store.py'}:WallClock"
    options = {"seed": 1, "nodes": 1, "rate": 100, "interval": 1, "time_limit": 6}
    run = simulate(system=system, nemesis="clock:step=1h", fail_fast=True, **options)
    assert (run.verdict, run.results.ended_early) == ("valid", UNSET), run.reason
    assert any("linearizable" in excuse.used_by for excuse in run.results.excuses), "no lease has ended early"
