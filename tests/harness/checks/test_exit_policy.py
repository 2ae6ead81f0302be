"""Exits of any system are reported, crash signals fail the run, and so do log lines that match a fatal pattern."""

from __future__ import annotations

import re
import signal

import pytest

from splitbrain import Event, System, Verdict
from splitbrain.harness.agent.measurements import Panic
from splitbrain.harness.agent.panics import add_output
from splitbrain.harness.agent.processes.supervisor import MAX_LOG_BYTES, shorten_log
from splitbrain.harness.agent.processes.tree import decode_exit_status
from splitbrain.harness.checks.exit_policy import ExitPolicy, find_unexplained_exits
from splitbrain.harness.checks.logs import check_log_patterns
from splitbrain.harness.checks.node_exits import check_exits
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS, LOGS, RECOVERY, Excuse
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import Signature, all_signatures
from splitbrain.harness.stored_runs.artefact import first_signature
from splitbrain.harness.systems.builtin.raft import Raft
from splitbrain.harness.testing.keywords import define_case
from support.runs.logs import search_logs
from support.samples.observations import examined, judge_run
from support.toys.quirky_system import run_json, write_adapter

ADAPTER = ExitPolicy.from_system(System())


def excuse(node, begin=0, end=None, is_certain=True):
    terms = {"checks": (EXITS, LOGS), "reason": "", "until": "", "begin": 0}
    return Excuse(node=node, output=(begin, end), is_certain=is_certain, **terms)


def judge_exit(status, policy=ADAPTER, lines=("ready", "panic: no space for key 7", "  at 0x7f00"), node="n1", pid=7):
    kinds = enumerate(["invoke", "ok"])
    events = [Event(index=at, time=at, type=kind, process=0, f="read", key=1) for at, kind in kinds]
    exits = [Exit(node, decode_exit_status(pid, status)._replace(last_lines=lines), pid, pid)]
    observations = examined(exits=exits, exit_policy=policy)
    return judge_run(define_case(seed=1, nemesis="none"), observations, events)


@pytest.mark.parametrize("name", ["SIGSEGV", "SIGABRT", "SIGBUS", "SIGILL", "SIGFPE", "SIGTRAP", "SIGSYS"])
def test_a_crash_has_one_signature_whether_or_not_a_shell_reports_it(name):
    number = signal.Signals[name]
    direct, wrapped = judge_exit(-number), judge_exit(128 + number, lines=("other",), node="n2", pid=9)
    assert direct.verdict is wrapped.verdict is Verdict.INVALID
    assert name in direct.reason
    assert direct.reason.endswith("panic: no space for key 7")
    assert first_signature(direct) == first_signature(wrapped) == Signature("exits", f"a node crashed with {name}")


@pytest.mark.parametrize(
    ("status", "policy"),
    [(0, ADAPTER), (1, ADAPTER), (-6, ExitPolicy(False, True, ["SIGABRT"])), (3, ExitPolicy(True, True, [3]))],
)
def test_other_exits_are_reported_without_failing_the_run(status, policy):
    results = judge_exit(status, policy)
    assert results.verdict is Verdict.VALID
    assert "panic: no space" in results.checks["exits"].detail
    assert [(row.node, row.is_failure, len(row.last_lines)) for row in results.exits] == [("n1", False, 3)]


def judge_panic(policy=ADAPTER, status=1, **details):
    ending = decode_exit_status(7, status)._replace(**details)
    return check_exits([Exit("n1", ending, 0, 1)], policy)


def test_a_panic_fails_the_run_with_its_title_whatever_its_values_status_and_role():
    traceback = (
        'Traceback (most recent call last):\n  File "kv.py", line {}, in get\n    return data[key]\nKeyError: {}\n'
    )
    first = add_output(decode_exit_status(7, 1), traceback.format(7, "7"))
    second = add_output(decode_exit_status(8, 1), traceback.format(9, "'a'"))._replace(role="router")
    checks = [check_exits([Exit("n1", ending, 0, 1)], ADAPTER) for ending in (first, second)]
    title = "KeyError in kv.get: return data[key]"
    assert [all_signatures("exits", check) for check in checks] == [[Signature("exits", title)]] * 2
    assert all(check.verdict is Verdict.INVALID and check.reason.startswith(title) for check in checks)


def test_a_panic_changes_nothing_for_an_exit_that_is_expected_or_forbidden():
    panic, strict = Panic("a Go panic", "panic: no"), ExitPolicy(True, True)
    assert judge_panic(ExitPolicy(False, True, [1]), panic=panic).verdict is Verdict.VALID
    assert all_signatures("", judge_panic(strict, panic=panic)) == all_signatures("", judge_panic(strict))


