"""A run that stores its deciding check, crash point, hint and fatal line as fields; `version` and `read_command`."""
import tarfile
from pathlib import Path

from kit import cli, cli_json
from splitbrain import NodeLocation, System

assert System.read_command(None, NodeLocation("n1", "127.0.0.1", 7000, "n1"), 1) is None

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
assert cli_json("show", "stored/run", code=(0, 1))["last_point"] == "after syncdir . (rename snapshot.#)"

cli("export", "stored/run", "--system", "hanging.py", "--bug-report", "report")
report = Path("report/README.md").read_text()
assert "no answer from n1" in report and "1.2.3" in report
assert "If it needs longer" not in report
timeline = Path("report/timeline.txt").read_text().splitlines()
assert any("1.361" in line and "a line matches Traceback" in line for line in timeline)
