"""`points-actions`, `nested-episodes=`, `Fault.stress_settings`, and the steps that interrupt an action.

The store has a run that failed during a compaction, and its sweep.
"""
import sys
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import Fault, simulate

assert not Fault.stress_settings
steps = ["wait 1s", "end workload", "start membership:add on follower in the background", "stop membership"]
simulate(seed=1, nodes=3, rate=30, time_limit=1, scenario=steps).assert_valid()
run = simulate(seed=1, nodes=3, rate=20, concurrency=3, time_limit=0.1, nemesis="explore:nested:nested-episodes=2")
assert len(run.results.rounds) == 2

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
SYSTEM = ["--system", "maintained_store.py"]
needs(cli("show", "stored/compact", code=(0, 1)), "after unlink log")
cli("export", "stored/compact", *SYSTEM, "--live", "--pytest", "test_live.py")
needs(Path("test_live.py").read_text(), "in the background", "end workload after a delete")

if not any(check["name"] == "FUSE" and check["present"] for check in cli_json("doctor", code=(0, 1, 2))["checks"]):
    print("not run on real nodes here: there is no FUSE", file=sys.stderr)
    sys.exit()

# The stored sweep remembers the failure and its action, so the only episode repeats it.
options = "--env local --nodes 1 --tuning bug=compact --seed 1 --time-limit 0.1 --recovery-timeout 3 --store stored"
results = cli_json("run", *SYSTEM, "--nemesis", "explore:points-actions", *options.split(), code=1)
assert results["faults"][0]["fault"] == "compact"
