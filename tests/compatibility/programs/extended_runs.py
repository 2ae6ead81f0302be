"""Stored runs with custom faults and checks, a log trigger, a role, timeouts and a crash open without their adapters."""
import tarfile
from pathlib import Path

from kit import cli, cli_json

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
Path("kv.py").rename("adapter.py")

crash, custom = sorted(cli_json("runs")["runs"], key=lambda row: row["cell"]["nodes"], reverse=True)
assert crash["signature"] == {"checker": "exits", "rule": "a node crashed with SIGSEGV", "shape": ""}
assert {"checker": "always-fails", "rule": "the custom check failed", "shape": ""} in custom["signatures"]
assert {"checker": "log-patterns", "rule": "a line matches ^now$", "shape": ""} in custom["signatures"]
assert (custom["cell"]["operation_timeout"], custom["cell"]["drop_data"]) == (5, True)

for row, texts in ((crash, ["SIGSEGV", "panic: assertion failed"]), (custom, ["announce", "idle on n1", "always-fails"])):
    cli("report", f"store/{row['run']}")
    page = Path("store", row["run"], "report.html").read_text()
    assert all(text in page for text in texts), texts

run = f"store/{custom['run']}"
assert "--system" in cli("replay", run, code=254, both=True)
Path("adapter.py").rename("kv.py")
cli("replay", run, "--system", "kv.py", code=(1, 254))  # 254 if this machine cannot run real nodes
