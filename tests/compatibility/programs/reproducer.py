"""`export --bug-report` with `--verify`, `--time-limit`, `--signature` and `--json`, on a run whose two nodes cannot restart."""
import subprocess
import tarfile
from pathlib import Path

from kit import cli_json, needs

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

summary = cli_json("export", "stored/run", "--system", "restarted_store.py", "--bug-report", "report", "--verify", "--time-limit", 100, "--signature", "recovery")
needs(summary, "report", "outcome", "reason", "damage", "leaks", "unsearched", "left_out")
has_namespaces = subprocess.run("PATH=$PATH:/usr/sbin unshare -rnpf --mount-proc ip link set lo up", shell=True).returncode == 0
if has_namespaces:
    assert summary["outcome"] == "reproduced", summary
    assert subprocess.run(["sh", "report/reproduce.sh"], env={}, timeout=100).returncode == 1
