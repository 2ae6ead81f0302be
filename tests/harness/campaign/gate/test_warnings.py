"""The gate groups the warnings of its runs, a baseline accepts them, and possible damage leaves it undecided."""

from __future__ import annotations

from xml.etree import ElementTree

import msgspec
import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.completeness import Completeness
from splitbrain.harness.campaign.directory import CampaignDirectory, Definition
from splitbrain.harness.campaign.gate.baseline import read_baseline, write_baseline
from splitbrain.harness.campaign.gate.decision import PlannedRuns, evaluate_gate
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.campaign.plan.schema import Gate
from splitbrain.harness.campaign.summary import summarise
from splitbrain.harness.gaps import WarningRow
from splitbrain.harness.report.campaign import files, github, junit, markdown, text
from splitbrain.harness.report.campaign.earlier import CampaignHistory
from splitbrain.harness.report.campaign.page import render_campaign_page
from support.runs.campaigns import CELL

DAMAGE = WarningRow("audit: reads failed", True, "n2 refused key seventeen", "read its log")
NOTE = WarningRow("audit: leader not tried", False, "n3 never led", "add seeds")
NO_FAILOVER = WarningRow("leader", False, "the leader never changed", "wait longer")
OTHER_CELL = msgspec.structs.replace(CELL, workload="queue")


@pytest.fixture
def night(rows):
    return [rows(), *rows.many(3, warning_details=(NOTE,)), *rows.many(2, warning_details=(NOTE, DAMAGE))]


@pytest.fixture
def accept(tmp_path):
    def accept(rows):
        write_baseline(tmp_path / "known.json", rows)
        return read_baseline(tmp_path / "known.json")

    return accept


def list_groups(decision):
    return [(group.name, group.count, group.known) for group in decision.warnings]


def test_warnings_are_grouped_and_counted_with_possible_damage_first(night):
    decision = evaluate_gate(night, Gate())
    assert list_groups(decision) == [(DAMAGE.name, 2, False), (NOTE.name, 5, False)]
    assert decision.warnings[0].run == night[4].run


def test_a_new_warning_stands_out_from_the_accepted_warnings_of_its_topic(night, accept):
    decision = evaluate_gate(night, Gate(), accept(night[:4]))
    assert list_groups(decision) == [(DAMAGE.name, 2, False), (NOTE.name, 5, True)]


def test_an_accepted_note_does_not_accept_damage_of_the_same_name(rows, accept):
    baseline = accept([rows(warning_details=(msgspec.structs.replace(DAMAGE, may_be_damage=False),))])
    assert list_groups(evaluate_gate([rows(warning_details=(DAMAGE,))], Gate(), baseline)) == [(DAMAGE.name, 1, False)]


def test_a_warning_is_accepted_only_in_its_scope(rows, night, accept):
    decision = evaluate_gate([rows(cell=OTHER_CELL, warning_details=(DAMAGE,))], Gate(), accept(night))
    assert list_groups(decision) == [(DAMAGE.name, 1, False)]


def test_an_accepted_warning_of_damage_is_pointed_out_once_it_no_longer_occurs(rows, night, accept):
    assert not evaluate_gate(night, Gate(), accept(night)).unused_warnings
    assert not evaluate_gate([rows(cell=OTHER_CELL)], Gate(), accept(night)).unused_warnings
    assert [entry.name for entry in evaluate_gate([rows()], Gate(), accept(night)).unused_warnings] == [DAMAGE.name]


def test_rewriting_a_baseline_keeps_its_warnings_with_their_notes(night, accept, tmp_path):
    first = accept(night[:4])
    noted = msgspec.structs.replace(first, warnings=[msgspec.structs.replace(first.warnings[0], note="elections")])
    second = write_baseline(tmp_path / "second.json", night, noted)
    assert {(entry.name, entry.note) for entry in second.warnings} == {(NOTE.name, "elections"), (DAMAGE.name, "")}


@pytest.mark.parametrize(
    ("setting", "accepted_runs", "verdict"),
    [
        (None, 0, Verdict.UNKNOWN),
        (None, 4, Verdict.UNKNOWN),
        (None, 6, Verdict.VALID),
        ("none", 0, Verdict.VALID),
        ("damage", 0, Verdict.INVALID),
        ("damage", 4, Verdict.INVALID),
        ("damage", 6, Verdict.VALID),
        ("all", 6, Verdict.VALID),
    ],
)
def test_the_setting_decides_what_new_warnings_do_to_the_gate(night, accept, setting, accepted_runs, verdict):
    assert evaluate_gate(night, Gate(fail_on_warnings=setting), accept(night[:accepted_runs])).verdict is verdict


