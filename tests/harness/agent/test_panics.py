"""Reports of panics are recognised. Those in `reports` are from Go 1.26, Rust 1.95 and OpenJDK; two are shortened."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.agent.logs import add_logged_output
from splitbrain.harness.agent.panics import add_output
from splitbrain.harness.agent.processes.tree import NodeTree, decode_exit_status
from support.processes.waiting import eventually

REPORTS = {path.stem: path.read_text() for path in Path(__file__).with_name("reports").glob("*.txt")}
REPORTS["python"] = 'Traceback (most recent call last):\n  File "kv.py", line 7, in handle\n    f()\nKeyError: 7\n'
REPORTS["python-lines"] = REPORTS["python"] + "term\n  Field required\n\nindex\n  Field required\n"
FATAL = [
    ("go-panic", 2, "Go", "nil pointer"),
    ("go-deadlock", 2, "Go", "deadlock"),
    ("rust-panic", 101, "Rust", "terms differ"),
    ("rust-backtrace", 101, "Rust", "terms differ"),
    ("rust-thread", 1, "Rust", "index out of bounds"),
    ("jvm-exception", 1, "JVM", "IllegalStateException"),
    ("python", 1, "Python", "KeyError"),
    ("python-lines", 1, "Python", "KeyError"),
]


def exit_after(output, status, silent_s=0):
    return add_output(decode_exit_status(7, status), output, silent_s)


@pytest.mark.parametrize(("name", "status", "language", "words"), FATAL)
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_a_report_at_the_end_is_a_panic(name, status, language, words, newline):
    earlier = "".join(REPORTS.values())
    kind, message = exit_after(f"{earlier}serving\n{REPORTS[name]}".replace("\n", newline), status).panic
    assert language in kind
    assert words in message


@pytest.mark.parametrize(("name", "status"), [case[:2] for case in FATAL])
def test_a_report_that_was_survived_or_a_kill_is_no_panic(name, status):
    assert exit_after(REPORTS[name] + "serving\n" * 30, status).panic is None
    for other_status in (3, 130, -signal.SIGKILL, 128 + signal.SIGTERM):
        assert exit_after(REPORTS[name], other_status).panic is None


@pytest.mark.parametrize(
    "report", [REPORTS["python"], REPORTS["rust-thread"], REPORTS["jvm-exception"].replace("main", "io")]
)
def test_a_report_that_may_have_been_handled_must_be_the_last_line_and_recent(report):
    assert exit_after(report, 1).panic
    assert exit_after(report + "shutting down\n", 1).panic is None
    assert exit_after(report, 1, silent_s=3).panic is None


@pytest.mark.parametrize(("name", "status"), [("jvm-exception", 1), ("rust-panic", 101)])
def test_a_shutdown_may_follow_the_end_of_the_main_thread(name, status):
    assert exit_after(REPORTS[name] + "shutting down\n", status, silent_s=3).panic


@pytest.mark.parametrize(
    ("name", "status", "more"),
    [
        ("go-panic", 2, "\ngoroutine 9 [select]:\nnet/http.(*conn).serve(0xc0, {0x1, 0x2})\n\t/go/server.go:9 +0x1\n"),
        ("jvm-exception", 1, "\tat a.B.c(B.java:1)\n"),
    ],
)
def test_a_report_may_be_long(name, status, more):
    assert exit_after(REPORTS[name] + more * 5000, status).panic


@pytest.mark.parametrize(("name", "status"), [("go-memory", 2), ("rust-memory", -signal.SIGABRT), ("jvm-memory", 1)])
def test_lack_of_memory_is_no_panic(name, status):
    ending = exit_after(REPORTS[name], status)
    assert (ending.panic, ending.is_out_of_memory) == (None, True)


def test_the_stacks_that_go_prints_for_sigquit_are_no_panic():
    assert exit_after("panic: recovered\n" + REPORTS["go-quit"], 2).panic is None


@pytest.mark.parametrize(
    ("program", "exception"),
    [
        ("{}[7]", "KeyError"),
        ("try: {}[7]\nexcept KeyError: assert False", "AssertionError"),
        ("raise ExceptionGroup('tasks', [KeyError(7)])", "ExceptionGroup"),
        ("import atexit; atexit.register(lambda: 1 / 0); {}[7]", "KeyError"),
        ("import atexit; atexit.register(lambda: 1 / 0); exit(1)", None),
        ("import traceback\ntry: {}[7]\nexcept KeyError: traceback.print_exc()\nexit('giving up')", None),
        ("bytes(2**60)", None),
        ("raise KeyboardInterrupt", None),
        ("import no_such_module", None),
    ],
)
def test_what_python_prints(program, exception):
    done = subprocess.run(
        [sys.executable, "-I", "-S", "-c", f"from sys import exit\n{program}"], capture_output=True, text=True
    )
    panic = exit_after(done.stderr, done.returncode).panic
    assert (panic and panic.message.partition(":")[0]) == exception


@pytest.mark.integration
def test_each_exit_has_only_the_output_of_its_own_process(tmp_path):
    tree, log = NodeTree(tmp_path), tmp_path / "node.log"
    for output in (REPORTS["go-panic"], "", "serving\n"):
        tree.start(["sh", "-c", 'printf %s "$0"; exit 2', output], tmp_path, log, {})
        eventually("it exits", lambda: tree.state() is None, 20)
        tree.wait_for_exit_records(20)
    exits = add_logged_output(tree.unexpected_exits(), log)
    assert [(bool(ending.panic), len(ending.last_lines)) for ending in exits] == [(True, 7), (False, 0), (False, 1)]
