"""A follower that catches up only with the next update gets updates, and one that is stuck still fails the run."""

import json
import tempfile

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.definition.revisions import CURRENT, find_first_revision
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.stored_runs.artefact import first_signature
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from splitbrain.harness.workloads import WORKLOADS
from support import SUPPORT
from support.plugins.sweeps import sweep

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here"),
]

ADAPTERS = SUPPORT / "defects" / "lazy_store.py"
WITHOUT_UPDATES = find_first_revision(lambda behaviour: behaviour.updates_during_catch_up) - 1
RESTART = ["wait 1s", "start kill on n2", "wait 0.5s"]
"""The heal restarts the node, so that no update of the workload reaches it."""


@pytest.fixture
def run_store(tmp_path_factory):
    def run(shape, adapter="Store", workload="register", **options):
        tuning = f"shape={shape},workload={workload}" if workload in WORKLOADS else f"shape={shape}"
        usual = {"env": "sim", "nodes": 3, "seed": 1, "rate": 40, "time_limit": 0.1, "revision": CURRENT}
        options = usual | {"scenario": RESTART} | options
        test = define_case(system=f"{ADAPTERS}:{adapter}", workload=workload, tuning=tuning, **options)
        return run_case(test, tmp_path_factory.mktemp("run"))

    return run


def list_updates_after_heal(run):
    healed_ns = max(event.time for event in run.events if event.process == "nemesis")
    return [event for event in run.events if event.time > healed_ns and (event.type, event.f) == ("invoke", "write")]


@pytest.mark.parametrize("shape", sweep(["pushed", "batched", "trailing"], few=1))
def test_a_follower_that_needs_updates_gets_them(run_store, shape):
    assert run_store(shape, revision=WITHOUT_UPDATES).verdict == "invalid"
    run_store(shape).assert_valid()


@pytest.mark.slow
@pytest.mark.parametrize("workload", WORKLOADS)
def test_the_updates_suit_every_workload(run_store, workload):
    run_store("trailing", workload=workload).assert_valid()


@pytest.mark.parametrize("shape", sweep(["prompt", "steady"], few=1))
def test_a_follower_that_catches_up_by_itself_gets_no_update(run_store, shape):
    run = run_store(shape)
    run.assert_valid()
    assert run.events == run_store(shape, revision=WITHOUT_UPDATES).events


def test_a_stuck_follower_fails_as_before_after_a_few_updates_of_new_keys(run_store):
    before = run_store("stuck", revision=WITHOUT_UPDATES)
    run = run_store("stuck")
    assert (run.verdict, first_signature(run.results)) == ("invalid", first_signature(before.results))

    count = len(list_updates_after_heal(run)) - len(list_updates_after_heal(before))
    assert 1 < count < 20
    for update in list_updates_after_heal(run)[:count]:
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
@pytest.mark.parametrize(("adapter", "workload"), [("Keys1", "register"), ("Store", f"{ADAPTERS}:Unaudited")])
def test_a_run_that_cannot_send_updates_says_so_and_keeps_its_signature(run_store, adapter, workload):
    before = run_store("pushed", adapter, workload, revision=WITHOUT_UPDATES)
    run = run_store("pushed", adapter, workload)
    assert (run.events, first_signature(run.results)) == (before.events, first_signature(before.results))
    assert len(run.reason) > len(before.reason)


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
