"""Files, directories and SQLite."""

import fcntl
import functools
import mmap
import os
import shutil
import sqlite3
import tempfile
import time
from contextlib import closing
from pathlib import Path

from observe import behaviour, cleanup, in_thread, outcome, own, own_descriptor, tcp_socket

DIRECTORY = Path("scratch")
FILE, OTHER = DIRECTORY / "file", DIRECTORY / "other"


def file_behaviour(function):
    """Register a function that runs with an empty `DIRECTORY`."""

    @functools.wraps(function)
    def run():
        DIRECTORY.mkdir()
        cleanup.callback(shutil.rmtree, DIRECTORY)
        return function()

    return behaviour(run)


def create(flags=0):
    return own_descriptor(os.open(FILE, os.O_RDWR | os.O_CREAT | flags))


@file_behaviour
def sync_a_file():
    file = own(FILE.open("wb", buffering=0))
    return file.write(b"ab"), os.fsync(file), file.write(b"cd"), os.fdatasync(file.fileno()), FILE.read_bytes()


@file_behaviour
def sync_a_directory():
    FILE.touch()
    return os.fsync(own_descriptor(os.open(DIRECTORY, os.O_RDONLY | os.O_DIRECTORY)))


@file_behaviour
def sync_a_removed_file():
    descriptor = create()
    FILE.unlink()
    return os.write(descriptor, b"ab"), os.fsync(descriptor), os.pread(descriptor, 9, 0), os.fstat(descriptor).st_nlink


@file_behaviour
def sync_errors():
    sock, closed = tcp_socket(), os.open(FILE, os.O_CREAT)
    os.close(closed)
    return [[outcome(sync, target) for target in (closed, sock, -1, "text")] for sync in (os.fsync, os.fdatasync)]


@file_behaviour
def synchronous_writes():
    seen = []
    for flag in (os.O_SYNC, os.O_DSYNC):
        descriptor = create(flag | os.O_APPEND)
        seen.append([os.write(descriptor, b"ab"), fcntl.fcntl(descriptor, fcntl.F_GETFL) & flag == flag])
    return seen, FILE.read_bytes()


@file_behaviour
def holes_and_truncation():
    descriptor = create()
    os.pwrite(descriptor, b"abc", 2)
    os.ftruncate(descriptor, 4)
    return FILE.read_bytes(), os.lseek(descriptor, 0, os.SEEK_CUR), os.lseek(descriptor, 0, os.SEEK_END)


@file_behaviour
def rename_over_an_open_file():
    FILE.write_text("old")
    OTHER.write_text("new")
    with FILE.open() as old:
        os.rename(OTHER, FILE)
        return old.read(), FILE.read_text(), outcome(os.replace, OTHER, FILE)


@file_behaviour
def path_errors():
    FILE.touch()
    opening = outcome(create, os.O_EXCL), outcome(OTHER.read_text), outcome(DIRECTORY.read_text)
    return opening, outcome(DIRECTORY.rmdir), outcome(DIRECTORY.mkdir), outcome(os.listdir, FILE)


@file_behaviour
def memory_map():
    FILE.write_bytes(b"....")
    mapped = own(mmap.mmap(create(), 0))
    mapped[:2] = b"ab"
    flushed = mapped.flush(), FILE.read_bytes()
    mapped.resize(6)
    mapped[4:] = b"cd"
    return flushed, mapped.flush(0, 6), FILE.read_bytes(), outcome(mapped.flush, 1, 1)


@file_behaviour
def flock_without_blocking():
    first, second, exclusive = create(), create(), fcntl.LOCK_EX | fcntl.LOCK_NB
    fcntl.flock(first, exclusive)
    refused = outcome(fcntl.flock, second, exclusive)
    fcntl.flock(first, fcntl.LOCK_UN)
    return refused, fcntl.flock(second, exclusive)


@file_behaviour
def temporary_files():
    with tempfile.TemporaryDirectory(dir=DIRECTORY) as directory:
        with tempfile.NamedTemporaryFile(dir=directory) as first, tempfile.NamedTemporaryFile(dir=directory) as second:
            while_open = first.name != second.name, len(os.listdir(directory))
        after_closing = os.listdir(directory)
    with tempfile.TemporaryFile(buffering=0) as anonymous:
        return while_open, after_closing, os.listdir(DIRECTORY), anonymous.write(b"x"), os.fsync(anonymous)


@file_behaviour
def working_directory():
    FILE.write_text("content")
    start = os.getcwd()
    agree = os.path.realpath(".") == start, os.path.samefile(start, "."), Path(start, FILE).read_text()
    cleanup.callback(os.chdir, start)
    os.chdir(DIRECTORY)
    return agree, os.path.relpath(os.getcwd(), start), Path(FILE.name).read_text(), os.path.realpath("..") == start


@file_behaviour
def modification_time_follows_the_clock():
    before = time.time()
    FILE.write_text("content")
    stamps = FILE.stat().st_mtime, os.fstat(create()).st_mtime, next(own(os.scandir(DIRECTORY))).stat().st_mtime
    return [before - 2 <= stamp <= time.time() + 2 for stamp in stamps]  # file systems have coarse clocks


@file_behaviour
def set_modification_time():
    FILE.touch()
    os.utime(FILE, (1000, 2000))
    explicit = FILE.stat().st_atime == 1000, FILE.stat().st_mtime_ns == 2000 * 10**9
    before = time.time()
    os.utime(FILE)
    return explicit, before - 2 <= FILE.stat().st_mtime <= time.time() + 2


@file_behaviour
def list_a_directory():
    FILE.write_text("content")
    OTHER.mkdir()
    (DIRECTORY / "link").symlink_to(FILE.name)
    entries = sorted((entry.path, entry.is_dir(), entry.is_symlink()) for entry in own(os.scandir(DIRECTORY)))
    return sorted(os.listdir(DIRECTORY)), entries, (DIRECTORY / "link").stat().st_size


def open_database():
    return closing(sqlite3.connect(FILE, timeout=0, isolation_level=None))


def rows(database):
    return database.execute("select value from items order by value").fetchall()


@file_behaviour
def sqlite_commit_and_rollback():
    with open_database() as database:
        database.executescript("begin; create table items (value); insert into items values (1); commit")
        database.executescript("begin; insert into items values (2); rollback")
    return rows(own(open_database())), os.listdir(DIRECTORY)


@file_behaviour
def sqlite_write_ahead_log():
    writer, reader = own(open_database()), own(open_database())
    mode = writer.execute("pragma journal_mode=wal").fetchone()
    writer.executescript("create table items (value); begin; insert into items values (1)")
    uncommitted = rows(reader), outcome(reader.execute, "begin immediate")
    writer.execute("commit")
    return mode, uncommitted, rows(reader), sorted(os.listdir(DIRECTORY))


@file_behaviour
def sqlite_in_another_thread():
    def read():
        with open_database() as connection:
            return rows(connection)

    database = own(open_database())
    database.execute("create table items as select 1 as value")
    return in_thread(read)(), in_thread(rows, database)()
