"""The signature `dirty read`. The stored run has one, which its release called a lost write."""
import json
import tarfile
from pathlib import Path

from kit import cli, cli_json

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
SYSTEM = ["--system", "dirty_store.py"]
assert cli_json("replay", "stored", *SYSTEM, code=1)["runs"][0]["failure"]["rule"] == "dirty read"
cli("export", "stored", *SYSTEM, "--pytest", "test_stored.py")

options = "--env sim --nodes 1 --nemesis none --time-limit 1 --rate 60 --seeds 1..1 --shrink-budget 0"
cli("campaign", "--name", "dirty", *SYSTEM, *options.split(), "--gate", "--write-baseline", "known.json", code=1)
baseline = json.loads(Path("known.json").read_text().replace("dirty read", "lost write"))
Path("new.json").write_text(json.dumps(baseline))
cli("gate", "dirty", "--baseline", "new.json", code=1)
cli("gate", "dirty", "--baseline", "known.json", code=(0, 2))
