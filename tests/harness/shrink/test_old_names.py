"""A lost write may shrink to a dirty read only if a release that had one name for both has recorded it."""

import json
import subprocess

import msgspec
import pytest

from splitbrain.harness.checks.judge import Results
from splitbrain.harness.shrink.original import read_failure
from support import ROOT


@pytest.mark.parametrize("is_old", [True, False])
def test_a_dirty_read_matches_only_an_old_lost_write(tmp_path, is_old):
    subprocess.run(
        ["tar", "-xf", ROOT / "tests/compatibility/programs/81_dirty_reads.tar.xz"], cwd=tmp_path, check=True
    )
    path = tmp_path / "stored" / "results.json"
    stored = path.read_text()
    if not is_old:
        path.write_text(json.dumps(json.loads(stored) | {"names_dirty_reads": True}))
    attempt = msgspec.json.decode(stored.replace("lost write", "dirty read"), type=Results)
    assert (read_failure(path.parent).target.find_in(attempt) is not None) == is_old
