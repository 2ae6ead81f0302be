"""An adapter with custom faults and a custom check. Its store keeps all registers on n1, and has an admin interface.

Each call of a fault's method is appended to the file that the variable FAILPOINT_CALLS names, if it is set.
"""

import json
import os
import subprocess
import threading
from urllib.request import Request, urlopen

from splitbrain import Check, Fault, NodeStatus, System

SERVER = """
import json, os, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

data, lock, state = {}, threading.Lock(), {"failpoint": False}
if os.path.exists("wal"):
    data = dict(map(json.loads, open("wal")))
wal = open("wal", "a", buffering=1)

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        key, *value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        table = state if self.path == "/admin" else data
        with lock:
            if value and table is state:
                print(key, "set to", value[0], flush=True)
            elif value:
                wal.write(json.dumps([key, *value]) + "\\n")
            table.update({key: item for item in value})
            answer = json.dumps(table.get(key)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass

ThreadingHTTPServer.handle_error = lambda *_: None
ThreadingHTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""


def post(node, path, *body):
    with urlopen(Request(f"http://{node.address}:{node.port}{path}", json.dumps(body).encode()), timeout=5) as answer:
        return json.load(answer)


def note(call):
    if path := os.environ.get("FAILPOINT_CALLS"):
        with open(path, "a") as file:
            print(call, file=file)


class Failpoint(Fault):
    def start(self, node, nodes):
        note(f"start {node.name}")
        return {"enabled": post(node, "/admin", "failpoint", True)}

    def stop(self, node, nodes):
        post(node, "/admin", "failpoint", False)
        note(f"stop {node.name}")


class Command(Fault):
    name = "run-command"

    def start(self, node, nodes):
        return node.run("echo", "ran on", node.name)


class Returning(Fault):
    def __init__(self, name, produce):
        self.name, self.produce = name, produce

    def start(self, node, nodes):
        return self.produce()


class Stuck(Fault):
    def start(self, node, nodes):
        return True

    def stop(self, node, nodes):
        raise OSError("the valve is stuck")


class Hanging(Fault):
    timeout_s = 0.1

    def start(self, node, nodes):
        threading.Event().wait()


class Abort(Fault):
    def start(self, node, nodes):
        return node.run("kill -ABRT $(cut -d' ' -f1 node.pid)")


class FailpointsOff(Check):
    name = "failpoints-off"

    def check(self, history, logs, nodes):
        assert len(history) > 0
        for node in nodes:
            assert node.run("echo", "alive").stdout == "alive\n"
            assert not post(node, "/admin", "failpoint"), f"the failpoint of {node.name} is on"
        return self.system.tuning["check"] == "pass" or "told to fail"


class Int64(int):
    """Database drivers return such subclasses."""


class Client:
    def __init__(self, node):
        self.node = node

    def read(self, key):
        return post(self.node, "/", str(key))

    def write(self, key, value):
        post(self.node, "/", str(key), value)


class FailpointStore(System):
    settings = {"check": ["pass", "fail"]}  # noqa: RUF012
    faults = (Failpoint, Command)
    checks = (FailpointsOff,)
    operation_timeout_s = status_timeout_s = 5

    def command(self, node, nodes):
        return [node.python, "-c", SERVER, str(node.port)]

    def status(self, node, nodes):
        post(node, "/admin", "failpoint")
        return NodeStatus(term=Int64(1))

    def client(self, node, nodes):
        return Client(nodes[0])


class BrokenFaults(FailpointStore):
    faults = (
        Returning("raises", lambda: 1 / 0),
        Returning("returns-none", lambda: None),
        Returning("returns-false", lambda: False),
        Returning("returns-failure", lambda: subprocess.CompletedProcess([], 127)),
        Stuck,
        Hanging,
    )
    recovery_timeout_s = 5


class AbortsByDesign(FailpointStore):
    faults = (Abort,)
    expected_exits = ("SIGABRT",)


class CrashesOnShutdown(FailpointStore):
    def command(self, node, nodes):
        crash = "import os, signal; signal.signal(15, lambda *_: os.kill(os.getpid(), signal.SIGSEGV))"
        return [node.python, "-c", crash + SERVER, str(node.port)]

    def upgrade_command(self, node, nodes):
        return super().command(node, nodes)


class StopNeighbour(Fault):
    def start(self, node, nodes):
        return nodes[nodes.index(node) - 1].stop()


class Stoppable(FailpointStore):
    faults = (StopNeighbour,)


class StoppableService(Stoppable):
    service = "store"
