"""Faults of nodes whose servers do not run as the harness' own child: they are hit, or the run says why not."""

from __future__ import annotations

import json
import shutil
from urllib.request import Request, urlopen

import pytest

from splitbrain import System
from splitbrain.checkers.result import Verdict
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.run.runner import run
from splitbrain.harness.store import create_run_directory
from splitbrain.harness.systems.builtin.redis import RedisClient

SERVER = """
import json, os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
if sys.argv[2:] == ["daemon"]:
    if os.fork(): os._exit(0)
    os.setsid()
    if os.fork(): os._exit(0)
values, has_lost = {}, os.path.exists("written")
class Register(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(values.get(self.path))
    def do_PUT(self):
        if has_lost: return self.send_error(503)
        values[self.path] = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.answer(None)
        open("written", "w").close()
        if values[self.path] > 3: open("served", "w").close()
    def answer(self, value):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())
    def log_message(self, *_):
        pass
HTTPServer(("", int(sys.argv[1])), Register).serve_forever()
"""
COMMANDS = {
    "follows the log of a daemon": "{server} daemon; exec tail -f /dev/null",
    "starts Redis as a daemon": (
        "redis-server --port {port} --protected-mode no --save '' --daemonize yes"
        " $([ -e started ] && echo --min-replicas-to-write 1); touch started; sleep 600"
    ),
    "leaves a daemon behind": "{server} daemon",
    "leaves a background process behind": "{server} & {listens}; sleep 0.5",
    "finds its port taken": "{python} -m http.server {port} & {listens}; exec {server}",
    "is killed by somebody else": "{server} & {served}; kill -9 $! $$",
    "fails by itself": "{server} & {served}; kill $!; kill -ABRT $$",
}


class Memory(System):
    """A register that forgets everything when it is killed. It then refuses writes, which could hide the loss."""

    settings = {"command": list(COMMANDS)}  # noqa: RUF012

    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        server = f"{node.python} server.py {node.port}"
        script, served = COMMANDS[self.tuning["command"]], "until [ -e served ]; do sleep 0.1; done"
        listens = f"until grep -q ':{node.port:04X} ' /proc/net/tcp*; do sleep 0.1; done"
        script = script.format(server=server, served=served, listens=listens, python=node.python, port=node.port)
        return ["sh", "-c", script]

    def client(self, node, nodes):
        if "Redis" in self.tuning["command"]:
            return RedisClient(node, reads_here=True)
        return Client(f"http://{node.address}:{node.port}")


class Client:
    def __init__(self, url):
        self.url = url

    def read(self, key):
        with urlopen(f"{self.url}/{key}", timeout=0.5) as answer:
            return json.load(answer)

    def write(self, key, value):
        urlopen(Request(f"{self.url}/{key}", json.dumps(value).encode(), method="PUT"), timeout=0.5).close()


def results_of(kind, command, nemesis, directory):
    test = Test(
        environment=kind.name,
        nodes=("n1",),
        workload="register",
        nemesis=parse_nemesis(nemesis, 1.5),
        time_limit_s=4.0,
        recovery_limit_s=5.0,
        rate=50.0,
        concurrency=2,
        seed=1,
    )
    system, store = Memory(tuning={"command": command}), create_run_directory(directory, test.name)
    return run(test, kind(test.nodes, lambda notice: None, system), system, store)


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param(LocalEnvironment, marks=pytest.mark.local),
        pytest.param(DockerEnvironment, marks=pytest.mark.docker),
    ],
    ids=lambda kind: kind.name,
)
def test_kills_and_pauses_reach_a_daemon(kind, tmp_path):
    results = results_of(kind, "follows the log of a daemon", "kill,pause", tmp_path)
    assert results.checks["nemesis"].verdict == Verdict.VALID, results.checks["nemesis"].reason
    assert results.checks["linearizable"].verdict == Verdict.INVALID, "it has lost what it knew"


@pytest.mark.local
@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("leaves a daemon behind", ["`command` must stay in the foreground"]),
        ("leaves a background process behind", ["serving port 7000: `command` must stay in the foreground"]),
        (
            "finds its port taken",
            ["n1 ended with exit code 1", "Address already in use", "port 7000 is taken by python"],
        ),
    ],
)
def test_a_server_that_is_not_the_command_is_named_at_once(command, words, tmp_path):
    results = results_of(LocalEnvironment, command, "none", tmp_path)  # an early kill would lose its data
    assert results.verdict == Verdict.UNKNOWN
    assert [word for word in words if word not in results.reason] == []


@pytest.mark.local
@pytest.mark.slow
def test_a_node_that_somebody_else_has_killed_is_not_the_fault_of_the_system(tmp_path):
    results = results_of(LocalEnvironment, "is killed by somebody else", "none", tmp_path)
    assert results.checks["recovery"].verdict == Verdict.UNKNOWN
    assert "SIGKILL" in results.checks["recovery"].reason


@pytest.mark.local
@pytest.mark.slow
def test_a_node_that_fails_by_itself_is(tmp_path):
    results = results_of(LocalEnvironment, "fails by itself", "none", tmp_path)
    assert results.checks["recovery"].verdict == Verdict.INVALID


@pytest.mark.local
@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("redis-server"), reason="Redis is not installed")
def test_a_kill_reaches_a_redis_that_has_daemonized(tmp_path):
    results = results_of(LocalEnvironment, "starts Redis as a daemon", "kill:interval=4", tmp_path)
    assert results.checks["linearizable"].verdict == Verdict.INVALID, "it has lost what it knew"
