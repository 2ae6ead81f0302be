"""Whole runs and campaigns: each fault that was asked for is injected where it has an effect, or nothing passes."""

from __future__ import annotations

import json
from itertools import cycle

import pytest

from splitbrain.harness.nemesis.option import DEFAULT
from support import SUPPORT
from support.processes.local_commands import run_command
from support.runs.campaigns import the_campaign

pytestmark = pytest.mark.slow

FILE = SUPPORT / "toys" / "single_server.py"
ENVIRONMENTS = ["sim", "local"]
SHORT = ["--nodes", 3, "--interval", 1, "--time-limit", 4, "--rate", 30]


def run(directory, env, *options, system="SingleServer"):
    done = run_command(
        directory, "run", "--system", f"{FILE}:{system}", "--env", env, *SHORT, "--seed", 1, "--json", *options
    )
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def campaign(directory, env, *options, system="SingleServer"):
    """Return the exit code of a gated campaign with one run, and the row of that run."""
    words = ["--system", f"{FILE}:{system}", "--env", env, *SHORT, "--seeds", 1, "--gate", *options]
    done = run_command(directory, "campaign", *words)
    return done.returncode, json.loads(next(directory.glob("store/campaign-*/000-1/row.json")).read_text())


def test_the_default_list_has_clock_faults_if_the_user_writes_it(tmp_path):
    code, row = campaign(tmp_path, "local", "--nemesis", DEFAULT)
    assert (code, set(row["faults"]), row["layers"]) == (0, set(DEFAULT.split(",")), ["clock"])


@pytest.mark.parametrize(("system", "layers"), [("SingleServer", []), ("WithClock", ["clock"])])
def test_without_the_option_the_adapter_decides(tmp_path, system, layers):
    code, row = campaign(tmp_path, "sim", system=system)
    assert (code, row["layers"], "clock" in row["faults"]) == (0, layers, bool(layers))


def test_a_campaign_of_an_earlier_release_resumes_without_clock_faults(tmp_path):
    campaign(tmp_path, "sim", "--nemesis", DEFAULT, "--seeds", 2, "--runs", 1)
    directory = the_campaign(tmp_path / "store")
    definition = json.loads((directory / "campaign.json").read_text())
    del definition["names_faults"]
    (directory / "campaign.json").write_text(json.dumps(definition))
    run_command(tmp_path, "campaign", directory, "--resume", "--runs", 2, "--system", f"{FILE}:SingleServer")
    assert set(json.loads((directory / "000-2" / "row.json").read_text())["faults"]) == {"partition", "kill", "pause"}


@pytest.mark.parametrize("env", ENVIRONMENTS)
def test_two_faults_of_one_type_alternate_even_if_the_run_is_too_short_for_both(tmp_path, env):
    results = run(tmp_path, env, "--nemesis", "disk:lose:all,disk:torn:all", "--interval", 3, "--nodes", 1)
    asked = [fault["asked"] for fault in results["faults"]]
    assert results["verdict"] == "valid", results["reason"]
    assert len(asked) >= 2
    assert all(one == other for one, other in zip(asked, cycle(["disk:lose:all", "disk:torn:all"])))


@pytest.mark.parametrize("env", ENVIRONMENTS)
def test_clients_are_cut_off_only_from_a_node_that_they_use(tmp_path, env):
    results = run(tmp_path, env, "--nemesis", "clients:one", "--time-limit", 6)
    assert results["verdict"] == "valid", results["reason"]
    assert len(results["faults"]) >= 2
    assert {node for fault in results["faults"] for node in fault["nodes"]} == {"n1"}


def test_a_gate_does_not_pass_clients_that_bypass_the_nodes(tmp_path):
    code, row = campaign(tmp_path, "local", "--nemesis", "kill:all", "--tuning", "endpoint=elsewhere")
    assert (code, row["verdict"]) == (2, "unknown")
    assert "address" in row["reason"]


@pytest.mark.parametrize(("system", "endpoint"), [("SingleServer", "first"), ("Buffered", "elsewhere")])
def test_clients_that_need_the_nodes_or_are_declared_not_to_are_valid(tmp_path, system, endpoint):
    results = run(tmp_path, "sim", "--nemesis", "kill:all,pause:all", "--tuning", f"endpoint={endpoint}", system=system)
    assert results["verdict"] == "valid", results["reason"]
