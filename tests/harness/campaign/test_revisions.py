"""A campaign can name the revision of its runs, and one that names none is stored as it always was."""

import json
import shlex

import jsonschema
import msgspec
import pytest

from splitbrain import simulate
from splitbrain.harness.campaign.create import create_campaign
from splitbrain.harness.campaign.plan.expand import expand_cells
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.definition.revisions import LATEST
from splitbrain.harness.errors import UsageError
from support.campaigns import BROKEN, SEEN_BROKEN, summary, the_campaign
from support.preloaded import run_forked

EXPLORING = ("--env", "sim", "--nodes", 3, "--nemesis", "explore:elections", "--rate", 20, "--time-limit", 2)


@pytest.fixture
def load(tmp_path):
    """Return a function that loads a plan with this text, and with these axes from the command line."""

    def load(text, **axes):
        path = tmp_path / "night.toml"
        path.write_text(text)
        return load_plan(path, {"seeds": {"count": 1}, **({"axes": axes} if axes else {})})

    return load


def list_revisions(plan):
    return [cell.to_options(names_faults=True).get("revision") for cell in expand_cells(plan)]


@pytest.mark.parametrize(
    ("text", "axes", "revisions"),
    [
        ("", {}, [None]),
        ("revision = 2", {}, [2]),
        ("revision = 2\n[axes]\nnodes = [3, 5]", {}, [2, 2]),
        ("[axes]\nrevision = 2", {}, [2]),
        ('[axes]\nrevision = [1, "none"]', {}, [1, None]),
        ("revision = 2", {"revision": ["3", "4"]}, [3, 4]),
        ("revision = 2", {"revision": ["none"]}, [None]),
    ],
)
def test_a_key_an_axis_or_a_flag_names_the_revision(load, text, axes, revisions):
    plan = load(text, **axes)
    assert list_revisions(plan) == revisions
    assert list_revisions(load_plan(None, plan.to_record())) == revisions


@pytest.mark.parametrize("table", ["", "[axes]\n"])
@pytest.mark.parametrize("value", ["0", str(LATEST + 1), "true", "2.5", '"latest"', "[2, 2]", "[]"])
def test_a_bad_revision_is_one_mistake(load, table, value):
    with pytest.raises(UsageError) as error:
        load(f"{table}revision = {value}")
    assert str(error.value).count("axes.revision") == 1


def test_a_plan_cannot_have_both_the_key_and_the_axis(load):
    with pytest.raises(UsageError, match="revision"):
        load("revision = 2\n[axes]\nrevision = 3")


@pytest.mark.parametrize(("value", "is_valid"), [(1, True), (LATEST, True), (LATEST + 1, False), ("latest", False)])
def test_the_json_schema_knows_the_key_and_the_axis(value, is_valid):
    validator = jsonschema.Draft202012Validator(Plan.model_json_schema())
    for table in ({"revision": value}, {"axes": {"revision": value}}, {"axes": {"revision": [value, "none"]}}):
        assert validator.is_valid({"seeds": {"count": 1}, **table}) == is_valid


def test_a_campaign_without_a_revision_stores_none(load, tmp_path):
    definition = create_campaign(tmp_path / "store", load("")).definition()
    (cell,) = definition.cells
    assert "revision" not in definition.plan.keys() | definition.plan["axes"].keys()
    assert "revision" not in msgspec.to_builtins(cell)
    assert "revision" not in str(cell)


def test_a_campaign_does_not_start_if_its_revision_lacks_an_option(load, tmp_path):
    with pytest.raises(UsageError, match="preload"):
        create_campaign(tmp_path / "store", load("revision = 4\npreload = 10"))


@pytest.mark.slow
def test_the_runs_keep_their_revisions_through_shards_a_resume_and_a_merge(tmp_path):
    options = (*EXPLORING, "--revision", "2,4", "--seeds", "1..1", "--keep", "all")
    for index in (1, 2):
        done = run_forked("campaign", *options, "--shard", f"{index}/2", "--store", index, cwd=tmp_path)
        assert done.returncode in (0, 2), done.stderr
    first, second = the_campaign(tmp_path / "1"), the_campaign(tmp_path / "2")
    (first / "000-1").rename(tmp_path / "lost")
    (first / "summary.json").unlink()
    assert run_forked("campaign", first, "--resume", "--revision", 3).returncode == 254
    assert run_forked("campaign", first, "--resume").returncode in (0, 2)
    merged = run_forked("merge", first, second, "--store", "merged", "--json", cwd=tmp_path)
    assert not summary(merged.stdout)["missing"]

    for job, revision in (("000-1", 2), ("001-1", 4)):
        results = json.loads((the_campaign(tmp_path / "merged") / job / "results.json").read_text())
        alone = simulate(seed=1, nodes=3, nemesis="explore:elections", rate=20, time_limit=2, revision=revision)
        assert results["digest"] == alone.results.digest
        words = shlex.split(results["command"])
        assert words[words.index("--revision") + 1] == str(revision)


@pytest.mark.integration
def test_a_baseline_accepts_its_failure_in_every_revision(tmp_path, monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_NO_SHRINK", "1")
    options = (*BROKEN, "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}", "--gate", "--json")
    run_forked("campaign", *options, "--write-baseline", "known.json", cwd=tmp_path)
    done = run_forked("campaign", *options, "--revision", 3, "--baseline", "known.json", cwd=tmp_path)
    found = summary(done.stdout)
    assert found["counts"]["invalid"] == 1
    assert found["gate"]["verdict"] != "invalid"
