"""A follower that catches up only with the next update gets updates, and one that is stuck still fails the run."""

import json
import tempfile
from itertools import takewhile

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.stored_runs.artefact import first_signature
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.auditable import Auditable
from support import SUPPORT
from support.plugins.sweeps import sweep

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here"),
]

ADAPTERS = SUPPORT / "defects" / "lazy_store.py"
UNAUDITED = f"{ADAPTERS}:Unaudited"
"""The control: splitbrain cannot send updates of its own in a custom workload."""
RESTART = ["wait 1s", "start kill on n2", "wait 0.5s"]
"""The heal restarts the node, so that no update of the workload reaches it."""


@pytest.fixture
def run_store(tmp_path_factory):
    def run(shape, adapter="Store", workload="register", **options):
        tuning = f"shape={shape},workload={workload}" if workload in WORKLOADS else f"shape={shape}"
        usual = {"env": "sim", "nodes": 3, "seed": 1, "rate": 40, "time_limit": 0.1}
        options = usual | {"scenario": RESTART} | options
        test = define_case(system=f"{ADAPTERS}:{adapter}", workload=workload, tuning=tuning, **options)
        return run_case(test, tmp_path_factory.mktemp("run"))

    return run


def list_catch_up_updates(run):
    """Return the writes between the heal and the first read. A healthy cluster's audit begins with its new keys."""
    healed_ns = max(event.time for event in run.events if event.process == "nemesis")
    invocations = (event for event in run.events if event.time > healed_ns and event.type == "invoke")
    return list(takewhile(lambda event: event.f == "write", invocations))


@pytest.mark.slow
@pytest.mark.parametrize("shape", ["pushed", "batched", "trailing"])
def test_a_follower_that_needs_updates_gets_them(run_store, shape):
    assert run_store(shape, workload=UNAUDITED).verdict == "invalid"
    run_store(shape).assert_valid()


@pytest.mark.slow
@pytest.mark.parametrize("workload", WORKLOADS)
def test_the_updates_suit_every_workload(run_store, workload):
    run_store("trailing", workload=workload).assert_valid()


@pytest.mark.parametrize("shape", sweep(["prompt", "steady"], few=1))
def test_a_follower_that_catches_up_by_itself_gets_no_update(run_store, shape):
    run = run_store(shape)
    run.assert_valid()
    assert len(list_catch_up_updates(run)) == Auditable.new_key_count


@pytest.mark.slow
def test_a_stuck_follower_fails_after_a_few_updates_of_new_keys(run_store):
    run = run_store("stuck")
    assert run.verdict == "invalid"
    assert first_signature(run.results) == first_signature(run_store("stuck", workload=UNAUDITED).results)

    updates = list_catch_up_updates(run)
    assert 1 < len(updates) < 20
    for update in updates:
        first, _, *later = (event for event in run.events if event.key == update.key)
        assert first == update
        assert any((event.type, event.f, event.value) == ("ok", "read", update.value) for event in later)


@pytest.mark.slow
@pytest.mark.parametrize("workload", ["cas-register", "set", "lock", "queue"])
def test_a_quota_keeps_a_key_for_the_updates_of_all_rounds(run_store, workload):
    run = run_store("trailing", "Keys5", workload, time_limit=10)
    run.assert_valid()
    assert len(run.results.rounds) > 1
    assert len(run.test.new_workload().keys(run.events)) <= 5


@pytest.mark.slow
@pytest.mark.parametrize(("adapter", "workload"), [("Keys1", "register"), ("Store", UNAUDITED)])
def test_a_run_that_cannot_send_updates_fails_like_a_stuck_follower(run_store, adapter, workload):
    run = run_store("pushed", adapter, workload)
    assert not list_catch_up_updates(run)
    assert first_signature(run.results) == first_signature(run_store("stuck").results)


@pytest.mark.slow
@pytest.mark.parametrize("adapter", ["Store", "Replacing"])
def test_a_wiped_node_catches_up_and_is_not_replaced(run_store, adapter):
    run = run_store("batched", adapter, scenario=["wait 3s", "start wipe on n2"])
    run.assert_valid()
    *_, undone = (event for event in run.events if event.f == "stop-wipe")
    assert "replaced" not in undone.value["evidence"]


@pytest.mark.slow
def test_the_wait_after_a_change_of_leader_sends_updates(run_store):
    run = run_store("trailing", "Transferring", closing_faults="transfer")
    run.assert_valid()


@pytest.mark.slow
def test_an_audit_that_restarts_a_node_does_not_wait_for_its_log(run_store):
    run_store("pushed", "Exiting").assert_valid()


@pytest.mark.slow
@pytest.mark.parametrize("adapter", ["Store", "Keys5"])
@pytest.mark.parametrize(("shape", "outcome"), [("trailing", "right"), ("stuck", "change")])
def test_try_sends_updates_too(adapter, shape, outcome, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    call(["try", f"{ADAPTERS}:{adapter}", "--env=sim", "--workload=register", f"--tuning=shape={shape}", "--json"])
    outcomes = {step["step"]: step["outcome"] for step in json.loads(capsys.readouterr().out)["steps"]}
    assert (outcomes["compete"], outcomes["kill"]) == ("right", outcome), outcomes
