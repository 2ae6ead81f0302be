"""The conditions of episodes, the options `repeat` and `no-wait`, and the record of delays.

The store has a simulated run of `points-actions`, and a sweep with a failed pair and a wait for a failover in vain.
"""
import json
import sys
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import simulate

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

assert cli_json("show", "simulated")["verdict"] == "valid"
assert cli_json("replay", "simulated", code=(0, 2))["runs"][0]["verdict"] == "valid"
cli("report", "simulated")

run = cli_json("run", *"--env sim --nodes 3 --rate 10 --time-limit 12 --nemesis explore:points-actions --seed 1".split())
needs(run["conditions"][0], "action", "condition", "episodes", "is_left")
assert any("condition" in played for played in run["rounds"])

steps = ["start kill:leader", "stop kill", "wait up to 10s for previous to be ready"]
(played,) = simulate(seed=1, nodes=3, rate=10, time_limit=0.1, scenario=steps).results.rounds
assert (played.delays[0].step, played.delays[0].seconds >= 0, bool(played.delays[0].reason)) == (1, True, True)

if not any(check["name"] == "FUSE" and check["present"] for check in cli_json("doctor", code=(0, 1, 2))["checks"]):
    print("not run on real nodes here: there is no FUSE", file=sys.stderr)
    sys.exit()

LOCAL = "--system operated_store.py:Operated --env local --rate 20 --preload 0 --time-limit 0.1 --store stored".split()
Path("steps.toml").write_text('steps = ["start inspect:repeat:no-wait on n1", "wait 500ms"]')
(fault,) = cli_json("run", *LOCAL, "--nodes", 1, "--scenario", "steps.toml")["faults"]
needs(fault["evidence"]["calls"]["n1"], "worked", "skipped", "failed", "last_error")

# The sweep remembers the pair at which this seed has failed, so the run retries it after its time limit.
retry = cli_json("run", *LOCAL, *"--nodes 1 --tuning bug=starting --nemesis explore:points-actions,-disk --seed 1".split(), code=1)
assert retry["rounds"][-1]["condition"] == "inspect, at a starting node"

learned = cli_json("run", *LOCAL, *"--nodes 3 --tuning bug=no-failover --nemesis explore:elections --seed 2".split())
needs(learned["warnings"], "failover")
assert not any("problem" in played for played in learned["rounds"])
assert all(json.loads(path.read_text())["format"] == 1 for path in Path("stored/.points").glob("*.json"))
