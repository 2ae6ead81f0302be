"""Whole runs of a user whose shell has proxies and other settings. A node gets only what was chosen or passed."""

import io
import json
import os
import re
import secrets
import sys

import pytest

from splitbrain.harness.environments.docker import resources
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.sim.programs import support
from support import ROOT
from support.machines.compose import find_shell_image, require_compose, write_project
from support.machines.docker_config import PROXIES, PROXY, DockerConfig
from support.machines.leftovers import on_engine
from support.machines.sshd import hosts_option, namespace_machines, no_namespaces
from support.processes.preloaded import run_forked
from support.toys.reporting_store import SERVER

ADAPTER = ("--system", ROOT / "tests/support/toys/reporting_store.py")
CHOSEN = {"ftp_proxy": "http://127.0.0.1:7"}
PASSED = {"BACKUP_URL": "passed-value"}
GIVEN = CHOSEN | PASSED
OWN = {"KC_PROXY": "edge", "FORCE_COLOR": "1"}
SHELL = {"http_proxy": PROXY, "HTTPS_PROXY": PROXY, "All_Proxy": PROXY, "no_proxy": "localhost"}

CLIENT = """
import json, os, socket, sys
os.system(f"{sys.executable} server.py client >>client.log")
print(json.dumps({"type": "ready", "operations": ["read", "write"]}), flush=True)
for request in map(json.loads, sys.stdin):
    with socket.create_connection((os.environ["SPLITBRAIN_ADDRESS"], int(os.environ["SPLITBRAIN_PORT"]))) as server:
        server.sendall(json.dumps(request["args"]).encode() + b"\\n")
        print(json.dumps({"id": request["id"], "type": "ok", "value": json.load(server.makefile())}), flush=True)
"""


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that runs a test, and returns the variables of each kind of process and the notices."""
    DockerConfig(tmp_path, monkeypatch).write(proxies=PROXIES)
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "client.py").write_text(CLIENT)

    def run(*words, **more):
        variables = {**os.environ, **SHELL, **OWN, **PASSED, "CHOSEN_PROXY": CHOSEN["ftp_proxy"]}
        variables |= {"SPLITBRAIN_PASS_ENV": "BACKUP_*", **more}
        options = ("--nemesis", "none", "--time-limit", 1, "--rate", 20, "--concurrency", 1, "--directory", "run")
        done = run_forked("run", *words, *options, cwd=tmp_path, env=variables)
        assert done.returncode == 0, done.stdout + done.stderr
        results = (tmp_path / "run/results.json").read_text()
        assert {*json.loads(results)["passed_variables"]} & {*SHELL, *OWN, *PASSED} == {*PASSED}
        assert PASSED["BACKUP_URL"] not in results
        text = "\n".join([done.stderr, *(log.read_text() for log in tmp_path.rglob("*.log"))])
        seen = {label: json.loads(found) for label, found in re.findall(r"variables (\w+) (\{.*\})", text)}
        return seen, done.stderr

    return run


@pytest.fixture(scope="module")
def image():
    """Return an image that was built behind a proxy, and has kept it."""
    tag = f"splitbrain-test-{secrets.token_hex(4)}"
    dockerfile = f"FROM {find_shell_image()}\nENV HTTPS_PROXY={PROXY} All_Proxy={PROXY} KC_PROXY=image"
    on_engine(lambda client: client.images.build(fileobj=io.BytesIO(dockerfile.encode()), tag=tag, rm=True))
    yield tag
    on_engine(lambda client: client.images.remove(tag))


@pytest.mark.integration
def test_local_nodes_and_client_processes(run):
    if reason := namespaces.why_unavailable():
        pytest.skip(reason)
    client = f"{sys.executable} client.py"
    seen, _ = run(*ADAPTER, "--env", "local", "--nodes", 1, "--client", client, REPORTING_RUNS_COMMAND="1")
    assert seen == {**dict.fromkeys(("setup", "node", "command"), GIVEN), "client": OWN | PASSED}


@pytest.mark.integration
def test_simulated_programs(run):
    if reason := support.why_unavailable():
        pytest.skip(reason)
    seen, _ = run(*ADAPTER, "--env", "sim", "--nodes", 1)
    assert seen == dict.fromkeys(("setup", "node"), GIVEN)


NEEDY_ADAPTER = """
import splitbrain

class Needy(splitbrain.System):
    def command(self, node, nodes):
        return [node.python, "-c", "import os; os.environ['KV_NEEDED']"]

    def client(self, node, nodes):
        raise AssertionError("no node is ready")
