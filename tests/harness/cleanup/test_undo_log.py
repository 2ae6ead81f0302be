"""The undo log: on the disk before anything is done, its writer's alone while it lives, and read by whoever heals."""

from __future__ import annotations

import errno
import os
import re
import resource
import signal
import subprocess
import sys
import tempfile
import threading
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness.cleanup import undo_log as undo_log_module
from splitbrain.harness.cleanup.heal import heal
from splitbrain.harness.cleanup.undo_log import FileUndoLog, NullUndoLog, RunEntry, lock_abandoned_logs, state_directory
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nemesis import FAULTS

RUN = RunEntry("imagined", "/store/run", {"things": [1, 2]})
DEADLINE_S = 30.0


@pytest.fixture(autouse=True)
def state(tmp_path, monkeypatch):
    """Where undo logs are kept, by this test alone."""
    monkeypatch.setenv("SPLITBRAIN_STATE", str(tmp_path / "state"))
    return tmp_path / "state" / "ledger"


@pytest.fixture
def reclaimed(monkeypatch):
    """What is asked to be removed of dead runs in the imagined environment; what is put into it fails."""
    asked, failures = [], []

    async def reclaim(remains, say):
        asked.append(remains)
        if failures:
            raise EnvironmentFailure(failures.pop())
        say("removed two things")

    add_environment(monkeypatch, reclaim)
    return asked, failures


def add_environment(monkeypatch, reclaim):
    """Let there be an environment `imagined` with that `reclaim`."""
    imagined = SimpleNamespace(reclaim=reclaim)
    monkeypatch.setattr("splitbrain.harness.cleanup.heal.ENVIRONMENTS", {**ENVIRONMENTS, "imagined": imagined})


def healed():
    said = []
    return heal(said.append), said


@contextmanager
def process(program, *arguments):
    """A program of Python that goes on until it is killed, once it has said that it is ready."""
    command = [sys.executable, "-c", program, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as running:
        try:
            assert running.stdout.readline() == "ready\n"
            yield running
        finally:
            running.kill()


WRITER = """
import signal, sys
from splitbrain.harness.cleanup.undo_log import FileUndoLog, RunEntry
undo_log = FileUndoLog(RunEntry("imagined", "/store/run", {"things": [1, 2]}))
for number in range(3):
    undo_log.record_fault("kill", {"nodes": [f"n{number}"]}, f"n{number}")
undo_log.mark_undone(2)
print("ready", flush=True)
signal.pause()
"""


OLD = b"""{"line":"run","environment":"imagined","directory":"/store/run","machines":{"things":[1,2]}}
{"line":"entry","number":1,"fault":"partition","told":"n1 deaf to n2","resolved":{"nodes":["n1"],"drops":{"n1":["n2"]}}}
{"line":"entry","number":2,"fault":"slow","told":"n1 without 80% of the time","resolved":{"nodes":["n1"],"share":0.8}}
{"line":"strike","number":1}
"""


def test_an_undo_log_is_read_and_written_as_version_0_1_0_did(state):
    undo_log = FileUndoLog(RUN)
    undo_log.record_fault("partition", {"nodes": ("n1",), "drops": {"n1": ("n2",)}}, "n1 deaf to n2")
    undo_log.record_fault("slow", {"nodes": ("n1",), "share": 0.8}, "n1 without 80% of the time")
    undo_log.mark_undone(1)
    undo_log.close(clean=False)
    assert undo_log.path.read_bytes() == OLD
    with lock_abandoned_logs() as (found,):
        (entry,) = found.active_faults
        assert FAULTS[entry.fault].decode_injection(entry.resolved).describe() == entry.description


def test_the_undo_log_of_a_writer_that_was_killed_tells_what_it_had_made_and_what_was_in_force(state):
    with process(WRITER) as writer:
        with lock_abandoned_logs() as found:
            assert found == [], "its writer lives"
        writer.kill()
        writer.wait(DEADLINE_S)
        with lock_abandoned_logs() as found:
            (left,) = found
            assert left.run == RUN
            assert [(entry.fault, entry.description, entry.resolved) for entry in left.active_faults] == [
                ("kill", "n0", {"nodes": ["n0"]}),
                ("kill", "n2", {"nodes": ["n2"]}),
            ]


def test_what_is_entered_is_on_the_disk_before_it_is_done(state, monkeypatch):
    synced = []
    monkeypatch.setattr(undo_log_module.os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_size))
    undo_log = FileUndoLog(RUN)
    assert len(synced) == 2, "the file, and the directory that it is in"
    undo_log.record_fault("kill", {"nodes": ["n1"]}, "n1")
    assert synced[-1] == undo_log.path.stat().st_size
    undo_log.mark_undone(1)
    assert synced[-1] == undo_log.path.stat().st_size
    undo_log.close(clean=True)


