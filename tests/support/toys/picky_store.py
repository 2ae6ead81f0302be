"""Correct registers on one node, which refuse any call on a key that is being written."""

import json
import socket

from splitbrain import Definite, System

SERVER = """
import collections, json, os, socketserver, sys, threading, time
locks = collections.defaultdict(threading.Lock)

def handle(path, *value):
    if not value:
        return json.load(open(path)) if os.path.exists(path) else None
    time.sleep(0.01)
    with open(path + ".new", "w") as file:
        json.dump(value[0], file)
    os.rename(path + ".new", path)

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for key, *value in map(json.loads, self.rfile):
            reply = "conflict"
            if locks[key].acquire(blocking=False):
                reply = handle(f"data/{key}", *value)
                locks[key].release()
            self.wfile.write(json.dumps(reply).encode() + b"\\n")

socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.request_queue_size = 64
socketserver.ThreadingTCPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""


class Client:
    def __init__(self, node):
        self._file = socket.create_connection((node.address, node.port), timeout=0.9).makefile("rw")

    def _call(self, *request):
        print(json.dumps(request), file=self._file, flush=True)
        reply = json.loads(self._file.readline())
        if reply == "conflict":
            raise Definite("serialization failure")
        return reply

    def read(self, key):
        return self._call(key)

    def write(self, key, value):
        self._call(key, value)


class RefusesConflicts(System):
    def command(self, node, nodes):
        return [node.python, "-c", SERVER, str(node.port)]

    def client(self, node, nodes):
        return Client(node)


class IgnoresSigterm(RefusesConflicts):
    def command(self, node, nodes):
        prelude = "import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN)"
        return [node.python, "-c", prelude + SERVER, str(node.port)]
