"""Every file of a crash is either read or named as damaged."""

import shutil

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.report.page.events import render_crashes
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.crash_files import list_damaged_records, locate_archive, locate_record, read_crashes
from splitbrain.harness.stored_runs.run import SavedResults

DAMAGE = {
    "missing": lambda path: None,
    "truncated": lambda path: path.write_text('{"node'),
    "copied": lambda path: shutil.copy(path.with_name("crash-1.json"), path),
    "link": lambda path: path.symlink_to("crash-1.json"),
    "directory": lambda path: path.mkdir(),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_record_that_is_not_read_is_named_once(tmp_path, damage):
    crash = Crash(node="n1", number=1, began=0, time=1)
    (tmp_path / "n1").mkdir()
    save(locate_record(tmp_path, crash), crash)
    locate_archive(tmp_path, crash).touch()
    assert list_damaged_records(tmp_path) == []

    (tmp_path / "n1" / "crash-2.tar.gz").touch()
    DAMAGE[damage](tmp_path / "n1" / "crash-2.json")
    assert read_crashes(tmp_path) == [crash]
    [sentence] = list_damaged_records(tmp_path)
    assert "n1/crash-2." in sentence
    assert str(tmp_path) not in sentence
    assert "n1/crash-2." in render_crashes(tmp_path, SavedResults(verdict=Verdict.INVALID, reason=""))
