"""A power failure loses what a file system may lose, and never what was synced."""

import contextlib
import errno
import json
import os
import tempfile
from pathlib import Path
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.environments.base import DiskSetting
from splitbrain.harness.environments.sim.programs.disk import DiskMirror, identify
from support.programs.scripted import Simulated

PROLOGUE = """
import ctypes, json, mmap, os, sqlite3, sys, time
from pathlib import Path
os.chdir("data")
if os.path.exists("../ran"):
    print(json.dumps({path.name: path.read_bytes().decode("latin-1") for path in Path().iterdir()}))
    sys.exit()
open("../ran", "w").close()
def write(name, text, mode="w", sync=False):
    with open(name, mode) as file:
        file.write(text); file.flush()
        if sync: os.fsync(file)
def sync_directory(): os.fsync(os.open(".", os.O_RDONLY))
"""


def lose_power(directory, source, after_s=0.5, startup_s=0, **setting):
    """Run the source, cut the power, and return the files that the restarted node finds."""

    async def steer(environment):
        await environment.sleep(after_s)
        await environment.set_disk("n1", DiskSetting(volatile=True, **setting))
        await environment.kill("n1")
        await environment.set_disk("n1", DiskSetting())
        await environment.start("n1")
        await environment.sleep(0.1)

    return json.loads(
        Simulated(directory, f"{PROLOGUE}{source}\ntime.sleep(1000)", steer, startup_s=startup_s).lines()[-1]
    )


SYNCED = """
write("fsync", "kept", sync=True)
os.write(fd := os.open("fdatasync", os.O_WRONLY | os.O_CREAT), b"kept"); os.fdatasync(fd)
os.write(fd := os.open("c", os.O_WRONLY | os.O_CREAT), b"kept"); ctypes.CDLL(None).fsync(fd)
write("mapped", "....", sync=True)
mapping = mmap.mmap(os.open("mapped", os.O_RDWR), 0); mapping[:] = b"kept"; mapping.flush()
write("../outside", "kept", sync=True); os.rename("../outside", "moved")
if os.fork() == 0:
    write("child", "kept", sync=True); os._exit(0)
o_sync, o_dsync = (os.open(name, os.O_WRONLY | os.O_CREAT | getattr(os, name)) for name in ("O_SYNC", "O_DSYNC"))
closed, rwf = os.open("closed", os.O_WRONLY | os.O_CREAT | os.O_SYNC), os.open("RWF", os.O_WRONLY | os.O_CREAT)
write("unsynced", "")
sync_directory()
for fd in (o_sync, o_dsync, closed): os.write(fd, b"kept")
os.close(closed)
os.pwritev(rwf, [b"kept"], 0, os.RWF_DSYNC)
write("unsynced", "lost", "a"); write("fsync", "lost", "a"); mapping[:] = b"lost"
"""


@pytest.mark.slow
@pytest.mark.parametrize("posix", [False, True])
def test_every_way_to_sync_keeps_the_data(tmp_path, posix):
    names = ["fsync", "fdatasync", "c", "mapped", "moved", "child", "O_SYNC", "O_DSYNC", "closed", "RWF"]
    assert lose_power(tmp_path, SYNCED, posix=posix) == {**dict.fromkeys(names, "kept"), "unsynced": ""}


SYNCHRONOUS = """
def open_synchronous(name): return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_SYNC)
early = open_synchronous("early"); time.sleep(0.3)
write("repeated", "lost", sync=True); write("first", ""); write("second", ""); sync_directory()
write("repeated", "kept", "r+"); time.sleep(1.2)
renamed, moved = open_synchronous("temporary"), open_synchronous("../outside")
os.rename("../outside", "moved"); os.rename("temporary", "renamed"); os.write(renamed, b"kept"); sync_directory()
if os.fork() == 0:
    for fd in [open_synchronous("first"), open_synchronous("second")]: os.write(fd, b"kept")
    os._exit(0)
for fd in (early, moved, open_synchronous("repeated")): os.write(fd, b"kept")
"""


@pytest.mark.slow
@pytest.mark.parametrize("posix", [False, True])
def test_synchronous_writes_are_kept_wherever_and_whenever_the_file_was_opened(tmp_path, posix):
    names = ["early", "repeated", "first", "second", "renamed", "moved"]
    assert lose_power(tmp_path, SYNCHRONOUS, after_s=2, startup_s=0.2, posix=posix) == dict.fromkeys(names, "kept")


@pytest.mark.slow
def test_a_program_may_recover_from_a_failed_sync_by_writing_again(tmp_path):
    source = """
fd = os.open("log", os.O_WRONLY | os.O_CREAT); sync_directory(); time.sleep(0.5)
while os.pwrite(fd, b"kept", 0) and ctypes.CDLL(None).fsync(fd): time.sleep(0.3)
time.sleep(1000)
"""

    async def steer(environment):
        await environment.sleep(0.2)
        for sync_error in (True, False):
            await environment.set_disk("n1", DiskSetting(sync_error=sync_error, volatile=True, posix=True))
            await environment.sleep(1)
        await environment.kill("n1")
        await environment.set_disk("n1", DiskSetting())
        await environment.start("n1")
        await environment.sleep(0.1)

    assert json.loads(Simulated(tmp_path, PROLOGUE + source, steer).lines()[-1]) == {"log": "kept"}


