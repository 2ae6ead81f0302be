"""A failure may shrink to a dirty read only if its name also covers that."""

import json
import subprocess

import msgspec
import pytest

from splitbrain.harness.checks.results import Results
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.original import read_failure
from support import ROOT


@pytest.fixture
def path(tmp_path):
    """The results of a run with a dirty read, which its release called a lost write."""
    subprocess.run(
        ["tar", "-xf", ROOT / "tests/compatibility/programs/81_dirty_reads.tar.xz"], cwd=tmp_path, check=True
    )
    return tmp_path / "stored" / "results.json"


@pytest.mark.parametrize("is_old", [True, False])
def test_a_dirty_read_matches_only_an_old_lost_write(path, is_old):
    stored = path.read_text()
    if not is_old:
        path.write_text(json.dumps(json.loads(stored) | {"names_dirty_reads": True}))
    attempt = msgspec.json.decode(stored.replace("lost write", "dirty read"), type=Results)
    assert (read_failure(path.parent).target.find_in(attempt) is not None) == is_old


@pytest.mark.parametrize(("shape", "is_found"), [("concurrent writes", True), ("", False)])
def test_a_stale_read_matches_only_a_dirty_read_of_a_concurrent_write(path, shape, is_found):
    stored = json.loads(path.read_text())
    stored["checks"]["linearizable"]["violation"] |= {"rule": "dirty read", "shape": shape}
    attempt = msgspec.json.decode(json.dumps(stored), type=Results)
    assert (Target(Signature("linearizable", "stale read")).find_in(attempt) is not None) == is_found
