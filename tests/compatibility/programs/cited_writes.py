"""A stored counterexample has the write of the stale value in `writers`, apart from its `window`."""
from pathlib import Path

from kit import cli_json

Path("stale.py").write_text('''
from splitbrain import ObjectWorkload, Operation, check

class Stale(ObjectWorkload):
    calls = ["read"]

    def choose(self, random, thread, number):
        return "read", None

    def check(self, history, budget):
        return check([
            Operation(process=0, f="write", value=1, call_time=0, return_time=1),
            Operation(process=1, f="write", value=2, call_time=2, return_time=3),
            Operation(process=2, f="read", result=1, call_time=4, return_time=5),
        ], "register")
''')
results = cli_json("run", "--env", "sim", "--nodes", 3, "--nemesis", "none", "--time-limit", 1, "--workload", "stale.py", code=1)
violation = results["checks"]["linearizable"]["violation"]
assert [op["process"] for op in violation["window"]] == [1, 2]
assert [(op["f"], op["value"]) for op in violation["writers"]] == [("write", 1)]
