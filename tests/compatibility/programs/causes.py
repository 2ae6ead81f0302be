"""`show --timeline` and `export --bug-report`.

The store has a run whose node does not recover from a power failure, with the disk at that crash.
"""
import json
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

timeline = cli_json("show", "stored/torn", "--timeline")["timeline"]
needs(timeline[0], "time_s", "kind", "text", "is_evidence", "node")
needs({entry["kind"] for entry in timeline}, "fault", "heal", "point", "node", "exit", "output", "violation")
[printed] = [entry for entry in timeline if entry["kind"] == "output" and entry["text"].startswith("n1: json.decoder")]
assert 1.4 < printed["time_s"] < 2
needs(cli("show", "stored/torn", "--timeline"), "JSONDecodeError")

cli("report", "stored/torn")
needs(Path("stored/torn/report.html").read_text(), "crash-1.tar.gz", "snapshot.tmp")

cli("export", "stored/torn", "--bug-report", "report", code=254)
cli("export", "stored/torn", "--bug-report", "report", "--system", "crashing.py")
needs(Path("report/README.md").read_text(), "JSONDecodeError", "bug=rename", "server.py", "lost")
assert tarfile.is_tarfile("report/n1/crash-1.tar.gz")
crash = json.loads(Path("stored/torn/n1/crash-1.json").read_text())
needs({operation["outcome"] for operation in crash["operations"]}, "durable", "lost")
