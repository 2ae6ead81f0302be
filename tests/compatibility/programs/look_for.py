"""`--look-for`, as an option, a keyword and a key of scenario files, and in a stored test."""
import json
from pathlib import Path

from kit import cli, cli_json
from splitbrain import simulate

ABSENT = "exits: a node crashed with SIGSEGV"
simulate(seed=1, nodes=3, rate=10, time_limit=1, nemesis="none", look_for=ABSENT).assert_valid()

Path("steps.toml").write_text(f'look_for = "{ABSENT}"\nsteps = ["wait 500ms"]\n')
RUN = ["run", "--env", "sim", "--nodes", 3, "--mutant", "Q1", "--rate", 30, "--time-limit", 2, "--seed", 1, "--scenario", "steps.toml"]
continued = cli_json(*RUN, code=1)
assert len(continued["rounds"]) > 1 and "look-for" in continued["warnings"]
assert json.loads(Path(continued["run"], "test.json").read_text())["look_for"] == ABSENT
cli("replay", continued["run"], code=1)

rule = continued["checks"]["invariants"]["violation"]["rule"]
found = cli_json(*RUN, "--look-for", f"invariants: {rule}", code=1)
assert (len(found["rounds"]), found["deciding_check"]) == (1, "invariants")
