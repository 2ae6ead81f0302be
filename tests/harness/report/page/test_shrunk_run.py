"""The page of a shrunk run shows the step that went wrong, and recording that step does not change the run."""

from __future__ import annotations

import html
import json
import re
import shutil
from contextlib import nullcontext
from urllib.parse import unquote

import pytest

from splitbrain.harness.campaign.prune.files import append_directory_if_emptied, list_run_files
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.shrink import write_shrunk_reports
from splitbrain.harness.report.diagram.schema import MAX_ROWS, read_diagram
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.run.launch import run_test
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.simulator import save_shrunk_run
from splitbrain.harness.shrink.summary import Size, Summary
from splitbrain.harness.store import DIAGRAM, claim_directory
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case

MS = 1_000_000
SMALL = {"nodes": 3, "concurrency": 1, "seed": 743}
"""With this seed, n3 is the first leader."""
WRITE = {"time_ns": 140 * MS, "client": 0, "f": "write", "key": 0, "value": 6}


def fault(name, begin_ms, end_ms, **asked):
    return {"fault": name, "begin_ns": begin_ms * MS, "end_ns": end_ms * MS, "asked": asked}


def cut_off_leader(begin_ms, end_ms):
    resolved = {"nodes": ["n1", "n2", "n3"], "drops": {"n1": ["n3"], "n2": ["n3"], "n3": ["n1", "n2"]}}
    return {**fault("partition", begin_ms, end_ms, shape="leader"), "resolved": resolved}


def save_as_shrunk(store, check, **options):
    """Run a failing test, and save it again as if shrinking had ended with it. Return the summary and the directory."""
    original = run_case(define_case(**options), store).directory
    signature = next(found for found in load_results(original).signatures if found.checker == check)
    size = Size(1, 1, 3, 1, 1)
    summary = Summary(recorded_signature=signature, before=size, ended="done", runs=1, cpu_s=0, original=str(original))
    run = claim_directory(store, store / "test-shrunk" / "1")
    test = read_artefact(original).definition
    summary, shrunk = save_shrunk_run(summary, test, Target(signature), run, Terminal().say)
    write_shrunk_reports(summary, shrunk, Terminal())
    return summary, run.path


def text_of(page):
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", page[page.index("<main>") :])).split())


def follow_link(run):
    address = re.search('id="original" href="([^"]*)"', build_report(run).render_html())
    return address and (run / unquote(address[1])).resolve()


@pytest.fixture(scope="module")
def executed_twice(tmp_path_factory):
    """A client retries a write while the leader is cut off, and the nodes execute both copies."""
    schedule = [cut_off_leader(60, 370)]
    options = {"mutant": "C4", "time_limit": 0.5, "schedule": schedule, "operations": [WRITE], **SMALL}
    return save_as_shrunk(tmp_path_factory.mktemp("store"), "linearizable", **options)


@pytest.fixture
def copied(executed_twice, tmp_path):
    """The same run in a store that was moved."""
    shutil.copytree(executed_twice[1].parent.parent, tmp_path / "moved", symlinks=True)
    return tmp_path / "moved" / "test-shrunk" / "1"


def test_the_diagram_shows_messages_faults_and_operations(executed_twice):
    _, run = executed_twice
    page = (run / "report.html").read_text()
    assert page == build_report(run).render_html()
    text = text_of(page)
    assert re.search(r"RequestVote: term 1, last entry 0@0 .* becomes leader", text)
    assert re.search(r"AppendEntries: term 1, prev 2@1, entries 3@1, commit 2 \[to n., n.: dropped, partition]", text)
    assert re.search(r"applies 3@1 (\(write \[0] \S+, session 2 #1\)), 4@1 \1; now \[0] = \S+ \(version 2\)", text)
    assert re.search(r"fault partition: .* call of 0: write .* heal partition ends .* return of 0: write", text)
    assert "heartbeat or reply dropped (partition" in text
    assert {arrow.kind for arrow in read_diagram(run).arrows} >= {"delivered", "dropped", "operation"}
    assert re.findall('<canvas id="(timeline|latency|rate)"', page) == ["timeline"]


def test_an_earlier_violation_is_shown_and_suggested(executed_twice):
    summary, run = executed_twice
    earlier, followed = (entry for entry in summary.timeline if entry.kind == "violation")
    assert earlier.text.startswith("check invariants: ")
    assert (earlier.is_evidence, followed.is_evidence) == (False, True)
    assert summary.notes[-1].endswith(f"splitbrain shrink {run} --check invariants")
    assert [table.time_s for table in read_diagram(run).states] == [earlier.time_s, followed.time_s]


