"""A panic fails a run although its process lives, and the logs explain why a cluster does not recover."""

import math

import pytest

from splitbrain import Event, System, Verdict
from splitbrain.checkers.history import NEMESIS
from splitbrain.harness.agent.panics import add_output
from splitbrain.harness.agent.processes.supervisor import MAX_LOG_BYTES, shorten_log
from splitbrain.harness.agent.processes.tree import decode_exit_status
from splitbrain.harness.checks.causes import Causes
from splitbrain.harness.checks.exit_policy import ExitPolicy
from splitbrain.harness.checks.judge import judge as judge_cluster
from splitbrain.harness.checks.liveness import unserved_violation
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS, KILLED, Downtime, Excuse
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.gaps import derive_warnings
from splitbrain.harness.store import LOG_TIMES, save
from splitbrain.harness.testing.keywords import define_case
from support.runs.logs import search_logs
from support.samples.observations import examined, judge_run

S = 10**9
EVENTS = [Event(index=at, time=at, type=kind, process=0, f="read", key=1) for at, kind in enumerate(["invoke", "ok"])]
NOTE = 'Exception in thread "apply" java.lang.IllegalStateException: gap\n\tat org.kv.Log.apply(Log.java:7)\n'


def panic(message):
    return f"\nthread 'core' (9) panicked at src/log.rs:7:5:\n{message}\nnote: run with `RUST_BACKTRACE=1`\n"


POISONED = panic("called `Result::unwrap()` on an `Err` value: PoisonError { .. }")


@pytest.fixture
def logs(tmp_path):
    """A function: the logs of nodes, each a mapping from a second to what the node printed then."""

    def write(**outputs):
        for node, texts in outputs.items():
            (tmp_path / node).mkdir()
            marks = []
            with (tmp_path / node / "node.log").open("w") as log:
                for second, text in texts.items():
                    log.write(text)
                    marks.append((second * S, log.tell()))
            save(tmp_path / node / LOG_TIMES, LogTimes({"node.log": marks}))
        return search_logs(tmp_path, outputs, ())

    return write


def judge(fetched, **observed):
    observed = {"exits": [], "exit_policy": ExitPolicy.from_system(System()), "end_ns": 9 * S} | observed
    return judge_run(define_case(seed=1, nemesis="none"), examined(logs=fetched, **observed), EVENTS)


def list_rules(results, check=EXITS):
    return [failure.violation.rule for failure in results.checks[check].failures]


def test_each_distinct_panic_is_a_failure_and_the_verdict_begins_with_the_first(logs):
    results = judge(
        logs(n1={2: "up\n" + panic("entry 7 is gone"), 3: panic("no vote")}, n2={1: panic("entry 9 is gone")})
    )
    assert list_rules(results) == ["panic in log.rs: entry _ is gone", "panic in log.rs: no vote"]
    assert results.reason.startswith("panic in log.rs: entry _ is gone")
    assert "n2/node.log:2" in results.reason
    assert "entry 9 is gone" in results.checks[EXITS].detail


