"""One bug has one title, two bugs have two, and a healthy process has none that fails a run.

`reports/corpus.jsonl` has logs of made-up programs. It is model-labelled: a `group` is a program and one of its bugs,
and is null for a harmless log. The rows whose ids begin with `a/` and `b/` were written without sight of this code.
"""

from __future__ import annotations

import json
import subprocess
import sys
from itertools import combinations
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.agent.log_search.excerpts import MAX_TITLES
from splitbrain.harness.agent.log_search.stream import LogSearch, Stream
from splitbrain.harness.agent.measurements import CRASH_SIGNALS
from splitbrain.harness.agent.panics import add_output
from splitbrain.harness.agent.processes.tree import decode_exit_status
from splitbrain.harness.agent.reports.report import NOTE, PROOF
from splitbrain.harness.agent.reports.title import format_title, mask_values
from splitbrain.harness.failures.titles import name_exit

REPORTS = Path(__file__).with_name("reports")
CORPUS = {row["id"]: row for row in map(json.loads, (REPORTS / "corpus.jsonl").read_text().splitlines())}
FAILING = [row for row in CORPUS.values() if row["group"]]


def search(*chunks):
    log, stream = LogSearch([]), Stream()
    for chunk in chunks:
        log.add_chunk(stream, chunk)
    return log.report([stream])


def list_titles(log, weight=PROOF):
    return [format_title(each.report) for each in search(log.encode()).reports if each.report.weight == weight]


def title_exit(log, status):
    return name_exit(add_output(decode_exit_status(7, 128 - status if status in CRASH_SIGNALS else status), log))


def title_first_failure(row):
    of_exit = [title_exit(row["log"], row["status"])] if row["status"] else []
    return [*list_titles(row["log"]), *of_exit, *list_titles(row["log"], NOTE)][0]


def test_the_corpus_has_one_title_for_each_bug():
    titles = {row["id"]: title_first_failure(row) for row in FAILING}
    program = lambda row: row["group"].partition("/")[0]  # noqa: E731
    wrong = [
        (first["id"], second["id"])
        for first, second in combinations(FAILING, 2)
        if program(first) == program(second)
        and (first["group"] == second["group"]) != (titles[first["id"]] == titles[second["id"]])
    ]
    assert wrong == [("ferrolog/unwrap-cut-1", "ferrolog/unwrap-cut-2")], "only the second lacks its backtrace"


def test_no_harmless_log_fails_a_run_except_with_a_caught_rust_panic():
    assert [name for name, row in CORPUS.items() if not row["group"] and list_titles(row["log"])] == ["harmless/rust-2"]


def test_a_panic_that_ends_its_process_has_the_same_title_in_the_log_and_in_the_exit():
    ended = [row for row in FAILING if row["status"] and list_titles(row["log"])]
    assert len(ended) > 30
    assert [row["id"] for row in ended if title_exit(row["log"], row["status"]) != list_titles(row["log"])[0]] == []


@given(st.lists(st.sampled_from(sorted(CORPUS)), min_size=1, max_size=3), st.data())
def test_the_reports_do_not_depend_on_how_the_log_arrives(names, data):
    log = "".join(CORPUS[name]["log"] + "\n" for name in names).encode()
    cuts = sorted(data.draw(st.lists(st.integers(0, len(log)), max_size=6)))
    chunks = [log[start:end] for start, end in zip([0, *cuts], [*cuts, len(log)], strict=True)]
    assert search(*chunks) == search(log)


@given(st.sampled_from(sorted(CORPUS)), st.data(), st.sampled_from([1, 2, 101, 134, 139]))
def test_a_report_that_is_cut_off_or_interleaved_is_read_without_an_error(name, data, status):
    log = CORPUS[name]["log"]
    start, end = sorted(data.draw(st.tuples(*[st.integers(0, len(log))] * 2)))
    damaged = log[:start] + data.draw(st.sampled_from(["", "\n", "INFO other thread\n"])) + log[end:]
    assert all("\n" not in title for title in [*list_titles(damaged), title_exit(damaged, status)])


@pytest.mark.parametrize("change", [lambda log: log.replace("\n", "\r\n"), lambda log: log.replace("\n", "\x1b[0m\n")])
def test_line_ends_and_colours_change_no_title(change):
    assert [
        row["id"]
        for row in FAILING
        if title_first_failure(row | {"log": change(row["log"])}) != title_first_failure(row)
    ] == []


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("entry 7 of n1 at 10.0.0.1:7000", "entry -31 of node-12 at 10.0.0.22:80"),
        ("voters [1, 2, 3] and 4, 5", "voters [] and 6"),
        ("open \"/a/b\": no key 'x'", "open /var/tmp/run-k/data: no key b'long'"),
        ('Span { from: "a", to: [1] } of deadbeefcafe', 'Span { from: "" } of 0x1f'),
        ("user=alice with $DB_PASSWORD", "user=bob with $PASSWORD"),
    ],
)
def test_values_are_masked(first, second):
    assert mask_values(first) == mask_values(second)


