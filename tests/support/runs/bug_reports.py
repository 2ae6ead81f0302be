"""Let a run on `restarted_store` fail, export its bug report, and run the report's script."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from support.processes.local_commands import run_command
from support.toys import restarted_store

ADAPTER = Path(restarted_store.__file__)
WRITES = ["wait up to 30s for an update", "wait 700ms"]


def restart(nodes="all"):
    return [*WRITES, f"start kill on {nodes}", "stop kill", "wait 1s"]


def fail(directory, options, steps=None, system=ADAPTER, extra=()):
    (directory / "steps.toml").write_text(f"steps = {json.dumps(steps or restart())}")
    common = "--env local --nodes 1 --scenario steps.toml --time-limit 1 --rate 100 --seed 1 --directory run"
    done = run_command(directory, "run", "--system", system, *common.split(), *options.split(), *extra)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stdout


def export(directory, *options, system=ADAPTER):
    done = run_command(directory, "export", "run", "--system", system, "--bug-report", "report", "--json", *options)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def assert_reproduced(directory, *options, system=ADAPTER):
    summary = export(directory, "--verify", *options, system=system)
    assert summary["outcome"] == "reproduced", (directory / "report" / "README.md").read_text()
    assert leads_with_script(directory)
    return summary["reason"]


def leads_with_script(directory):
    return "```sh" in (directory / "report" / "README.md").read_text().partition("## Steps")[0]


def follow(report, **variables):
    """Run the script as `env -i` would."""
    return subprocess.run([report / "reproduce.sh"], env=variables, capture_output=True, text=True, timeout=120)


def subclass(directory, body):
    shutil.copy(ADAPTER.with_name("restarted_server.py"), directory)
    (directory / "own.py").write_text(f"{ADAPTER.read_text()}\nclass Own(RestartedStore):\n    {body}\n")
    return "own.py:Own"


def list_processes_in(directory):
    return [link for link in Path("/proc").glob("[0-9]*/cwd") if os.path.realpath(link).startswith(str(directory))]
