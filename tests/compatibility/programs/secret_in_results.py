"""A run that notes where its results quote a made-up secret. The export does not have that variable."""
import tarfile
from pathlib import Path

from kit import cli

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

cli("export", "stored/run", "--system", "complaining.py:Complaining", "--bug-report", "report")
assert "refused $RUN_TOKEN" in Path("report/timeline.txt").read_text()
assert "Made-up-7391" not in Path("report/README.md").read_text()