@pytest.mark.parametrize("template", ['failed: error="{}"', 'Custom {{ kind: Other, error: "{}" }}', "a: " * 90 + "{}"])
def test_an_inner_error_is_no_value(template):
    logs = [f"FATAL {template.format(error)}\n" for error in ("the log is torn", "the snapshot is gone")]
    assert title_exit(logs[0], 1) != title_exit(logs[1], 1)


RUST = "\nthread 'core' panicked at src/{}.rs:7:5:\n{}\nnote: run with `RUST_BACKTRACE=1` to display a backtrace\n"
JAVA = "java.io.{}\n\tat java.base/java.io.In.read(In.java:3)\n\tat org.kv.log.{}(Log.java:9)\n"
EXITS = {
    "panic in m.rs: assertion `left == right` failed: terms differ": (
        (REPORTS / "rust-backtrace.txt").read_text(),
        101,
    ),
    "NumberFormatException in M.main: For input string: _": ((REPORTS / "jvm-exception.txt").read_text(), 1),
    "panic in main.main: all goroutines are asleep - deadlock!": ((REPORTS / "go-deadlock.txt").read_text(), 2),
    "a node ran out of memory": ((REPORTS / "go-memory.txt").read_text(), 2),
    "panic in raft.raftLog.commitTo: tocommit(_) is out of range": (
        "panic: tocommit(7) is out of range\n\ngoroutine 9 [running]:\n"
        + "".join(
            f"{function}(0xc0)\n\t/a.go:1 +0x1\n"
            for function in (
                "go.uber.org/zap/zapcore.(*CheckedEntry).Write",
                "go.uber.org/zap.(*SugaredLogger).Panicf",
                "go.etcd.io/raft/v3.(*raftLog).commitTo",
            )
        ),
        2,
    ),
    "SIGBUS in bbolt.Cursor.search": (
        "unexpected fault address 0x7f\nfatal error: fault\n[signal SIGBUS: bus error code=0x2]\n\n"
        "goroutine 1 [running]:\nruntime.throw({0x1, 0x5})\n\t/panic.go:1\nruntime.sigpanic()\n\t/a.go:1\n"
        "go.etcd.io/bbolt.(*Cursor).search(0x1)\n\t/a.go:1\n",
        2,
    ),
    "error: the checksum is wrong": (
        "Error: cannot start\n\nCaused by:\n    0: replay\n    1: the checksum is wrong\n",
        1,
    ),
    "error: open the log: No such file (os error _)": (
        "Error: cannot start\n\nCaused by:\n    0: open the log\n    1: No such file (os error 2)\n",
        1,
    ),
    "EOFException in Header.read": (
        "[main] ERROR Main - Unexpected exception\njava.lang.RuntimeException: no server\n"
        f"\tat org.kv.Main.run(Main.java:1)\nCaused by: {JAVA.format('EOFException', 'Header.read')}"
        "[main] INFO audit is off\n[main] ERROR Exiting JVM with code 1\n",
        1,
    ),
    "failed assertion in Log::append: index > 0": (
        "kv: log.cc:7: void kv::Log<T>::append(int) [with T = long int]: Assertion `index > 0' failed.\n",
        134,
    ),
    "SIGSEGV in Log::append": (
        "got signal 11\n./kv(on_crash+0x1a)[0x55]\n/lib/libc.so.6(+0x3c050)[0x7f]\n"
        "./kv(_ZN2kv3Log6appendEi+0x9)[0x55]\n./kv(main+0x9)[0x55]\n/lib/libc.so.6(+0x2724a)[0x7f]\n./kv(_start+0x21)[0x55]\n",
        139,
    ),
    "SIGSEGV in txn_limbo_ack": (
        "Segmentation fault\n  code: SEGV_MAPERR\n#0  0x5 in print_backtrace+9\n"
        "#1  0x4 in _ZL12sig_fatal_cbiP9siginfo_tPv+ce\n#2  0x7 in __sigaction+40\n"
        "#3  0x4 in txn_limbo_ack+7\n#4  0x4 in fiber_loop+70\n",
        134,
    ),
    "exception exit in kv:load: badmatch error eof": (
        "init terminating in do_boot ({{badmatch,{error,eof}},[{kv,load,3,[{_},{_}]},{init,do_boot,3,[]}]})\n\n"
        "Crash dump is being written to: erl_crash.dump...done\n",
        1,
    ),
    "SIGABRT: double free or corruption (!prev)": ("double free or corruption (!prev)\n", 134),
    "exit: agent: Error starting agent: error=uuid string is wrong length": (
        '    2020-01-01T00:00:00Z [ERROR] agent: Error starting agent: error="uuid string is wrong length"\n'
        "    2020-01-01T00:00:00Z [INFO]  agent: Exit code: code=1\n",
        1,
    ),
    "fatal error: cannot start: no log at _": (
        'time=1 level=fatal msg="cannot start" err="no log at /a" node=one\n',
        1,
    ),
    "fatal error: cannot open the log": ("F0101 10:00:00.1 7 log.cc:9] cannot open the log\n", 134),
}


