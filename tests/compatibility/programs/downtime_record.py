"""Further causes of downtime, and a stored run with `earlier_clusters`."""
import json
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs

Path("scenario.toml").write_text('steps = ["start membership:remove on n3", "stop membership"]\n')
run = cli_json("run", "--env", "sim", "--nodes", 3, "--scenario", "scenario.toml", "--time-limit", 1, "--seed", 1)
assert {(down["node"], down["cause"]) for down in run["downtime"]} == {("n3", "removed")}
assert all(excuse["signals"] == ["SIGABRT"] for excuse in run["excuses"]) and run["excuses"]

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
stored = json.loads(Path("stored/run/results.json").read_text())
needs(stored["earlier_clusters"][0], "operations", "faults", "exits", "downtime", "excuses")
needs(cli("show", "stored/run"), stored["warnings"]["silent"])
cli("report", "stored/run")
