"""Disk and clock faults for any program: `all,disk,clock`, `include_faults`, `model=`, `--clock monotonic`, `sync=`.

Stored runs with the evidence of the layers, and with a skipped fault of the default list, open.
"""
import tarfile
from pathlib import Path

from kit import cli, cli_json

Path("kv.py").write_text("from splitbrain import System\n\nclass Kv(System):\n    include_faults = ('disk', 'clock')\n")
plan = ["campaign", "--env", "local", "--seeds", 1, "--dry-run"]
for nemesis in ("all,disk,clock", "disk:lose:all", "disk:torn:model=posix", "disk:fail-lose:model=ext4", "clock:rate"):
    cli(*plan, "--system", "kv.py", "--clock", "monotonic", "--nemesis", nemesis)
for system in ("redis", "postgresql", "etcd"):
    cli(*plan, "--system", system, "--tuning", "sync=no", "--tuning", "sync=yes", "--nemesis", "disk:lose:all")
cli(*plan, "--mutant", "T1", "--nemesis", "partition,clock")
assert "attach" in cli_json("doctor")["no_layers"]

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
layered, default = sorted(f"store/{row['run']}" for row in cli_json("runs")["runs"])
cli("report", layered)
for text in (cli("show", layered), Path(layered, "report.html").read_text()):
    assert all(word in text for word in ("appendonly.aof.1.incr.aof", "388", "2026-12-26T18:32:01.570")), text[:2000]
for run in (layered, default):
    cli("check", run)
