"""A durable store in which only the first node has clients. The tuning can make them talk to something else."""

import json
import socket

from splitbrain import System

SERVER = """
import json, os, socket, socketserver, sys, threading, time
lock, log = threading.Lock(), open("data/log", "a", buffering=1)
values = dict(json.loads(line) for line in open("data/log") if line.endswith("\\n"))

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            key, *value = json.loads(line)
            with lock:
                time.time()
                if value:
                    print(json.dumps([key, *value]), file=log)
                    os.fsync(log.fileno())
                    values[key] = value[0]
                self.wfile.write(json.dumps(values.get(key)).encode() + b"\\n")

def greet_peers():
    while not time.sleep(0.05):
        for peer in sys.argv[2:]:
            socket.socket(type=socket.SOCK_DGRAM).sendto(b"hello", (peer, 7002))

os.fsync(os.open("data", os.O_RDONLY))
threading.Thread(target=greet_peers, daemon=True).start()
socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""


class Client:
    def __init__(self, node):
        self.socket = socket.create_connection((node.address, node.port), 0.9)
        self.replies = self.socket.makefile()

    def call(self, *request):
        self.socket.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(self.replies.readline())

    def read(self, key):
        return self.call(key)

    def write(self, key, value):
        self.call(key, value)

    def close(self):
        self.replies.close()
        self.socket.close()


class Elsewhere:
    """Stands for a client whose default endpoint is another, healthy cluster."""

    values = {}  # noqa: RUF012

    def read(self, key):
        return self.values.get(key)

    def write(self, key, value):
        self.values[key] = value


class SingleServer(System):
    settings = {"endpoint": ("first", "elsewhere")}  # noqa: RUF012

    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), *(peer.address for peer in nodes if peer != node)]

    def client(self, node, nodes):
        return Client(nodes[0]) if self.tuning["endpoint"] == "first" else Elsewhere()


class Buffered(SingleServer):
    buffers_updates = True


class WithClock(SingleServer):
    include_faults = ("clock",)
