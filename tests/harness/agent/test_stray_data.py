"""Which files count as data outside the data directory. This process plays the node."""

import mmap
import os
from contextlib import ExitStack, closing

import pytest

from splitbrain.harness.agent.stray_data import StrayData

RECORD, SIZE = b"[1, 2]\n", 4096


def append(path, _, is_starting):
    if is_starting and path.exists():
        path.read_bytes()
    with path.open("ab") as file:
        file.write(RECORD)


def replace(path, _, is_starting):
    path.with_suffix(".new").write_bytes(path.read_bytes() + RECORD if path.exists() else RECORD)
    path.with_suffix(".new").rename(path)


def preallocate(path, _, is_starting):
    with open(os.open(path, os.O_RDWR | os.O_CREAT), "r+b") as file:
        file.truncate(SIZE) if is_starting else file.write(RECORD)
    path.read_bytes()


def build_mapping(flags):
    def store(path, life, is_starting):
        if is_starting:
            with open(os.open(path, os.O_RDWR | os.O_CREAT | flags), "r+b") as file:
                file.truncate(SIZE)
                life.mapping = life.enter_context(mmap.mmap(file.fileno(), SIZE))
        life.mapping.write(b"s" if is_starting else RECORD)  # so that the page is dirty before the mark

    return store


def log(path, life, is_starting):
    if is_starting:
        life.log = life.enter_context(path.open("a+b", buffering=0))
    life.log.write(RECORD)
    os.fsync(life.log)


def spool(path, _, is_starting):
    path.write_bytes(RECORD * 1000)
    path.read_bytes()


def cache(path, _, is_starting):
    if not path.exists():
        path.write_bytes(RECORD)
        os.utime(path, (0, 0))
    path.read_bytes()


@pytest.fixture
def search(tmp_path):
    """Return a function that plays two lives of a node, and returns whether its file was found."""

    def search(name, use, named=(), private=None, logs=()):
        (tmp_path / "n1" / "data").mkdir(parents=True)
        (path := (tmp_path / "n1" / name).resolve()).parent.mkdir(exist_ok=True)
        with closing(StrayData(tmp_path / "n1", lambda: [os.getpid()])) as stray:
            with ExitStack() as life:
                use(path, life, is_starting=True)
                stray.mark([str(tmp_path / other) for other in named], private and str(tmp_path / private), logs)
                use(path, life, is_starting=False)
            stray.watch()
            assert stray.find() == []
            with ExitStack() as life:
                use(path, life, is_starting=True)
                assert stray.find() in ([], [str(path)])
                return bool(stray.find())

    return search


@pytest.mark.parametrize("use", [append, replace, preallocate, build_mapping(0)])
@pytest.mark.parametrize("name", ["db/000001.log", "store"])
def test_a_file_that_is_changed_and_read_back_is_data(search, name, use):
    assert search(name, use)


@pytest.mark.parametrize("use", [log, spool, cache, build_mapping(os.O_TRUNC)])
def test_a_file_that_is_only_written_or_started_afresh_or_unchanged_is_not(search, use):
    assert not search("store", use)


@pytest.mark.parametrize("name", ["data/log", "server.pid", "LOCK", "db-shm", "hsperfdata_root/7", "node.log", "own"])
def test_covered_files_and_those_of_known_kinds_are_left_out(search, name):
    assert not search(name, append, logs=["own"])


@pytest.mark.parametrize(
    ("use", "options", "is_found"),
    [
        (append, {"named": ["elsewhere"]}, True),
        (append, {"named": ["elsewhere/db"]}, True),
        (append, {"private": "."}, True),
        (build_mapping(0), {}, True),
        (append, {"named": ["elsewhere/d"]}, False),
    ],
)
def test_files_elsewhere_are_found_only_if_they_are_known_to_be_the_nodes(search, use, options, is_found):
    assert search("../elsewhere/db-wal", use, **options) == is_found