@pytest.mark.integration
def test_a_forgotten_vote_is_marked_beside_the_state_before_the_restart(tmp_path):
    schedule = [fault("kill", 100, 200, target="one")]
    summary, run = save_as_shrunk(tmp_path, "invariants", mutant="E1", time_limit=0.4, schedule=schedule, **SMALL)
    (table,) = read_diagram(run).states
    votes = dict(zip(table.columns, next(row[1:] for row in table.rows if row[0].text == "vote"), strict=True))
    (node,) = (column for column, cell in votes.items() if cell.differs)
    assert votes[node].text == "none" != votes[f"{node} before its restart"].text
    assert f"{node} restarts with term 1, vote none" in text_of((run / "report.html").read_text())
    assert not summary.notes


@pytest.mark.integration
def test_a_liveness_failure_shows_what_repeats(tmp_path):
    """The next leader never commits the last write. The writes before it make the diagram too long to show in full."""
    writes = [{**WRITE, "time_ns": 4 * number * MS, "value": number} for number in range(60)]
    schedule = [cut_off_leader(242, 2000)]
    options = {"mutant": "R12", "time_limit": 2.2, "recovery_timeout": 5, "schedule": schedule, "operations": writes}
    _, run = save_as_shrunk(tmp_path, "recovery", **options, **SMALL | {"concurrency": 3})
    diagram = read_diagram(run)
    assert any("not answered" in group.outcome for group in diagram.repetitions)
    assert "Messages that keep repeating" in (run / "report.html").read_text()
    assert len(diagram.rows) <= MAX_ROWS
    assert diagram.rows[0].kind == "omitted"
    assert [row.kind for row in diagram.rows if row.kind in ("fault", "heal")] == ["fault", "heal"]
    assert diagram.rows[-1].kind == "violation"


@pytest.mark.slow
@pytest.mark.parametrize("tuning", ["snapshot-entries=20", "reads=lease"])
def test_recording_does_not_change_a_run(tmp_path, tuning):
    test = define_case(seed=3, nemesis="all", time_limit=4, rate=30, tuning=tuning)
    recordings = []

    def record(environment):
        recordings.append(environment.record([10**12]))
        return nullcontext()

    plain = run_test(test, claim_directory(tmp_path, tmp_path / "plain"))
    recorded = run_test(test, claim_directory(tmp_path, tmp_path / "recorded"), watch=record)
    assert recorded.digest == plain.digest
    assert {step.kind for step in recordings[0].steps} >= {"send", "receive", "local", "start"}


def test_the_link_leads_to_the_original_in_the_same_store(copied):
    original = follow_link(copied)
    assert original.is_relative_to(copied.parent.parent)
    assert (original / "results.json").is_file()
    (original / "report.html").touch()
    assert follow_link(copied) == original / "report.html"

    nested = copied.rename(original / "shrunk")  # as in a campaign
    assert follow_link(nested) == original / "report.html"


@pytest.mark.parametrize("recorded", ["javascript:alert(1)", '/"><script>', "/a\0b/c", "/", "/" + "x" * 5000])
def test_an_original_that_is_no_run_gets_no_link(copied, recorded):
    (copied / "shrink.json").write_text(json.dumps({"original": recorded}))
    assert follow_link(copied) is None
    assert '"><script>' not in build_report(copied).render_html()


def test_the_stored_diagram_is_untrusted(copied):
    diagram = json.loads((copied / DIAGRAM).read_text())
    attack = '"><img src=x>'
    diagram["rows"][0] |= dict.fromkeys(("text", "effects", "role"), attack)
    diagram["lanes"].append(attack)
    diagram["states"][0]["rows"][0][1] = [attack, True]
    (copied / DIAGRAM).write_text(json.dumps(diagram))
    page = build_report(copied).render_html()
    assert "&lt;img src=x&gt;" in page
    assert "<img" not in page

    (copied / DIAGRAM).write_text(json.dumps({**diagram, "rows": []}))
    assert "an arrow ends outside the diagram" in build_report(copied).render_html()
    (copied / DIAGRAM).unlink()
    assert "Space-time diagram" not in build_report(copied).render_html()


def test_a_shrunk_run_can_be_deleted_completely(copied):
    assert copied in append_directory_if_emptied(copied, list_run_files(copied))
