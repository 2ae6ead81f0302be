"""A correct register on one node that `--tuning` makes slow, or makes crash, and a helper that runs it."""

import json
import subprocess
import sys
from urllib.request import Request, urlopen

import pytest

from splitbrain import System
from splitbrain.harness.environments.local import namespaces

SERVER = """
import json, os, signal, socket, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

port, call_s, boot_s, ending = int(sys.argv[1]), float(sys.argv[2]), float(sys.argv[3]), sys.argv[4]

def end():
    if ending == "exception":
        if os.path.exists("data/has-ended"):
            return
        open("data/has-ended", "w").close()
        try:
            registers[None]
        except KeyError:
            sys.excepthook(*sys.exc_info())
            os._exit(1)
    print("panic: index out of range")
    print("  in main.go:17", flush=True)
    os._exit(int(ending)) if ending.isdigit() else os.kill(os.getpid(), getattr(signal, ending))

if ending == "at-start":
    ending = "SIGSEGV"
    end()
with socket.create_server(("", port + 5)):  # as a database does while it receives its state
    time.sleep(boot_s)
os.makedirs("data", exist_ok=True)
lock, wal, served = threading.Lock(), open("data/wal", "a", buffering=1), 0
registers = dict(map(json.loads, open("data/wal")))
print("serving", flush=True)

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        global served
        key, *value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        time.sleep(call_s)
        with lock:
            served += 1
            if served == 10 and ending != "none":
                end()
            if value:
                wal.write(json.dumps([key, *value]) + chr(10))
                registers[key] = value[0]
            body = json.dumps(registers.get(key)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        pass

ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer.handle_error = lambda *arguments: None
ThreadingHTTPServer(("", port), Handler).serve_forever()
"""


class Quirky(System):
    settings = {  # noqa: RUF012 - as in examples
        "call": ["0.01", "1.1"],
        "boot": ["0", "5"],
        "end": ["none", "SIGSEGV", "SIGABRT", "3", "at-start", "exception"],
    }

    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), *(self.tuning[name] for name in ("call", "boot", "end"))]

    def client(self, node, nodes):
        return Client(node, self.operation_timeout_s + 2)


class Client:
    def __init__(self, node, timeout_s):
        self.url, self.timeout_s = f"http://{node.address}:{node.port}", timeout_s

    def read(self, key):
        return self.post(str(key))

    def write(self, key, value):
        self.post(str(key), value)

    def post(self, *words):
        with urlopen(Request(self.url, json.dumps(words).encode()), timeout=self.timeout_s) as answer:
            return json.load(answer)


def write_adapter(directory, body="pass", before=""):
    """Write a subclass of `Quirky` with this body, and return the path of its file."""
    path = directory / "adapter.py"
    lines = [
        f"import sys; sys.path.insert(0, {__file__.rpartition('/')[0]!r})",
        "import quirky_system",
        "from splitbrain.harness.systems.checks import Check",
        before,
        f"class Adapter(quirky_system.Quirky):\n    {body}\n",
    ]
    path.write_text("\n".join(lines))
    return path


def call_json(directory, *words):
    """Run a command that needs local nodes, and return the JSON object that it prints."""
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    command = [sys.executable, "-m", "splitbrain", *map(str, words), "--json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, cwd=directory)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def run_json(adapter, *options):
    """Run a short test of the adapter on one local node, without faults unless the options name some."""
    usual = ["--env", "local", "--nodes", "1", "--nemesis", "none", "--time-limit", "1", "--rate", "50"]
    return call_json(adapter.parent, "run", "--system", adapter, *usual, *options)
