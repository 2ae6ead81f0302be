"""What is ready to be copied: valid by its schema or its tool, and every command of splitbrain in it can be run."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import check_jsonschema
import pytest
from click.testing import CliRunner
from ruamel.yaml import YAML

from splitbrain.harness.campaign.plan.load import load_plan
from support import ROOT
from support.plugins.sweeps import sweep

READY = ROOT / "ready"
WORKFLOWS = [ROOT / ".github" / "workflows" / name for name in ("pull-request.yml", "night.yml")]
ACTION, GITLAB = ROOT / "action.yml", READY / "gitlab-ci.yml"
SERVICE, TIMER, CRON = (READY / f"splitbrain{end}" for end in ("-night.service", "-night.timer", ".cron"))
PLANS = [READY / "pull-request.toml", READY / "night.toml"]

QUICK = """
time_limit_s = 2
[axes]
env = "sim"
nodes = 3
nemesis = "partition,kill"
interval = 0.4
rate = 50
[seeds]
count = 1
"""
"""What a plan says here, so that its commands take no night."""

BROKEN_PLAN = """
time_limit_s = 3
[axes]
env = "sim"
nemesis = "partition:leader"
interval = 1
rate = 100
mutant = "C1"
[seeds]
range = "5..5"
"""
"""What `night.BROKEN` is, as a plan: it is seen under this seed."""

SCRIPTS = Path(sys.executable).parent


def yaml(path):
    return YAML(typ="safe").load(path.read_text())


def steps_of(workflow):
    return [step for job in workflow["jobs"].values() for step in job["steps"]]


# -- validity


@pytest.mark.parametrize(
    ("path", "schema"),
    [*((path, "github-workflows") for path in WORKFLOWS), (ACTION, "github-actions"), (GITLAB, "gitlab-ci")],
    ids=lambda value: value.name if isinstance(value, Path) else value,
)
def test_it_is_valid_by_its_schema(path, schema):
    done = CliRunner().invoke(check_jsonschema.main, ["--builtin-schema", f"vendor.{schema}", str(path)])
    assert done.exit_code == 0, done.output


@pytest.mark.parametrize("path", PLANS, ids=lambda path: path.name)
def test_a_plan_is_a_plan(path):
    assert load_plan(path, {}).name == path.stem


def test_a_pull_request_waits_five_minutes_for_the_simulator_and_for_real_processes():
    plan = load_plan(READY / "pull-request.toml", {})
    assert plan.axes.env == ["sim", "local"]
    assert plan.budget.wall_s + plan.time_limit_s <= 300


@pytest.mark.parametrize("workflow", WORKFLOWS, ids=lambda path: path.name)
def test_a_workflow_gives_the_action_what_it_asks_for_and_plans_that_exist(workflow):
    (used,) = [step for step in steps_of(yaml(workflow)) if step.get("uses") == "./"]
    inputs = yaml(ACTION)["inputs"]
    assert set(used["with"]) <= set(inputs)
    assert {name for name, value in inputs.items() if value.get("required")} <= set(used["with"])
    assert (ROOT / used["with"]["plan"]).is_file()


def test_the_night_on_gitlab_ends_well_before_a_hosted_runner_does():
    night = yaml(GITLAB)["splitbrain-night"]
    (wall_s,) = re.findall(r"--wall (\d+)", night["script"][0])
    assert int(wall_s) + 1200 <= int(night["timeout"].removesuffix("h")) * 3600 <= 3 * 3600


def test_gitlab_installs_what_is_checked_out():
    gitlab = yaml(GITLAB)
    assert gitlab["variables"]["SPLITBRAIN"] == ".[docker]"
    assert 'pip install "$SPLITBRAIN"' in gitlab[".splitbrain"]["before_script"]


def test_what_failed_is_known_the_next_night():
    assert yaml(GITLAB)[".splitbrain"]["cache"]["when"] == "always"
    steps = {step["uses"]: step for step in steps_of(yaml(WORKFLOWS[1])) if "uses" in step}
    saved, restored = steps["actions/cache/save@v6"], steps["actions/cache/restore@v6"]
    assert saved["if"] == "always()"
    assert saved["with"].items() <= restored["with"].items()
    assert saved["with"]["key"].startswith(restored["with"]["restore-keys"])


def test_the_action_saves_its_wheel_where_it_restores_it_and_before_the_campaign():
    steps = yaml(ACTION)["runs"]["steps"]
    restored, saved = (step for step in steps if step.get("uses", "").startswith("actions/cache/"))
    built, installed = (step for step in steps if "WHEEL_DIR" in step.get("env", {}))
    (campaign,) = (step for step in steps if "PLAN" in step.get("env", {}))
    assert (
        restored["with"]["path"] == saved["with"]["path"] == built["env"]["WHEEL_DIR"] == installed["env"]["WHEEL_DIR"]
    )
    assert all(part in restored["with"]["key"] for part in ("runner.os", "runner.arch", "sources.outputs.digest"))
    assert steps.index(built) < steps.index(saved) < steps.index(campaign)


@pytest.mark.integration
def test_the_key_of_the_cached_wheel_changes_with_the_sources_only(tmp_path):
    (script,) = (step["run"] for step in yaml(ACTION)["runs"]["steps"] if step.get("id") == "sources")
    for name in ("checkers/__pycache__", "docker", "harness", "raft_impl", "scripts", "src", "docs"):
        (tmp_path / name).mkdir(parents=True)

    def digest_after_writing(name):
        (tmp_path / name).write_text(name)
        environment = {**os.environ, "PATH": f"{SCRIPTS}:{os.environ['PATH']}", "GITHUB_OUTPUT": "output"}
        subprocess.run(["bash", "-e", "-o", "pipefail", "-c", script], cwd=tmp_path, env=environment, check=True)
        return (tmp_path / "output").read_text().splitlines()[-1]

    first = digest_after_writing("pyproject.toml")
    assert re.fullmatch(r"digest=[0-9a-f]{64}", first)
    assert digest_after_writing("docs/page.md") == digest_after_writing("checkers/__pycache__/api.pyc") == first
    assert digest_after_writing("checkers/kernel.pxd") != first


def test_each_job_of_a_matrix_has_an_artefact_of_its_own():
    action = yaml(ACTION)
    assert "strategy.job-index" in action["inputs"]["artefact"]["default"]
    uploads = [step for step in action["runs"]["steps"] if "upload-artifact" in step.get("uses", "")]
    assert [step["with"]["name"] for step in uploads] == ["${{ inputs.artefact }}", "${{ inputs.artefact }}-runs"]
    assert all(step["if"].startswith("always()") for step in uploads)


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed")
def test_systemd_accepts_the_service_and_its_timer(tmp_path):
    for unit in (SERVICE, TIMER):
        text = unit.read_text().replace("/opt/splitbrain/bin/splitbrain", str(SCRIPTS / "splitbrain"))
        (tmp_path / unit.name).write_text(text.replace("User=splitbrain", "User=root"))
    command = ["systemd-analyze", "verify", "--man=no", *(str(tmp_path / unit.name) for unit in (SERVICE, TIMER))]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert "splitbrain-night" not in done.stderr


def test_the_line_of_cron_has_a_time_a_user_and_a_command():
    (line,) = [line for line in CRON.read_text().splitlines() if re.match(r"[\d*]", line)]
    minute, hour, day, month, weekday, user, command = line.split(None, 6)
    assert 0 <= int(minute) < 60
    assert 0 <= int(hour) < 24
    assert (day, month, weekday, user) == ("*", "*", "*", "splitbrain")
    assert "%" not in command, "which cron takes for the end of the line"


# -- every command in it


def commands():
    """Shell lines that call splitbrain, by file and in order."""
    action = [step["run"] for step in yaml(ACTION)["runs"]["steps"] if "run" in step]
    gitlab = yaml(GITLAB)
    scripts = {
        "action.yml, pull request": [line.replace("$PLAN", "ready/pull-request.toml") for line in action],
        "night.yml": [line.replace("$PLAN", "ready/night.toml") for line in action],
        "gitlab, merge request": gitlab["splitbrain"]["script"],
        "gitlab, night": gitlab["splitbrain-night"]["script"],
        "systemd": re.findall(r"^ExecStart=(.*)$", SERVICE.read_text(), re.M),
        "cron": [CRON.read_text().splitlines()[-1].split(None, 6)[6]],
    }
    return {name: [line for line in lines if "splitbrain " in line] for name, lines in scripts.items()}


def here(line, tmp_path):
    """The line as it is, but for the places of a machine that this one does not have."""
    places = {
        "/opt/splitbrain/bin/": f"{SCRIPTS}/",
        "/etc/splitbrain/": f"{tmp_path}/ready/",
        "/var/lib/splitbrain": str(tmp_path),
    }
    for there, place in places.items():
        line = line.replace(there, place)
    return line


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("script", sweep(commands(), few=1))
def test_every_script_ends_as_its_own_campaign_does(script, tmp_path):
    """Each night follows another: a good one must not pass in place of one that fails, or that cannot start."""
    (tmp_path / "ready").mkdir()
    environment = {**os.environ, "PATH": f"{SCRIPTS}:{os.environ['PATH']}", "STORE": "store", "ARTEFACT": "all"}
    environment["GITHUB_STEP_SUMMARY"] = str(tmp_path / "summary.md")
    environment |= {"UPLOAD_RUNS": "true", "RUNNER_TEMP": str(tmp_path), "GITHUB_OUTPUT": str(tmp_path / "output")}
    environment |= yaml(GITLAB)["variables"]
    (line,) = commands()[script]

    def night(plan):
        for path in PLANS:
            (tmp_path / "ready" / path.name).write_text(plan)
        done = subprocess.run(
            ["bash", "--noprofile", "--norc", "-e", "-o", "pipefail", "-c", here(line, tmp_path)],
            cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120, check=False,
        )  # fmt: skip
        return done.returncode, done.stdout + done.stderr

    code, output = night(QUICK)
    assert code == 0, output
    assert "gate passed: " in output
    code, output = night(QUICK.replace("rate = 50", 'rate = 50\nsystem = "redis"'))
    assert code == 254, output
    assert "redis is not written in Python" in output
    assert "gate" not in output
    assert len(list(tmp_path.glob("store/*/campaign.json"))) == 1
    code, output = night(BROKEN_PLAN)
    assert code == 1, output
    assert "gate not passed (invalid): " in output


@pytest.mark.parametrize("plan", PLANS, ids=lambda plan: plan.name)
def test_a_plan_has_a_line_for_a_system_of_ones_own(plan, tmp_path):
    own = ROOT / "examples" / "http_register" / "http_register.py"
    text = plan.read_text()
    assert '# system = "kv.py"' in text
    mine = tmp_path / plan.name
    mine.write_text(text.replace('# system = "kv.py"', f'system = "{own}"'))
    assert load_plan(mine, {}).axes.system == [str(own)]


def test_all_workflows_name_their_runner_and_agree_on_the_version_of_each_action():
    template = ROOT / "harness/commands/init_templates/workflow.yml.in"
    text = "".join(path.read_text() for path in [ACTION, template, *(ROOT / ".github/workflows").iterdir()])
    assert "-latest" not in text
    pinned = set(re.findall(r"uses: (actions/[\w-]+)\S*@(\S+)", text))
    assert sorted(pinned) == sorted(dict(pinned).items())
