"""`audit.obligations` in the results, and two stored runs: one with closing faults, one that did not recover."""
import json
import tarfile
from pathlib import Path

from kit import cli, cli_json

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

passed = cli_json("show", "stored/passed")
assert (passed["verdict"], passed["faults"]) == ("valid", {"kill": 1})
failed = cli_json("show", "stored/failed", code=(0, 1))
assert failed["verdict"] == "invalid"
assert failed["signature"]["rule"] == "write no longer succeeds"
for name in ("passed", "failed"):
    cli("report", f"stored/{name}")

replay = cli_json("replay", "stored/passed", code=(0, 2))
obligations = json.loads(Path(replay["runs"][0]["run"], "results.json").read_text())["audit"]["obligations"]
leaders = [each for each in obligations if (each["topic"], each["outcome"]) == ("leader", "met")]
assert {node for each in leaders for node in each["nodes"]} == {"n1", "n2", "n3"}
