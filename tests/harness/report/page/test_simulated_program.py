"""The timeline, the logs and the diagram of a simulated program."""

from __future__ import annotations

import json
import shutil

import msgspec
import pytest

from splitbrain.harness.environments.base import ClockSetting
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.environments.sim.programs.host import HostClock
from splitbrain.harness.environments.sim.programs.output import PrintedLine, read_printed_lines, write_printed_lines
from splitbrain.harness.report.diagram.build import build_diagram
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.stored_runs.crash_files import read_crashes
from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from splitbrain.harness.timeline.build import shorten, timeline
from support import SUPPORT

pytestmark = [pytest.mark.slow, pytest.mark.skipif(bool(support.why_unavailable()), reason="no simulator")]

MS = 1_000_000


def fault(name, begin_ms, end_ms, asked, **resolved):
    return {"fault": name, "begin_ns": begin_ms * MS, "end_ns": end_ms * MS, "asked": asked, "resolved": resolved}


@pytest.fixture(scope="module")
def failure(tmp_path_factory):
    """A write reaches n2 late because of a partition. Then n2 is killed, and forgets it."""
    cut = fault("partition", 300, 800, {"shape": "one-way"}, nodes=["n1", "n2"], drops={"n2": ["n1"]})
    write = {"time_ns": 350 * MS, "client": 0, "f": "write", "key": 0, "value": 7}
    reads = [{"time_ns": ms * MS, "client": 1, "f": "read", "key": 0} for ms in (2200, 2900)]
    test = define_case(
        env="sim",
        system=str(SUPPORT / "programs" / "relay.py"),
        workload=str(SUPPORT / "programs" / "relay.py"),
        nodes=2,
        concurrency=2,
        seed=1,
        time_limit=3,
        schedule=[cut, fault("kill", 2000, 2500, {"target": "one"}, nodes=["n2"])],
        operations=[write, *reads],
    )
    return run_case(test, tmp_path_factory.mktemp("store"))


@pytest.fixture
def run(failure, tmp_path):
    return shutil.copytree(failure.directory, tmp_path / "run")


def test_the_timeline_has_the_lines_near_the_evidence_and_all_faults(run):
    entries = timeline(run)
    write = next(entry for entry in entries if "write [0] 7" in entry.text)
    stored = next(entry for entry in entries if entry.text == "n1: <b>stored</b> 7")
    assert 0 < stored.time_s - write.time_s < 0.005
    assert any(entry.text == "n2: copied [0, 7]" for entry in entries), "although n1 prints far more"
    assert sum(entry.kind == "output" for entry in entries) == 20
    short = [entry.kind for entry in shorten(entries, 7)]
    assert [kind for kind in short if kind != "output"] == ["fault", "heal", "fault", "heal", "violation"]
    assert len(short) == 7


def test_the_page_has_timed_logs_and_says_what_the_run_depends_on(run):
    report = build_report(run)
    time_s = next(line.time for line in read_printed_lines(run / "n1" / "output.jsonl") if "stored" in line.text) / 1e9
    assert f"{time_s:.3f} s</span> <span>output</span> <span>n1: &lt;b&gt;stored" in report.content.timeline
    page = report.render_html()
    assert "Simulated with python 3." in page
    assert "Repeatable: a second run" in page
    assert "<b>stored" not in page


def test_a_fatal_line_dates_the_violation(run):
    results = json.loads((run / "results.json").read_text())
    check = {"verdict": "invalid", "reason": "a line matches `panic`: n2/node.log:3: panic"}
    (run / "results.json").write_text(json.dumps(results | {"checks": {"log-patterns": check}}))
    (run / "n2" / "node.log").write_text("up\n\npanic\nup\npanic\n")
    texts = ("up", "panic", "up", "panic")
    write_printed_lines(run / "n2" / "output.jsonl", map(PrintedLine, range(0, 400 * MS, 100 * MS), texts))
    assert [(entry.time_s, entry.kind) for entry in timeline(run)[-2:]] == [(0.1, "output"), (0.1, "violation")]


def test_damaged_output_is_ignored(run):
    good = b'{"time":5,"text":"\\u001b[2J' + b"x" * 5000 + b'"}\n'
    (run / "n1" / "output.jsonl").write_bytes(b'{"time":-1,"text":""}\n\xff\n' + b"[" * 9999 + b"\n" + good + b'{"ti')
    (run / "n2" / "output.jsonl").unlink()
    (run / "n2" / "output.jsonl").symlink_to(run / "n1" / "output.jsonl")
    (text,) = [entry.text for entry in timeline(run) if entry.kind == "output"]
    assert (text[:4], len(text), "\x1b" in text) == ("n1: ", 200, False)


def test_the_diagram_shows_what_happened_to_the_write_and_folds_the_rest(failure, run):
    diagram = build_diagram(failure.test, run, failure.results.digest, load_results(run).signatures[0])
    rows = [f"{row.lane} {row.text} ⇒ {row.effects}" for row in diagram.rows]
    story = [
        "n1 ← client  TCP: POST / HTTP/1.1 [0, 7] ⇒ <b>stored</b> 7",
        "n1 → n2  TCP: [0, 7] [to n2: dropped, partition, and retransmitted]",
        "n1 → client  TCP: HTTP/1.0 200 OK 7",
        "⇒ copied [0, 7]",
        "n2 is killed",
        "n2 → n1  connection reset",
        "n2 → client  connection refused",
        "n2 restarts",
        "n2 → client  TCP: HTTP/1.0 200 OK null",
    ]
    remaining = iter(rows)
    assert [text for text in story if not any(text in row for row in remaining)] == [], "\n".join(rows)
    assert sum("→ n2  TCP: heartbeat" in row for row in rows) <= 8, "of about 150"
    assert sum('["status"]' in row for row in rows) <= 4, "the first lines of each access log"
    assert any("x periodic message" in row for row in rows)
    (run / "diagram.json").write_bytes(msgspec.json.encode(diagram))
    sections = build_report(run).content.diagram
    assert "what the node prints" in sections
    assert [word for word in ("term", "The nodes at", "<b>stored") if word in sections] == []


def test_a_clock_has_drifted_after_a_wrong_rate_but_not_after_a_step():
    clock = HostClock(loop := Loop())
    for setting, has_drifted in (
        (ClockSetting(offset_ms=5), False),
        (ClockSetting(rate=2), True),
        (ClockSetting(), True),
    ):
        clock.set(setting)
        loop.now_ns += MS
        assert clock.has_drifted == has_drifted


def test_raft_traces_of_a_program_are_on_the_clock_of_the_history(run):
    origin = load_results(run).origin
    boot = {"node": "n1", "kind": "boot", "time_ns": 1000 * 10**9, "clock": origin.clock}
    leads = {"node": "n1", "kind": "become_leader", "time_ns": 1000 * 10**9 + 250 * MS, "term": 2}
    (run / "n1" / "trace.jsonl").write_text(f"{json.dumps(boot)}\n{json.dumps(leads)}\n")
    assert [(entry.time_s, entry.text) for entry in timeline(run) if entry.kind == "node"] == [
        (0.25, "n1 leads term 2")
    ]


def test_the_data_of_a_simulated_crash_is_kept(run):
    [crash] = read_crashes(run)
    assert (crash.node, crash.no_data, crash.operations) == ("n2", None, None)
