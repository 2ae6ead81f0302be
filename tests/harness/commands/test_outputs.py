"""A command replaces its own earlier output, and no other file."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path

import pytest

from support.runs.campaigns import BROKEN, SEEN_BROKEN, SHORT

FAILING = (*BROKEN, "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}")
RUN = f"campaign/000-{SEEN_BROKEN}"
GATE = ("gate", "campaign")

OUTPUTS = {
    "known.json": (*GATE, "--write-baseline", "known.json"),
    "runs.tgz": (*GATE, "--archive", "runs.tgz"),
    "junit.xml": (*GATE, "--to", ".", "--report", "junit"),
    "gate.json": (*GATE, "--to", ".", "--report", "json"),
    "gate.md": (*GATE, "--to", ".", "--report", "markdown"),
    "campaign.html": (*GATE, "--to", ".", "--report", "html"),
    "failure-1.png": (*GATE, "--to", ".", "--report", "images"),
    "night.html": ("report", "campaign", "--output", "night.html"),
    "run.html": ("report", RUN, "--output", "run.html"),
    "picture": ("report", RUN, "--svg", "--output", "picture"),
    "history.html": ("report", "history.jsonl"),
    "graph.svg": ("check", "history.jsonl", "--graph", "graph.svg"),
}
IMAGES = ("failure-1.png", "picture")


@pytest.mark.integration
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.slow] if name in IMAGES else []) for name in OUTPUTS]
)
def test_only_an_earlier_output_is_replaced(splitbrain, campaign_of, name):
    Path("history.jsonl").symlink_to(campaign_of(*FAILING) / f"000-{SEEN_BROKEN}" / "history.jsonl")
    path, neighbour = Path(name), Path(f"{name}.new")
    for file in (path, neighbour):
        file.write_text('{"mine": 1}')
    code, _, err = splitbrain(*OUTPUTS[name])
    assert (code, err.count("\n"), path.read_text()) == (254, 1, '{"mine": 1}')

    path.write_text("")
    for _ in range(2):
        code, _, err = splitbrain(*OUTPUTS[name])
        assert code in (0, 1), err
        assert path.stat().st_size
    assert neighbour.read_text() == '{"mine": 1}'


@pytest.mark.integration
def test_a_users_own_archive_of_the_store_is_not_replaced(splitbrain, campaign_of):
    campaign_of(*FAILING)
    with tarfile.open("runs.tgz", "w:gz") as archive:
        archive.add("store")
    assert splitbrain(*OUTPUTS["runs.tgz"])[0] == 254


@pytest.mark.integration
def test_the_archive_of_a_campaign_with_a_long_name_is_recognised(splitbrain, campaign_of):
    campaign = campaign_of(*FAILING)
    renamed = campaign.rename(campaign.with_name("n" * 120))
    assert [splitbrain("gate", renamed, "--archive", "runs.tgz")[0] for _ in range(2)] == [1, 1]


@pytest.mark.integration
def test_a_baseline_keeps_all_that_the_user_has_written(splitbrain, campaign_of, shared_store):
    campaign_of(*FAILING)
    splitbrain(*GATE, "--write-baseline", "real.json")
    known = json.loads(Path("real.json").read_text()) | {"owner": "storage team"}
    known["failures"][0] |= {"note": "ticket 4711", "expires": "May"}
    Path("real.json").write_text(json.dumps(known))
    Path("real.json").chmod(0o600)
    Path("known.json").symlink_to("real.json")
    for store in (shared_store(*SHORT, "--seeds", "2"), "store"):
        splitbrain(*GATE, "--store", store, "--write-baseline", "known.json")
        written = json.loads(Path("real.json").read_text())
        assert (written["owner"], written["failures"]) == (known["owner"], known["failures"])
    assert Path("known.json").is_symlink()
    assert Path("real.json").stat().st_mode & 0o777 == 0o600
