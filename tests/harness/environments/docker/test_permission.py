"""Every command names the group `docker` if the user may not open the engine's socket."""

import json
import os
import socket
import subprocess
import sys

import pytest

from support.machines.compose import require_compose, write_project

pytestmark = pytest.mark.integration

RUN = ("run", "--nemesis", "none", "--time-limit", "1")
HINT = "group docker"


@pytest.fixture
def splitbrain(tmp_path):
    """Return a function that runs a command whose engine has a socket that nobody may open, not even root."""
    path = tmp_path / "engine.sock"
    prefix = ["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override"] if os.geteuid() == 0 else []

    def run(*words):
        variables = {**os.environ, "DOCKER_HOST": f"unix://{path}"}
        command = [*prefix, sys.executable, "-m", "splitbrain", *words]
        return subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=300)

    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(path))
        server.listen()
        path.chmod(0)
        yield run


def assert_refused(done):
    assert (done.returncode, done.stderr.count("\n")) == (254, 1), done.stderr
    assert HINT in done.stderr


@pytest.mark.parametrize("words", [("--env", "docker"), ("--env", "attach", "--hosts", "n1=container:kv")])
def test_a_run_is_refused(splitbrain, words):
    assert_refused(splitbrain(*RUN, *words))


@pytest.mark.parametrize("command", [RUN, ("try",)])
def test_a_compose_project_is_refused(splitbrain, tmp_path, command):
    require_compose()
    section = {"nodes": ["kv"], "port": 7000, "client": {"service": "tools", "command": ["client"]}}
    file = write_project(tmp_path, {"kv": {"image": "kv"}, "tools": {"image": "kv"}}, section)
    assert_refused(splitbrain(*command, "--compose", file))


@pytest.mark.slow
def test_auto_says_why_it_avoids_docker(splitbrain):
    assert HINT in splitbrain(*RUN, "--env", "auto", "--nodes", "1").stderr


@pytest.mark.slow
def test_doctor_does_not_advise_to_install_an_engine(splitbrain):
    report = json.loads(splitbrain("doctor", "--json").stdout)
    (check,) = (check for check in report["checks"] if check["name"] == "Docker Engine")
    assert HINT in report["environments"]["docker"]
    assert HINT in check["remedy"]
