"""The workflows of CI and of releases are valid, and a release has only tested wheels of its own commit."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import tomllib

import check_jsonschema
import pytest
from click.testing import CliRunner
from ruamel.yaml import YAML

from support import ROOT

WORKFLOWS = ROOT / ".github" / "workflows"
JOBS = YAML(typ="safe").load(WORKFLOWS / "release.yml")["jobs"]
CIBUILDWHEEL = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["cibuildwheel"]


@pytest.mark.parametrize("name", ["ci.yml", "nightly-tests.yml", "release.yml"])
def test_a_workflow_is_valid_by_its_schema(name):
    arguments = ["--builtin-schema", "vendor.github-workflows", str(WORKFLOWS / name)]
    done = CliRunner().invoke(check_jsonschema.main, arguments)
    assert done.exit_code == 0, done.output


@pytest.mark.skipif(shutil.which("actionlint") is None, reason="actionlint is not installed")
def test_actionlint_accepts_the_workflows():
    done = subprocess.run(["actionlint", *WORKFLOWS.glob("*.yml")], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_wheel_for_a_platform_must_be_compiled():
    assert CIBUILDWHEEL["environment"]["SPLITBRAIN_COMPILE"] == "require"
    assert "assert not find_uncompiled()" in CIBUILDWHEEL["test-command"][0]


@pytest.mark.integration
def test_the_history_that_tests_each_wheel_is_valid():
    _, *arguments = shlex.split(CIBUILDWHEEL["test-command"][1].format(project=shlex.quote(str(ROOT))))
    assert subprocess.run([sys.executable, "-m", "splitbrain", *arguments], capture_output=True).returncode == 0


def test_only_the_last_job_may_write_and_it_waits_for_all_others():
    assert [name for name, job in JOBS.items() if "permissions" in job] == ["publish"]
    assert {*JOBS["publish"]["needs"], "publish"} == set(JOBS)


@pytest.mark.parametrize(
    ("ending", "is_published"),
    [
        ("+g1a2b3c4.tar.gz", True),
        ("+g1a2b3c4-cp311-abi3-macosx_11_0_arm64.whl", True),
        ("+g1a2b3c4.dirty-py3-none-any.whl", False),
        ("+g7654321-py3-none-any.whl", False),
        ("-py3-none-any.whl", False),
    ],
)
def test_only_files_with_the_version_of_the_commit_are_published(ending, is_published, tmp_path):
    (script,) = (step["run"] for step in JOBS["publish"]["steps"] if "GITHUB_SHA" in step.get("run", ""))
    (tmp_path / "dist").mkdir()
    (tmp_path / "dist" / f"splitbrain-0.2.0.dev20260101000000{ending}").touch()
    environment = os.environ | {"GITHUB_SHA": "1a2b3c4d5e6f"}
    done = subprocess.run(["bash", "-e", "-c", script], cwd=tmp_path, env=environment, capture_output=True)
    assert (done.returncode == 0) == is_published
