"""`erase`, `remove`, `can_delete` and `max_value_bytes`, the workload `eventual-register`, and `omissions`."""
from pathlib import Path

from kit import cli_json

Path("server.py").write_text('''
import json, socketserver, sys
values = {}
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        if line := self.rfile.readline():
            name, key, value = json.loads(line)
            if name == "write":
                values[key] = value
            elif name == "toggle":
                values[key] = sorted({*values.get(key, ())} ^ {value})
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
    def write(self, key, value):
        assert isinstance(value, str) and len(value) <= 300
        self.ask("write", key, value)
    def erase(self, key): self.ask("write", key)
    def members(self, key): return self.read(key) or []
    def add(self, key, element): self.ask("toggle", key, element)
    def remove(self, key, element): self.ask("toggle", key, element)
class Kv(splitbrain.System):
    workloads, max_value_bytes, convergence_s = ["register", "set"], 300, 0.1
    def files(self, node, nodes): return {"server.py": pathlib.Path(__file__).with_name("server.py").read_text()}
    def command(self, node, nodes): return [node.python, "server.py", str(node.port)]
    def client(self, node, nodes): return Client(node)
class Keeping(Kv):
    can_delete = False
''')
for system, workload, omissions in (
    ("Kv", "eventual-register", set()),
    ("Kv", "set", {"sizes"}),
    ("Keeping", "register", {"deletes"}),
):
    options = ("--env", "sim", "--nodes", 1, "--nemesis", "none", "--time-limit", 0.5, "--seed", 1)
    run = cli_json("run", "--system", f"kv.py:{system}", "--workload", workload, *options)
    assert run["verdict"] == "valid" and not run["errors"], run
    assert run["omissions"].keys() & {"deletes", "sizes"} == omissions, run["omissions"]
