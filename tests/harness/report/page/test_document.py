"""The page of a run, read as text: what it says, and that nothing in a history can become markup."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.report.page.charts import PageData, sample_indexes
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.report.page.failure import render_failed_check
from splitbrain.harness.workloads.register import Register

HOSTILE = '</script><script>alert(1)</script>" onload="alert(2)" \u202egnirts\u2066 &lt;b&gt;'


def data_of(page: str) -> PageData:
    """The data as the script reads it."""
    found = re.search(r'<script type="application/json" id="data">(.*?)</script>', page, re.DOTALL)
    assert found
    return msgspec.json.decode(found[1], type=PageData)


def history(path: Path, *operations: tuple[int, str, object, object, str]) -> Path:
    """Write operations, one after the other, as a history file."""
    lines = []
    for number, (process, f, value, result, status) in enumerate(operations):
        begin = {
            "index": 2 * number,
            "time": number * 10**7,
            "type": "invoke",
            "process": process,
            "f": f,
            "value": value,
        }
        end = begin | {"index": 2 * number + 1, "time": number * 10**7 + 10**6, "type": status, "value": result}
        lines += [json.dumps(begin), json.dumps(end)]
    path.write_text("\n".join(lines) + "\n")
    return path


@pytest.mark.integration
def test_it_names_the_verdict_the_operations_and_the_faults_in_force(stale_read: Path) -> None:
    made = build_report(stale_read)
    page = made.render_html()
    assert "no single correct copy could have given these answers" in page
    assert "Counterexample: 2 of " in page
    assert re.search("Active faults</dt><dd><strong>(partition|pause|clock|kill)", page)
    assert '<rect class="fault"' in page
    assert f"splitbrain replay {stale_read}" in page
    assert made.data.window is not None
    assert len(made.data.window.operations) == 2


@pytest.mark.integration
def test_every_operation_is_in_its_data(stale_read: Path) -> None:
    made = build_report(stale_read)
    invoked = sum(b'"invoke"' in line and b"nemesis" not in line for line in (stale_read / "history.jsonl").open("rb"))
    assert data_of(made.render_html()) == made.data
    assert len(made.data.operations.call_us) == invoked


@pytest.mark.integration
def test_nodes_show_who_led(stale_read: Path) -> None:
    nodes = build_report(stale_read).data.nodes
    assert [node.name for node in nodes] == ["n1", "n2", "n3", "n4", "n5"]
    terms = sorted(reign.term for node in nodes for reign in node.reigns)
    assert terms == sorted(set(terms)), "one leader a term"


@pytest.mark.integration
def test_a_run_whose_history_was_not_kept_is_shown_by_its_results(stale_read: Path, tmp_path: Path) -> None:
    for name in ("results.json", "test.json"):
        shutil.copy(stale_read / name, tmp_path)
    total = json.loads((tmp_path / "results.json").read_text())["operations"]["total"]
    page = build_report(tmp_path).render_html()
    assert f"; {total:,} operations: " in page
    assert "The history was not kept" in page


def test_a_valid_history_has_no_counterexample(tmp_path: Path) -> None:
    made = build_report(history(tmp_path / "h.jsonl", (0, "write", 1, 1, "ok"), (1, "read", None, 1, "ok")))
    assert made.content.verdict == "valid"
    assert "Counterexample" not in made.render_html()
    assert "red band" not in made.render_html()


@pytest.mark.integration
def test_the_legend_explains_the_band_of_the_counterexample(stale_read: Path) -> None:
    assert "red band: the time of the counterexample" in build_report(stale_read).render_html()


def test_values_that_would_each_precede_the_next_are_shown_as_a_cycle(tmp_path: Path) -> None:
    operations = ((0, "write", 1, 1, "ok"), (1, "write", 2, 2, "ok"), (2, "read", None, 1, "ok"))
    page = build_report(history(tmp_path / "h.jsonl", *operations)).render_html()
    assert "The order of the values is a cycle" in page
    assert "<li>1 before 2: " in page
    assert "<li>2 before 1: " in page


def test_a_history_cannot_add_markup(tmp_path: Path) -> None:
    path = history(tmp_path / "h.jsonl", (0, "write", HOSTILE, HOSTILE, "ok"), (1, "read", None, "else", "ok"))
    page = build_report(path).render_html()
    assert "alert(1)" in page
    assert "<script>alert" not in page
    assert 'onload="' not in page
    assert not re.search("[\u202a-\u202e\u2066-\u2069]", page)
    assert page.count("</script>") == 2


@pytest.mark.parametrize(("count", "centre"), [(10, None), (1000, None), (1000, 0), (1000, 999), (1001, 500)])
def test_a_long_history_is_thinned_but_not_around_the_counterexample(count: int, centre: int | None) -> None:
    places = sample_indexes(count, centre, [1], limit=100)
    assert len(places) <= max(101, min(count, 10))
    assert 1 in places
    assert list(places) == sorted(set(places))
    if centre is not None:
        near = range(max(0, centre - 20), min(count, centre + 20))
        assert set(near) <= set(places)


@pytest.mark.integration
def test_what_a_run_has_found_is_not_checked_again(stale_read: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = build_report(stale_read).render_html()
    monkeypatch.setattr(Register, "check", lambda *_: pytest.fail("it was checked"))
    monkeypatch.setattr(
        "splitbrain.harness.report.page.recheck._check_with_workload",
        lambda *_, **__: pytest.fail("it was checked"),
    )
    assert build_report(stale_read).render_html() == page


@pytest.mark.integration
def test_old_results_without_a_counterexample_have_the_same_page(stale_read: Path, tmp_path: Path) -> None:
    shutil.copytree(stale_read, tmp_path / "run")
    results = json.loads((stale_read / "results.json").read_text())
    for found in results["checks"].values():
        del found["violation"]
    (tmp_path / "run" / "results.json").write_text(json.dumps(results))
    new, old = build_report(stale_read), build_report(tmp_path / "run")
    assert old.data.window == new.data.window
    assert old.content.evidence == new.content.evidence


def test_the_name_of_a_stored_check_cannot_add_markup() -> None:
    assert "<script>" not in render_failed_check(HOSTILE, "a reason", "")


def test_the_axis_of_an_untimed_history_covers_its_operations(tmp_path: Path) -> None:
    path = tmp_path / "h.jsonl"
    events = [{"type": kind, "process": 0, "f": "write", "value": 1} for kind in ("invoke", "ok") * 3]
    path.write_text("".join(json.dumps(event | {"time": 5000 + rank}) + "\n" for rank, event in enumerate(events)))
    data = build_report(path).data
    assert data.unit != "ms"
    assert data.begin_ms <= 0 < 5 <= data.end_ms
