"""Wiping and damaging files: what changes, and that nothing outside the data directory does."""

from __future__ import annotations

import subprocess
import sys

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from splitbrain.harness.agent.data_files import ALL_FILES, KINDS, DataFiles, is_glob
from splitbrain.harness.environments.local import namespaces

CONTENT = bytes(range(1, 200))
PREALLOCATED = CONTENT + bytes(3 << 20)


@pytest.fixture
def data(tmp_path):
    (tmp_path / "node/data/wal").mkdir(parents=True)
    return tmp_path / "node/data"


@pytest.fixture
def outside(tmp_path):
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside/precious").write_bytes(CONTENT)
    return tmp_path / "outside"


@pytest.mark.integration
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=20)
@given(st.integers(0, 1 << 32))
def test_a_flip_changes_one_bit_and_a_truncation_loses_content_even_of_a_preallocated_file(data, seed):
    files, log = DataFiles(data.parent), data / "wal/1.log"
    log.write_bytes(PREALLOCATED)
    assert "wal/1.log" in files.damage("flip", "wal/*.log", seed)
    flipped = log.read_bytes()
    assert flipped[len(CONTENT) :] == PREALLOCATED[len(CONTENT) :]
    assert (int.from_bytes(flipped[: len(CONTENT)]) ^ int.from_bytes(CONTENT)).bit_count() == 1
    log.write_bytes(PREALLOCATED)
    files.damage("truncate", "wal/*.log", seed)
    assert CONTENT[:-1].startswith(log.read_bytes())


def test_only_files_that_match_and_would_change_are_chosen(data):
    for name, content in {"wal/1.log": CONTENT, "wal/2.log": bytes(9), "db": CONTENT, "out.txt": CONTENT}.items():
        (data / name).write_bytes(content)
    files = DataFiles(data.parent)
    assert files.find("flip", "wal/*.log") == ["wal/1.log"]
    assert files.find("delete", ALL_FILES, spared=["out.txt"]) == ["db", "wal/1.log", "wal/2.log"]
    assert files.damage("delete", "*.db", 0) is None
    files.damage("delete", "d?", 0)
    assert not (data / "db").exists()


def test_a_rollback_restores_a_file_that_has_changed_since_its_copy(data):
    files = DataFiles(data.parent)
    for name in ("same", "changed"):
        (data / name).write_text("old")
    assert files.find("rollback", ALL_FILES) == []
    files.save_copies(ALL_FILES)
    for name in ("changed", "new"):
        (data / name).write_text("new")
    assert files.find("rollback", ALL_FILES) == ["changed"]
    files.damage("rollback", ALL_FILES, 0)
    assert [(data / name).read_text() for name in ("changed", "new")] == ["old", "new"]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("pattern", [ALL_FILES, "*", "*/*", "folder/precious", "file"])
def test_no_link_leads_out_of_the_directory(data, outside, kind, pattern):
    (data / "folder").symlink_to(outside)
    (data / "file").symlink_to(outside / "precious")
    (data / "hard").hardlink_to(outside / "precious")
    files = DataFiles(data.parent)
    files.save_copies(pattern)
    (outside / "precious").write_bytes(CONTENT * 2)
    files.damage(kind, pattern, 0)
    files.clear()
    assert ((outside / "precious").read_bytes(), list(data.iterdir())) == (CONTENT * 2, [])


def test_a_data_directory_that_is_a_link_is_refused(tmp_path, outside):
    (tmp_path / "data").symlink_to(outside)
    files = DataFiles(tmp_path)
    for attempt in (files.clear, lambda: files.damage("delete", ALL_FILES, 0)):
        with pytest.raises(OSError, match="link"):
            attempt()
    assert (outside / "precious").exists()


@pytest.mark.parametrize("target", [".", "wal"])
def test_a_directory_that_is_mounted_there_is_refused(data, outside, target):
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    clear = f"import pathlib, {DataFiles.__module__} as m; m.DataFiles(pathlib.Path('{data.parent}')).clear()"
    script = ["sh", "-c", 'mount --bind "$0" "$1" && "$2" -c "$3"', outside, data / target, sys.executable, clear]
    done = subprocess.run(["unshare", "-rm", *script], capture_output=True, text=True, timeout=60, check=False)
    assert "mount point" in done.stderr
    assert (outside / "precious").exists()


@pytest.mark.parametrize(
    "pattern", ["", "/etc/*", "../*", "a/../../b", "a/..", ".", "a**", "**", "a//b", "a b", "\n", 3]
)
def test_a_pattern_cannot_be_absolute_or_go_up(pattern):
    assert not is_glob(pattern)


@pytest.mark.parametrize("pattern", ["log", ".hidden", "member/wal/*.wal", "**/log.[0-9]*", "a..b", "x/**/?"])
def test_usual_patterns_are_accepted(pattern):
    assert is_glob(pattern)