def test_an_abort_for_lack_of_memory_is_no_crash():
    assert judge_panic(status=-signal.SIGABRT, is_out_of_memory=True).verdict is Verdict.VALID


def test_a_crash_that_corrupted_data_may_explain_is_unknown_and_hides_no_other():
    doubtful, other = (Exit(node, decode_exit_status(7, -signal.SIGSEGV), 0, 1) for node in ("n1", "n2"))
    assert check_exits([doubtful], ADAPTER, excuses=[excuse("n1", is_certain=False)]).verdict is Verdict.UNKNOWN
    assert check_exits([doubtful, other], ADAPTER, excuses=[excuse("n1", is_certain=False)]).reason.startswith(
        "n2 crashed"
    )


ENDINGS = {
    "exit": decode_exit_status(7, 1),
    "panic": decode_exit_status(7, 2)._replace(panic=Panic("a Go panic", "panic: no leader")),
    "abort": decode_exit_status(7, -signal.SIGABRT),
    "segfault": decode_exit_status(7, -signal.SIGSEGV),
}


@pytest.mark.parametrize("policy", [ADAPTER, ExitPolicy(True, True)], ids=["lenient", "strict"])
@pytest.mark.parametrize(
    ("is_certain", "signals", "verdicts"),
    [
        (True, ("SIGABRT",), ["valid", "valid", "valid", "invalid"]),
        (True, (), ["valid", "invalid", "invalid", "invalid"]),
        (False, (), ["unknown", "invalid", "invalid", "invalid"]),
    ],
)
def test_an_excuse_covers_a_panic_only_if_it_covers_an_abort(policy, is_certain, signals, verdicts):
    entry = Excuse(node="n1", checks=(EXITS,), reason="", until="", begin=0, is_certain=is_certain, signals=signals)
    exits = [find_unexplained_exits([Exit("n1", ending, 0, 1)], [entry]) for ending in ENDINGS.values()]
    assert [check_exits(each, policy, excuses=[entry]).verdict for each in exits] == verdicts


@pytest.mark.parametrize(
    ("policy", "checks"),
    [(ExitPolicy(False, True, [1]), (EXITS,)), (ADAPTER, (EXITS, RECOVERY))],
    ids=["expected", "recovery"],
)
def test_a_doubt_leaves_alone_an_exit_that_is_expected_or_that_recovery_will_judge(policy, checks):
    doubt = Excuse(node="n1", checks=checks, reason="", until="", begin=0, is_certain=False)
    assert check_exits([Exit("n1", ENDINGS["exit"], 0, 1)], policy, excuses=[doubt]).verdict is Verdict.VALID
    assert doubt.used_by == ()


def test_a_signal_is_not_blamed_on_the_built_in_raft():
    assert judge_exit(-signal.SIGSEGV, ExitPolicy.from_system(Raft())).verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(
    ("attributes", "told"),
    [
        ({"expected_exits": "SIGABRT"}, "must be a list"),
        ({"expected_exits": ["ABORT"]}, "'ABORT' must be an exit status or one of"),
        ({"expected_exits": [signal.SIGABRT]}, "must be an exit status or one of"),
        ({"fatal_log_patterns": "panic"}, "must be a list"),
        ({"fatal_log_patterns": ["("]}, "is not a regular expression"),
        ({"fatal_log_patterns": ["panic|"]}, "matches even an empty line"),
        ({"fatal_log_patterns": [b"panic"]}, "must be a string"),
    ],
)
def test_bad_declarations_are_refused(attributes, told):
    with pytest.raises(UsageError, match=told):
        type("Bad", (System,), attributes)


def write_logs(run, patterns=("panic",), **texts):
    for node, text in texts.items():
        (run / node).mkdir()
        (run / node / "node.log").write_bytes(text)
    return search_logs(run, ["n1", "n2"], patterns)


def test_each_matching_pattern_has_its_own_signature(tmp_path):
    patterns = [r"page \d$", "absent", "panic"]
    logs = write_logs(tmp_path, patterns, n1=b"ok\n\xff\ncorrupt page 7\r\n", n2=b"x" * 5000 + b" panic \x1b[0m")
    check = check_log_patterns(patterns, logs)
    assert check.reason.endswith("n1/node.log:3: corrupt page 7")
    assert check.others[0].reason.endswith(r"xx panic \x1b[0m")
    assert [found.rule for found in all_signatures("", check)] == [r"a line matches page \d$", "a line matches panic"]


