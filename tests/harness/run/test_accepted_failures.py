"""A failure that a baseline accepts hides no other. `support.defects.known_bug_store` describes the bugs.

`tests/harness/matrix/test_shapes.py` has the same law for generated systems.
"""

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support import SUPPORT
from support.runs.gated_runs import apply_gate, read_row

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here"),
]

KILL = ["wait 1.5s", "start kill on n2", "wait 0.3s", "stop kill", "end workload", "wait 0.5s"]
DEFAULTS = {"scenario": KILL, "nodes": 3, "time_limit": 0.1, "rate": 30, "seed": 1}
RANDOM_KILLS = {"scenario": None, "nemesis": "kill:all", "interval": 1, "time_limit": 2}


@pytest.fixture
def run_store(tmp_path):
    def run(known, new="none", **options):
        system = f"{SUPPORT / 'defects' / 'known_bug_store.py'}:KnownBugStore"
        return run_case(define_case(system=system, tuning=f"known={known},new={new}", **DEFAULTS | options), tmp_path)

    return run


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("known", "new", "options"),
    [
        ("n2-read-only", "loses-one-key", {**RANDOM_KILLS, "preload": 200}),
        ("garbage-read", "old-keys-read-only", {}),
        slow("n2-read-only", "loses-at-restart", {"closing_faults": "restart"}),
        slow("n2-read-only", "old-keys-read-only", {}),
        slow("n2-read-only", "ignores-old-deletes", {}),
        slow("n2-refuses-write", "n3-refuses-erase", {}),
        slow("n2-deaf", "ignores-old-deletes", {}),
        slow("n2-stays-down", "loses-one-key", {"preload": 200}),
        slow("n2-stays-down", "ignores-old-deletes", {}),
        slow("unreadable-key", "loses-one-key", {"preload": 200}),
        slow("unreadable-key", "n3-refuses-erase", {}),
        slow("garbage-read", "loses-at-restart", {"closing_faults": "restart"}),
    ],
)
def test_a_new_bug_is_found_behind_a_known_bug(run_store, known, new, options):
    accepted = run_store(known, **options)
    assert accepted.verdict is Verdict.INVALID
    assert apply_gate(run_store(known, new, **options), accepted).verdict is Verdict.INVALID


@pytest.mark.parametrize("known", ["n2-read-only", slow("garbage-read")])
def test_a_known_bug_that_leaves_nothing_untried_passes_the_gate(run_store, known):
    run = run_store(known, closing_faults="restart")
    assert run.verdict is Verdict.INVALID
    assert not run.results.untried
    assert apply_gate(run, accepted=run).passed


@pytest.mark.parametrize(
    ("known", "options"),
    [
        ("n2-stays-down", {}),
        ("garbage-read", {"time_limit": 60}),  # the later rounds are not played
        slow("n2-deaf", {}),
        slow("unreadable-key", {}),
    ],
)
def test_a_run_whose_failure_leaves_something_untried_is_no_evidence(run_store, known, options):
    run = run_store(known, **options)
    assert run.results.untried
    assert not read_row(run).is_fully_checked
    decision = apply_gate(run, accepted=run)
    assert decision.verdict is Verdict.UNKNOWN
    assert run.results.untried[0] in decision.notices[0]
