"""The profiles of `--nemesis all`: a stored run still fails, and a schedule carries the drawn tuning."""
import json
import tarfile
from pathlib import Path

from kit import cli
from splitbrain import simulate

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

assert json.loads(Path("stored/run/test.json").read_text())["swarm"]["profile"] == "leases"
assert "invalid" in cli("show", "stored/run", code=(0, 1))
cli("replay", "stored/run", "--times", 5, code=1)

options = dict(seed=1, nodes=3, rate=10, time_limit=6)
run = simulate(nemesis="all", interval=2, **options)
assert run.schedule[0].tuning == run.test.tuning
assert simulate(schedule=run.schedule, **options).test.tuning == run.test.tuning
