"""The faults that stop, wipe, damage, add and remove nodes, and what custom faults can do to a node."""
from pathlib import Path

from kit import SIM, cli, cli_json, needs

cli("run", *SIM, "--nemesis", "shutdown:one:timeout=2s", "--interval", 1, "--seed", 1)

Path("nodes.py").write_text('''
import socket
from splitbrain import Fault, NodeStatus, SkipFault, System

SERVER = """
import socket, sys
server, values = socket.create_server((sys.argv[1], int(sys.argv[2]))), {}
log = open("data/log", "a", buffering=1)
print(sys.argv[3], file=log)
while True:
    with server.accept()[0] as connection:
        if words := connection.recv(99).split():
            values.update([words] if len(words) == 2 else [])
            connection.sendall(values.get(words[0], b"-"))
"""

def call(node, text):
    with socket.create_connection((node.address, node.port), 1) as connection:
        connection.sendall(text.encode())
        return connection.recv(99)

class Client:
    def __init__(self, node):
        self.node = node
    def read(self, key):
        return None if (value := call(self.node, f"{key}")) == b"-" else int(value)
    def write(self, key, value):
        call(self.node, f"{key} {value}")

class Edit(Fault):
    may_crash = True
    def start(self, node, nodes):
        stopped = node.stop(timeout_s=5)
        node.write_file("data/note", "note")
        return [bool(stopped), node.read_file("data/note").decode(), bool(node.start()), bool(node.kill())]

class Never(Fault):
    def start(self, node, nodes):
        raise SkipFault("not now")

class Nodes(System):
    """Only n1 serves clients, so the faults may do anything to the others."""
    faults, tolerated_faults, add_before_start, member_timeout_s = [Edit, Never], ["wipe"], False, 5
    def command(self, node, nodes):
        return [node.python, "-c", SERVER, node.address, str(node.port), str(node.joins)]
    def status(self, node, nodes):
        return call(node, "status") and NodeStatus()
    def client(self, node, nodes):
        return Client(nodes[0])
    def add_member(self, node, nodes):
        assert node.joins
    def remove_member(self, node, nodes):
        pass

class Wipe(Fault):
    def start(self, node, nodes):
        return "my own"

class Namesake(Nodes):
    faults, tolerated_faults = [Wipe], []
''')


OPTIONS = ["--env", "sim", "--nodes", 3, "--workload", "register", "--rate", 20, "--time-limit", 1]


def run(adapter, *items):
    steps = [step for item in items for step in (f"start {item} on n2", "wait 1s", f"stop {item.split(':')[0]}", "wait 1s")]
    Path("scenario.toml").write_text(f"steps = {steps}\n")
    found = cli_json("run", "--system", f"nodes.py:{adapter}", "--scenario", "scenario.toml", *OPTIONS)
    return {row["fault"]: row["evidence"] for row in found["faults"]}


found = run("Nodes", "shutdown", "wipe", "damage:truncate:file=l*", "edit", "membership:replace")
needs(found["shutdown"], "stopped")
needs(found["wipe"], "wiped", "afterwards")
needs(found["damage"], "damaged", "afterwards")
assert found["edit"]["returned"] == {"n2": [True, "note", True, True]}
assert found["membership"] == {"removed": {"n2": "n2"}, "added": {"n2": "n2/2"}}
assert cli_json("run", "--system", "nodes.py:Nodes", "--nemesis", "never", *OPTIONS, code=2)["faults"] == []
assert run("Namesake", "wipe")["wipe"]["returned"] == {"n2": "my own"}
