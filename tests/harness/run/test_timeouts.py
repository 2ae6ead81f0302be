"""Timeouts come from the adapter or from options, are recorded, and are named by the results that they cause."""

from __future__ import annotations

import asyncio
import math
import threading
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from splitbrain import System
from splitbrain.harness.campaign.plan.expand import expand_cells
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.cli import call
from splitbrain.harness.definition.builder import format_command
from splitbrain.harness.definition.options import to_arguments
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.timeouts import DEFAULT_TIMEOUTS, Timeouts, read_timeouts
from splitbrain.harness.replay.plan import build_replay_test
from splitbrain.harness.run.files.nodes import remove_node_data
from splitbrain.harness.run.launch import settle_timeouts
from splitbrain.harness.stored_runs.artefact import build_artefact
from splitbrain.harness.stored_runs.jobs import parse_run_command
from splitbrain.harness.testing.keywords import define_case
from support.toys.quirky_system import call_json, run_json, write_adapter


def test_options_override_the_adapter_and_only_differences_are_printed(tmp_path):
    adapter = write_adapter(tmp_path, "operation_timeout_s, startup_timeout_s, recovery_timeout_s = 3, 90, 120")
    test = define_case(seed=1, env="local", system=str(adapter), startup_timeout=90, recovery_timeout=60)
    assert test.timeouts == Timeouts(3, 90, 60, 0.5, 2)
    adapter.unlink()  # a stored record must do without it
    stored = msgspec.json.decode(msgspec.json.encode(test), type=Test)
    assert [word for word in format_command(stored).split() if word.endswith("-timeout")] == ["--recovery-timeout"]
    assert parse_run_command(format_command(stored))[0].recovery_timeout == 60
    assert build_replay_test(build_artefact(stored, None, []), "local", 0).timeouts == test.timeouts


def test_a_stored_test_without_a_startup_timeout_uses_its_recovery_timeout():
    stored = msgspec.to_builtins(define_case(seed=1))
    assert msgspec.convert({**stored, "recovery_limit_s": 7}, Test).timeouts.startup_timeout == 7


def test_the_instance_gets_the_timeouts_that_apply_and_may_set_its_own():
    class Tuned(System):
        def __init__(self):
            self.startup_timeout_s = self.recovery_timeout_s = 100

        @property
        def close_timeout_s(self):
            return 9

    system = Tuned()
    test = settle_timeouts(define_case(seed=1, operation_timeout=4, recovery_timeout=70), system)
    assert test.timeouts == read_timeouts(system) == Timeouts(4, 100, 70, 0.5, 9)
    with pytest.raises(UsageError, match="close_timeout_s is a read-only property"):
        settle_timeouts(define_case(seed=1, close_timeout=3), Tuned())


@pytest.mark.parametrize("value", [0, -1, "5", math.nan, math.inf, True, None])
def test_a_bad_attribute_is_refused(value):
    with pytest.raises(UsageError, match="--system bad: startup_timeout_s must be a number of seconds"):
        type("Bad", (System,), {"startup_timeout_s": value})


@pytest.mark.parametrize("command", [["run", "--env", "sim"], ["campaign", "--seeds", "1", "--dry-run"]])
@pytest.mark.parametrize("value", ["0", "-1", "nan", "soon"])
def test_a_bad_option_gets_one_line(command, value, capsys):
    assert call([*command, "--status-timeout", value]) == 254
    assert capsys.readouterr().err.count("\n") == 1


def test_a_plan_passes_its_timeouts_to_each_run_and_allows_for_them():
    plan = load_plan(None, {"seeds": {"count": 1}, "startup_timeout_s": 600, "drop_data": True})
    (cell,) = expand_cells(plan)
    assert "--startup-timeout 600 --drop-data" in " ".join(to_arguments(cell.to_options(names_faults=True)))
    assert plan.choose_run_wall_s(Timeouts(startup_timeout=600).added_wait_s()) > 600 + plan.time_limit_s
    assert plan.choose_run_wall_s(DEFAULT_TIMEOUTS.added_wait_s()) == 300 + plan.time_limit_s


def test_one_call_of_form_is_bounded_by_the_startup_timeout():
    released = threading.Event()

    class Stuck(System):
        startup_timeout_s = 0.05

        def form(self, nodes):
            released.wait(10)

    with pytest.raises(TimeoutError, match=r"`form` did not return within 0\.05 s"):
        asyncio.run(Stuck().join(SimpleNamespace(nodes=())))
    released.set()


def test_data_is_removed_without_following_links(tmp_path):
    outside, run = tmp_path / "outside", tmp_path / "run"
    for directory in (outside / "data", run / "n1" / "data" / "deep", run / "n2"):
        directory.mkdir(parents=True)
    (run / "n1" / "node.log").touch()
    for link in ("n1/data/link", "n2/data", "n3"):
        (run / link).symlink_to(outside)
    remove_node_data(run, ["n1", "n2", "n3", "n4"], pytest.fail)
    assert [path.name for node in ("n1", "n2") for path in (run / node).iterdir()] == ["node.log"]
    assert (outside / "data").is_dir()


@pytest.mark.slow
def test_slow_calls_name_the_timeout_and_pass_with_a_longer_one(tmp_path):
    adapter = write_adapter(tmp_path)
    hasty = run_json(adapter, "--tuning", "call=1.1", "--recovery-timeout", "1", "--rate", "10")
    assert hasty["verdict"] == "unknown"
    assert "`operation_timeout_s` or --operation-timeout" in hasty["reason"]
    assert (Path(hasty["run"]) / "n1" / "data").exists()
    patient = run_json(adapter, "--tuning", "call=1.1", "--operation-timeout", "5", "--time-limit", "3", "--drop-data")
    assert patient["verdict"] == "valid", patient["reason"]
    assert not (Path(patient["run"]) / "n1" / "data").exists()


@pytest.mark.slow
def test_a_slow_restart_names_the_recovery_timeout(tmp_path):
    adapter = write_adapter(tmp_path, "recovery_timeout_s = 1")
    options = ["--nemesis", "restart:interval=1", "--time-limit", "3", "--tuning", "boot=5"]
    results = run_json(adapter, *options)
    assert "`recovery_timeout_s` or --recovery-timeout" in results["checks"]["recovery"]["reason"]
    assert results["checks"]["recovery"]["violation"]["rule"] == "a node does not answer"


@pytest.mark.slow
def test_a_slow_status_names_both_timeouts(tmp_path):
    adapter = write_adapter(tmp_path, "def status(self, node, nodes): __import__('threading').Event().wait(5)")
    reason = run_json(adapter, "--startup-timeout", "1", "--status-timeout", "0.1")["reason"]
    assert "did not form within 1 s" in reason
    assert "--startup-timeout" in reason
    assert "`status` timed out on n1 (the limit is 0.1 s, set by `status_timeout_s` or --status-timeout)" in reason


@pytest.mark.slow
def test_try_waits_for_a_node_that_listens_elsewhere_while_it_starts(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    words = ["try", write_adapter(tmp_path), "--env", "local", "--nodes", "1", "--tuning", "boot=5"]
    patient = call_json(tmp_path, *words)
    assert (patient["right"], patient["logs"]) == (True, []), patient
    hasty = call_json(tmp_path, *words, "--startup-timeout", "2")
    assert "--startup-timeout" in hasty["steps"][0]["sentence"]
    assert [Path(log).is_file() for log in hasty["logs"]] == [True]
