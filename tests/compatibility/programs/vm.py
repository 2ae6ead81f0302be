"""A run from the virtual machine opens without QEMU, and its options stay."""
import tarfile
from pathlib import Path

from splitbrain import System

from kit import cli, cli_json, needs

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

assert not System.extra_files
assert cli_json("check", "run", code=1)["files"][0]["verdict"] == "invalid"
cli("report", "run", "--output", "run.html", code=(0, 1))
assert "QEMU 7.2" in Path("run.html").read_text()
cli("export", "run", "--live", "--pytest", "test_live.py")
assert "local" in Path("test_live.py").read_text()
needs(cli("replay", "--help").split(), "--at", "--exec", "--node", "--out", "--wall")
assert "n9" in cli("replay", "run", "--at", "1500ms", "--exec", "true", "--node", "n9", code=254, both=True)
