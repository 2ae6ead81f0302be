"""A bug report shows its bug without splitbrain, and gives away no value of an environment variable."""

import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from support.plugins.layers import require_layers
from support.processes.local_commands import run_command
from support.processes.ports import reserve_port
from support.toys import crashing_store

SECRET = "correct-horse-battery"
ADAPTER = """
class Talkative(CrashingStore):
    port = PORT
    version = "9.8.7"

    def variables(self, node, nodes):
        return {"STORE_PASSWORD": "SECRET"}

    def files(self, node, nodes):
        return {**super().files(node, nodes), "store.conf": f"{node.data} SECRET"}

    def command(self, node, nodes):
        script = 'echo "ERROR the password is $STORE_PASSWORD"; exec "$@"'
        return ["sh", "-c", script, "SECRET", *super().command(node, nodes)]
"""


def fail(directory, bug, steps):
    """Run the store until it fails at a crash point."""
    require_layers("disk")
    subclass = ADAPTER.replace("PORT", str(reserve_port())).replace("SECRET", SECRET)
    (directory / "adapter.py").write_text(Path(crashing_store.__file__).read_text() + subclass)
    (directory / "steps.toml").write_text(f"steps = {json.dumps(steps)}")
    options = f"--env local --nodes 1 --tuning bug={bug} --time-limit 60 --seed 1 --recovery-timeout 3 --directory run"
    done = run_command(
        directory, "run", "--system", "adapter.py:Talkative", "--scenario", "steps.toml", *options.split()
    )
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stdout


def export(directory, *options):
    return run_command(directory, "export", "run", "--bug-report", "report", *options)


def follow(report):
    """Run the report's script with a Python that has no splitbrain."""
    path = os.pathsep.join([sysconfig.get_config_var("BINDIR"), os.defpath])
    variables = {"PATH": path, "STORE_PASSWORD": SECRET}
    return subprocess.run(["sh", report / "reproduce.sh"], env=variables, capture_output=True, text=True, timeout=60)


@pytest.fixture(scope="module")
def lost_write(tmp_path_factory):
    directory = tmp_path_factory.mktemp("lost")
    steps = ["wait 500ms", "wait up to 20s for any to reach /unlink log/", "start kill on source"]
    (directory / "out").write_text(fail(directory, "unlink", steps))
    return directory


@pytest.fixture
def copy(lost_write, tmp_path):
    return Path(shutil.copytree(lost_write, tmp_path / "copy", symlinks=True))


@pytest.mark.integration
def test_the_terminal_ends_with_the_counterexample_a_command_and_the_verdict(lost_write):
    *lines, command, verdict = (lost_write / "out").read_text().splitlines()
    results = json.loads((lost_write / "run" / "results.json").read_text())
    assert lines[-1] == results["checks"]["linearizable"]["detail"].splitlines()[-1]
    assert ("splitbrain replay" in command, verdict.startswith("invalid: ")) == (True, True)
    assert sum(line.startswith("errors") for line in lines) == bool(results["errors"])


@pytest.mark.integration
def test_the_commands_show_the_lost_write_and_no_file_has_the_secret(copy):
    assert export(copy, "--system", "adapter.py:Talkative").returncode == 0
    report, text = copy / "report", (copy / "report" / "README.md").read_text()
    assert [path.name for path in report.rglob("*") if path.is_file() and SECRET.encode() in path.read_bytes()] == []
    assert all(fact in text for fact in ("9.8.7", "bug=unlink", "unlink log.", "the password is $STORE_PASSWORD"))
    violation = json.loads((copy / "run" / "results.json").read_text())["checks"]["linearizable"]["violation"]
    acknowledged = max(op["version"] or 0 for op in violation["window"])
    done = follow(report)
    assert done.returncode == 1, done.stdout + done.stderr
    assert int(re.search(r"\(version (\d+)", done.stdout)[1]) < acknowledged
    assert not (report / "n1" / "store.conf").exists()  # only the script's copy gets the secret


@pytest.mark.slow
def test_the_commands_show_a_failed_recovery(tmp_path):
    fail(
        tmp_path,
        "identity",
        ["wait up to 20s for any to reach /after create identity/ while starting", "start kill on source"],
    )
    assert export(tmp_path, "--system", "adapter.py:Talkative").returncode == 0
    done = follow(tmp_path / "report")
    assert (done.returncode, "the identity is empty" in done.stdout) == (1, True)


@pytest.mark.slow
def test_the_system_s_own_client_reads_if_the_adapter_names_it(copy):
    with (copy / "adapter.py").open("a") as adapter:
        adapter.write("\n    def read_command(self, node, key):\n        return ['echo', f'key{key}of{node.name}']\n")
    assert export(copy, "--system", "adapter.py:Talkative").returncode == 0
    assert re.search(r"key\d+ofn1", follow(copy / "report").stdout)
    assert not (copy / "report" / "adapter").exists()


@pytest.mark.integration
def test_a_value_that_only_the_run_had_is_hidden_too(copy):
    (copy / "adapter.py").write_text((copy / "adapter.py").read_text().replace(SECRET, "another-password"))
    assert export(copy, "--system", "adapter.py:Talkative").returncode == 0
    assert SECRET not in (copy / "report" / "timeline.txt").read_text() + (copy / "run" / "results.json").read_text()


@pytest.mark.integration
def test_the_adapter_must_be_named_and_no_file_is_overwritten(copy):
    assert export(copy).returncode == 254
    assert not (copy / "report").exists()
    (copy / "report").mkdir()
    (copy / "report" / "README.md").write_text("mine")
    assert export(copy, "--system", "adapter.py:Talkative").returncode == 254
    assert (copy / "report" / "README.md").read_text() == "mine"


@pytest.mark.integration
def test_a_stored_run_cannot_name_other_files(copy):
    for archive in (copy / "run" / "n1").glob("crash-*.tar.gz"):
        archive.unlink()
        archive.symlink_to(sys.executable)
    record = {"node": "../..", "number": 99, "began": 0, "time": 0}
    (copy / "run" / "n1" / "crash-99.json").write_text(json.dumps(record))
    assert export(copy, "--system", "adapter.py:Talkative").returncode == 0
    assert not [*copy.parent.glob("crash-*"), *(copy / "report").rglob("*.gz")]
