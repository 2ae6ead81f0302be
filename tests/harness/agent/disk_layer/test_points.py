"""Crash points through a real mount: their labels, and holding a process at one."""

import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from splitbrain.harness.agent.disk_layer.labels import make_template
from support.machines.disk_layer import TIMEOUT_S, mount_layer
from support.processes.waiting import eventually

REPLACE = """
file = os.open("state-17.tmp", os.O_CREAT | os.O_WRONLY)
os.write(file, b"new")
os.fsync(file)
os.rename("state-17.tmp", "state")
os.fsync(os.open(".", os.O_RDONLY))
os.mkdir("done")
"""
RENAMED = "after rename state-#.tmp -> state (sync)"


@pytest.fixture
def layer(tmp_path):
    (tmp_path / "data").mkdir()
    with mount_layer(tmp_path / "data") as mounted:
        yield mounted


@contextmanager
def start(layer, code):
    with subprocess.Popen([sys.executable, "-S", "-c", f"import os\n{code}"], cwd=layer.path) as process:
        try:
            yield process
        finally:
            process.kill()


def run(layer, code):
    with start(layer, code) as process:
        assert process.wait(TIMEOUT_S) == 0


def read_system_call(pid):
    """Return the number and the arguments of the call in which the process is blocked."""
    return Path(f"/proc/{pid}/syscall").read_text().split()


def claim(layer):
    eventually("the process is held", lambda: layer.call("claim_point"), TIMEOUT_S)
    return layer.call("claim_point")


@pytest.mark.parametrize(
    ("paths", "template"),
    [
        ([b"wal/0000000000000000-00000000000000ab.wal", b"wal/000000000000000f-0000000000001234.wal"], "wal/#-#.wal"),
        ([b"version-2/log.1", b"version-2/log.10000000a"], "version-#/log.#"),
        ([b"S-R3F-xKqTzmWp/tav.idx", b"S-R3F-9aB0cD1e/tav.idx"], "S-R#F-#/tav.idx"),
        ([b"tmpab_xkqzt", b"tmp0123wxyz"], "tmp#"),
        ([b"currentEpoch.tmp"], "currentEpoch.tmp"),
        ([b"a\n\xff"], "a??"),
    ],
)
def test_the_generations_of_a_file_have_one_template(paths, template):
    assert set(map(make_template, paths)) == {template}


@pytest.mark.local
class TestMounted:
    def test_each_change_is_a_point_and_a_sync_is_two(self, layer):
        run(layer, f'os.close(os.open("probe", os.O_CREAT))\nos.unlink("probe")\n{REPLACE}')
        assert layer.call("count_points") == dict.fromkeys(
            [
                *("after create state-#.tmp", "after write state-#.tmp (create)"),
                *("before sync state-#.tmp (write)", "after sync state-#.tmp (write)", RENAMED),
                *("before syncdir . (rename state)", "after syncdir . (rename state)", "after mkdir done"),
            ],
            1,
        )

    def test_a_file_is_followed_when_its_directory_is_renamed(self, layer):
        code = 'os.mkdir("a")\nfile = open("a/log", "wb", 0)\nos.rename("a", "b")\nfile.write(b"x")'
        run(layer, code)
        assert "after write b/log (create)" in layer.call("count_points")

    def test_a_process_is_held_until_it_is_released(self, layer):
        layer.call("watch_points", pattern="^after rename")
        with start(layer, REPLACE) as process:
            assert claim(layer) == {
                "name": RENAMED,
                "context": "after sync state-#.tmp (write)",
                "path": "state-17.tmp",
            }
            assert (layer.call("find_hold_state"), process.poll()) == ("held", None)
            layer.call("release_point")
            assert (process.wait(TIMEOUT_S), layer.call("find_hold_state")) == (0, "released")
        assert sorted(os.listdir(layer.path)) == ["done", "state"]

    @pytest.mark.parametrize(
        ("pattern", "after_kill", "after_power_failure"),
        [
            ("before sync ", {"state-17.tmp": b"new"}, {}),
            ("after sync ", {"state-17.tmp": b"new"}, {"state-17.tmp": b"new"}),
            ("after rename", {"state": b"new"}, {"state-17.tmp": b"new"}),
            ("after syncdir", {"state": b"new"}, {"state": b"new"}),
        ],
    )
    def test_a_crash_leaves_the_state_of_the_point(self, layer, pattern, after_kill, after_power_failure):
        layer.call("watch_points", pattern=pattern)
        with start(layer, REPLACE) as process:
            claim(layer)
            process.kill()
            process.wait(TIMEOUT_S)
        layer.call("note_kill")
        assert layer.call("find_hold_state") == "killed"
        assert {path.name: path.read_bytes() for path in layer.path.iterdir()} == after_kill
        layer.cut()
        assert {path.name: path.read_bytes() for path in layer.path.iterdir()} == after_power_failure

    def test_the_changes_of_other_processes_wait_and_are_not_lost(self, layer):
        (layer.path / "other").write_bytes(b"")
        layer.call("watch_points", pattern="after write state")
        with start(layer, REPLACE) as held:
            claim(layer)
            with start(layer, 'os.write(os.open("other", os.O_WRONLY), b"late")') as other:
                eventually("it waits", lambda: read_system_call(other.pid)[1:4:2] == ["0x3", "0x4"], TIMEOUT_S)
                assert "after write other (create)" not in layer.call("count_points")
                layer.call("release_point")
                assert (held.wait(TIMEOUT_S), other.wait(TIMEOUT_S)) == (0, 0)
        assert (layer.path / "other").read_bytes() == b"late"

    def test_skipped_points_are_passed_and_reported(self, layer):
        layer.call("watch_points", pattern="rename .* ->|mkdir", skipped=[RENAMED])
        with start(layer, REPLACE):
            assert claim(layer)["name"] == "after mkdir done"
            assert RENAMED in layer.call("watch_points", pattern=None)

    @pytest.mark.parametrize(
        ("watch", "path"),
        [
            ({}, "part.1"),
            ({"context": "after mkdir part"}, "part.2"),
            ({"context": "repeat 1"}, "part.3"),
            ({"skipped_contexts": {"after mkdir part.#": ["start"]}}, "part.2"),
        ],
    )
    def test_a_context_chooses_among_the_calls_at_a_point(self, layer, watch, path):
        layer.call("watch_points", pattern="mkdir", **watch)
        with start(layer, 'for number in "123": os.mkdir(f"part.{number}")'):
            held = claim(layer)
            assert (held["name"], held["path"]) == ("after mkdir part.#", path)
            assert held["context"] in layer.call("watch_points", pattern=None)[held["name"]]
            assert layer.call("count_contexts")[held["name"]][held["context"]] == 1

    def test_a_torn_append_at_a_point_ends_in_its_middle(self, layer):
        sizes = set()
        for seed in range(20):
            (layer.path / "file").write_bytes(b"")
            layer.call("sync_all")
            with (layer.path / "file").open("ab") as file:
                file.write(b"x" * 16384)
            layer.call("lose_power", torn=True, midway=True, seed=seed)
            sizes.add((layer.path / "file").stat().st_size)
        assert sizes - {0} == {4096, 8192, 12288}

    @pytest.mark.slow
    def test_a_hold_ends_by_itself_and_is_then_no_evidence(self, layer):
        layer.call("watch_points", pattern="rename .* ->")
        with start(layer, REPLACE) as process:
            claim(layer)
            assert process.wait(TIMEOUT_S) == 0
        layer.call("note_kill")
        assert layer.call("find_hold_state") == "released"