"""


@pytest.mark.integration
@pytest.mark.parametrize("command", [("run", "--nemesis", "none", "--system"), ("try",)])
def test_a_node_that_does_not_start_leads_to_the_setting(tmp_path, command):
    if reason := support.why_unavailable():
        pytest.skip(reason)
    (tmp_path / "needy.py").write_text(NEEDY_ADAPTER)
    variables = {**os.environ, "KV_NEEDED": "1", "TMPDIR": str(tmp_path)}
    done = run_forked(*command, "needy.py", "--env", "sim", "--nodes", 1, cwd=tmp_path, env=variables)
    assert "KV_NEEDED" in done.stdout
    assert "SPLITBRAIN_PASS_ENV" in done.stdout + done.stderr


@pytest.mark.local
def test_nodes_on_a_machine_whose_login_has_proxies(run, tmp_path, own_home):
    if reason := no_namespaces():
        pytest.skip(reason)
    (tmp_path / "machines").mkdir()
    with namespace_machines(("n1",), tmp_path / "machines") as machines:
        assignments = " ".join(f"{name}={value}" for name, value in (SHELL | {"KC_PROXY": "login"}).items())
        (machines["n1"].keys.directory / "bin/sudo").write_text(f'#!/bin/sh\nshift\nexec env {assignments} "$@"\n')
        words = (*ADAPTER, "--env", "ssh", "--hosts", hosts_option(machines), *machines["n1"].options())
        seen, _ = run(*words, REPORTING_RUNS_COMMAND="1")
    assert seen == dict.fromkeys(("setup", "node", "command"), GIVEN)


@pytest.mark.docker
def test_nodes_in_the_node_image(run):
    seen, _ = run(*ADAPTER, "--env", "docker", "--nodes", 1, REPORTING_RUNS_COMMAND="1")
    assert seen == dict.fromkeys(("setup", "node", "command"), GIVEN)


@pytest.mark.docker
def test_nodes_in_an_image_of_the_adapter(run, image):
    seen, _ = run(*ADAPTER, "--env", "docker", "--nodes", 1, REPORTING_RUNS_COMMAND="1", REPORTING_IMAGE=image)
    assert seen == dict.fromkeys(("setup", "node", "command"), GIVEN | {"KC_PROXY": "image"})


@pytest.mark.docker
def test_the_services_of_a_compose_project(run, image, tmp_path):
    require_compose()
    service = {"image": image, "volumes": ["./server.py:/server.py:ro"], "environment": {"ftp_proxy": "${http_proxy}"}}
    services = {
        "job": service | {"command": "python3 /server.py job"},
        "helper": service | {"command": "python3 /server.py helper 7000", "stop_grace_period": "0s"},
        "kv": service | {"command": "python3 /server.py node 7000"},
    }
    section = {"nodes": ["kv"], "port": 7000, "jobs": ["job"], "client": f"{sys.executable} client.py"}
    seen, _ = run("--compose", write_project(tmp_path, services, section), "--workload", "register")
    expected = {"ftp_proxy": PROXY, "KC_PROXY": "image", **PASSED}
    assert seen == {**dict.fromkeys(("job", "helper", "node"), expected), "client": OWN | PASSED}


@pytest.mark.docker
def test_an_attached_container_keeps_its_proxy_but_a_command_in_it_does_not(run, image):
    name = f"splitbrain-test-{secrets.token_hex(4)}"
    command = ["python3", "-c", SERVER, "node", "7000"]
    on_engine(lambda client: client.containers.run(image, command, name=name, detach=True))
    try:
        on_engine(lambda client: next(client.api.logs(name, stream=True)))
        words = (*ADAPTER, "--env", "attach", "--hosts", f"n1=container:{name}")
        seen, _ = run(*words, REPORTING_RUNS_COMMAND="1", REPORTING_IS_FORMED="1")
    finally:
        on_engine(lambda client: resources.remove_container(client, name))
    assert seen["command"] == GIVEN | {"KC_PROXY": "image"}


@pytest.mark.docker
def test_attached_containers_with_a_proxy_are_partitioned_only_if_the_user_allows_the_proxy(tmp_path, image):
    names = [f"splitbrain-test-{secrets.token_hex(4)}" for _ in range(2)]
    command = ["python3", "-c", SERVER, "node", "7000"]
    hosts = ",".join(f"n{number}=container:{name}" for number, name in enumerate(names, 1))
    words = ("run", *ADAPTER, "--env", "attach", "--hosts", hosts, "--nemesis", "partition", "--interval", 0.3)
    variables = {**os.environ, "CHOSEN_PROXY": "", "REPORTING_IS_FORMED": "1"}
    try:
        for name in names:
            on_engine(lambda client, name=name: client.containers.run(image, command, name=name, detach=True))
            on_engine(lambda client, name=name: next(client.api.logs(name, stream=True)))
        refused = run_forked(*words, "--time-limit", 1, cwd=tmp_path, env=variables)
        variables["SPLITBRAIN_PASS_ENV"] = "*_[Pp]roxy *_PROXY"
        allowed = run_forked(*words, "--time-limit", 1, "--json", cwd=tmp_path, env=variables)
    finally:
        for name in names:
            on_engine(lambda client, name=name: resources.remove_container(client, name))
    assert (refused.returncode, "SPLITBRAIN_PASS_ENV" in refused.stderr) == (254, True), refused.stderr
    assert allowed.returncode != 254, allowed.stderr
    assert {fault["fault"] for fault in json.loads(allowed.stdout)["faults"]} == {"partition"}
