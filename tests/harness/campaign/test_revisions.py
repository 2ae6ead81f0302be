"""A plan can say in which revision its seeds were chosen, which changes none of its runs."""

import json

import jsonschema
import pytest

from splitbrain.harness.campaign.plan.expand import expand_cells
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.definition.revisions import CURRENT
from splitbrain.harness.errors import UsageError
from support.processes.preloaded import run_forked
from support.runs.campaigns import the_campaign

SHORT = ("--env", "sim", "--nodes", 3, "--nemesis", "none", "--rate", 20, "--time-limit", 1, "--seeds", "1..1")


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
@pytest.mark.parametrize("value", ["0", str(CURRENT + 1), "true", "2.5", '"latest"', "[2, 2]", "[]"])
def test_a_bad_revision_is_one_mistake(load, table, value):
    with pytest.raises(UsageError) as error:
        load(f"{table}revision = {value}")
    assert str(error.value).count("axes.revision") == 1


def test_a_plan_cannot_have_both_the_key_and_the_axis(load):
    with pytest.raises(UsageError, match="revision"):
        load("revision = 2\n[axes]\nrevision = 3")


@pytest.mark.parametrize(("value", "is_valid"), [(1, True), (CURRENT, True), (CURRENT + 1, False), ("latest", False)])
def test_the_json_schema_knows_the_key_and_the_axis(value, is_valid):
    validator = jsonschema.Draft202012Validator(Plan.model_json_schema())
    for table in ({"revision": value}, {"axes": {"revision": value}}, {"axes": {"revision": [value, "none"]}}):
        assert validator.is_valid({"seeds": {"count": 1}, **table}) == is_valid


@pytest.mark.integration
def test_all_revisions_give_the_same_run_and_the_campaign_says_so(tmp_path):
    done = run_forked("campaign", *SHORT, "--revision", f"2,{CURRENT}", "--keep", "all", "--gate", cwd=tmp_path)
    assert done.returncode == 0, done.stdout
    assert "revision 2" in done.stderr
    assert "same runs" in done.stderr

    runs = sorted(the_campaign(tmp_path / "store").glob("00*"))
    first, second = (json.loads((run / "results.json").read_text())["digest"] for run in runs)
    assert first == second
    assert {json.loads((run / "test.json").read_text())["revision"] for run in runs} == {CURRENT}
