"""The line that explains an exit is found behind whatever the program prints after it."""

import signal

import pytest

from splitbrain.harness.agent.panics import add_output
from splitbrain.harness.agent.processes.tree import decode_exit_status
from splitbrain.harness.checks.exit_policy import ExitPolicy
from splitbrain.harness.checks.node_exits import check_exits
from splitbrain.harness.cluster.exits import Exit

ABORT = -signal.SIGABRT
EARLIER = "ERROR a peer is unreachable\n" + "INFO serving\n" * 40
RUST = "thread '<unnamed>' panicked at src/pager.rs:545:17:\nCAUSE\nstack backtrace:\n"
RUST += "  1: toy::step\n             at ./src/lib.rs:1:5\n" * 700
RUST += "note: Some details are omitted, run with `RUST_BACKTRACE=full` for a verbose backtrace.\n"
USAGE = "Usage:\n  toy [flags]\n\nFlags:\n" + "  -e, --errors   fail on an error\n" * 200 + "See toy --help\n"
OUTPUTS = {
    "rust": (RUST, ABORT),
    "rust, then another thread": (RUST + "ERROR the pager is gone\n", ABORT),
    "rust in C": (RUST + "thread 'a' panicked at core.rs:2:5:\npanic in a function that cannot unwind\n", ABORT),
    "rust with a hook": (RUST + "INFO shutting down\n", 70),
    "go": (
        "panic: CAUSE\n\n" + "goroutine 1 [running]:\nmain.fail(0x1)\n\t/a.go:1 +0x1\n" * 500 + "rax    0x0\n",
        ABORT,
    ),
    "c++": ("terminate called after throwing an instance of 'std::runtime_error'\n  what():  CAUSE\n", ABORT),
    "c": ("toy: a.c:7: main: Assertion `CAUSE' failed.\n" + "./toy(+0x11)[0x55]\n" * 99 + "got signal 6\n", ABORT),
    "python": ("Traceback (most recent call last):\n" + '  File "a.py"\n' * 99 + "toy.Broken: CAUSE\nbye\n", 3),
    "node": ("Error: CAUSE\n" + "    at f (a.js:1:1)\n" * 99 + "}\n\nNode.js v18.19.0\n", 1),
    "anyhow": ("Error: failed to open\n\nCaused by:\n    0: reading\n    1: CAUSE\n", 1),
    "glog": ("F0101 1 a.cc:7] Check failed: CAUSE\n*** Check failure stack trace: ***\n    @ 0x7f f()\n", ABORT),
    "tarantool": (
        "Segmentation fault CAUSE\n  code: SEGV_MAPERR\nAttempting backtrace... Note: since the server has already "
        "crashed,\nthis may fail as well\n#1  0x4571a in txn_limbo_ack+7\n",
        ABORT,
    ),
    "redis": (
        "1:M # Redis CAUSE crashed by signal: 11, si_code: 1\n------ INFO OUTPUT ------\n"
        + "total_error_replies:0\n" * 400
        + "Suspect RAM error? Use redis-server --test-memory to verify it.\nSegmentation fault (core dumped)\n",
        -signal.SIGSEGV,
    ),
    "a fault on purpose": ("# ASSERTION FAILED CAUSE\n# (forcing SIGSEGV)\n# crashed by signal: 11\n", -signal.SIGSEGV),
    "a fault of the jvm": (
        "# A fatal error has been detected by the Java Runtime Environment:\n#\n#  SIGSEGV (0xb) at pc=CAUSE\n"
        "# An error report file with more information is saved as:\n# hs_err_pid1.log\n",
        ABORT,
    ),
    "a fault in go": ("fatal error: fault\n[signal SIGSEGV: CAUSE]\n\ngoroutine 1 [running]:\nmain.f(0x1)\n", 2),
    "a fault in mysql": ("CAUSE got signal 11 ;\nthis may fail.\nFatal signal 11 while backtracing\n", 2),
    "a fault with glog": ("*** SIGBUS (@0x0) received by CAUSE; stack trace: ***\n    @ 0x7f f()\n", -signal.SIGBUS),
    "faulthandler": ("Fatal Python error: Segmentation fault CAUSE\nExtension modules: a.assertions\n", ABORT),
    "a sanitizer": ("SUMMARY: AddressSanitizer: heap-use-after-free CAUSE\nShadow byte legend:\n==1==ABORTING\n", 1),
    "a fault of a child": ("worker: Segmentation fault\nINFO serving\nError: CAUSE\n", 1),
    "a mention of a fault": ("installed a handler for SIGSEGV\nFATAL CAUSE\n", ABORT),
    "cobra": ("Error: CAUSE\n" + USAGE, 1),
    "no usage text": ("usage: 10 MB\nUsage is high\nthe CAUSE is empty\n", 1),
    "an earlier usage text": ("usage: helper [-h]\nINFO serving\nthe CAUSE is empty\n", 1),
    "flag": ("CAUSE\nUsage of toy:\n  -errors\n    \tfail on an error\n", 2),
    "argparse": ("usage: toy [-h]\n           [-d D]\ntoy: error: CAUSE\n", 2),
    "zookeeper": (
        "[main] ERROR Main - Unexpected exception, exiting abnormally\njava.lang.RuntimeException: no server\n"
        + "\tat a.B.c(B.java:1)\n" * 99
        + "Caused by: java.io.EOFException: CAUSE\n\t... 4 more\n[main] INFO Audit - audit is disabled.\n"
        + "[main] ERROR org.apache.zookeeper.util.ServiceUtils - Exiting JVM with code 1\n",
        1,
    ),
    "consul": (
        '    2020-01-01T00:00:00Z [ERROR] agent: Error starting agent: error="CAUSE"\n'
        "    2020-01-01T00:00:00Z [INFO]  agent: Exit code: code=1\n",
        1,
    ),
    "postgresql": (
        "[7] PANIC:  CAUSE\n[6] LOG:  aborting startup due to startup process failure\n"
        "[6] LOG:  database system is shut down\n",
        1,
    ),
    "mysql": ("0 [ERROR] [InnoDB] CAUSE\n0 [ERROR] [Server] Aborting\n0 [System] mysqld: Shutdown complete\n", 1),
    "a farewell with the cause": ("FATAL exiting: the CAUSE is wrong\n", 1),
    "no word for an error": ("the CAUSE is empty\nGoodbye!\n", 1),
}


def exit_after(output, status):
    return Exit("n1", add_output(decode_exit_status(7, status), output), 0, 1)


@pytest.mark.parametrize("name", OUTPUTS)
def test_the_verdict_quotes_the_cause_and_nothing_else(name):
    output, status = OUTPUTS[name]
    node_exit = exit_after(EARLIER + output, status)
    check = check_exits([node_exit], ExitPolicy(fails_on_signals=True))
    assert "CAUSE" in check.reason
    assert "CAUSE" in check.detail
    assert " ... " not in node_exit.cause
    assert node_exit.ending.last_lines[-1] == output.splitlines()[-1].strip()


def test_an_unknown_last_line_is_quoted_with_the_error_before_it():
    assert exit_after("ERROR no quorum\nthe index is stale\n", 1).cause == "ERROR no quorum ... the index is stale"


@pytest.mark.parametrize("output", ["", "Goodbye\n", "usage: toy\n", "  indented\n"])
def test_without_a_cause_whatever_was_printed_is_quoted(output):
    assert exit_after(output, 1).cause == (output.strip() or None)
