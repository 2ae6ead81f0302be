"""Faults that alternate, `buffers_updates`, and a stored campaign with `names_faults`, `layers` and `programs`."""
import tarfile
from pathlib import Path

from kit import SIM, cli, cli_json

results = cli_json("run", *SIM, "--nemesis", "kill:leader,kill:edge", "--interval", 1, "--seed", 1, "--store", "new")
assert {"kill:leader", "kill:edge"} <= {fault["asked"] for fault in results["faults"]}
assert results["layers"] == [] and results["programs"] == {}

Path("kv.py").write_text("from splitbrain import System\n\nclass Kv(System):\n    buffers_updates = True\n")
plan = ["campaign", "--system", "kv.py", "--env", "local", "--seeds", 1, "--nodes", 1, "--dry-run"]
cli(*plan)
cli(*plan, "--nemesis", "partition,clock,kill,pause", code=254)

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
assert cli_json("gate", "named")["versions"]["redis"] == {"7.0.15": 1}
(row,) = cli_json("runs")["runs"]
assert row["layers"] == ["clock"] and row["faults"]["clock"] >= 1
assert "/usr/bin/redis-server" in cli("show", f"store/{row['run']}")
