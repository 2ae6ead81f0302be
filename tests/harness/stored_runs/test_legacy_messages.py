"""Current runs store their facts in fields. Only the messages of earlier releases are parsed."""

import json

import msgspec
import pytest

from splitbrain.harness.checks import judge, liveness, points
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.environments.points import Point
from splitbrain.harness.report.bug.document import README
from splitbrain.harness.report.bug.workflow import BugReport
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.logs import CitedLine, find_cited_line
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.stored_runs.verification import read_run_row
from support.runs.logs import search_logs
from support.samples.observations import examined, judge_run

TEST = define(Options(env="sim", nemesis="none", nodes=1), seed=1)
POINT = "after truncate wal"
OLD_POINT_SENTENCE = f"The last crash point was `{POINT}` on n1 (file wal), with kill."


@pytest.fixture
def run(tmp_path):
    run = tmp_path / "tests" / "run"
    (run / "n1").mkdir(parents=True)
    (run / "n1" / "node.log").write_text("up\npanic\nit is fatal\n")
    save(run / "test.json", TEST)
    return run


def fail(run, observe=RunObservations, **observed):
    """Return the results of a run with two fatal log lines, as JSON values."""
    logs = search_logs(run, ["n1"], ["panic", "fatal"])
    observations = observe(fatal_log_patterns=["panic", "fatal"], logs=logs, **observed)
    return json.loads(msgspec.json.encode(judge_run(TEST, observations, [])))


def store(run, results):
    save(run / "results.json", results)
    return load_results(run)


def read_row(run):
    """Return the row as a catalogue would, after it has been stored."""
    return msgspec.json.decode(msgspec.json.encode(read_run_row(run.parents[1], run)), type=Row)


def report_what_happened(run):
    BugReport(run, TEST, run.parent, print).write(None)
    [line] = [line for line in (run.parent / README).read_text().splitlines() if line.startswith("**Happened:**")]
    return line.removeprefix("**Happened:**").strip()


def test_the_crash_point_does_not_depend_on_the_wording(run, monkeypatch):
    monkeypatch.setattr(judge, "find_last_hit", lambda *_: points.PointHit(Point("n1", POINT, "wal", 0), "kill"))
    store(run, fail(run) | {"reason": "reworded"})
    assert read_row(run).crash_point == POINT


def test_a_current_reason_is_not_searched_for_a_crash_point(run):
    results = fail(run)
    assert "last_point" not in results
    store(run, results | {"reason": OLD_POINT_SENTENCE})
    assert read_row(run).crash_point is None


def test_fatal_lines_do_not_depend_on_the_wording(run):
    results = fail(run)
    check = results["checks"]["log-patterns"]
    check["reason"] = check["others"][0]["reason"] = "reworded"
    saved = store(run, results)
    lines = [find_cited_line(run, saved.with_failure_first(signature)) for signature in saved.signatures]
    assert lines == [CitedLine(run / "n1" / "node.log", number) for number in (2, 3)]


def test_the_deciding_check_and_its_hint_do_not_depend_on_the_wording(run, monkeypatch):
    monkeypatch.setattr(liveness, "_RECOVERY_HINT", "Be patient.")
    results = fail(run, examined, unserved=[7], is_first_start=True)
    assert results["reason"].endswith("not served: key 7. Be patient.")
    store(run, results | {"reason": results["checks"]["log-patterns"]["reason"]})
    assert report_what_happened(run).endswith("not served: key 7.")


def test_the_facts_of_an_old_run_come_from_its_messages(run):
    reasons = {
        "log-patterns": "a log line matches the fatal pattern `panic`: n1/node.log:2: panic",
        "recovery": "it is stuck. "
        "If it needs longer, raise `recovery_timeout_s` or --recovery-timeout."
        f" {OLD_POINT_SENTENCE}",
    }
    checks = {name: {"verdict": "invalid", "reason": reason} for name, reason in reasons.items()}
    saved = store(run, {"verdict": "invalid", "reason": f"{reasons['recovery']}; a note", "checks": checks})
    assert find_cited_line(run, saved) == CitedLine(run / "n1" / "node.log", 2)
    assert report_what_happened(run) == f"it is stuck.  {OLD_POINT_SENTENCE}"
    assert read_row(run).crash_point == POINT
    assert b"last_point" not in msgspec.json.encode(read_row(run))


@pytest.mark.parametrize(
    "damage",
    [
        *({"node": node} for node in ("..", "*", 1)),
        *({"log": log} for log in ("../test.json", "..", "*", "", "\0", "x" * 300)),
        *({"number": number} for number in (0, "2", 1 << 63)),
    ],
)
def test_a_damaged_position_cites_no_line(run, damage):
    results = fail(run)
    results["checks"]["log-patterns"]["violation"]["line"] |= damage
    assert find_cited_line(run, store(run, results)) is None


@pytest.mark.parametrize("deciding_check", ["no such check", "nemesis"])
def test_a_wrong_deciding_check_and_a_damaged_hint_are_ignored(run, deciding_check):
    results = fail(run) | {"deciding_check": deciding_check}
    results["checks"]["log-patterns"]["violation"]["hint"] = [1]
    store(run, results)
    assert report_what_happened(run).endswith("n1: panic")


def test_an_unknown_run_of_an_earlier_release_is_not_shown_as_inconclusive(rows):
    assert rows("unknown", reason="inconclusive: n2 still lags").bare_reason == "n2 still lags"
