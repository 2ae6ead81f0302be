"""What the recipes for CI upload and cache, found by running their commands."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from support import ROOT
from support.runs.campaigns import BROKEN, SEEN_BROKEN, the_campaign

ACTION = YAML(typ="safe").load(ROOT / "action.yml")
GITLAB = YAML(typ="safe").load(ROOT / "ready/gitlab-ci.yml")
CACHED = GITLAB[".splitbrain"]["cache"]["paths"]
PLAN = f"""
time_limit_s = 3
shrink.budget_s = 0
seeds.range = "{SEEN_BROKEN}..{SEEN_BROKEN}"
axes = {{env = "sim", nemesis = "partition:leader", interval = 1, rate = 100, mutant = "C1"}}
"""


def run_action(workspace, **given):
    """Run the action's steps from the campaign on. Return its exit code, and the files of each artefact by name."""
    values = {f"inputs.{name}": settings.get("default") for name, settings in ACTION["inputs"].items()}
    values |= {f"inputs.{name.replace('_', '-')}": value for name, value in given.items()}
    temporary = workspace.parent / "temporary"
    temporary.mkdir()

    def expand(text):
        return re.sub(r"\$\{\{ (\S+) \}\}", lambda match: values[match[1]], text)

    steps = ACTION["runs"]["steps"]
    codes, artefacts = [], {}
    for step in steps[[step.get("id") for step in steps].index("campaign") :]:
        if not all(values.get(term) for term in step.get("if", "always()").split(" && ") if term != "always()"):
            continue
        if "run" in step:
            output = temporary / f"{step['id']}.txt"
            output.touch()
            variables = {name: expand(value) for name, value in step.get("env", {}).items()}
            variables |= {"RUNNER_TEMP": str(temporary), "GITHUB_OUTPUT": str(output), "GITHUB_ACTIONS": ""}
            variables["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
            command = ["bash", "-e", "-o", "pipefail", "-c", step["run"]]
            codes.append(subprocess.run(command, cwd=workspace, env=os.environ | variables, timeout=120).returncode)
            values |= dict(f"steps.{step['id']}.outputs.{line}".split("=", 1) for line in output.read_text().split())
        else:
            root = Path(expand(step["with"]["path"]))
            files = {str(path.relative_to(root)): path for path in root.rglob("*") if not path.is_dir()}
            artefacts[expand(step["with"]["name"])] = {root.name: root} if root.is_file() else files
    return max(codes), artefacts


@pytest.fixture
def workspace(tmp_path):
    (tmp_path / "workspace/report").mkdir(parents=True)
    (tmp_path / "workspace/plan.toml").write_text(PLAN)
    os.mkfifo(tmp_path / "workspace/report/of:the:user")
    return tmp_path / "workspace"


@pytest.mark.integration
def test_the_action_uploads_the_reports_by_themselves_and_the_runs_as_one_file(workspace):
    code, artefacts = run_action(workspace, plan="plan.toml", artefact="night", store="my runs", upload_runs="true")
    assert (code, list(artefacts)) == (1, ["night", "night-runs"])
    reports = {f"report/{name}" for name in ("junit.xml", "gate.json", "gate.md", "campaign.html", "failure-N.png")}
    assert {re.sub(r"\d", "N", name) for name in artefacts["night"]} == reports
    with tarfile.open(artefacts["night-runs"]["night-runs.tar.gz"]) as reader:
        assert f"store/{the_campaign(workspace / 'my runs').name}/000-{SEEN_BROKEN}/history.jsonl" in reader.getnames()


@pytest.mark.slow
def test_by_default_the_action_leaves_the_runs_out(workspace):
    code, artefacts = run_action(workspace, plan="plan.toml", artefact="night")
    assert (code, list(artefacts)) == (1, ["night"])
    assert not list(workspace.parent.rglob("*.tar.gz"))


def test_a_misspelt_refusal_uploads_no_runs(workspace):
    assert run_action(workspace, plan="plan.toml", artefact="night", upload_runs="no") == (254, {"night": {}})


def test_gitlab_uploads_the_reports_and_on_request_the_archive():
    (archive,) = re.findall(r'"--archive (\S+)"', (ROOT / "ready/gitlab-ci.yml").read_text())
    assert GITLAB["variables"]["SPLITBRAIN_ARCHIVE"] == ""
    assert GITLAB[".splitbrain"]["artifacts"]["paths"] == ["report", archive]
    assert all("$SPLITBRAIN_ARCHIVE" in GITLAB[job]["script"][0] for job in ("splitbrain", "splitbrain-night"))


@pytest.mark.parametrize("path", [".github/workflows/night.yml", "harness/commands/init_templates/workflow.yml.in"])
def test_all_recipes_cache_the_same_files(path):
    steps = YAML(typ="safe").load((ROOT / path).read_text().replace("@NAME@", "kv"))["jobs"]["campaign"]["steps"]
    caches = [step for step in steps if step.get("uses", "").startswith("actions/cache")]
    assert [step["with"]["path"].split() for step in caches] == [CACHED, CACHED]
    assert caches[-1]["if"] == "always()"


def keep_only_the_cache():
    cached = [path for pattern in CACHED for path in Path().glob(pattern)]
    for path in cached:
        os.renames(path, "cache" / path)
    shutil.rmtree("store", ignore_errors=True)
    os.renames("cache/store", "store")


@pytest.mark.integration
def test_with_only_the_cache_the_next_night_begins_with_the_failure_and_knows_it(splitbrain):
    night = ("campaign", *BROKEN, "--name", "night", "--shrink-budget", 0, "--gate", "--report", "markdown,html")
    assert splitbrain(*night, "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}")[0] == 1
    first = the_campaign(Path("store"))
    Path("store/.points").mkdir()
    Path("store/.points/0123456789abcdef.json").write_text("{}")
    keep_only_the_cache()
    names = {path.name for path in Path("store").rglob("*.*") if path.is_file()}
    assert names == {"campaign.json", "summary.json", "job.json", "row.json", "0123456789abcdef.json"}

    code, _, err = splitbrain(*night, "--seeds", "fresh:5", "--runs", 1)
    assert (code, "splitbrain:" in err) == (1, False), err
    (second,) = set(Path("store").glob("night-*")) - {first}
    assert [run["seed"] for run in json.loads((second / "summary.json").read_text())["runs"]] == [SEEN_BROKEN]
    report = (second / "report.md").read_text()
    assert ("## Known failures" in report, "## New failures" in report) == (True, False)
    assert f"Compared with {first.name}" in (second / "campaign.html").read_text()

    assert splitbrain("prune", "--days", 1e-9)[0] == 0
    assert list(Path("store").glob("night-*")) == [second], "or the cache would grow for ever"
