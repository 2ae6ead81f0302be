"""The processes of a node: whatever it starts belongs to it, and how it ended is known."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.harness.agent.processes.pid_file import Process, ProcessError
from splitbrain.harness.agent.processes.procfs import read_process_state
from splitbrain.harness.agent.processes.supervisor import MAX_LOG_BYTES, read_log, shorten_log
from splitbrain.harness.agent.processes.tree import NodeTree, decode_exit_status
from support.processes.waiting import eventually

DEADLINE_S = 10.0

SLEEPER = "import os, time; open('pid', 'w').write(str(os.getpid())); time.sleep(600)"
FORKED_TWICE = f"""
import os
if os.fork(): os._exit(0)
os.setsid()
if os.fork(): os._exit(0)
os.execve({sys.executable!r}, ['renamed', '-c', {SLEEPER!r}], {{}})
"""
WAYS = {
    "in the foreground": f'exec {sys.executable} -c "{SLEEPER}"',
    "by a shell that waits": f'{sys.executable} -c "{SLEEPER}"; echo ended',
    "in the background": f'{sys.executable} -c "{SLEEPER}" & sleep 600',
    "in a session of its own": f'setsid {sys.executable} -c "{SLEEPER}" & sleep 600',
    "as a daemon without its environment": f"{sys.executable} daemon.py; exec sleep 600",
    "as a daemon that nobody waits for": f"{sys.executable} daemon.py",
}


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeTree]:
    (tmp_path / "daemon.py").write_text(FORKED_TWICE)
    made = NodeTree(tmp_path)
    yield made
    made.kill(DEADLINE_S)


def start(node: NodeTree, command: str) -> None:
    directory = node.pid_file.parent
    node.start(["sh", "-c", command], directory, directory / "node.log", {})


def server_of(node: NodeTree) -> int:
    """Return the pid of the process that does the work, once it does."""
    file = node.pid_file.with_name("pid")
    return int(eventually("it runs", lambda: file.exists() and file.read_text(), DEADLINE_S))


def code_of(pid: int) -> str:
    state = read_process_state(pid)
    return state.code if state else "X"


@pytest.mark.parametrize("way", WAYS)
def test_signals_reach_a_server_however_it_was_started(node: NodeTree, way: str) -> None:
    start(node, WAYS[way])
    server = server_of(node)
    successor = NodeTree(node.pid_file.parent)
    assert successor.pause(DEADLINE_S) is not None, "another agent finds it too"
    assert code_of(server) == "T"
    assert successor.resume(DEADLINE_S) is not None
    assert code_of(server) in "SRD"
    assert node.kill(DEADLINE_S) is not None
    assert code_of(server) in "ZX"
    assert node.tree() == []
    assert not any(one.signal for one in node.unexpected_exits()), "the agent has ended it"


@pytest.mark.integration
def test_processes_of_others_are_never_hit(node: NodeTree, tmp_path: Path) -> None:
    """They may have the same name, the same directory and even the same variables."""
    other = NodeTree(tmp_path / "other")
    (tmp_path / "other").mkdir()
    start(node, WAYS["in the background"])
    start(other, WAYS["in the background"])
    try:
        servers = server_of(node), server_of(other)
        node.pause(DEADLINE_S)
        assert [code_of(pid) for pid in servers] == ["T", "S"]
        node.kill(DEADLINE_S)
        assert code_of(servers[1]) == "S"
    finally:
        other.kill(DEADLINE_S)


@pytest.mark.integration
def test_what_an_earlier_command_has_left_does_not_stay_beside_the_next(node: NodeTree) -> None:
    start(node, WAYS["as a daemon that nobody waits for"])
    first = server_of(node)
    eventually("the command has ended", lambda: node.state() is None, DEADLINE_S)
    start(node, "exec sleep 600")
    assert code_of(first) in "ZX"
    assert node.state() is not None


@pytest.mark.parametrize(
    ("command", "ended"),
    [
        ("exit 3", (3, None, False)),
        ("kill -9 $$", (137, "SIGKILL", True)),
        ("kill -TERM $$", (143, "SIGTERM", True)),
        ("kill -SEGV $$", (139, "SIGSEGV", False)),
        ("sh -c 'kill -9 $$'; exit $?", (137, "SIGKILL", True)),
        ("sh -c 'kill -ABRT $$'; exit $?", (134, None, False)),
    ],
)
def test_how_a_node_ended_by_itself_is_known(node: NodeTree, command: str, ended: tuple[object, ...]) -> None:
    start(node, command)
    (seen,) = eventually("it has ended", node.unexpected_exits, DEADLINE_S)
    assert seen[1:4] == ended


def test_a_node_that_ends_while_it_is_looked_at_is_not_taken_for_killed(node, tmp_path, monkeypatch):
    start(node, "until [ -e go ]; do :; done; exit 3")

    def end_now():
        (tmp_path / "go").touch()
        eventually("its keeper has ended", lambda: node._supervisor.state() is None, DEADLINE_S)

    monkeypatch.setattr(node, "state", end_now)
    assert [ending.code for ending in node.unexpected_exits()] == [3]


def test_a_node_that_was_killed_with_its_keeper_was_killed_by_somebody_else(node: NodeTree) -> None:
    start(node, "exec sleep 600")
    state = node.state()
    assert state is not None
    os.kill(state.parent, signal.SIGKILL)
    os.kill(state.pid, signal.SIGKILL)
    assert eventually("it has ended", node.unexpected_exits, DEADLINE_S) == [
        decode_exit_status(state.pid, -signal.SIGKILL)
    ]


@pytest.mark.integration
def test_waiting_for_the_exit_records_lasts_until_the_supervisor_has_written_them(node, tmp_path):
    start(node, "exec sleep 600")
    supervisor = Process(tmp_path / "keeper.pid").state().pid
    os.kill(supervisor, signal.SIGSTOP)
    try:
        node.kill(DEADLINE_S)
        with pytest.raises(ProcessError, match="supervisor did not exit"):
            node.wait_for_exit_records(0.05)
    finally:
        os.kill(supervisor, signal.SIGCONT)
    node.wait_for_exit_records(DEADLINE_S)
    assert (tmp_path / "ends").read_text().endswith(" -9\n")


def test_a_program_that_does_not_exist_is_reported(node: NodeTree) -> None:
    directory = node.pid_file.parent
    with pytest.raises(FileNotFoundError, match="no-such-program"):
        node.start(["./no-such-program"], directory, directory / "node.log", {})


@pytest.mark.integration
def test_a_daemon_that_served_counts_as_killed_by_somebody_else_unless_the_agent_did_it(node: NodeTree) -> None:
    start(node, WAYS["as a daemon without its environment"])
    node.listener_pids.add(server_of(node))
    node.kill(DEADLINE_S)
    node.pid_file.with_name("pid").unlink()
    start(node, WAYS["as a daemon without its environment"])
    node.listener_pids.add(server := server_of(node))
    eventually("it is an orphan", lambda: read_process_state(server).parent == node.state().parent, DEADLINE_S)
    os.kill(server, signal.SIGKILL)
    assert eventually("it has ended", node.unexpected_exits, DEADLINE_S) == [
        decode_exit_status(server, -signal.SIGKILL)
    ]


@pytest.mark.integration
def test_a_long_log_keeps_its_beginning_and_its_end_while_the_node_runs(node: NodeTree, tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    flood = f"echo first; yes chatter | head -c {4 * MAX_LOG_BYTES}; : >flooded"
    start(node, f"{flood}; until [ -e go ]; do sleep 0.02; done; echo last; exec sleep 600")
    eventually("it has flooded", (tmp_path / "flooded").exists, DEADLINE_S)
    eventually("the log is short", lambda: log.stat().st_blocks * 512 <= MAX_LOG_BYTES, DEADLINE_S)
    (tmp_path / "go").touch()
    eventually("the log goes on", lambda: read_log(log).endswith(b"last\n"), DEADLINE_S)
    assert read_log(log).startswith(b"first\nchatter\n")
    assert read_log(log).count(b"the middle of this log was removed") == 1


@pytest.mark.parametrize("size", [0, MAX_LOG_BYTES, MAX_LOG_BYTES + 1])
def test_a_log_is_read_as_it_would_be_shortened(tmp_path: Path, size: int) -> None:
    log, whole = tmp_path / "node.log", os.urandom(size)
    log.write_bytes(whole)
    read = read_log(log)
    shorten_log(log)
    assert (read == log.read_bytes(), read == whole) == (True, size <= MAX_LOG_BYTES)
    assert (read[:99], read[-99:]) == (whole[:99], whole[-99:])


def test_a_signal_without_a_name_is_reported_by_its_number():
    number = signal.SIGRTMIN + 1
    assert decode_exit_status(1, -number).signal == f"signal {number}"