def test_a_clean_end_leaves_no_undo_log_and_another_one_leaves_it_to_be_healed(state, reclaimed):
    clean, other = FileUndoLog(RUN), FileUndoLog(RUN)
    clean.close(clean=True)
    assert list(state.iterdir()) == [other.path]
    other.close(clean=False)
    assert healed() == (True, ["imagined run /store/run, whose splitbrain process died: removed two things"])
    assert list(state.iterdir()) == []


def test_the_undo_log_of_a_living_run_is_never_touched(state, reclaimed):
    with process(WRITER):
        (file,) = state.iterdir()
        before = file.read_bytes()
        assert healed() == (True, [])
        assert file.read_bytes() == before
    assert reclaimed[0] == []


def test_an_undo_log_is_its_writers_from_the_moment_it_exists(state, monkeypatch):
    """Somebody heals just when the file has been made, and has not been locked yet."""
    make, healers = tempfile.mkstemp, [healed]

    def make_and_be_healed(**options):
        made = make(**options)
        if healers:
            assert healers.pop()() == (True, [])
        return made

    monkeypatch.setattr(tempfile, "mkstemp", make_and_be_healed)
    undo_log = FileUndoLog(RUN)
    assert list(state.iterdir()) == [undo_log.path]
    undo_log.close(clean=True)


def test_heal_says_what_was_in_force_and_what_it_removed_and_then_nothing(state, reclaimed):
    undo_log = FileUndoLog(RUN)
    undo_log.record_fault("partition", {"nodes": ["n1"], "drops": {"n1": ["n2"]}}, "n1 from n2")
    undo_log.record_fault("kill", {"nodes": ["n3"]}, "n3")
    undo_log.mark_undone(2)
    undo_log.close(clean=False)
    head = "imagined run /store/run, whose splitbrain process died: "
    assert healed() == (True, [f"{head}undone: partition, n1 from n2", f"{head}removed two things"])
    assert reclaimed[0] == [{"things": [1, 2], "stopped": []}]
    assert healed() == (True, [])
    assert list(state.iterdir()) == []


def test_heal_tells_the_environment_which_nodes_are_still_shut_down(state, reclaimed):
    undo_log = FileUndoLog(RUN)
    undo_log.mark_undone(undo_log.record_fault("shutdown", {"nodes": ["n1"]}, "n1"))
    undo_log.record_fault("shutdown", {"nodes": ["n2"]}, "n2")
    undo_log.record_fault("shutdown", {"nodes": ["n3"], "name": "shutdown"}, "n3")  # a custom fault
    undo_log.close(clean=False)
    _, lines = healed()
    assert [record["stopped"] for record in reclaimed[0]] == [["n2"]]
    assert ["not undone" in line for line in lines[:2]] == [False, True]