@pytest.mark.slow
def test_time_passes_and_earlier_messages_arrive_while_c_code_syncs(tmp_path):
    source = """
import ctypes, os, socket, time
udp = socket.socket(type=socket.SOCK_DGRAM); udp.bind(("", 1))
if socket.gethostname() == "n2":
    while True: print(udp.recv(9).decode())
time.sleep(1); udp.sendto(b"before", ("n2", 1)); start = time.monotonic()
ctypes.CDLL(None).fsync(os.open("data/file", os.O_WRONLY | os.O_CREAT))
udp.sendto(b"took %d" % (time.monotonic() - start), ("n2", 1))
time.sleep(3); udp.sendto(b"slept", ("n2", 1))
"""

    async def steer(environment):
        await environment.set_disk("n1", DiskSetting(sync_delay_ms=2000))
        await environment.sleep(10)

    lines = Simulated(tmp_path, source, steer, nodes=2).timed_lines("n2")
    assert [(round(time_s), text) for time_s, text in lines] == [(1, "before"), (3, "took 2"), (6, "slept")]


@pytest.mark.slow
def test_the_file_system_model_decides_what_an_unsynced_replacement_leaves(tmp_path):
    old = 'write("renamed", "old", sync=True); write("rewritten", "old", sync=True); sync_directory()\n'
    new = 'write("new", "new"); os.replace("new", "renamed"); write("rewritten", "new")\n'
    assert lose_power(tmp_path, old + new) == {"renamed": "old", "rewritten": "old"}
    assert lose_power(tmp_path, f"{old}{new}sync_directory()") == {"renamed": "new", "rewritten": "new"}
    assert lose_power(tmp_path, f"{old}{new}sync_directory()", posix=True) == {"renamed": "", "rewritten": "old"}


@pytest.mark.slow
def test_old_writes_reach_the_disk_without_a_sync(tmp_path):
    assert lose_power(tmp_path, 'write("file", "old")', after_s=40) == {"file": "old"}


@pytest.mark.slow
def test_syncs_are_slow_or_fail_also_in_c(tmp_path):
    source = """
import ctypes, os, time
libc, fd = ctypes.CDLL(None, use_errno=True), os.open("data/file", os.O_WRONLY | os.O_CREAT)
os.fsync(fd); print("python"); libc.fsync(fd); print("c"); time.sleep(10)
try: os.fsync(fd)
except OSError as error: print(error.errno, libc.fsync(fd), ctypes.get_errno())
"""

    async def steer(environment):
        await environment.set_disk("n1", DiskSetting(sync_delay_ms=2000))
        await environment.sleep(5)
        await environment.set_disk("n1", DiskSetting(sync_error=True))
        await environment.sleep(20)

    lines = [(round(time_s), text) for time_s, text in Simulated(tmp_path, source, steer).timed_lines()]
    assert lines[0] == (2, "python")
    assert [text for _, text in lines] == ["python", "c", f"{errno.EIO} -1 {errno.EIO}"]
    assert lines[1][0] == 4


NAMES = st.sampled_from(["a", "b", "d", "d/a", "d/b"])
STEPS = st.one_of(
    st.tuples(st.just("write"), NAMES, st.integers(0, 9000), st.binary(min_size=1, max_size=3)),
    st.tuples(st.sampled_from(["rewrite", "unlink", "mkdir", "rmdir", "sync"]), NAMES),
    st.tuples(st.sampled_from(["rename", "link"]), NAMES, NAMES),
    st.tuples(st.just("truncate"), NAMES, st.integers(0, 9000)),
)


def perform(mirror, root, kind, name, *arguments):
    """Make a change, and announce it first as the seccomp filter would."""
    path = str(root / name)
    if kind in ("write", "rewrite"):
        mirror.before_open(path, flags := os.O_WRONLY | os.O_CREAT | (os.O_TRUNC if kind == "rewrite" else 0))
        offset, data = arguments or (0, b"new")
        with open(os.open(path, flags), "wb") as file:
            os.pwrite(file.fileno(), data, offset)
    elif kind == "truncate":
        mirror.before_truncation(path, *arguments)
        os.truncate(path, *arguments)
    elif kind == "sync":
        mirror.sync(identify(path))
    else:
        mirror.before_name_change()
        getattr(os, kind)(path, *(root / other for other in arguments))


def read_tree(root):
    return {str(path.relative_to(root)): path.is_dir() or path.read_bytes() for path in root.rglob("*")}


@pytest.mark.integration
@settings(max_examples=150)
@given(st.lists(STEPS, max_size=15), st.lists(STEPS, max_size=8), st.booleans(), st.booleans(), st.randoms())
def test_a_synced_file_survives_whatever_happens_to_the_others(earlier, later, torn, posix, random):
    with tempfile.TemporaryDirectory() as scratch:
        (root := Path(scratch, "data")).mkdir()
        mirror = DiskMirror(root, Path(scratch, "mirror"), lambda: 0.0, lambda file_id: [])
        for steps, prefix in ((earlier, root), (later, root / "later")):
            if prefix != root:
                perform(mirror, root, "mkdir", "later")
                for path in (root, *root.rglob("*")):
                    mirror.sync(identify(path))
                synced = read_tree(root)
            for step in steps:
                with contextlib.suppress(OSError):
                    perform(mirror, prefix, *step)
        mirror.lose_power(torn, posix, Random(random.random()), ())
        assert {name: content for name, content in read_tree(root).items() if "later/" not in name} == synced
