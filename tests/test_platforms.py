"""What works on macOS, on Windows and on portable builds of Python, as imitated by other_platforms/sitecustomize.py."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from splitbrain.harness.cli import COMMANDS, call
from support import SUPPORT

pytestmark = pytest.mark.integration

STALE_READ = "process,f,value,start,end\n0,write,1,1,2\n1,write,2,3,4\n2,read,1,5,6\n"
USERS_TESTS = """
import pytest
import splitbrain


def test_every_public_name_can_be_imported():
    for name in splitbrain.__all__:
        getattr(splitbrain, name)


def test_simulate():
    splitbrain.simulate(seed=1, nodes=3, time_limit=3, rate=30, nemesis="kill,disk", interval=1).assert_valid()


@pytest.mark.splitbrain(env="auto", nodes=3, time_limit=1, rate=30, nemesis="none", seeds=[1])
def test_auto_is_the_simulator(splitbrain_run):
    assert splitbrain_run.test.environment == "sim"
    splitbrain_run.assert_valid()


@pytest.mark.splitbrain(env="local", seeds=[1])
def test_real_nodes_are_skipped(splitbrain_run):
    raise AssertionError
"""

elsewhere = pytest.mark.parametrize("platform", ["darwin", "win32"])


@pytest.fixture
def python(platform, tmp_path):
    """A function that runs Python as on that platform."""
    site = SUPPORT / "processes" / "other_platforms"
    environment = {**os.environ, "PYTHONPATH": str(site), "IMITATED_PLATFORM": platform}
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    (tmp_path / "stale.csv").write_text(STALE_READ)
    (tmp_path / "fresh.csv").write_text(STALE_READ.replace("read,1", "read,2"))

    def run(*arguments, code=0, **options):
        command = [sys.executable, *map(str, arguments)]
        done = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120, check=False, **options
        )
        assert done.returncode == code, done.stdout + done.stderr
        assert "sitecustomize" not in done.stderr
        return done

    return run


@pytest.fixture
def splitbrain(python):
    return lambda *arguments, **options: python("-m", "splitbrain", *arguments, **options)


@pytest.mark.slow
@pytest.mark.parametrize("platform", ["linux"])
def test_a_campaign_works_without_pidfd_open(splitbrain):
    options = ("--env", "sim", "--nodes", "3", "--nemesis", "none", "--time-limit", "1", "--rate", "30")
    assert "gate passed" in splitbrain("campaign", *options, "--seeds", "1..1", "--gate").stdout


@pytest.mark.slow
@elsewhere
def test_help_and_version_work(splitbrain):
    assert "check" in splitbrain("--help").stdout
    assert "--time-limit" in splitbrain("check", "--help").stdout
    assert splitbrain("--version").stdout.startswith("splitbrain ")


@elsewhere
def test_several_files_are_checked_with_a_time_limit(splitbrain):
    done = splitbrain("check", "stale.csv", "fresh.csv", "missing.csv", "--time-limit", "60", "--json", code=254)
    assert [file["verdict"] for file in json.loads(done.stdout)["files"]] == ["invalid", "valid", "error"]


@elsewhere
def test_a_pipe_is_checked_with_a_time_limit(splitbrain):
    assert "invalid" in splitbrain("check", "-", "--time-limit", "60", input=STALE_READ, code=1).stdout


@elsewhere
def test_the_time_limit_ends_the_wait_for_a_silent_pipe(splitbrain):
    reading, writing = os.pipe()
    with open(reading) as pipe, open(writing, "w"):
        assert "time budget" in splitbrain("check", "-", "--time-limit", "0.1", stdin=pipe, code=2).stdout


@pytest.mark.slow
@elsewhere
def test_a_run_that_was_made_on_linux_is_checked(splitbrain, tmp_path):
    options = ["--env", "sim", "--nodes", "3", "--nemesis", "none", "--time-limit", "1", "--rate", "30"]
    assert call(["run", *options, "--directory", str(tmp_path / "run"), "--store", str(tmp_path / "store")]) == 0
    assert "valid: linearizable" in splitbrain("check", "run").stdout
    splitbrain("check", "run", "--invariants")


@elsewhere
def test_a_record_is_not_read_through_a_symbolic_link(python, tmp_path):
    (tmp_path / "link").symlink_to("stale.csv")
    program = "import pathlib, splitbrain.harness.safety.untrusted as untrusted; untrusted.read(pathlib.Path('link'))"
    assert "BadRecord: link: a symbolic link" in python("-c", program, code=1).stderr


@pytest.mark.slow
@elsewhere
def test_the_api_and_the_pytest_plugin_work(python, platform, tmp_path):
    (tmp_path / "test_theirs.py").write_text(USERS_TESTS)
    plugins = ("-p", "splitbrain.harness.pytest_plugin", "-p", "no:cacheprovider")
    output = python("-m", "pytest", *plugins, "-rs", "--capture=no", "--basetemp", tmp_path / "temporary").stdout
    assert "3 passed, 1 skipped" in output
    assert f"--env local: needs Linux, and this platform is {platform}" in output


@elsewhere
def test_every_other_command_says_in_one_line_that_it_needs_linux(python, platform):
    names = [name for name in COMMANDS if name != "check" and (name, platform) != ("container", "darwin")]
    done = python("-c", f"from splitbrain.harness.cli import call; print({{call([name]) for name in {names}}})")
    assert done.stdout == "{254}\n"
    for name, line in zip(names, done.stderr.splitlines(), strict=True):
        assert line.startswith(f"splitbrain: `splitbrain {name}` needs Linux, and this platform is {platform};")
        assert "`splitbrain container" in line


def test_several_pipes_are_checked_whatever_the_default_start_method_is(tmp_path):
    """Since Python 3.14 it is `forkserver`, whose processes do not inherit the pipes."""
    (tmp_path / "stale.csv").write_text(STALE_READ)
    program = (
        "import multiprocessing, splitbrain.__main__ as m; multiprocessing.set_start_method('forkserver'); m.main()"
    )
    command = ["bash", "-c", '"$0" -c "$1" check --json <(cat stale.csv) <(cat stale.csv)', sys.executable, program]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert [file["verdict"] for file in json.loads(done.stdout)["files"]] == ["invalid", "invalid"]
