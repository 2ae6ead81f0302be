"""Rules that each prevent a false alarm or a miss, and whose loss the other examples of recovery would not show.

A case is written as `WORKLOAD/SHAPES/FLAWS`; see `support.defects.shaped_cases`.
"""

import pytest
from msgspec import UNSET

from splitbrain import simulate
from splitbrain.harness.checks.proofs import READ_KEYS_PER_NODE
from splitbrain.harness.environments.sim.programs import support
from support import SUPPORT
from support.defects.shaped_cases import Case, play
from support.defects.shaped_rules import NODES

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here"),
]


def test_a_node_is_asked_for_twice_the_keys_that_make_it_a_full_replica(tmp_path):
    # With fewer, a node that has only some shards reads them all by chance too often, and then owes every key.
    run = play(Case.parse("register/any/none moment_s=0 work_s=1 rate=25"), tmp_path).run
    fault_ns = min(event.time for event in run.events if event.process == "nemesis")
    reads = [each for each in run.history if (each.f, each.status) == ("read", "ok") and each.call_time < fault_ns]
    for node in NODES:
        keys = {read.key for read in reads if run.test.find_node(read.process) == node}
        assert len(keys) >= 2 * READ_KEYS_PER_NODE * len(NODES), node


def test_a_violation_that_a_wrong_clock_explains_does_not_end_the_run_early():
    system = f"{SUPPORT / 'toys' / 'lease_store.py'}:WallClock"
    options = {"seed": 1, "nodes": 1, "rate": 100, "interval": 1, "time_limit": 6}
    run = simulate(system=system, nemesis="clock:step=1h", fail_fast=True, **options)
    assert (run.verdict, run.results.ended_early) == ("valid", UNSET), run.reason
    assert any("linearizable" in excuse.used_by for excuse in run.results.excuses), "no lease has ended early"
