"""No file that a system under test can leave breaks the archive, and the archive is safe to unpack."""

from __future__ import annotations

import os
import socket
import subprocess
import tarfile
from pathlib import Path

import pytest

from splitbrain.harness.campaign import tarball as module
from splitbrain.harness.campaign.tarball import create_tarball

ODD_NAMES = ["10:15:00.log", "two\nlines", os.fsdecode(b"\xff\xfe"), "--remove-files", 'a*?"<>|\\', "x" * 255]


@pytest.fixture
def source(tmp_path, monkeypatch):
    (tmp_path / "source").mkdir()
    monkeypatch.chdir(tmp_path / "source")
    return tmp_path / "source"


@pytest.fixture(params=["tar", "tarfile"])
def unpack(request, tmp_path):
    """A function that packs these names, and returns where they were unpacked and the names that were reported."""

    def unpack(names):
        archive, target = tmp_path / "all.tar.gz", tmp_path / "target"
        with create_tarball(archive) as tarball:
            for name in names:
                tarball.add_path(name, Path(name))
        target.mkdir()
        if request.param == "tar":
            subprocess.run(["tar", "-xzf", archive, "-C", target], check=True, timeout=60)
        else:
            with tarfile.open(archive) as reader:
                reader.extraction_filter = getattr(tarfile, "data_filter", None)
                reader.extractall(target)
        return target, {omission.name for omission in tarball.omissions}

    return unpack


def test_any_name_survives(source, unpack):
    for name in ODD_NAMES:
        Path(name).write_bytes(os.fsencode(name))
    target, omitted = unpack(ODD_NAMES)
    assert not omitted
    assert {path.name: path.read_bytes() for path in target.iterdir()} == {n: os.fsencode(n) for n in ODD_NAMES}


def test_special_files_and_links_that_lead_out_are_listed_and_left_out(source, unpack):
    (source.parent / "outside").write_text("not of the run")
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("admin.sock")
    os.mkfifo("pipe")
    links = {"absolute": source.parent / "outside", "upwards": "../outside", "dangling": "gone"}
    for name, destination in links.items():
        Path(name).symlink_to(destination)
    Path("last").write_text("data")

    target, omitted = unpack(["admin.sock", "pipe", "vanished", "absolute", "upwards", "dangling", "last"])
    assert omitted == {"admin.sock", "pipe", "vanished", "absolute", "upwards"}
    assert sorted(os.listdir(target)) == ["dangling", "last"]
    assert os.readlink(target / "dangling") == "gone"


@pytest.mark.parametrize("name", ["wal", os.fsdecode(b"\xff") * 200], ids=["plain", "odd"])
def test_the_holes_of_a_huge_sparse_file_are_not_read(source, unpack, name):
    size = 1 << 40
    with open(name, "wb") as file:
        file.write(b"first")
        file.seek(size // 2)
        file.write(b"second")
        file.truncate(size)
    Path("last").write_text("data")

    target, omitted = unpack([name, "last"])
    assert (omitted, (target / name).stat().st_size, (target / "last").read_text()) == (set(), size, "data")
    with (target / name).open("rb") as file:
        assert [os.pread(file.fileno(), 6, offset) for offset in (0, size // 2)] == [b"first\0", b"second"]


def test_a_file_with_too_much_data_is_listed_and_left_out(source, unpack, monkeypatch):
    monkeypatch.setattr(module, "MAX_FILE_BYTES", 4)
    Path("large").write_text("12345")
    Path("small").write_text("1234")
    target, omitted = unpack(["large", "small"])
    assert (omitted, os.listdir(target)) == ({"large"}, ["small"])


def test_a_file_that_shrinks_or_cannot_be_opened_does_not_affect_the_next(source, unpack, monkeypatch):
    for name in ("shrinks", "unreadable", "last"):
        Path(name).write_text("data")
    find_extents, open_file = module.find_extents, os.open

    def find_and_truncate(*arguments):
        extents = list(find_extents(*arguments))
        os.truncate("shrinks", 2)
        return extents

    def refuse(path, *arguments, **options):  # as root, permissions would not do
        if str(path) == "unreadable":
            raise PermissionError(13, "Permission denied")
        return open_file(path, *arguments, **options)

    monkeypatch.setattr(module, "find_extents", find_and_truncate)
    monkeypatch.setattr(os, "open", refuse)
    target, omitted = unpack(["shrinks", "unreadable", "last"])
    assert omitted == {"shrinks", "unreadable"}
    assert {path.name: path.read_text() for path in target.iterdir()} == {"shrinks": "da\0\0", "last": "data"}


def test_no_member_grants_rights_or_locks_its_reader_out(source, unpack):
    Path("program").touch()
    Path("program").chmod(0o6577)
    Path("closed").mkdir(0o500)
    target, _ = unpack(["program", "closed"])
    assert (target / "program").stat().st_mode & 0o7722 == 0o700
    assert (target / "closed").stat().st_mode & 0o700 == 0o700


def test_an_archive_that_was_not_completed_leaves_no_file(source):
    with pytest.raises(KeyboardInterrupt), create_tarball(source / "all.tar.gz"):
        raise KeyboardInterrupt
    assert not os.listdir(source)
