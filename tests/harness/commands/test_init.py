"""`splitbrain init`: it overwrites nothing, and what it writes works as it is."""

from __future__ import annotations

import json
import re
from pathlib import Path

import check_jsonschema
import pytest
from click.testing import CliRunner
from ruamel.yaml import YAML

from splitbrain.harness.cli import call
from support import ROOT
from support.processes.local_commands import run_command, run_test

WORKFLOW = ".github/workflows/splitbrain-kv.yml"
FILES = ["kv_adapter.py", "kv_placeholder.py", "kv_campaign.toml", WORKFLOW]


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty working directory."""
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return tmp_path / "project"


def test_it_lists_the_files_and_the_next_command(project, capsys):
    assert call(["init"]) == 0
    expected = [*(f"wrote {name}" for name in FILES), "next: splitbrain try kv_adapter.py"]
    assert capsys.readouterr().out.splitlines() == expected
    assert not [name for name in FILES if "@NAME@" in (project / name).read_text()]


def test_existing_files_and_links_are_kept(project, tmp_path, capsys):
    outside = tmp_path / "outside"
    outside.mkdir()
    (project / "kv_adapter.py").write_text("mine")
    (project / "kv_campaign.toml").symlink_to(outside / "absent")
    (project / ".github").symlink_to(outside)
    assert call(["init", "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {
        "written": ["kv_placeholder.py"],
        "kept": ["kv_adapter.py", "kv_campaign.toml", ".github"],
        "next": "splitbrain try kv_adapter.py",
    }
    assert (project / "kv_adapter.py").read_text() == "mine"
    assert not list(outside.iterdir())


@pytest.mark.parametrize("name", ["", "../kv", "a b", "1st", "kv\n", "k" * 41])
def test_a_name_that_is_not_a_plain_word_is_refused(project, name, capsys):
    assert call(["init", name]) == 254
    assert "use up to 40 letters" in capsys.readouterr().err
    assert not list(project.iterdir())


def test_the_workflow_is_valid_and_gives_the_action_its_plan(project):
    call(["init"])
    done = CliRunner().invoke(check_jsonschema.main, ["--builtin-schema", "vendor.github-workflows", WORKFLOW])
    assert done.exit_code == 0, done.output
    workflow, action = (YAML(typ="safe").load(path) for path in (project / WORKFLOW, ROOT / "action.yml"))
    (inputs,) = [step["with"] for step in workflow["jobs"]["campaign"]["steps"] if step.get("uses") == "./.splitbrain"]
    assert inputs.keys() <= action["inputs"].keys()
    assert (project / inputs["plan"]).is_file()


@pytest.mark.slow
def test_the_adapter_passes_the_smoke_test(project):
    call(["init", "my-store"])
    done = run_command(project, "try", "my-store_adapter.py")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_the_plan_passes_its_gate(project):
    call(["init"])
    done = run_command(project, "campaign", "kv_campaign.toml", "--gate", "--seeds", "1..1")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("nemesis", ["compact,kill:role=sidecar", "upgrade"])
def test_the_optional_code_works(project, nemesis):
    call(["init"])
    adapter = project / "kv_adapter.py"
    adapter.write_text(re.sub(r"(?m)^( *)#(?: |$)", r"\1", adapter.read_text()))
    results = run_test(project, adapter.name, f"--nemesis {nemesis} --interval 1 --time-limit 6")
    assert results["verdict"] == "valid", results["reason"]
    assert results["checks"]["integrity"]["verdict"] == "valid"
    assert {row["fault"] for row in results["faults"]} == {item.partition(":")[0] for item in nemesis.split(",")}
