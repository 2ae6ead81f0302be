"""What a campaign exercised: in its rows, its summary, its reports and its gate."""

import json

import msgspec
import pytest

from splitbrain.harness.campaign.coverage import measure_coverage
from splitbrain.harness.campaign.gate.decision import evaluate_gate
from splitbrain.harness.campaign.plan.schema import Coverage, Gate, StoreBudget
from splitbrain.harness.campaign.prune.store import prune_store
from splitbrain.harness.checks.exercised import PointRow
from splitbrain.harness.report.campaign.files import render_campaign_report
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.stored_runs.catalogue import open_catalogue
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import MAX_ROW_POINTS, Row
from splitbrain.harness.stored_runs.verification import read_run_row
from support.runs.campaigns import Rows

RENAME, SYNC = "after rename <b>.tmp -> wal (sync)", "before sync log.# (write)"


def test_points_are_distinct_within_each_system():
    make = Rows()
    rows = [
        make(points={RENAME: (2, 0), SYNC: (9, 1)}, failovers=1, profile="mix"),
        make(points={SYNC: (1, 1)}, failovers=0, expects_failover=True, profile="mix"),
        make(cell=Cell(env="local", system="etcd"), points={SYNC: (5, 0)}, failovers=0, expects_failover=True),
    ]
    raft, etcd = measure_coverage(rows).values()
    assert raft.points == [PointRow(SYNC, 10, 2), PointRow(RENAME, 2, 0)]
    assert (raft.failovers, raft.profiles, raft.warnings) == (1, {"mix": 2}, {})
    assert list(etcd.warnings) == ["leader", "files"]
    report = render_campaign_report("night", rows, [], rows)
    assert "wal" in report
    assert "<b>" not in report


def test_rows_of_earlier_releases_claim_nothing():
    (coverage,) = measure_coverage(Rows().many(2)).values()
    assert (coverage.failovers, coverage.points, coverage.warnings) == (None, None, {})


def test_a_row_and_a_page_hold_a_bounded_number_of_points_and_keep_those_that_were_hit(tmp_path):
    run = tmp_path / "kv" / "1"
    run.mkdir(parents=True)
    points = [*(PointRow(f"after create {number}{'x' * 500}", 1) for number in range(1000)), PointRow(RENAME, 1, 1)]
    (run / "test.json").write_text("{}")
    (run / "results.json").write_bytes(msgspec.json.encode({"verdict": "valid", "reason": "", "points": points}))
    row = msgspec.json.decode(msgspec.json.encode(read_run_row(tmp_path, run)), type=Row)
    assert (len(row.points), row.points[RENAME]) == (MAX_ROW_POINTS, (1, 1))
    page = build_report(run).render_html()
    assert "&lt;b&gt;.tmp" in page
    assert page.count("after create") < 500


@pytest.mark.parametrize(("key", "count"), [("failovers", 2), ("points_hit", 1), ("renames_and_deletions", 1)])
def test_the_gate_requires_coverage(key, count):
    rows = Rows().many(2, failovers=1, points={RENAME: (3, 0), SYNC: (9, 2)})
    assert evaluate_gate(rows, Gate(coverage=Coverage(**{key: count}))).passed
    assert evaluate_gate(rows, Gate(coverage=Coverage(**{key: count + 1}))).verdict == "unknown"
    assert evaluate_gate(Rows().many(2), Gate(coverage=Coverage(**{key: 1}))).verdict == "unknown"


def test_failovers_stand_in_for_elections_that_are_not_logged():
    assert evaluate_gate([Rows()(leader_changes=None, failovers=2)], Gate(coverage=Coverage(leader_changes=2))).passed


def test_pruning_keeps_the_points_that_were_tried(tmp_path):
    (tmp_path / ".points").mkdir()
    (tmp_path / ".points" / "etcd.json").write_text(json.dumps({}))
    with open_catalogue(tmp_path) as index:
        index.refresh()
        assert index.rows() == []
    prune_store(tmp_path, StoreBudget(days=1, disk_mb=0.001), now=1e10, say=pytest.fail)
    assert (tmp_path / ".points" / "etcd.json").exists()


def test_a_campaign_warns_only_of_what_all_of_its_runs_omitted():
    make = Rows()
    rows = [make(omissions={"deletes": "add erase", "sizes": "add a size"}), make(omissions={"sizes": "add a size"})]
    (coverage,) = measure_coverage([*rows, make()]).values()
    assert list(coverage.warnings) == ["sizes"]
    assert "add a size" in coverage.warnings["sizes"]
