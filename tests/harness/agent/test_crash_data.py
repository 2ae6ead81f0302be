"""The copy of a node's data unpacks to the same tree, and is either complete or absent."""

import os
import subprocess

import pytest

from splitbrain.harness.agent import crash_data
from splitbrain.harness.agent.crash_data import CrashData


@pytest.fixture
def data(tmp_path):
    (tmp_path / "data" / "wal").mkdir(parents=True, mode=0o700)
    (tmp_path / "data" / "wal" / ("long" * 40)).write_bytes(b"x" * 3000)
    return tmp_path / "data"


def test_tar_restores_holes_links_modes_and_any_name(data, tmp_path):
    with (data / "wal" / ("sparse" * 30)).open("wb") as file:
        os.pwrite(file.fileno(), b"middle", 1 << 20)
        file.truncate(8 << 20)
    (data / os.fsdecode(b"\xff\n")).touch()
    (data / "outside").symlink_to("/etc/passwd")
    os.mkfifo(data / "pipe")
    CrashData(tmp_path).save(1)
    assert sum(path.stat().st_size for path in (tmp_path / crash_data.DIRECTORY).iterdir()) < 100_000
    (tmp_path / "copy").mkdir()
    subprocess.run(["tar", "-xzf", tmp_path / CrashData(tmp_path).compress(1)], cwd=tmp_path / "copy", check=True)
    (data / "pipe").unlink()
    subprocess.run(["diff", "-r", "--no-dereference", data, tmp_path / "copy" / "data"], check=True)
    assert (tmp_path / "copy" / "data" / "wal").stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize(("limit", "value"), [("MAX_BYTES", 2000), ("_MAX_COPY_S", -1), ("_MIN_FREE_BYTES", 1 << 70)])
def test_at_a_limit_no_part_is_kept(data, tmp_path, monkeypatch, limit, value):
    monkeypatch.setattr(crash_data, limit, value)
    with pytest.raises(OSError, match=r"limit|free"):
        CrashData(tmp_path).save(1)
    assert not any((tmp_path / crash_data.DIRECTORY).iterdir())


def test_the_oldest_copies_make_room(data, tmp_path, monkeypatch):
    monkeypatch.setattr(crash_data, "_MAX_TOTAL_BYTES", 20_000)
    for number in range(1, 12):
        CrashData(tmp_path).save(number)
    assert (tmp_path / CrashData(tmp_path).compress(11)).is_file()
    with pytest.raises(OSError, match="limit"):
        CrashData(tmp_path).compress(1)
