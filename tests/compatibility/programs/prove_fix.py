"""`replay --prove-fix`, the rate that it stores, `assert_fixed`, and the faults in a baseline."""
import json
from pathlib import Path

from kit import cli, cli_json, needs, raises
from splitbrain import simulate

BUG = ["--env", "sim", "--nodes", 3, "--mutant", "D1", "--nemesis", "none", "--time-limit", 1, "--rate", 50]
cli("campaign", *BUG, "--seeds", "1..1", "--name", "night", "--gate", "--write-baseline", "known.json", code=1)
assert all(entry["faults"] == [[]] for entry in json.loads(Path("known.json").read_text())["failures"])

measured = cli_json("replay", "night/000-1", "--prove-fix", "--times", 20, "--wall", 200, code=2)
needs(measured, *"verdict reason measured required tally runs".split())
needs(measured["tally"], *"failure failed other others conclusive unknown low high".split())
needs(json.loads(next(Path("store").glob("night-2*/000-1/recurrence.json")).read_text())["rates"][0], "tally", "seconds", "environment")
cli("replay", "night/000-1", "--prove-fix", "--baseline", "known.json", code=1)
cli("export", "night/000-1", "--pytest", "test_bug.py")
assert f"times={measured['required']}" in Path("test_bug.py").read_text()

signature = "{checker}: {rule}".format(**measured["tally"]["failure"])
options = {"seed": 1, "nodes": 3, "nemesis": "none", "time_limit": 1, "rate": 50}
simulate(**options).assert_fixed(signature, times=2, baseline="known.json")
raises(AssertionError, simulate(**options, mutant="D1").assert_fixed, signature, times=2)
