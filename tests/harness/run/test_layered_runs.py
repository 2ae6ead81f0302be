"""Whole runs in which the disk and clock layers inject faults into a program that has no support for them."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from support.plugins.layers import require_layers
from support.processes.local_commands import run_test
from support.toys import logged_register

pytestmark = pytest.mark.slow


@pytest.fixture
def run(tmp_path):
    def run_once(mode, nemesis, nodes=1):
        require_layers("clock" if "clock" in nemesis else "disk")
        options = f"--tuning mode={mode} --nemesis {nemesis} --nodes {nodes} --interval 1 --time-limit 2 --rate 100"
        return run_test(tmp_path, logged_register.__file__, options)

    return run_once


def test_a_power_failure_loses_what_was_not_synced_and_says_from_which_file(run, tmp_path):
    results = run("no-sync", "disk:lose:all", nodes=2)
    assert results["checks"]["linearizable"]["verdict"] == results["verdict"] == "invalid"
    lost = results["faults"][0]["evidence"]["lost"]
    assert lost["n1"]["files"] == {"log": lost["n1"]["bytes"]}
    assert (lost["n1"]["bytes"] > 0, lost["n2"]["bytes"]) == (True, 0)
    node = tmp_path / "run" / "n1"
    assert ([path.name for path in (node / "data").iterdir()], (node / ".layers").exists()) == (["log"], False)


@pytest.mark.parametrize(
    ("mode", "nemesis"),
    [("fsync", "disk:torn:model=posix"), ("sync-call", "disk:lose"), ("read-only", "disk:fail")],
)
def test_a_correct_program_survives_and_idle_nodes_are_not_targeted(run, mode, nemesis):
    results = run(mode, f"{nemesis}:majority", nodes=2)
    assert results["verdict"] == "valid", results["reason"]
    assert {node for fault in results["faults"] for node in fault["nodes"]} == {"n1"}


@pytest.mark.parametrize("nemesis", ["disk:full", "disk:corrupt"])
def test_a_panic_that_a_disk_error_explains_is_not_a_failure(run, tmp_path, nemesis):
    results = run("fsync", nemesis)
    assert (results["verdict"], results["exits"]) == ("valid", []), results["reason"]
    assert "panic:" in (tmp_path / "run" / "n1" / "node.log").read_text()


def test_a_node_may_refuse_for_good_to_start_on_corrupted_data(run):
    results = run("marks-corruption", "disk:corrupt")
    assert results["verdict"] == "unknown"
    assert "n1 wrote to the disk after reading corrupted data" in results["checks"]["recovery"]["reason"]


@pytest.mark.parametrize(
    ("mode", "reason"),
    [
        ("kills-layer", "n1: the daemon of the disk layer has died"),
        ("elsewhere", "no node wrote anything under node.data"),
        ("interrupted", "n1 exited after a signal interrupted a call"),
    ],
)
def test_the_system_is_not_blamed_if_the_layer_fails_or_misses_its_data(run, tmp_path, mode, reason):
    results = run(mode, "disk:lose")
    assert (results["verdict"], reason in results["reason"]) == ("unknown", True), results["reason"]
    assert "invalid" not in [check["verdict"] for check in results["checks"].values()]
    assert [*(tmp_path / "run" / "n1").rglob(".*")] == []


def test_the_evidence_of_a_clock_fault_is_the_time_that_the_program_read(run):
    results = run("fsync", "clock:step=7200s")
    assert results["verdict"] == "valid", results["reason"]
    evidence = results["faults"][0]["evidence"]
    assert evidence["off_ms"] == {"n1": 7_200_000}
    ahead = datetime.fromisoformat(evidence["read"]["n1"]) - datetime.now(UTC)
    assert timedelta(hours=1.5) < ahead < timedelta(hours=2)
