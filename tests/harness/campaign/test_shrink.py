"""A campaign shrinks its new failures, and counts what it would have counted without that."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness.campaign import shrink
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.artefact import read_artefact
from support.runs.campaigns import the_campaign

FAILING = (
    "--mutant",
    "Q1",
    "--nemesis",
    "none",
    "--nodes",
    "3",
    "--time-limit",
    "1",
    "--rate",
    "30",
    "--seeds",
    "1..2",
)


@pytest.fixture(autouse=True)
def _shrinking(monkeypatch):
    monkeypatch.delenv("SPLITBRAIN_NO_SHRINK")


@pytest.mark.slow
def test_the_first_run_of_a_kind_is_shrunk_and_shown_everywhere(splitbrain, monkeypatch):
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "step.md")
    code, out, _ = splitbrain("campaign", *FAILING, "--gate", "--report", "junit,markdown")
    campaign = the_campaign(Path("store"))
    (small,) = campaign.glob("*/shrunk")
    assert (code, small.parent.name, "2 of 2 runs are invalid" in out) == (1, "000-1", True)
    files = [Path("step.md"), *(campaign / name for name in ("junit.xml", "gate.md", "report.html"))]
    for text in (out, *(file.read_text() for file in files)):
        assert "leads term" in text
        assert f"splitbrain replay {small.resolve()}" in text
    assert "2 runs: 2 invalid" in splitbrain("runs")[1]
    assert Path("store/latest").resolve() != small.resolve()
    assert splitbrain("replay", small, "--store", "other")[0] == 1
    assert "shrunk" not in splitbrain("check", "--invariants", small.parent)[1].replace(str(Path.cwd()), "")
    assert "shrinking " not in splitbrain("campaign", "--resume")[2]

    summary = json.loads((small / "shrink.json").read_text())
    (small / "shrink.json").write_text(json.dumps(summary | {"command": "something else"}))
    assert "something else" not in splitbrain("gate", campaign)[1]
    (small / "shrink.json").write_text("{")
    assert splitbrain("gate", campaign)[0] == 1


@pytest.mark.integration
def test_nothing_is_shrunk_without_a_budget_or_if_it_is_accepted(splitbrain):
    assert splitbrain("campaign", *FAILING, "--shrink-budget", 0, "--gate", "--write-baseline", "known.json")[0] == 1
    _, out, _ = splitbrain("campaign", "--resume", "--shrink-budget", 9, "--gate", "--baseline", "known.json")
    assert "2 known failures" in out
    assert list(Path("store").rglob("shrunk")) == []


@pytest.mark.integration
@pytest.mark.parametrize(("budgets", "expected"), [((9, 0), []), ((9, 5), ["--wall"]), ((0, 5), ["--wall"])])
def test_a_run_that_needs_the_disk_layer_has_only_the_budget_of_real_nodes(splitbrain, monkeypatch, budgets, expected):
    splitbrain("campaign", *FAILING, "--shrink-budget", 0)
    for path in the_campaign(Path("store")).glob("*/artefact.json"):
        artefact = read_artefact(path)
        on_disks = define(Options(env="local", nemesis="explore:points-service"), artefact.seed)
        save(path, replace(artefact, definition=on_disks))
    commands = []
    monkeypatch.setattr(shrink, "_run_splitbrain", lambda arguments, *_: commands.append(arguments) or "")
    splitbrain("campaign", "--resume", "--shrink-budget", budgets[0], "--shrink-wall", budgets[1])
    assert sorted({word for command in commands for word in command if word in ("--wall", "--budget")}) == expected
