"""Whole runs and smoke tests of `deleting_server`, with deletes, large values and replicas that must agree."""

import json
import sys
import tempfile

import pytest

from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.harness.cli import call
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support import SUPPORT
from support.processes.local_commands import run_test

pytestmark = pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")

ADAPTERS = SUPPORT / "toys" / "deleting_store.py"
RESTART = ["wait 1500ms", "start kill on n1", "stop kill", "wait 200ms"]
DEFAULTS = {"seed": 1, "nodes": 1, "rate": 100, "time_limit": 1, "scenario": RESTART}
REPLICATED = {"adapter": "Eventual", "nodes": 3, "scenario": None, "time_limit": 3, "interval": 1}


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


@pytest.fixture
def run_store(tmp_path):
    def run(workload, bug="none", adapter="Store", **options):
        test = define_case(system=f"{ADAPTERS}:{adapter}", workload=workload, tuning=f"bug={bug}", **DEFAULTS | options)
        return run_case(test, tmp_path)

    return run


def list_deletes(run):
    return [event for event in run.events if event.f in ("erase", "remove") and event.type == "ok"]


def find_rule(run):
    assert run.verdict == "invalid", run.reason
    return run.results.checks["linearizable"].violation.rule


@pytest.mark.integration
@pytest.mark.parametrize("workload", ["cas-register", "set", slow("register"), slow("set-full")])
def test_a_correct_store_passes_with_deletes(run_store, workload):
    run = run_store(workload)
    assert run.verdict == "valid", run.reason
    assert len(list_deletes(run)) > 3
    assert "sizes" not in run.results.warnings
    assert "deletes" not in run.results.omissions
    assert not [event for event in run.events if event.process != "nemesis" and isinstance(event.value, str)]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("workload", "bug", "rule"),
    [
        ("register", "revives", AnomalyName.RESURRECTED_VALUE),
        ("set", "revives", AnomalyName.RESURRECTED_ELEMENT),
        ("register", "cuts", AnomalyName.DAMAGED_VALUE),
        slow("cas-register", "revives", AnomalyName.RESURRECTED_VALUE),
        slow("eventual-register", "revives", AnomalyName.RESURRECTED_VALUE),
        slow("set-full", "revives", AnomalyName.RESURRECTED_ELEMENT),
        slow("cas-register", "cuts", AnomalyName.DAMAGED_VALUE),
        slow("eventual-register", "cuts", AnomalyName.DAMAGED_VALUE),
        slow("set", "forgets", AnomalyName.LOST_ELEMENT),
    ],
)
def test_each_kind_of_damage_has_its_signature(run_store, workload, bug, rule):
    # Few values are large, and few keys are deleted.
    assert find_rule(run_store(workload, bug, scenario=["wait 5s", *RESTART[1:]])) == rule


@pytest.mark.integration
def test_a_client_that_forwards_every_name_gets_no_deletes(run_store):
    run = run_store("register", "revives", "Old")
    assert run.verdict == "valid", run.reason
    assert set(run.results.omissions) == {"deletes", "sizes", "actions"}
    assert not list_deletes(run)


@pytest.mark.integration
def test_it_is_enough_that_the_deletes_of_probes_succeed(run_store):
    run = run_store("register", adapter="Unlucky")
    assert run.verdict == "valid", run.reason
    assert [event for event in run.events if event.f == "erase" and event.type == "fail"]


@pytest.mark.integration
def test_a_run_warns_if_no_large_value_is_accepted(run_store):
    run = run_store("cas-register", adapter="Modest")
    assert run.verdict == "valid", run.reason
    assert "sizes" in run.results.warnings


@pytest.mark.slow
def test_nothing_is_deleted_if_the_adapter_opts_out(run_store):
    run = run_store("register", "revives", "OptedOut")
    assert run.verdict == "valid", run.reason
    assert not list_deletes(run)


@pytest.mark.slow
@pytest.mark.parametrize("workload", ["eventual-register", "set"])
@pytest.mark.parametrize("nemesis", ["partition", "clock"])
def test_the_last_writer_may_win(run_store, workload, nemesis):
    run = run_store(workload, nemesis=nemesis, **REPLICATED)
    assert run.verdict == "valid", run.reason
    assert list_deletes(run)


@pytest.mark.slow
def test_the_probes_of_deletes_do_not_make_replicas_look_like_shards(run_store):
    scenario = ["start pause on n1", "stop pause", "wait 1s"]
    run = run_store("eventual-register", adapter="HalfBlind", nodes=3, rate=10, scenario=scenario)
    assert run.results.checks["recovery"].verdict == "invalid", run.reason


@pytest.mark.slow
def test_replicas_must_agree(run_store):
    run = run_store("eventual-register", "keeps-own", nemesis="partition", **REPLICATED)
    assert find_rule(run) == AnomalyName.DIVERGED_REPLICAS


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "verdict"), [("none", "valid"), ("revives", "invalid"), ("cuts", "invalid")])
def test_a_client_process_gets_deletes_and_large_values(tmp_path, bug, verdict):
    client = tmp_path / "client"
    client.write_text(f"#!/bin/sh\nexec {sys.executable} {ADAPTERS}\n")
    client.chmod(0o755)
    options = f"--nodes 1 --client {client} --tuning bug={bug} --nemesis kill --interval 1.5 --time-limit 6 --seed 1"
    results = run_test(tmp_path, f"{ADAPTERS}:Store", options)
    assert results["verdict"] == verdict, results["reason"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("adapter", "workload", "nodes", "expected"),
    [
        ("Eventual", "set", 3, {"remove": "right"}),
        ("Eventual", "eventual-register", 3, {"sizes": "right", "erase": "right"}),
        ("Old", "register", 1, {"sizes": "none", "erase": "none"}),
        ("Careless", "register", 1, {"sizes": "change", "erase": "change"}),
        ("Careless", "set", 1, {"remove": "change"}),
    ],
)
def test_try_tests_the_new_methods(adapter, workload, nodes, expected, capsys, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    code = call(["try", f"{ADAPTERS}:{adapter}", "--env=sim", f"--nodes={nodes}", f"--workload={workload}", "--json"])
    output = capsys.readouterr()
    outcomes = {step["step"]: step["outcome"] for step in json.loads(output.out)["steps"]}
    assert expected.items() <= outcomes.items(), output.out
    assert code == int("change" in expected.values()), output.out
    assert not output.err  # such as a doubt about the attribute `version`