def test_a_panic_in_the_part_of_a_log_that_was_cut_counts(logs, tmp_path):
    flood = ("x" * 1023 + "\n") * (MAX_LOG_BYTES // 1024)
    fetched = logs(n1={1: flood + panic("entry 7 is gone") + flood})
    shorten_log(tmp_path / "n1" / "node.log")
    assert "entry 7 is gone" in judge(fetched).reason


@pytest.mark.parametrize(("restarts", "count"), [([], 1), ([Downtime("n1", KILLED, 2, 2.5)], 2)])
def test_an_echo_is_dropped_only_after_a_panic_of_its_own_process(logs, restarts, count):
    assert len(list_rules(judge(logs(n1={1: panic("no vote"), 3: POISONED}), downtime=restarts))) == count


@pytest.mark.parametrize(
    ("terms", "verdict"),
    [
        ({}, Verdict.VALID),
        ({"signals": ("SIGABRT",)}, Verdict.VALID),
        ({"is_certain": False}, Verdict.UNKNOWN),
        ({"signals": ()}, Verdict.INVALID),
        ({"node": "n2"}, Verdict.INVALID),
        ({"checks": ("recovery",)}, Verdict.INVALID),
        ({"begin": 3, "output": (500, None)}, Verdict.INVALID),
    ],
)
def test_a_fault_excuses_a_panic_if_it_would_excuse_an_abort(logs, terms, verdict):
    excuse = Excuse(
        **{"node": "n1", "checks": (EXITS,), "reason": "", "until": "", "begin": 1, "end": math.inf} | terms
    )
    assert judge(logs(n1={2: panic("EIO")}), excuses=[excuse]).verdict is verdict


def test_an_excused_panic_does_not_excuse_the_same_panic_later(logs):
    excuse = Excuse(node="n1", checks=(EXITS,), reason="", until="", begin=1, end=3, output=(0, len(panic("EIO"))))
    assert judge(logs(n1={2: panic("EIO"), 5: panic("EIO")}), excuses=[excuse]).verdict is Verdict.INVALID


@pytest.mark.parametrize(("expected", "rules"), [((), ["panic in log.rs: no vote"]), ((101,), [])])
def test_a_panic_that_ends_its_process_counts_once_and_as_its_exit_does(logs, expected, rules):
    exits = [Exit("n1", add_output(decode_exit_status(7, 101), panic("no vote")), S, 2 * S)]
    results = judge(logs(n1={1: panic("no vote")}), exits=exits, exit_policy=ExitPolicy(False, True, expected))
    assert list_rules(results) == rules


def test_an_exception_that_ends_one_thread_is_only_the_cause_of_another_failure(logs):
    fetched = logs(n1={1: NOTE})
    assert judge(fetched).verdict is Verdict.VALID
    results = judge(fetched, unserved=[7])
    assert list_rules(results, "recovery") == ["IllegalStateException in Log.apply: gap"]
    assert results.reason.startswith("IllegalStateException in Log.apply: gap")
    assert "--recovery-timeout" not in results.reason


def test_a_report_of_an_earlier_process_explains_nothing(logs):
    results = judge(logs(n1={1: NOTE + "ERROR gap\n"}), unserved=[7], downtime=[Downtime("n1", KILLED, 2, 3)])
    assert list_rules(results, "recovery") == ["keys are not served"]
    assert "gap" not in results.reason
    assert "--recovery-timeout" in results.reason


@pytest.mark.parametrize(("second", "advises"), [(2, True), (6, False)])
def test_an_error_is_quoted_but_is_in_no_signature_and_ends_the_advice_once_the_faults_are_over(logs, second, advises):
    heal = Event(index=0, time=5 * S, type="invoke", process=NEMESIS, f="stop")
    causes = Causes(logs(n1={second: "ERROR the log is locked\nINFO retrying\n"}), [], [heal], 9 * S)
    [violation] = causes.explain(unserved_violation([7], 3, "fault was healed"))
    assert violation.rule == "keys are not served"
    assert "the log is locked" in violation.sentence
    assert ("--recovery-timeout" in violation.sentence) == advises


def test_the_error_of_the_silent_node_is_quoted_rather_than_those_of_its_peers(logs):
    fetched = logs(n1={1: "ERROR the log is locked\n"}, n2={2: "ERROR a peer is gone\n"})
    assert "the log is locked" in judge(fetched, unhealthy="no answer from n1").reason


def test_a_log_that_was_not_searched_is_a_warning(tmp_path):
    observations = examined(logs=search_logs(tmp_path, ["n1"], ()), exits=[])
    judgement = judge_cluster(define_case(seed=1, nemesis="none"), observations, EVENTS)
    assert judgement.verdict is Verdict.VALID
    assert "n1/node.log" in derive_warnings(judgement.gaps)["logs"]
