"""The page of a system without Raft traces: leaders and outages from its status, and its logs in the timeline."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest
from playwright.sync_api import Browser

from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.checks.logs import check_log_patterns
from splitbrain.harness.checks.outcome import Check, CheckFailure, DescribedViolation, failed_check
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.report.page.charts import Leadership, Outage, Period
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.timeline.excerpt import merge_timeline
from support.processes.browser_page import Opened
from support.runs.logs import search_logs

SECOND = 10**9
MARKUP = "<img src=x onerror=alert(1)>"


def write_lines(path: Path, records: list[dict[str, object]]) -> None:
    path.write_text("".join(json.dumps(record) + "\n" for record in records))


@pytest.fixture
def run(tmp_path: Path) -> Path:
    """A run with a stale read from 50 s to 52 s. n1 leads and logs a line every second; n2 is quiet and has outages."""
    events = [(0, "invoke", "read", None), (1, "ok", "read", None)]
    events += [(50, "invoke", "write", 1), (51, "ok", "write", 1), (51.5, "invoke", "read", None)]
    events += [(52, "ok", "read", None), (99, "invoke", "read", None), (100, "ok", "read", 1)]
    records = [{"time": int(s * SECOND), "process": 0, "type": kind, "f": f, "value": v} for s, kind, f, v in events]
    write_lines(tmp_path / "history.jsonl", [record | {"index": index} for index, record in enumerate(records)])
    for node, log in {"n1": "".join(f"line {second:03}\n" for second in range(100)), "n2": f"{MARKUP}\n"}.items():
        (tmp_path / node).mkdir()
        (tmp_path / node / "node.log").write_text(log)
    samples = [
        {"time": s * SECOND + 1, "node": "n1", "state": "up", "leads": s < 60, "term": 3, "log_bytes": 9 * (s + 1)}
        for s in range(100)
    ]
    states = {0: "up", 10: "down", 20: "silent", 30: "up", 51: "paused"}
    samples += [{"time": s * SECOND, "node": "n2", "state": state, "log_bytes": 29} for s, state in states.items()]
    write_lines(tmp_path / "status.jsonl", samples)
    return tmp_path


def read_logs(run: Path) -> dict[str, list[tuple[str, bool]]]:
    return {log.title: list(log.lines) for log in build_report(run).content.logs}


def test_leaders_and_outages_come_from_the_status(run: Path) -> None:
    report = build_report(run)
    n1, n2 = report.data.nodes
    assert n1.reigns == [Leadership(pytest.approx(0, abs=1), pytest.approx(60_000), 3)]
    assert n2.outages == [
        Outage(10_000, 20_000, "down"),
        Outage(20_000, 30_000, "silent"),
        Outage(51_000, None, "paused"),
    ]
    assert n2.lives == [Period(0, 10_000), Period(20_000, None)]
    assert "<dt>Leaders</dt><dd>n1 in term 3</dd><dt>Outages</dt><dd>n2 paused</dd>" in report.content.evidence


def read_output(run: Path, node: str) -> list[tuple[float, str]]:
    return [(entry.time_s, entry.text) for entry in merge_timeline(run) if (entry.kind, entry.node) == ("output", node)]


def test_the_logs_are_shown_up_to_the_violation_and_at_their_ends(run: Path) -> None:
    timeline = build_report(run).content.timeline
    assert ("line 052" in timeline, "line 053" in timeline) == (True, False)
    assert read_logs(run)["Log of n1 at the end"][-1] == ("line 099", False)
    assert MARKUP not in build_report(run).render_html()


def test_a_line_that_no_sample_counted_has_no_time(run: Path) -> None:
    (run / "n2" / "node.log").write_text("last words\n")
    write_lines(run / "status.jsonl", [{"time": 0, "node": "n2", "state": "up"}])
    assert read_output(run, "n2") == [(math.inf, "n2: last words")]


def test_a_long_line_is_cut_and_does_not_shift_the_others(run: Path) -> None:
    (run / "n2" / "node.log").write_text("x" * 4999 + "\nduring\nafter\n")
    counts = {0: 5000, 51: 5007, 70: 5013}
    samples = [{"time": s * SECOND, "node": "n2", "state": "up", "log_bytes": count} for s, count in counts.items()]
    write_lines(run / "status.jsonl", samples)
    assert read_output(run, "n2") == [(0, f"n2: {'x' * 1000}..."), (51, "n2: during"), (70, "n2: after")]


def test_a_mismatch_is_not_listed_as_an_operation_that_failed(run: Path) -> None:
    ends = [{"type": "fail", "error": "mismatch"}, {"type": "info", "error": "timed out"}]
    calls = [{"process": process, "f": "cas", "value": [process, 9], "time": process} for process in (0, 1)]
    write_lines(
        run / "history.jsonl",
        [call | end for call, last in zip(calls, ends, strict=True) for end in ({"type": "invoke"}, last)],
    )
    write_results(run, {"recovery": Check(Verdict.INVALID, "n2 is not ready")})
    assert re.findall(r"<li>(\d): cas", build_report(run).content.evidence) == ["1"]


@pytest.mark.parametrize("content", [None, "not JSON\n", '{"time": -1, "node": "../n1", "state": "up"}\n'])
def test_a_run_without_usable_samples_has_the_ends_of_its_logs(run: Path, content: str | None) -> None:
    (run / "status.jsonl").unlink()
    if content is not None:
        (run / "status.jsonl").write_text(content)
    assert not build_report(run).data.nodes
    assert list(read_logs(run)) == ["Log of n1 at the end", "Log of n2 at the end"]


def write_results(run: Path, checks: dict[str, Check], faults: Sequence[FaultRow] = ()) -> None:
    verdict = merge(check.verdict for check in checks.values())
    results = {"verdict": verdict, "reason": "a reason", "checks": checks, "faults": faults}
    (run / "results.json").write_bytes(msgspec.json.encode(results))


def test_a_fatal_line_is_marked_and_ends_the_timeline(run: Path) -> None:
    write_results(run, {"log-patterns": check_log_patterns(["e 07[05]"], search_logs(run, ["n1", "n2"], ["e 07[05]"]))})
    logs = read_logs(run)
    assert [line for line in logs["n1/node.log around the fatal line"] if line[1]] == [("     71  line 070", True)]
    assert re.findall(r"line (\d+)", build_report(run).content.timeline)[-1] == "070"


def test_a_crash_that_decides_the_verdict_comes_before_the_counterexample(run: Path) -> None:
    crash = CheckFailure("n2 crashed", "panic: oh no", DescribedViolation("a crash", time_ns=15 * SECOND))
    write_results(run, {"exits": failed_check([crash]), "linearizable": Check(Verdict.INVALID, "a stale read")})
    content = build_report(run).content
    assert re.findall("<h2>(.*?)[:<]", content.evidence) == ["Check exits failed", "Counterexample"]
    assert re.search("n2 down.*panic: oh no.*n2 paused", content.evidence, re.DOTALL)
    assert re.findall(r"line (\d+)", content.timeline)[-1] == "015"


def test_exits_that_do_not_fail_the_run_are_shown(run: Path) -> None:
    write_results(run, {"exits": Check(Verdict.VALID, "n2 exited with status 3", "its last line")})
    assert re.search("Exits that no fault explains.*status 3.*its last line", build_report(run).content.evidence)


def test_custom_faults_and_checks_may_have_any_name_and_evidence(run: Path) -> None:
    faults = [
        FaultRow(fault=MARKUP, asked=MARKUP, resolved="n1", begin=1, end=2, evidence={"returned": [MARKUP]}),
        FaultRow(fault="clockwork", asked="clockwork", resolved="n1 is wound", begin=3, trouble="it raised KeyError"),
    ]
    write_results(run, {MARKUP: Check(Verdict.UNKNOWN, MARKUP, MARKUP)}, faults)
    report = build_report(run)
    assert [fault.evidence for fault in report.data.faults] == [f"result on {MARKUP}", "none; it raised KeyError"]
    assert not report.data.nodes[0].clocks
    assert "&gt; has no verdict</h2>" in report.content.evidence
    assert MARKUP not in report.render_html()


@pytest.mark.slow
def test_hovering_over_an_outage_names_it(run: Path, browser: Browser) -> None:
    (run / "report.html").write_text(build_report(run).render_html())
    opened = Opened(browser, run / "report.html")
    x = opened.page.evaluate("axis.x(15000, ruler.clientWidth)")
    opened.page.hover("#cluster", position={"x": x, "y": 44})
    assert opened.page.inner_text("#tooltip").split() == ["node", "n2", "state", "down"]
    opened.close()


@pytest.mark.slow
def test_the_timeline_filters_by_node_and_by_text(run: Path, browser: Browser) -> None:
    (run / "report.html").write_text(build_report(run).render_html())
    opened = Opened(browser, run / "report.html")
    shown = opened.page.locator("#events .output:visible span:last-child")
    opened.page.select_option("#event-node", "n2")
    assert shown.all_inner_texts() == [f"n2: {MARKUP}"]
    opened.page.select_option("#event-node", "")
    opened.page.fill("#event-text", "LINE 007")
    assert shown.all_inner_texts() == ["n1: line 007"]
    opened.close()
