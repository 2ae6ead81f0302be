"""Registers in memory. n1 answers writes before it copies them to n2 over TCP, and sends numbered heartbeats."""

import json
from urllib.request import urlopen

from splitbrain import NodeStatus, System
from splitbrain.harness.workloads import register

SERVER = """
import json, socket, sys, threading, time
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count

name, port, peer, registers = sys.argv[1], int(sys.argv[2]), sys.argv[3], {}

def follow(listener):
    for line in listener.accept()[0].makefile():
        if line.startswith("["):
            registers.update([json.loads(line)])
            print("copied", line.strip())

def beat():
    for number in count():
        link.sendall(b"heartbeat %d\\n" % number)
        print("tick", number)
        time.sleep(0.02)

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        key, *value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if value:
            registers[key] = value[0]
            link.sendall(json.dumps([key, *value]).encode() + b"\\n")
            print("<b>stored</b>", *value)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(registers.get(key)).encode())

if name == "n1":
    time.sleep(0.1)
    link = socket.create_connection((peer, port + 1))
    threading.Thread(target=beat).start()
else:
    threading.Thread(target=follow, args=[socket.create_server(("", port + 1))]).start()
HTTPServer(("", port), Handler).serve_forever()
"""


class Relay(System):
    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        return [node.python, "server.py", node.name, str(node.port), nodes[1].address]

    def status(self, node, nodes):
        Client(node).read("status")
        return NodeStatus()

    def client(self, node, nodes):
        return Client(node)


class Unaudited(register.Register):
    """With an audit, this store would fail on many more keys than a test has chosen."""

    is_auditable = False


class Client:
    def __init__(self, node):
        self.url = f"http://{node.address}:{node.port}/"

    def read(self, *request):
        with urlopen(self.url, json.dumps(request).encode(), timeout=0.5) as response:
            return json.load(response)

    def write(self, key, value):
        self.read(key, value)
