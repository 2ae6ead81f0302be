"""The store has a sweep with the pairs of a seed that has failed. The next run of that seed repeats them."""
import json
import sys
import tarfile
from pathlib import Path

from kit import cli_json

if not any(check["name"] == "FUSE" and check["present"] for check in cli_json("doctor", code=(0, 1, 2))["checks"]):
    print("not run here: there is no FUSE", file=sys.stderr)
    sys.exit()

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

[sweep] = Path("stored/.points").glob("*.json")
suspects = {suspect["name"] for suspect in json.loads(sweep.read_text())["pairs"]["suspects"]}
assert "inspect, at a starting node" in suspects

SYSTEM = "--system operated_store.py:Operated --tuning bug=truncates --env local --nodes 1 --store stored"
TEST = "--nemesis explore:points-actions,-disk --preload 0 --rate 20 --time-limit 0.1 --seed 1"
run = cli_json("run", *SYSTEM.split(), *TEST.split(), code=1)
assert "inspect, at a starting node" in {played.get("condition") for played in run["rounds"]}