def test_a_line_that_was_printed_during_a_disk_error_does_not_count(tmp_path):
    logs = write_logs(tmp_path, n1=b"ready\npanic: EIO\nready\n", n2=b"ready\n")
    verdicts = [
        check_log_patterns(["panic"], logs, [excuse(node, *part) for part in parts]).verdict
        for node, *parts in (("n1", (6, 17)), ("n1", (0, 6), (17, 23)), ("n2", (6, 17)), ("n1", (6, 17, False)))
    ]
    assert verdicts == [Verdict.VALID, Verdict.INVALID, Verdict.INVALID, Verdict.UNKNOWN]


def test_a_line_in_another_file_of_a_node_with_disk_errors_makes_the_verdict_unknown(tmp_path):
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "db.log").write_text("panic: EIO\n")
    logs = search_logs(tmp_path, ["n1"], ["panic"], ["db.log"])
    assert check_log_patterns(["panic"], logs, [excuse("n1", 0, 1)]).verdict is Verdict.UNKNOWN


def test_a_missing_log_makes_the_verdict_unknown(tmp_path):
    check = check_log_patterns(["panic"], write_logs(tmp_path, n1=b""))
    assert check.verdict is Verdict.UNKNOWN
    assert "n2/node.log" in check.reason


def test_a_fatal_line_is_cited_where_it_can_still_be_read(tmp_path):
    flood = (b"x" * 1023 + b"\n") * (MAX_LOG_BYTES // 1024)
    logs = write_logs(tmp_path, n1=flood.join([b"panic: head\n", b"panic: middle\n", b"panic: tail\n"]), n2=b"")
    shorten_log(tmp_path / "n1" / "node.log")
    check = check_log_patterns(["panic"], logs)
    cited = re.findall(r"(n1/[\w.-]+):(\d+): (.*)", f"{check.reason}\n{check.detail}")
    assert [path for path, _, _ in cited] == ["n1/node.log", "n1/fatal-lines.log", "n1/node.log"]
    for path, number, text in cited:
        assert (tmp_path / path).read_text().split("\n")[int(number) - 1] == text


def test_lines_printed_during_teardown_do_not_count(tmp_path):
    logs = write_logs(tmp_path, n1=b"ok\n", n2=b"ok\n")
    (tmp_path / "n1" / "node.log").write_text("ok\npanic: a peer is gone\n")
    assert check_log_patterns(["panic"], logs).verdict is Verdict.VALID


@pytest.mark.slow
def test_a_segfault_is_the_reason_and_nobody_waits_for_the_node(tmp_path):
    adapter = write_adapter(tmp_path, "fatal_log_patterns = ['^panic']")
    results = run_json(adapter, "--tuning", "end=SIGSEGV", "--recovery-timeout", "3600")  # longer than any test
    assert results["reason"].startswith("n1 crashed with SIGSEGV")
    assert results["reason"].endswith("panic: index out of range")
    assert results["exits"][0]["last_lines"][-1].endswith("in main.go:17")
    assert results["checks"]["recovery"]["violation"]["rule"] == "a node crashed with SIGSEGV"
    assert "n1/node.log:2: panic" in results["checks"]["log-patterns"]["reason"]


@pytest.mark.slow
def test_a_crash_during_startup_is_invalid(tmp_path):
    results = run_json(write_adapter(tmp_path), "--tuning", "end=at-start")
    assert (results["verdict"], results["exits"][0]["signal"]) == ("invalid", "SIGSEGV")


@pytest.mark.slow
def test_a_node_is_started_again_after_an_expected_abort(tmp_path):
    results = run_json(write_adapter(tmp_path, "expected_exits = ['SIGABRT']"), "--tuning", "end=SIGABRT")
    assert [results["checks"][name]["verdict"] for name in ("exits", "recovery")] == ["valid", "valid"]


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("env", ["local", "sim"])
def test_an_uncaught_exception_is_invalid_under_faults(tmp_path, env):
    if env == "sim" and (reason := support.why_unavailable()):
        pytest.skip(reason)
    options = ["--env", env, "--tuning", "end=exception", "--nemesis", "kill:interval=1", "--time-limit", "2"]
    results = run_json(write_adapter(tmp_path), *options, "--recovery-timeout", "2")
    assert results["verdict"] == "invalid"
    assert results["checks"]["exits"]["violation"]["rule"].startswith("KeyError in ")


@pytest.mark.slow
def test_fail_fast_sees_an_uncaught_exception(tmp_path):
    results = run_json(write_adapter(tmp_path), "--tuning", "end=exception", "--time-limit", "3600", "--fail-fast")
    assert results["checks"]["exits"]["verdict"] == "invalid"
    assert "ended_early" in results
