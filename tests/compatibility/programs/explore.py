"""`--nemesis explore`, `at=`, the steps that wait for an effect, and a stored run, sweep and scenario with crash points."""
import json
import sys
import tarfile
from pathlib import Path

from kit import SIM, cli, cli_json, needs
from splitbrain import System, simulate

profiles = {cli_json("run", *SIM, "--nemesis", "explore,-load,-clock", "--seed", seed, code=(0, 2))["profile"] for seed in range(1, 5)}
needs(profiles, "elections", "nested", "mix")
assert cli_json("run", *SIM, "--nemesis", "explore:nested", "--seed", 1, code=(0, 2))["profile"] == "nested"
STEPS = ["start partition on leader", "wait up to 5s for a new leader", "wait up to 5s for an update", "next round", "start kill on follower1"]
simulate(seed=1, nodes=3, rate=30, time_limit=3, scenario=STEPS).assert_valid()
assert (System.has_failover, list(System.exclude_faults), dict(System.stress_settings)) == (True, [], {})

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
POINT, SYSTEM = "after unlink log.# (sync)", ["--system", "crashing.py"]
assert POINT in cli("show", "stored/run", code=(0, 1))
cli("report", "stored/run")
cli("export", "stored/run", *SYSTEM, "--live", "--pytest", "test_live.py")
assert "to reach" in Path("test_live.py").read_text()

if not any(check["name"] == "FUSE" and check["present"] for check in cli_json("doctor", code=(0, 1, 2))["checks"]):
    print("not run on real nodes here: there is no FUSE", file=sys.stderr)
    sys.exit()
cli("replay", "stored/run", *SYSTEM, code=1)
cli("run", "--scenario", "scenario.toml", *SYSTEM, code=1)

LOCAL = [*SYSTEM, "--env", "local", "--nodes", 1, "--tuning", "bug=unlink"]
# Two calls have this point, and only one loses data. The fault takes them in turn. Without `^after`, it would also take
# the harmless points of the next call, whose names end with `(unlink log.#)`.
found = cli_json("run", *LOCAL, "--nemesis", "kill:at=^after unlink log", "--interval", 1, "--time-limit", 10, code=1)
assert found["faults"][0]["point"]["name"] == POINT
needs(found["points"][0], "point", "seen", "hit")

retry = cli_json("run", *LOCAL, "--nemesis", "explore:points-service", "--seed", 1, "--store", "stored", code=1)
kills = [fault for fault in retry["faults"] if fault["fault"] == "kill" and fault["point"]["name"] == POINT]
assert kills[0] == retry["faults"][0]  # the stored failure comes first
(sweep,) = Path("stored/.points").glob("*.json")
assert json.loads(sweep.read_text())["hits"]["points-service"][POINT]["kill"] == 1 + len(kills)  # one is stored
