"""Under eventual consistency, rounds wait only until their reads would pass, and the last phase waits in full."""

from pathlib import Path

import pytest

from splitbrain import simulate
from splitbrain.harness.environments.sim.programs import support
from support.defects import ailing_server

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here"),
]

ADAPTERS = Path(ailing_server.__file__).with_name("forgetful_store.py")
WORKLOADS = ADAPTERS.with_name("eventual_workloads.py")
CONVERGENCE_S = 20
DEFAULTS = {
    "seed": 1,
    "nodes": 3,
    "rate": 40,
    "time_limit": 1,
    "recovery_timeout": 5,
    "workload": "eventual-register",
    "scenario": ["wait 1s", "start kill on n3", "stop kill"],
}


def run_store(adapter, **options):
    return simulate(system=f"{ADAPTERS}:{adapter}", **DEFAULTS | options)


def list_final_reads(run):
    """Return the successful final reads, which must all follow one full wait."""
    first = next(event for event in run.events if event.f == "final-read")
    assert first.time - run.events[first.index - 1].time >= CONVERGENCE_S * 1e9
    assert {event.f for event in run.events[first.index :]} == {"final-read"}
    return [event for event in run.events[first.index :] if event.type == "ok"]


@pytest.mark.parametrize(
    "workload", ["set", *(pytest.param(name, marks=pytest.mark.slow) for name in ("counter", "eventual-register"))]
)
def test_only_the_last_phase_waits_in_full_and_reads_every_key_at_every_node(workload):
    run = run_store("Eventual", workload=workload, time_limit=3, preload=20)
    run.assert_valid()
    assert len(run.results.rounds) > 1
    keys = {event.key for event in run.events if event.process != "nemesis"}
    read = {(run.test.find_node(event.process), event.key) for event in list_final_reads(run)}
    assert read == {(node, key) for node in run.test.nodes for key in keys}


def test_a_round_waits_until_the_replicas_agree():
    run = run_store("Converges")
    run.assert_valid()
    [played] = run.results.rounds
    assert 3 < played.end - played.begin < CONVERGENCE_S
    assert list_final_reads(run)


@pytest.mark.slow
def test_an_early_agreement_does_not_contradict_the_final_one():
    run_store("LandsLate").assert_valid()


@pytest.mark.slow
def test_a_round_fails_only_after_the_full_wait():
    run = run_store("Diverges", time_limit=1000)
    assert run.results.checks["linearizable"].verdict == "invalid"
    assert len(run.results.rounds) == 1
    assert list_final_reads(run)


def test_the_last_phase_finds_what_the_only_round_was_too_early_for():
    assert run_store("DivergesLate").results.checks["linearizable"].verdict == "invalid"


@pytest.mark.slow
@pytest.mark.parametrize(("options", "verdict"), [({}, "invalid"), ({"scenario": None, "nemesis": "none"}, "unknown")])
def test_a_replica_without_final_reads_is_not_known_to_agree(options, verdict):
    assert run_store("FallsSilent", **options).results.checks["recovery"].verdict == verdict


@pytest.mark.slow
def test_the_rounds_of_a_custom_workload_wait_only_until_the_replicas_agree():
    run = run_store("Converges", workload=f"{WORKLOADS}:Unaudited", time_limit=8)
    run.assert_valid()
    assert len(run.results.rounds) > 1
    keys = {event.key for event in run.events if event.process != "nemesis"}
    assert {event.key for event in list_final_reads(run)} == keys


@pytest.mark.slow
@pytest.mark.parametrize("adapter", ["Diverges", "DivergesLate"])
def test_a_custom_workload_still_finds_replicas_that_differ(adapter):
    run = run_store(adapter, workload=f"{WORKLOADS}:Unaudited")
    assert run.results.checks["linearizable"].verdict == "invalid"
    assert list_final_reads(run)


@pytest.mark.slow
def test_a_custom_check_that_needs_final_reads_gets_them_in_each_round():
    run = run_store("Eventual", workload=f"{WORKLOADS}:NeedsFinalReads")
    run.assert_valid()
    [played] = run.results.rounds
    assert played.end - played.begin > CONVERGENCE_S
