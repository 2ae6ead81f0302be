"""The law of CI: no known secret is in any byte that a recipe caches or uploads by default."""

import json
import os
import re
import shutil
import sys
import tarfile
from pathlib import Path
from unittest import mock

import pytest
from ruamel.yaml import YAML

from support import ROOT
from support.processes.local_commands import run_command
from support.toys import tenant_programs, tenant_store

SHELL = {
    "TENANT_TOKEN": "plantedtoken",
    "ACCESS_KEY": "plantedkey-77x9-tail",
    "DB_PASSWORD": "plantedvariable and a space",
    "LICENCE": "plantedlicence7391",
}
IN_FILE = "plantedfile42z"
IN_OPTION = "plantedoption"
CLIENT_ARGUMENTS = [SHELL["DB_PASSWORD"], SHELL["LICENCE"], IN_FILE, "--password", IN_OPTION]
CLIENT = f"{sys.executable} tenant_programs.py client '{CLIENT_ARGUMENTS[0]}' {' '.join(CLIENT_ARGUMENTS[1:])}"
PLAN = f"""
time_limit_s = 3
jobs = 2
client = "{CLIENT}"
seeds.count = 1
shrink.budget_s = 0
[axes]
system = "tenant_store.py"
env = "local"
tuning = "tenant={SHELL["TENANT_TOKEN"]}"
nodes = 1
nemesis = ["explore:points-requests", "explore:points-service"]
rate = 20
"""
ACTION = YAML(typ="safe").load(ROOT / "action.yml")
GITLAB = YAML(typ="safe").load(ROOT / "ready/gitlab-ci.yml")
WORKFLOWS = [*ROOT.glob(".github/workflows/*.yml"), ROOT / "harness/commands/init_templates/workflow.yml.in"]


def list_published_patterns():
    """Return what any of the recipes caches or uploads, if the user changes nothing."""
    job = GITLAB[".splitbrain"]
    patterns = {*job["cache"]["paths"], "report"}
    uploads_runs = [bool(GITLAB["variables"]["SPLITBRAIN_ARCHIVE"])]
    for path in WORKFLOWS:
        jobs = YAML(typ="safe").load(path.read_text().replace("@NAME@", "kv"))["jobs"]
        for step in jobs.get("campaign", {}).get("steps", ()):
            if step.get("uses", "").startswith("actions/cache"):
                patterns.update(step["with"]["path"].split())
            if step.get("uses", "").startswith("./"):
                uploads_runs.append(step["with"].get("upload-runs", False))
    uploads_runs.append(ACTION["inputs"]["upload-runs"]["default"] != "false")
    return [*patterns, "runs"] if any(uploads_runs) else [*patterns]


def find_secrets(content):
    """Every secret begins with this word, which also survives in signatures and in the names of crash points."""
    return {secret.decode() for secret in re.findall(rb"planted[a-z]*", content)}


@pytest.fixture(scope="module")
def night(tmp_path_factory):
    """The workspace of a failed night, with what it has printed in `job.log`, and its archive unpacked in `runs`."""
    directory = tmp_path_factory.mktemp("night")
    for module in (tenant_programs, tenant_store):
        shutil.copy(module.__file__, directory)
    (directory / "kv.conf").write_text(f"password = {IN_FILE}\n")
    (directory / "plan.toml").write_text(PLAN)
    reports = ("--gate", "--report", "junit,json,markdown,html,images", "--to", "report")
    with mock.patch.dict(os.environ, SHELL):
        done = run_command(directory, "campaign", "plan.toml", *reports, "--archive", "runs.tar.gz")
    assert done.returncode == 1, done.stdout + done.stderr
    (directory / "job.log").write_text(done.stdout + done.stderr)
    with tarfile.open(directory / "runs.tar.gz") as archive:
        archive.extractall(directory / "runs")
    return directory


@pytest.mark.integration
def test_no_recipe_publishes_a_known_secret(night):
    roots = [root for pattern in [*list_published_patterns(), "job.log"] for root in night.glob(pattern)]
    files = [path for root in roots for path in (root, *root.rglob("*")) if path.is_file()]
    assert {"campaign.json", "summary.json", "job.json", "row.json", "junit.xml"} <= {path.name for path in files}
    found = {str(path.relative_to(night)): find_secrets(path.read_bytes()) for path in files}
    assert {name: secrets for name, secrets in found.items() if secrets} == {}


@pytest.mark.integration
def test_the_system_got_the_values_and_its_points_have_the_names(night):
    assert json.loads((night / "client-arguments.json").read_text()) == CLIENT_ARGUMENTS
    (sweep,) = night.glob("store/.points/*.json")
    seen = json.loads(sweep.read_text())["seen"]
    assert "after db: POST /$TENANT_TOKEN/sets?$ACCESS_KEY" in seen
    assert any(re.fullmatch(r"after sync \$\w+\.log \(write\)", point) for point in seen), seen


@pytest.mark.slow
def test_an_exported_test_has_no_secret_and_a_replay_hits_its_point_with_another_token(night, tmp_path):
    (run,) = night.glob("store/plan-*/000-1")
    code = ("--system", "tenant_store.py", "--client", CLIENT)
    with mock.patch.dict(os.environ, SHELL):
        exported = run_command(night, "export", run, *code, "--live", "--pytest", tmp_path / "test_kv.py")
    assert exported.returncode == 0, exported.stderr
    assert find_secrets((tmp_path / "test_kv.py").read_bytes()) == set()

    with mock.patch.dict(os.environ, SHELL | {"TENANT_TOKEN": "renewedtoken"}):
        run_command(night, "replay", run, *code, "--store", tmp_path)
    results = json.loads(Path(tmp_path, "latest/results.json").read_text())
    assert any("/$TENANT_TOKEN/" in fault["point"]["name"] for fault in results["faults"] if fault.get("point"))