@pytest.mark.parametrize("title", EXITS)
def test_the_title_of_an_exit(title):
    log, status = EXITS[title]
    assert title_exit(f"ERROR a peer is unreachable\nINFO serving\n{log}", status) == title


@pytest.mark.parametrize(
    "earlier",
    [
        RUST.format("status", "no metrics"),
        "WARN lost a peer\n" + JAVA.format("IOException", "Link.read"),
        "FATAL refused a client\nINFO serving\n",
    ],
    ids=["panic", "exception", "fatal line"],
)
@pytest.mark.parametrize(
    ("later", "status"), [("FATAL the log is torn\n", 3), ("Error: the log is torn\n", 1), ("", 139)]
)
def test_what_a_process_has_survived_does_not_name_its_exit(earlier, later, status):
    assert title_exit(earlier + later, status) == title_exit(later, status)


PROGRAM = """
import queue, threading
def elect(): assert 1 > 2
def load(): return {{}}["key"]
def start(): load()
def close(): raise OSError("already closed")
{}
"""
ELECT = "AssertionError in kv.elect: def elect(): assert 1 > 2"
LOAD = 'KeyError in kv.load: def load(): return {}["key"]'


def run_python(tmp_path, statements):
    (tmp_path / "kv.py").write_text(PROGRAM.format(statements))
    return subprocess.run([sys.executable, "-I", "-S", tmp_path / "kv.py"], capture_output=True, text=True).stderr


@pytest.mark.parametrize(
    ("statements", "title"),
    [
        ("try: start()\nexcept KeyError as error: raise RuntimeError('no start') from error", LOAD),
        ("try: start()\nfinally: close()", LOAD),
        ("try: queue.Queue().get(False)\nexcept queue.Empty: elect()", ELECT),
        ("try: start()\nexcept KeyError as error: errors = [error]\nraise ExceptionGroup('tasks', errors)", LOAD),
        ("name = 'apple'\nraise ValueError(f'job {name} is gone')", "ValueError in kv.<module>: job _ is gone"),
    ],
)
def test_a_chain_of_python_has_the_title_of_its_root(tmp_path, statements, title):
    assert title_exit(run_python(tmp_path, statements), 1) == title


@pytest.mark.parametrize(
    ("statements", "proofs", "notes"),
    [
        ("threading.Thread(target=elect).start()", [ELECT], []),
        ("threading.Thread(target=start).start()", [], [LOAD]),
        ("import traceback\ntry: elect()\nexcept AssertionError: traceback.print_exc()", [], []),
    ],
)
def test_only_an_assertion_that_nothing_catches_is_a_proof(tmp_path, statements, proofs, notes):
    log = run_python(tmp_path, statements)
    assert (list_titles(log), list_titles(log, NOTE)) == (proofs, notes)


GO_STACK = "goroutine 7 [running]:\n{}main.handle(0x1)\n\t/a.go:1\n"
RECOVERY = "runtime/debug.Stack()\n\t/s.go:1\nmain.guard.func1()\n\t/a.go:1\npanic({0x1, 0x2})\n\t/p.go:1\n"


@pytest.mark.parametrize(
    "log",
    [
        "panic: no route\n" + GO_STACK.format(RECOVERY),
        "2027/01/01 http: panic serving 10.0.0.1:9: no route\n" + GO_STACK.format(RECOVERY),
        "panic: handled\n" + (REPORTS / "go-quit.txt").read_text(),
        (REPORTS / "go-memory.txt").read_text(),
        RUST.format("main", 'called `Result::unwrap()` on an `Err` value: Os { message: "Address already in use" }'),
        "INFO compiled with assertions; on a failed Assertion it aborts\nINFO Check failed: peer n2 is slow\n",
    ],
)
def test_what_is_handled_or_comes_from_outside_is_no_proof(log):
    assert list_titles(log) == []


def test_a_flood_of_one_panic_hides_no_other():
    log = RUST.format("a", "known 7") * 2000 + RUST.format("b", "new")
    assert list_titles(log) == ["panic in a.rs: known _", "panic in b.rs: new"]
    assert not search(log.encode()).omissions


def test_the_search_says_if_it_has_dropped_a_panic():
    log = "".join(RUST.format("a" * length, "bad") for length in range(1, MAX_TITLES + 2))
    assert search(log.encode()).omissions
