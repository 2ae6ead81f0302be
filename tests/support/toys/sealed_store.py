"""Registers on the first node. Like Vault, every node is sealed after each start, and `form` creates the key."""

import json
import socket
import threading
from functools import partialmethod

from splitbrain import Definite, Fault, System

SERVER = """
import json, os, socketserver, sys, threading, time

port, flaw, segments = int(sys.argv[1]), sys.argv[2], sys.argv[3]
is_restart = os.path.exists("data/log")
log = open("data/log", "a")
log.write("\\n")
log.flush()
os.fsync(log)
os.fsync(os.open("data", os.O_RDONLY))
registers = dict(json.loads(line) for line in open("data/log") if line.endswith("]\\n"))
lock, is_sealed = threading.Lock(), True
print("started", flush=True)
if segments == "0" or (is_restart and (flaw == "exits" or segments == "1")):
    sys.exit("cannot open the log")
time.sleep(1e6 if is_restart and flaw == "hangs" else 0.3)

def serve(f, key=None, value=None):
    global is_sealed
    if f == "unseal":
        was_sealed, is_sealed = is_sealed, False
        print("unsealed" if was_sealed else "unsealed again", flush=True)
        return {"value": {"was_sealed": was_sealed, "is_restart": is_restart}}
    if f == "info":
        return {"value": is_restart}
    if is_sealed:
        return {"error": "sealed"}
    if f == "write":
        registers[key] = value
        if flaw != "forgets":
            log.write(json.dumps([key, value]) + "\\n")
            log.flush()
            os.fsync(log)
    return {"value": registers.get(key)}

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        request = json.loads(self.rfile.readline() or '["info"]')
        with lock:
            reply = serve(*request)
        self.wfile.write(json.dumps(reply).encode() + b"\\n")

socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.request_queue_size = 100
socketserver.ThreadingTCPServer.handle_error = lambda *_: None
socketserver.ThreadingTCPServer(("", port), Handler).serve_forever()
"""


class Client:
    def __init__(self, node):
        self._address = node.address, node.port

    def call(self, *request):
        with socket.create_connection(self._address, 0.8) as connection:
            connection.sendall(json.dumps(request).encode() + b"\n")
            reply = json.loads(connection.makefile().readline())
        if "error" in reply:
            raise Definite(reply["error"])
        return reply["value"]

    read = partialmethod(call, "read")
    write = partialmethod(call, "write")


class Bounce(Fault):
    def start(self, node, nodes):
        node.stop()
        return node.start()


class Sealed(System):
    """Correct with the default settings. A `flaw` is the server's, and a `mistake` is the hook's."""

    settings = {  # noqa: RUF012 - as in examples
        "flaw": ["none", "exits", "hangs", "forgets"],
        "mistake": ["none", "typo", "always", "restart", "blocks", "once", "late"],
        "segments": ["100", "3", "2", "1", "0"],
        "cache": ["large", "small"],
    }
    definite = (ConnectionRefusedError,)
    faults = (Bounce,)
    has_failover = False

    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), self.tuning["flaw"], self.tuning["segments"]]

    def upgrade_command(self, node, nodes):
        return [*self.command(node, nodes), "new"]

    def form(self, nodes):
        Client(nodes[0]).call("info")
        self.key = "the key"

    def after_start(self, node, nodes):
        mistake = self.tuning["mistake"]
        client = Client(node)
        is_restart = client.call("info")
        if mistake == "always" or (mistake == "restart" and is_restart):
            raise ValueError("the token has expired")
        if is_restart and mistake in ("blocks", "late"):
            threading.Event().wait(6 if mistake == "late" else None)
        reply = client.call("unseal", self.kye if mistake == "typo" else self.key)
        if mistake == "once" and not reply["was_sealed"]:
            raise ValueError("not sealed")

    def client(self, node, nodes):
        return Client(nodes[0])


class KnownKey(Sealed):
    """Its hook does not depend on `form`, which the script of a bug report does not repeat."""

    key = "the key"


class Indeterminate(Sealed):
    definite = ()


class TinySegments(Bounce):
    name = "tiny"
    stress_settings = {"segments": ["1"]}  # noqa: RUF012


class Stressed(Sealed):
    stress_settings = {"cache": ["small"], "segments": ["3", "2"]}  # noqa: RUF012


class StressedByFault(Stressed):
    faults = (TinySegments,)


class FailsUnderStress(Sealed):
    stress_settings = {"cache": ["small"], "segments": ["0"]}  # noqa: RUF012
