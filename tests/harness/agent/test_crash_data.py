"""The copy of a node's data unpacks to the same tree, and is either complete or absent."""

import os
import subprocess

import pytest

from splitbrain.harness.agent import crash_data
from splitbrain.harness.agent.crash_data import CrashData
from splitbrain.harness.agent.disk_layer.transfer import list_entries, load_disk
from splitbrain.harness.safety.archives import find_archive_problem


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


@pytest.mark.parametrize("has_layer", [False, True])
def test_tar_restores_attributes_and_links_in_another_place(data, tmp_path, has_layer):
    first = "a" * 150
    with (data / first).open("wb") as file:
        os.pwrite(file.fileno(), b"end", 1 << 20)
    (data / first).chmod(0o4755)
    (data / "wal" / "second").hardlink_to(data / first)
    (data / "wal" / "absolute").symlink_to(data / first)
    (data / "around").symlink_to(f"../data/{first}")
    attributes = {b"user.binary": bytes(range(256)), b"user.empty": b"", b"user.=%3D\xff": b"7"}
    attributes |= {b"user.%d" % size: b"x" * size for size in range(70, 80)}  # records of about 100 bytes
    for path in (".", "wal", first):
        for name, value in attributes.items():
            os.setxattr(data / path, name, value)

    def write_from_layer(path):
        disk = load_disk(data)
        crash_data.write_archive(path, data, list_entries(disk))
        disk.store.destroy()

    CrashData(tmp_path).save(1, write_from_layer if has_layer else None)
    archive = tmp_path / CrashData(tmp_path).compress(1)
    assert find_archive_problem(archive) is None
    copy = tmp_path / "copy" / "data"
    copy.parent.mkdir()
    command = ["tar", "--xattrs", "-xzf", archive, "data"]
    assert not subprocess.check_output(command, cwd=copy.parent, stderr=subprocess.STDOUT)
    assert (copy / first).read_bytes() == (data / first).read_bytes()
    for path in ("wal/second", "wal/absolute", "around"):
        assert (copy / path).samefile(copy / first)
    for path in (".", "wal", first):
        assert crash_data.read_extended_attributes(bytes(copy / path)) == attributes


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
