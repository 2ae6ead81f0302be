"""`revision` as a flag, a key and an axis of campaigns, and as a keyword of the marker. It never changes a run."""
import json
import subprocess
import sys
from pathlib import Path

from kit import cli, cli_json

options = ("--env", "sim", "--nodes", 3, "--nemesis", "explore:elections", "--rate", 20, "--time-limit", 2)
digest = cli_json("run", *options, "--seed", 1, "--revision", 2, code=(0, 2))["digest"]
Path("key.toml").write_text("revision = 2\n")
Path("axis.toml").write_text("[axes]\nrevision = [2, 4]\n")
for store, way in {"flag": ("--revision", 2), "key": ("key.toml",), "axis": ("axis.toml",)}.items():
    cli("campaign", *way, *options, "--seeds", "1..1", "--keep", "all", "--store", store, code=(0, 2))
    (run,) = {path.resolve() for path in Path(store).glob("*/000-1")}
    assert json.loads((run / "results.json").read_text())["digest"] == digest, store
    assert json.loads((run / "row.json").read_text())["cell"]["revision"] == 2, store
    cli("campaign", run.parent, "--resume", code=(0, 2))
    cli("campaign", run.parent, "--resume", "--revision", 3, code=254)
cli("campaign", *options, "--seeds", 1, "--revision", 0, code=254)

Path("test_revisions.py").write_text('''
import pytest
pytestmark = pytest.mark.splitbrain(nodes=3, nemesis="explore:elections", rate=20, time_limit=2)

def test_without_seeds(splitbrain_run):
    assert splitbrain_run.results.digest == DIGEST

@pytest.mark.splitbrain(seeds=[1])
def test_pinned(splitbrain_run):
    assert splitbrain_run.results.digest == DIGEST

@pytest.mark.splitbrain(seeds=[1], revision=2)
def test_named(splitbrain_run):
    assert splitbrain_run.results.digest == DIGEST
'''.replace("DIGEST", repr(digest)))
command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-q", "--splitbrain-seeds", "1"]
done = subprocess.run(command, capture_output=True, text=True, timeout=200)
assert done.returncode == 0 and "3 passed" in done.stdout, done.stdout[-3000:]
