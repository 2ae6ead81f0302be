"""Whole runs find a fatal line wherever a node logs it, or say that they could not look."""

import asyncio
import os

import pytest

from splitbrain.harness.environments.docker.base_image import BASE_IMAGE_VARIABLE, ensure_base_image
from splitbrain.harness.environments.docker.engine import DockerEngine
from support.toys.quirky_system import run_json

ADAPTER = '''
import json, socket
from splitbrain import Check, System

SERVER = r"""
import json, os, socketserver, sys, threading, time

log = open("data/db.log", "w", buffering=1)
print("started in", os.getpid(), file=log)
registers, lock, count = {}, threading.Lock(), 0

def misbehave(habit):
    global log
    if habit == "flood":
        flood = ("DEBUG all is well" + " " * 1000 + "\\n") * 6000
        print(flood + "panic: in the middle\\n" + flood, flush=True)
    elif habit == "replace":
        print("panic: in an old file", file=log)
        os.remove("data/db.log")
        log = open("data/db.log", "w", buffering=1)
    elif habit == "empty":
        log.truncate(0)

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        global count
        for line in self.rfile:
            key, *value = json.loads(line)
            with lock:
                count += 1
                if count == 10:
                    misbehave(sys.argv[2])
                if value:
                    registers[key] = value[0]
                reply = registers.get(key)
            self.wfile.write(json.dumps(reply).encode() + b"\\n")

class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 64

Server(("", int(sys.argv[1])), Handler).serve_forever()
"""

class Client:
    def __init__(self, node):
        self.file = socket.create_connection((node.address, node.port), 0.9).makefile("rw")
    def read(self, *request):
        print(json.dumps(request), file=self.file, flush=True)
        return json.loads(self.file.readline())
    def write(self, key, value):
        self.read(key, value)

class Quiet(Check):
    def check(self, history, logs, nodes):
        return "panic" not in logs["n1"]

class Logger(System):
    logs = ["node.log", "data/db.log"]
    fatal_log_patterns = ["^panic: "]
    settings = {"habit": ["none", "flood", "replace", "empty"]}
    checks = [Quiet]
    def files(self, node, nodes):
        return {"server.py": SERVER}
    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), self.tuning["habit"]]
    def client(self, node, nodes):
        return Client(node)
'''
PLACES = [
    pytest.param("sim", marks=pytest.mark.slow),
    pytest.param("local", marks=pytest.mark.integration),
    pytest.param("docker", marks=[pytest.mark.docker, pytest.mark.rotated]),
]


def run_checks(directory, environment, habit, *options):
    (directory / "logger.py").write_text(ADAPTER)
    options = ["--env", environment, "--tuning", f"habit={habit}", "--directory", directory / "run", *options]
    return run_json(directory / "logger.py", *options)["checks"]


@pytest.mark.parametrize("environment", PLACES)
@pytest.mark.parametrize(("habit", "line"), [("flood", "panic: in the middle"), ("replace", "panic: in an old file")])
def test_a_line_that_is_no_longer_in_its_log_is_found_and_kept(tmp_path, environment, habit, line):
    checks = run_checks(tmp_path, environment, habit)
    assert checks["log-patterns"]["verdict"] == "invalid"
    position = checks["log-patterns"]["violation"]["line"]
    assert (tmp_path / "run" / "n1" / position["log"]).read_text().split("\n")[position["number"] - 1] == line
    if habit == "flood":  # the simulator shortens no log
        assert checks["quiet"]["verdict"] == ("invalid" if environment == "sim" else "unknown")


@pytest.mark.slow
@pytest.mark.parametrize("environment", PLACES)
def test_a_log_that_is_emptied_under_load_leaves_the_verdict_unknown(tmp_path, environment):
    assert run_checks(tmp_path, environment, "empty")["log-patterns"]["verdict"] == "unknown"


@pytest.mark.slow
@pytest.mark.parametrize("environment", PLACES)
def test_a_log_may_be_emptied_at_each_start(tmp_path, environment):
    checks = run_checks(tmp_path, environment, "none", "--nemesis", "kill", "--interval", "0.3")
    assert checks["log-patterns"]["verdict"] == "valid"


@pytest.mark.docker
def test_the_engine_keeps_all_output_of_a_whole_container(tmp_path):
    """Its own settings may keep only the last 30 MB."""
    base = asyncio.run(ensure_base_image(DockerEngine(), print, os.environ.get(BASE_IMAGE_VARIABLE)))
    image = f"""
class Imaged(Logger):
    image = {base!r}
    def command(self, node, nodes):
        return ["python3", *super().command(node, nodes)[1:]]
"""
    (tmp_path / "logger.py").write_text(ADAPTER.replace("* 6000", "* 40_000") + image)
    checks = run_json(tmp_path / "logger.py:Imaged", "--env", "docker", "--tuning", "habit=flood")["checks"]
    assert "panic: in the middle" in checks["log-patterns"]["reason"]
