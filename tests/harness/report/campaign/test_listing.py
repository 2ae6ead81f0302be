"""Every report of a campaign lists a failure once, with its profiles, its crash points and the system's version."""

from __future__ import annotations

import json

import msgspec
import pytest

from splitbrain.harness.campaign.completeness import Completeness
from splitbrain.harness.campaign.directory import CampaignDirectory, Definition
from splitbrain.harness.campaign.gate.decision import PlannedRuns, evaluate_gate
from splitbrain.harness.campaign.gate.failures import count_flaky
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.campaign.plan.schema import Gate
from splitbrain.harness.campaign.summary import summarise
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.report.campaign import files, github, markdown, text
from splitbrain.harness.report.campaign.earlier import CampaignHistory, describe_first_bad_version
from splitbrain.harness.report.campaign.page import render_campaign_page
from splitbrain.harness.stored_runs.jobs import Cell
from support.runs.campaigns import BROKEN_TWICE, STALE, accepting

CELL = Cell(env="local", system="kv.py", nemesis="explore")
RULE = "a node exited with code 1 KeyError"
POINTS = ("after unlink log", "before rename epoch (sync)")
OWN = {"cell": CELL, "version": "7.7.7", "system_version": "kv-1.2.3"}


@pytest.fixture
def night(rows):
    exits = [
        rows("invalid", signature=Signature("recovery", RULE, point), profile=profile, **OWN)
        for point, profile in zip(POINTS, ("power", "nested"), strict=True)
    ]
    reason = "A stale read. The last crash point was `after truncate wal` on n1, with kill."
    return [*rows.many(3, **OWN), *exits, rows("invalid", reason=reason, **OWN)]


@pytest.fixture
def reports(night, tmp_path):
    """The texts of all reports on the campaign, whose first failing run has drawn a setting."""
    (tmp_path / night[3].run).mkdir(parents=True)
    (tmp_path / night[3].run / "test.json").write_text(json.dumps({"tuning": "entries=<i>17"}))
    campaign, decision = CampaignDirectory(tmp_path, tmp_path / "night-1"), evaluate_gate(night, Gate())
    plan = load_plan(None, {"name": "night", "seeds": {"count": 6}}).model_dump(mode="json")
    definition = Definition(campaign="night-1", plan=plan, cells=[CELL], seeds=[], began=0.0)
    completeness = Completeness(
        definition=definition, rows=night, planned=PlannedRuns([CELL], 6), records=[], problems=[]
    )
    return {
        "summary": "\n".join(text.render_summary(summarise(campaign, 6, night, []))),
        "gate": "\n".join(text.render_gate("night", decision)),
        "gate.md": markdown.render_gate_report("night", decision),
        "report.md": files.render_campaign_report("night", night, [], night, store=tmp_path),
        "report.html": render_campaign_page(CampaignHistory(campaign, completeness, None, [], night, [])),
    }


def test_failures_that_differ_in_their_point_are_listed_once_with_all_points_and_profiles(reports):
    for name, report in reports.items():
        assert report.count(RULE) == 1, name
        assert all(part in report.replace("\\", "") for part in (*POINTS, "after truncate wal", "nested, power")), name


def test_the_gate_still_tells_the_points_apart(night):
    decision = evaluate_gate(night, Gate(), accepting(night[3].signature, STALE, cell=CELL))
    assert [(one.signature, one.known) for one in decision.failures if not one.known] == [(night[4].signature, False)]
    assert [one.points for one in decision.listed_failures if not one.known] == [[POINTS[1]]]
    assert len(evaluate_gate(night, Gate()).failures) == 3
    assert len(github.render_annotations(evaluate_gate(night, Gate(coverage={"faults": 0})))) == 2


def test_a_bound_on_the_rate_is_shown_only_without_failures_or_on_request(night, reports):
    def shows_bound(rows, gate):
        decision = evaluate_gate(rows, gate)
        return f"{100 * decision.bound:.2f}" in "\n".join(text.render_gate("night", decision))

    bound = f"{100 * evaluate_gate(night, Gate()).bound:.2f}"
    assert [name for name, report in reports.items() if bound in report] == []
    assert shows_bound(night[:3], Gate())
    assert shows_bound(night, Gate(max_rate=0.5))


def test_the_reports_have_both_versions_and_the_drawn_settings(reports):
    for name in ("report.md", "report.html"):
        assert all(part in reports[name] for part in ("kv-1.2.3", "entries=")), name
        assert reports[name].count("7.7.7") == 1
    assert "<i>17" not in reports["report.html"]


def test_the_first_bad_version_is_that_of_the_system(rows):
    older = rows(**{**OWN, "system_version": "kv-1.2.2"})
    other_system = rows("invalid", version="7.7.7")
    failed = rows("invalid", **OWN)
    (failure,) = evaluate_gate([failed], Gate()).listed_failures
    assert describe_first_bad_version(failure, [older, other_system, failed]) == "kv-1.2.3 (good: kv-1.2.2)"
    unversioned = msgspec.structs.replace(failed, system_version="")
    assert describe_first_bad_version(failure, [unversioned]).startswith("unknown")


def test_a_seed_that_a_new_version_of_the_system_fixes_is_not_flaky(rows):
    assert count_flaky([rows("invalid", seed=1, **OWN), rows(seed=1, **{**OWN, "system_version": "kv-2"})]) == (0, 0)


@pytest.mark.integration
def test_a_running_campaign_explains_a_failure_once_also_with_its_gate(splitbrain):
    code, out, err = splitbrain("campaign", *BROKEN_TWICE, "--gate")
    assert (code, err.count("not linearizable"), out.count(out.partition("2 x ")[2].partition("\n")[0])) == (1, 1, 1)
