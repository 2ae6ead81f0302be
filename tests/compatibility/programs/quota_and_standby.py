"""`max_keys` and `may_rejoin_as_standby`."""
from pathlib import Path

from kit import cli

import splitbrain

Path("server.py").write_text('''
import json, socketserver, sys
values = {}
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        if line := self.rfile.readline():
            name, key, value = json.loads(line)
            if name == "write":
                values[key] = value
            self.wfile.write(json.dumps(values.get(key)).encode() + b"\\n")
socketserver.TCPServer.request_queue_size = 64
socketserver.TCPServer(("", int(sys.argv[1])), Handler).serve_forever()
''')
Path("kv.py").write_text('''
import json, pathlib, socket, splitbrain
class Client:
    def __init__(self, node): self.node = node
    def ask(self, name, key, value=None):
        with socket.create_connection((self.node.address, self.node.port), 1) as link, link.makefile("rw") as file:
            print(json.dumps([name, key, value]), file=file, flush=True)
            return json.loads(file.readline())
    def read(self, key): return self.ask("read", key)
    def write(self, key, value): self.ask("write", key, value)
class Kv(splitbrain.System):
    max_keys = 3
    may_rejoin_as_standby = True
    def files(self, node, nodes): return {"server.py": pathlib.Path(__file__).with_name("server.py").read_text()}
    def command(self, node, nodes): return [node.python, "server.py", str(node.port)]
    def client(self, node, nodes): return Client(node)
''')
run = splitbrain.simulate(system="kv.py:Kv", nodes=1, concurrency=6, nemesis="none", time_limit=1, seed=1)
run.assert_valid()
assert len({event.key for event in run.events}) <= 3

options = ("--system", "kv.py:Kv", "--env", "sim", "--nodes", 1, "--nemesis", "none", "--time-limit", 1, "--seed", 1)
cli("run", *options, "--preload", 4, code=254)
