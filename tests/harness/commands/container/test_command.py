"""`splitbrain container` on a real engine, called by an ordinary user, with the tutorial's adapter."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from splitbrain.harness.commands.container.image import ensure_image
from splitbrain.harness.commands.container.launch import LABEL
from support import ROOT
from support.processes.waiting import eventually, only_builder

pytestmark = [pytest.mark.docker, pytest.mark.skipif(not shutil.which("docker"), reason="docker is not installed")]

USER = os.getuid() or 4321
RUN = ("run", "--system", "../my code/kv_adapter.py", "--nodes", "3", "--interval", "2", "--store", "../runs, 10:15")


@pytest.fixture(scope="module", autouse=True)
def image():
    with only_builder():
        ensure_image(None, [], print)


@pytest.fixture
def home():
    """A directory that only the user can enter, with the tutorial's files outside the working directory."""
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        for name in ("work", "my code"):
            (home / name).mkdir()
        tutorial = (ROOT / "docs/tutorial.md").read_text()
        for name, code in re.findall(r"`(\w+\.py)`:\n\n```python\n(.*?)^```", tutorial, re.M | re.S):
            (home / "my code" / name).write_text(code)
        for path in (home, *home.rglob("*")):
            os.chown(path, USER, -1)
        yield home


def start_as_user(home, *command):
    """Start a command. If the tests run as root, it runs as a user who may use Docker and read the checkout."""
    prefix = []
    if os.getuid() == 0:
        socket = os.environ.get("DOCKER_HOST", "unix:///var/run/docker.sock").removeprefix("unix://")
        prefix = ["setpriv", f"--reuid={USER}", f"--regid={USER}", f"--groups={os.stat(socket).st_gid}"]
        if command[0] == sys.executable:  # which may be in the home of root, as may the checkout
            prefix += ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
    variables = {"HOME": str(home), "GIT_CONFIG_PARAMETERS": "'safe.directory=*'", "PASSED": "yes", "PRIVATE": "no"}
    pipe = subprocess.PIPE
    return subprocess.Popen(
        [*prefix, *command], cwd=home / "work", env=os.environ | variables, stdout=pipe, stderr=pipe, text=True
    )


def start(home, *words):
    return start_as_user(home, sys.executable, "-m", "splitbrain", "container", *words)


def finish(process):
    out, err = process.communicate(timeout=300)
    print(err)
    return process.returncode, out


def list_containers(home):
    command = ["docker", "ps", "--all", "--quiet", f"--filter=label={LABEL}", f"--filter=volume={home / 'work'}"]
    return subprocess.check_output(command, text=True, timeout=60).split()


def assert_the_user_can_open_and_delete_the_store(home):
    assert {path.lstat().st_uid for path in home.rglob("*")} == {USER}
    script = 'cat "$0"/current/history.jsonl && rm -r "$0"'
    assert finish(start_as_user(home, "sh", "-c", script, "../runs, 10:15"))[0] == 0


def test_a_run_has_a_verdict_and_a_store_of_the_user(home):
    code, out = finish(start(home, *RUN, "--nemesis", "partition,kill", "--time-limit", "12", "--seed", "1", "--json"))
    results = json.loads(out)
    assert code == ["valid", "invalid", "unknown"].index(results["verdict"])
    assert results["checks"]["linearizable"]["verdict"] in ("valid", "invalid")  # the tutorial's server has a bug
    assert results["operations"]["ok"]
    assert Path(results["run"]) == (home / "runs, 10:15/latest").resolve()
    assert finish(start(home, "show", results["run"]))[0] == 0
    assert not list_containers(home)
    assert_the_user_can_open_and_delete_the_store(home)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL], ids=lambda number: number.name)
def test_a_signal_stops_the_run_and_leaves_no_container(home, number):
    process = start(home, *RUN, "--nemesis", "disk,clock", "--time-limit", "600")
    history = home / "runs, 10:15/current/history.jsonl"
    eventually("the first operation", lambda: history.exists() and history.stat().st_size, 120, process)
    assert list_containers(home)
    process.send_signal(number)
    assert finish(process)[0] == (-number if number == signal.SIGKILL else 130)
    eventually("the container's removal", lambda: not list_containers(home), 120)
    assert (home / "runs, 10:15/current/interrupted").exists()
    assert_the_user_can_open_and_delete_the_store(home)


def test_pytest_runs_with_the_plugin_and_only_the_requested_variables(home):
    (home / "work/test_it.py").write_text(
        "import os, pytest\n"
        "@pytest.mark.splitbrain(env='local', nodes=1, time_limit=1, nemesis='none', seeds=[1])\n"
        "def test_it(splitbrain_run):\n"
        "    assert (os.environ['PASSED'], os.environ.get('PRIVATE')) == ('yes', None)\n"
        "    splitbrain_run.assert_valid()\n"
    )
    code, out = finish(start(home, "--variable", "PASSED", "pytest", "test_it.py"))
    assert (code, "1 passed" in out) == (0, True), out
