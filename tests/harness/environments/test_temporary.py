"""Temporary directories whose owners were killed."""

from __future__ import annotations

import errno
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.environments.temporary import ScratchDirectory, remove_abandoned, remove_all_abandoned
from support.processes.scratch import abandon

PREFIX = "splitbrain-test-"


def removed() -> list[str]:
    """Return what `remove_abandoned` reports."""
    lines: list[str] = []
    remove_abandoned(PREFIX, lines.append)
    return lines


_OWNER = f"""
import sys
from splitbrain.harness.environments.temporary import ScratchDirectory
scratch = ScratchDirectory({PREFIX!r})
(scratch.path / "file").touch()
print(scratch.path, flush=True)
sys.stdin.read()
"""


@pytest.fixture(autouse=True)
def _own_parent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))


def test_heal_removes_the_scratch_directory_of_a_killed_process_and_nothing_else(tmp_path: Path) -> None:
    (tmp_path / "splitbrain-mine" / "notes").mkdir(parents=True)
    script = "import os; from splitbrain.harness.environments.temporary import scratch_directory as scratch\n"
    subprocess.run([sys.executable, "-c", f"{script}with scratch(): os.kill(os.getpid(), 9)"], check=False, timeout=30)
    assert len(list(tmp_path.glob("splitbrain-scratch-*"))) == 1
    remove_all_abandoned(print)
    assert [path.name for path in tmp_path.glob("splitbrain-*")] == ["splitbrain-mine"]


def test_a_directory_is_removed_only_after_its_owner_has_died() -> None:
    with subprocess.Popen([sys.executable, "-c", _OWNER], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as owner:
        assert owner.stdout is not None
        path = Path(owner.stdout.readline().decode().strip())
        assert removed() == []
        owner.send_signal(signal.SIGKILL)
        owner.wait(timeout=30)
    assert path.is_dir()
    assert removed() == [f"removed {path}, left by a splitbrain process that died"]
    assert not path.exists()


@pytest.mark.parametrize("kind", ["base", "local", "scratch", "sim", "worker"])
def test_a_directory_that_only_has_our_name_is_kept(tmp_path: Path, kind: str) -> None:
    notes = tmp_path / f"splitbrain-{kind}-results" / "notes"
    notes.mkdir(parents=True)
    assert remove_all_abandoned(print)
    assert notes.exists()


def test_our_directory_is_kept_once_renamed_and_so_is_a_copy_under_its_old_name(tmp_path: Path) -> None:
    path = abandon(PREFIX, tmp_path)
    renamed = path.rename(f"{path}-kept")
    shutil.copytree(renamed, path)
    assert removed() == []


def test_files_links_and_other_names_are_kept(tmp_path: Path) -> None:
    (tmp_path / f"{PREFIX}file").write_text("kept")
    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "file").write_text("kept")
    (tmp_path / f"{PREFIX}link").symlink_to(tmp_path / "other")
    assert removed() == []
    assert (tmp_path / "other" / "file").exists()


def test_an_owner_can_remove_its_directory() -> None:
    scratch = ScratchDirectory(PREFIX)
    (scratch.path / "file").touch()
    scratch.remove()
    assert not scratch.path.exists()


def test_a_directory_that_cannot_be_removed_is_named_and_left_for_later(tmp_path, monkeypatch) -> None:
    busy, idle = (abandon("splitbrain-worker-", tmp_path) for _ in range(2))
    rmtree = shutil.rmtree

    def remove_unless_busy(path):
        if path.parent == busy:
            raise OSError(errno.ENOTEMPTY, "Directory not empty")
        rmtree(path)

    lines: list[str] = []
    with monkeypatch.context() as patch:
        patch.setattr(shutil, "rmtree", remove_unless_busy)
        assert not remove_all_abandoned(lines.append)
    assert (busy.exists(), idle.exists()) == (True, False)
    assert any(str(busy) in line for line in lines)
    assert remove_abandoned("splitbrain-worker-")
    assert not busy.exists()