def test_notes_fail_the_gate_only_if_all_warnings_do(night):
    assert evaluate_gate(night[:4], Gate()).passed
    assert evaluate_gate(night[:4], Gate(fail_on_warnings="damage")).passed
    assert evaluate_gate(night[:4], Gate(fail_on_warnings="all")).verdict is Verdict.INVALID


def test_a_failover_in_another_run_of_the_cell_makes_that_note_pointless(rows):
    idle = {"expects_failover": True, "failovers": 0, "warning_details": (NO_FAILOVER,)}
    night = [rows(**idle), rows(expects_failover=True, failovers=1), *rows.many(2, cell=OTHER_CELL, **idle)]
    assert list_groups(evaluate_gate(night, Gate())) == [("leader", 2, False)]


def test_an_omission_is_a_note_only_if_all_runs_have_it(rows):
    night = [rows(omissions={"deletes": "add erase", "sizes": "set a size"}), rows(omissions={"deletes": "add erase"})]
    assert list_groups(evaluate_gate(night, Gate())) == [("deletes", 2, False)]


def test_the_warnings_of_an_earlier_release_are_grouped_by_topic(rows):
    decision = evaluate_gate(rows.many(2, warnings={"damage": "see n1/node.log", "files": "no rename"}), Gate())
    assert [(group.name, group.may_be_damage) for group in decision.warnings] == [("damage", True), ("files", False)]


def render_reports(night, decision, store):
    campaign = CampaignDirectory(store, store / "night-1")
    plan = load_plan(None, {"name": "night", "seeds": {"count": 6}}).model_dump(mode="json")
    definition = Definition(campaign="night-1", plan=plan, cells=[CELL], seeds=[], began=0.0)
    planned = PlannedRuns([CELL], len(night))
    completeness = Completeness(definition=definition, rows=night, planned=planned, records=[], problems=[])
    return {
        "gate": "\n".join(text.render_gate("night", decision)),
        "gate.md": markdown.render_gate_report("night", decision),
        "junit.xml": junit.render_junit("night", night, decision),
        "annotations": "\n".join(github.render_annotations(decision)),
        "summary": "\n".join(text.render_summary(summarise(campaign, len(night), night, []))),
        "report.md": files.render_campaign_report("night", night, [], night),
        "report.html": render_campaign_page(CampaignHistory(campaign, completeness, None, [], night, [])),
    }


def test_every_report_has_each_warning_once_with_its_advice(night, tmp_path):
    for name, report in render_reports(night, evaluate_gate(night, Gate()), tmp_path).items():
        for part in (DAMAGE.message, DAMAGE.advice, NOTE.message, NOTE.advice):
            assert report.count(part) == 1, name


def test_the_reports_of_the_gate_leave_out_the_text_of_accepted_warnings(night, accept, tmp_path):
    reports = render_reports(night, evaluate_gate(night, Gate(), accept(night[:4])), tmp_path)
    for name in ("gate", "gate.md", "junit.xml", "annotations"):
        assert DAMAGE.message in reports[name]
        assert NOTE.message not in reports[name]


def test_tolerated_warnings_are_no_errors_for_a_ci_system(night):
    decision = evaluate_gate(night, Gate(fail_on_warnings="none"))
    assert [line.split()[0] for line in github.render_annotations(decision)] == ["::warning", "::notice"]
    document = ElementTree.fromstring(junit.render_junit("night", night, decision))
    assert len(document.findall(".//skipped")) == 2
    assert not document.findall(".//failure")


def test_the_text_of_a_warning_is_escaped(rows, tmp_path):
    night = [rows(warning_details=(WarningRow("x", True, "<script>\x1b[2J\n::error", "<script>"),))]
    reports = render_reports(night, evaluate_gate(night, Gate()), tmp_path)
    assert not any("\x1b" in report or "\n::error" in report for report in reports.values())
    assert "<script>\x1b" not in reports["report.html"]
    assert reports["report.html"].count("&lt;script&gt;") == 2
