"""Custom faults and checks, commands on nodes, log triggers, roles, upgrades, timeouts, and `splitbrain init`."""
import json
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import Check, Fault, NodeLocation, System

needs(dir(System), "faults", "checks", "expected_exits", "fatal_log_patterns", "keep_data", "upgrade_image")
needs(dir(System), "setup_commands", "role_commands", "upgrade_command")
needs(dir(System), *(f"{name}_timeout_s" for name in ("operation", "startup", "recovery", "status", "close")))
needs(dir(Fault), "start", "stop", "timeout_s")
needs(dir(Check), "check", "timeout_s")
needs(dir(NodeLocation), "run")

assert len(cli_json("init", "shop")["written"]) >= 3
assert cli_json("init", "shop")["written"] == []

Path("kv.py").write_text('''
from splitbrain import Check, Fault, System

class Announce(Fault):
    def start(self, node, nodes):
        return node.run("echo now >>node.log; cat prepared", timeout_s=60, check=True).stdout.strip()

class AlwaysFails(Check):
    def check(self, history, logs, nodes):
        return f"{len(nodes)} node, and {'now' in logs['n1']}"

class Client:
    def read(self, key):
        return None

    def write(self, key, value):
        pass

class KV(System):
    faults, checks = [Announce], [AlwaysFails()]
    fatal_log_patterns, expected_exits = ["^now$"], ["SIGABRT"]

    def setup_commands(self, node, nodes):
        return [["sh", "-c", "echo yes >prepared"]]

    def role_commands(self, node, nodes):
        return {"web": [node.python, "-m", "http.server", str(node.port)], "idle": ["sleep", "600"]}

    def client(self, node, nodes):
        return Client()
''')
printed = cli("run", "--system", "kv.py", "--env", "local", "--nodes", 1, "--nemesis", "announce:one,restart:role=idle:on=/^no(w|:)/",
              "--interval", 2, "--time-limit", 6, "--rate", 5, "--operation-timeout", 5, "--startup-timeout", 90, "--recovery-timeout", 90,
              "--status-timeout", 5, "--close-timeout", 5, "--drop-data", "--directory", "store/custom", "--json", code=(1, 254))
if printed:  # this machine can run real nodes
    results = json.loads(printed)
    assert [results["checks"][name]["verdict"] for name in ("always-fails", "log-patterns", "exits")] == ["invalid", "invalid", "valid"]
    assert "1 node, and True" in results["checks"]["always-fails"]["reason"]
    assert results["faults"][0]["evidence"] == {"returned": {"n1": "yes"}}
    assert {row["fault"] for row in results["faults"]} == {"announce", "restart"}
    assert not Path("store/custom/n1/data").exists()
