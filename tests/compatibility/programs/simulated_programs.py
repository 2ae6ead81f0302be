"""`--env sim` with a user's Python server: `run`, `replay`, `shrink`, `export`, `simulate` and their new fields.

A stored run opens. Its digest depends on the versions of Python and of the libraries, so its replay may differ.
"""
import json
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import simulate, strategies

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
SYSTEM = "stored/job_queue.py"

assert "invalid" in cli("show", "stored/run", code=(0, 1))
cli("report", "stored/run")
cli("export", "stored/run", "--system", SYSTEM, "--pytest", "test_stored.py")
replay = cli_json("replay", "stored/run", "--system", SYSTEM, code=(0, 1, 2))
needs(replay, "causes")
needs(replay["runs"][0], "is_repeatable")
assert replay["versions"]["recorded"]["python"].startswith("3.11")

run = cli_json("run", "--env", "sim", "--system", SYSTEM, "--workload", "queue", "--nodes", 1, "--tuning", "log=jobs", "--rate", 20,
               "--nemesis", "kill", "--interval", 1, "--time-limit", 30, "--fail-fast", "--seed", 1, code=1)
assert run["is_repeatable"] is True and "python" in run["versions"]
assert json.loads(Path(run["run"], "artefact.json").read_text())["versions"] == run["versions"]
assert Path(run["run"], "n1", "output.jsonl").exists()
assert cli_json("replay", run["run"], "--system", SYSTEM, code=1)["digest"]["equal"] is True
assert cli_json("shrink", run["run"], "--env", "sim", "--system", SYSTEM)["after"]["faults"] == 1

simulate(seed=1, system=SYSTEM, nodes=1, nemesis="none", rate=20, time_limit=1).assert_valid()
strategies.schedules(["kill"], seconds=2, system=SYSTEM)
