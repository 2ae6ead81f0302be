"""A register that does all right, and `--tuning mistake=...` for what people get wrong when they describe theirs."""

import asyncio
import json
import threading
import time
from http.client import HTTPConnection

from splitbrain import NodeStatus, System, Versioned

SERVER = """
import json, os, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

host, port, path, early = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4] == "early"
lock, registers = threading.Lock(), {}
if path and os.path.exists(path):
    registers = dict(json.loads(line) for line in open(path))

class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.answer(registers.get(self.path, [None, 0]))

    def do_PUT(self):
        change = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if early:
            threading.Timer(0.2, self.update, [change]).start()
        self.answer([change["new"], 0] if early else self.update(change))

    def update(self, change):
        with lock:
            value, version = registers.get(self.path, [None, 0])
            if "old" in change and change["old"] != value:
                return None
            registers[self.path] = found = [change["new"], version + 1]
            if path:
                with open(path, "a") as file:
                    file.write(json.dumps([self.path, found]) + "\\n")
            return found

    def answer(self, value):
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        pass

ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer((host, port), Handler).serve_forever()
"""

MISTAKES = [
    *("none", "background", "later-background", "port-taken", "loopback", "other-port", "crash", "memory", "early"),
    *("typo", "typo-in-status", "no-leader", "blocking", "swallow", "swallow-writes", "raises-for-missing", "text"),
    *("typo-in-command", "shared-data", "definite", "swallow-timeouts", "bytes", "no-write"),
    *("cas-none", "cas-raises", "close-hangs", "close-raises", "shared", "versions", "slow", "status-dict"),
]


class Mistaken(System):
    workloads = ("cas-register", "register")
    settings = {"mistake": MISTAKES}  # noqa: RUF012 - as in examples

    def __init__(self, **options):
        super().__init__(**options)
        self.mistake = self.tuning["mistake"]
        type(self).has_leader = self.mistake == "no-leader"
        type(self).definite = (OSError,) if self.mistake == "definite" else ()

    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        host = "127.0.0.1" if self.mistake == "loopback" else "0.0.0.0"
        port = node.port + (5 if self.mistake == "other-port" else 0)
        path = {"memory": "", "shared-data": "/var/tmp/registers-of-all-nodes"}.get(self.mistake, "data/registers")
        if self.mistake == "typo-in-command":
            path = node.dta
        server = [node.python, "server.py", host, str(port), path, self.mistake]
        listens = f"until grep -q ':{node.port:04X} ' /proc/net/tcp*; do sleep 0.1; done"
        scripts = {
            "background": "{0} &",
            "later-background": "{0} & {3}; sleep 0.5",
            "port-taken": "{1} -m http.server {2} & {3}; exec {0}",
            "crash": "echo no such option: --clusterr; exit 3",
        }
        if self.mistake not in scripts:
            return server
        return ["sh", "-c", scripts[self.mistake].format(" ".join(server), node.python, node.port, listens)]

    def status(self, node, nodes):
        if self.mistake == "typo-in-status":
            return self.conection.status()
        super().status(node, nodes)
        if self.mistake == "status-dict":
            return {"leader": nodes[0].name}
        return NodeStatus(leads=node == nodes[0])

    def client(self, node, nodes):
        kinds = {"blocking": Blocking, "shared": Shared}
        return kinds.get(self.mistake, Client)(nodes[0], self.mistake)


class Client:
    def __init__(self, node, mistake):
        self.node, self.mistake = node, mistake
        self.link = self.connect()
        if mistake == "no-write":
            self.write = None

    def connect(self):
        return HTTPConnection(self.node.address, self.node.port, timeout=0.8)

    def ask(self, method, key, **change):
        self.link.request(method, f"/{key}", json.dumps(change) if change else None)
        return json.loads(self.link.getresponse().read())

    def read(self, key):
        if self.mistake == "typo":
            return self.lnk.read(key)
        try:
            value, version = self.ask("GET", key)
        except OSError:
            if self.mistake == "swallow":
                return None
            raise
        if self.mistake == "raises-for-missing" and value is None:
            raise KeyError(key)
        if self.mistake == "bytes" and value is not None:
            return json.dumps(value).encode()
        if self.mistake == "text" and value is not None:
            return str(value)
        return Versioned(value, 1 if self.mistake == "versions" else version)

    def write(self, key, value):
        if self.mistake == "slow":
            time.sleep(1.2)
        try:
            self.ask("PUT", key, new=value)
        except TimeoutError as error:
            if self.mistake == "definite":  # as libraries do that have their own exceptions
                raise ConnectionError("no reply") from error
            if self.mistake != "swallow-timeouts":
                raise
        except OSError:
            if self.mistake != "swallow-writes":
                raise

    def cas(self, key, old, new):
        found = self.ask("PUT", key, old=old, new=new)
        if self.mistake == "cas-none":
            return None
        if self.mistake == "cas-raises" and found is None:
            raise ValueError("conflict")
        return found is not None

    def close(self):
        if self.mistake == "close-hangs":
            threading.Event().wait()
        if self.mistake == "close-raises":
            self.lnk.close()
        self.link.close()


class Blocking(Client):
    """Blocking calls inside of `async def`, as people write them."""

    async def read(self, key):
        time.sleep(0.02)
        return super().read(key)

    async def write(self, key, value):
        await asyncio.sleep(0)
        return super().write(key, value)


class Shared(Client):
    """One connection for all clients, although it can have only one request at a time."""

    link = None

    def connect(self):
        Shared.link = Shared.link or super().connect()
        return Shared.link

    def close(self):
        pass
