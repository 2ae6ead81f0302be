"""`splitbrain try`, and what a class may declare about its versions and its followers."""
import json
from pathlib import Path

from kit import cli, needs
from splitbrain import System

needs(dir(System), "versions", "followers_may_read")
Path("kv.py").write_text('''
from splitbrain import System

class KV(System):
    versions = "growing"
    followers_may_read = False

    def command(self, node, nodes):
        return [node.python, "-c", "raise SystemExit('no such option')"]

    def client(self, node, nodes):
        return object()
''')
cli("try", "kv.py", "--env", "sim", code=1)
printed = cli("try", "kv.py", "--env", "local", "--nodes", 1, "--workload", "register", "--json", code=(1, 254))
if printed:  # this machine can run real nodes
    trial = json.loads(printed)
    assert (trial["system"], trial["right"]) == ("kv", False)
    first = trial["steps"][0]
    assert (first["step"], first["outcome"]) == ("start", "change") and "no such option" in first["sentence"]