@contextmanager
def no_file_grows_beyond(size):
    """As on a full disk: what still fits is written, and then nothing more."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)


def test_a_fault_that_cannot_be_written_down_is_not_applied_and_hides_no_other_entry(state, reclaimed):
    undo_log = FileUndoLog(RUN)
    kept = undo_log.record_fault("kill", {"nodes": ["n3"]}, "n3")
    with no_file_grows_beyond(undo_log.path.stat().st_size + 10):
        with pytest.raises(EnvironmentFailure, match="cannot be written"):
            undo_log.record_fault("partition", {"nodes": ["n1"], "drops": {"n1": ["n2"]}}, "n1 from n2")
        undo_log.mark_undone(kept)  # it is gone, whether that can be written or not
    undo_log.record_fault("pause", {"nodes": ["n2"]}, "n2")
    undo_log.close(clean=False)
    _, said = healed()
    assert [line.split(": ", 1)[1] for line in said] == ["undone: kill, n3", "undone: pause, n2", "removed two things"]


def test_what_cannot_be_reached_stays_for_the_next_time_and_keeps_nobody_else(state, reclaimed):
    _, failures = reclaimed
    for directory in ("/store/a", "/store/b"):
        FileUndoLog(RunEntry("imagined", directory, {})).close(clean=False)
    failures.append("no answer")
    complete, said = healed()
    assert not complete
    assert sorted(line.split(": ", 1)[1] for line in said) == ["not cleaned up: no answer", "removed two things"]
    assert len(list(state.iterdir())) == 1
    complete, said = healed()
    assert complete
    assert len(said) == 1
    assert list(state.iterdir()) == []


def test_two_who_heal_at_once_do_not_both_do_it(state, reclaimed, monkeypatch):
    FileUndoLog(RUN).close(clean=False)
    begun, go_on, others = threading.Event(), threading.Event(), []

    async def slow(remains, say):
        begun.set()
        go_on.wait(DEADLINE_S)

    add_environment(monkeypatch, slow)
    first = threading.Thread(target=healed)
    first.start()
    assert begun.wait(DEADLINE_S)
    others.append(healed())
    go_on.set()
    first.join(DEADLINE_S)
    assert others == [(True, [])]


@pytest.mark.parametrize("cut", [0, 1, 20])
def test_a_line_that_was_cut_short_announces_what_was_not_done(state, cut):
    undo_log = FileUndoLog(RUN)
    first = undo_log.path.stat().st_size
    undo_log.record_fault("kill", {"nodes": ["n1"]}, "n1")
    undo_log.close(clean=False)
    os.truncate(undo_log.path, first + cut)
    with lock_abandoned_logs() as (left,):
        assert left.active_faults == ()


@pytest.mark.parametrize("size", [0, 10])
def test_an_undo_log_that_was_never_begun_is_of_a_run_that_did_nothing(state, reclaimed, size):
    undo_log = FileUndoLog(RUN)
    undo_log.close(clean=False)
    os.truncate(undo_log.path, size)
    assert healed() == (True, [])
    assert reclaimed[0] == []
    assert list(state.iterdir()) == []


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('{"line":"run","environment":"docker","where":"/store/other"}', "another version of splitbrain"),
        ('{"line":"beginning"}', "another version of splitbrain"),
        ('{"line":"run","environment":"docker","directory":"/store/other","machines":{}}', "`run`"),
        ('{"line":"run","environment":"ssh","directory":"/store/other","machines":{"hosts":1}}', "hosts|access"),
        ('{"line":"run","environment":"moon","directory":"/store/other","machines":{}}', "unknown environment moon"),
    ],
)
def test_an_undo_log_of_another_version_stays_and_keeps_nobody_else(state, reclaimed, text, reason):
    FileUndoLog(RUN).close(clean=False)
    other = state / "other.jsonl"
    other.write_text(f"{text}\n")
    complete, said = healed()
    assert not complete
    assert [
        line for line in said if re.search(f"/other, .*: not cleaned up: .*({reason})|other.jsonl: .*({reason})", line)
    ]
    assert [line for line in said if line.endswith("removed two things")]
    assert list(state.iterdir()) == [other]


@contextmanager
def not_ours(path, monkeypatch):
    """As a file of another user is; also for root, to whom everything is open."""
    opened = os.open

    def refuse(name, *arguments, **options):
        if Path(name) == path:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(name))
        return opened(name, *arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr("splitbrain.harness.cleanup.undo_log.os.open", refuse)
        yield


def test_an_undo_log_of_another_user_is_told_and_keeps_nobody_else(state, reclaimed, monkeypatch):
    theirs, ours = FileUndoLog(RUN), FileUndoLog(RUN)
    theirs.close(clean=False)
    ours.close(clean=False)
    with not_ours(theirs.path, monkeypatch):
        complete, said = healed()
    assert not complete
    assert sorted(line.split(": ", 1)[1] for line in said) == [
        "not cleaned up: cannot be read (Permission denied); its owner can run `splitbrain heal`",
        "removed two things",
    ]
    assert list(state.iterdir()) == [theirs.path]


def test_a_place_for_undo_logs_that_is_not_ours_keeps_no_run_from_starting(state, monkeypatch):
    def refuse(path, pattern):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))

    state.mkdir(parents=True)
    monkeypatch.setattr(Path, "glob", refuse)
    complete, (line,) = healed()
    assert not complete
    assert line.startswith(f"{state}: not cleaned up: cannot be read (Permission denied)")


def test_an_undo_log_that_cannot_be_removed_is_told(state, reclaimed, monkeypatch):
    def refuse(path, missing_ok):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))

    undo_log = FileUndoLog(RUN)
    undo_log.close(clean=False)
    monkeypatch.setattr(Path, "unlink", refuse)
    complete, said = healed()
    assert not complete
    assert [line.split(": ", 1)[1] for line in said] == [
        "removed two things",
        f"not cleaned up: {undo_log.path} cannot be removed: Permission denied",
    ]


def test_without_a_place_for_an_undo_log_no_fault_may_be_applied(tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    monkeypatch.setenv("SPLITBRAIN_STATE", str(tmp_path / "file"))
    with pytest.raises(UsageError, match=r"no undo log can be written in .*file/ledger \(.*\): set SPLITBRAIN_STATE"):
        FileUndoLog(RUN)


def test_the_first_runs_on_a_machine_can_start_together(monkeypatch):
    mkdir = Path.mkdir

    def after_another_run(path, *arguments, **options):
        os.makedirs(path, exist_ok=True)
        mkdir(path, *arguments, **options)

    monkeypatch.setattr(Path, "mkdir", after_another_run)
    assert undo_log_module.why_unavailable() is None
    FileUndoLog(RUN).close(clean=True)


def test_no_undo_log_can_be_kept_behind_a_broken_link(tmp_path):
    (tmp_path / "state").symlink_to(tmp_path / "gone")
    assert "set SPLITBRAIN_STATE" in undo_log_module.why_unavailable()


def test_the_state_is_where_the_variables_say(monkeypatch):
    monkeypatch.delenv("SPLITBRAIN_STATE")
    monkeypatch.setenv("XDG_STATE_HOME", "/xdg")
    assert state_directory() == Path("/xdg/splitbrain")
    monkeypatch.delenv("XDG_STATE_HOME")
    monkeypatch.setenv("HOME", "/home/somebody")
    assert state_directory() == Path("/home/somebody/.local/state/splitbrain")


def test_what_vanishes_with_its_process_needs_no_file(state):
    undo_log = NullUndoLog()
    assert [undo_log.record_fault("kill", {}, "n1") for _ in range(2)] == [1, 2]
    undo_log.mark_undone(1)
    undo_log.close(clean=False)
    assert not state.exists()


def test_a_child_of_the_harness_does_not_keep_its_undo_log(state, reclaimed):
    """A node's process may outlive the harness; it must not pass for it."""
    child = 'print(subprocess.Popen(["sleep", "60"]).pid, flush=True)'
    program = WRITER.replace("import signal", "import signal, subprocess").replace(
        "signal.pause", f"{child}\nsignal.pause"
    )
    with process(program) as writer:
        child = int(writer.stdout.readline())
        writer.kill()
        writer.wait(DEADLINE_S)
        try:
            os.kill(child, 0)
            complete, said = healed()
        finally:
            os.kill(child, signal.SIGKILL)
    assert complete
    assert any("removed two things" in line for line in said)
