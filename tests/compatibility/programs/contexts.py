"""The contexts of crash points: in a step, in a schedule, and in a stored run and sweep."""
import json
import sys
import tarfile
from pathlib import Path

from kit import cli, cli_json
from splitbrain import FaultWindow

assert FaultWindow("kill", 1, 2, {"at": "unlink"}, context="sync").context == "sync"

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
POINT, CONTEXT = "after unlink log.# (sync)", "after sync log.# (write)"
assert POINT in cli("show", "stored/run", code=(0, 1))
cli("export", "stored/run", "--system", "crashing.py", "--live", "--pytest", "test_live.py")
assert "in context /^after sync log" in Path("test_live.py").read_text()

if not any(check["name"] == "FUSE" and check["present"] for check in cli_json("doctor", code=(0, 1, 2))["checks"]):
    print("not run on real nodes here: there is no FUSE", file=sys.stderr)
    sys.exit()
LOCAL = ["--system", "crashing.py", "--env", "local", "--nodes", 1, "--tuning", "bug=twins"]
retry = cli_json("run", *LOCAL, "--nemesis", "explore:points-service", "--seed", 1, "--store", "stored", code=1)
assert {(fault["point"]["name"], fault["point"]["context"]) for fault in retry["faults"]} == {(POINT, CONTEXT)}
(path,) = Path("stored/.points").glob("*.json")
sweep = json.loads(path.read_text())
assert [failure["context"] for failure in sweep["failures"]] == [CONTEXT]
assert sweep["contexts"]["hits"]["points-service"][POINT][CONTEXT]["kill"] == 1 + len(retry["faults"])
