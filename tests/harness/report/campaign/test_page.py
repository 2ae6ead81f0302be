"""The page of a campaign, made from rows: what it says, where its links lead, and how it looks to a browser."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from axe_playwright_python.sync_playwright import Axe
from msgspec.structs import replace

from splitbrain.harness.campaign.completeness import Completeness
from splitbrain.harness.campaign.directory import CampaignDirectory, Definition
from splitbrain.harness.campaign.gate.decision import PlannedRuns
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.report.campaign.earlier import CampaignHistory
from splitbrain.harness.report.campaign.page import render_campaign_page
from splitbrain.harness.stored_runs.catalogue import CampaignCounts
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Row
from support.processes.browser_page import Opened
from support.runs.campaigns import Rows

if TYPE_CHECKING:
    from playwright.sync_api import Browser

HOSTILE = Signature("linearizable", '<script>alert(1)</script>" onload="x', "read")
GONE = Signature("recovery", "the cluster was not healthy")
CELLS = [
    Cell(env="sim", nodes=nodes, nemesis=faults) for faults in ("partition,kill", "clock", "pause") for nodes in (3, 5)
]


def night_of(store: Path) -> CampaignHistory:
    """Return the last of twelve nights: six cells, two new failures, a known one and one that is gone."""
    rows = Rows()
    last = [*rows.many(5), rows("invalid"), rows("invalid", signature=GONE, seed=900)]
    found = [rows(cell=cell, seed=seed) for seed in range(17) for cell in CELLS]
    found += [rows("invalid", cell=CELLS[2], seed=31, signature=HOSTILE), *rows.many(4, "invalid", cell=CELLS[0])]
    found += [rows("unknown", cell=CELLS[4]), rows("inconclusive", cell=CELLS[5]), rows("crash", cell=CELLS[3])]
    found += [rows(seed=900), rows(cell=CELLS[0], seed=5, seconds=77.0), rows("invalid", cell=CELLS[0], seed=5)]
    found = [replace(row, run=f"night-12/{row.job}", campaign="night-12") for row in found]
    plan = load_plan(None, {"name": "night", "axes": {"env": ["sim"]}, "seeds": {"count": 20}})
    definition = Definition(campaign="night-12", plan=plan.model_dump(mode="json"), cells=CELLS, seeds=[], began=2000.0)
    counts = [{"valid": 118, "invalid": number % 4, "unknown": number % 3} for number in range(12)]
    state = {"planned": PlannedRuns(CELLS, 120, missing=["007: lost"]), "records": [], "problems": ["007: lost"]}
    return CampaignHistory(
        campaign=CampaignDirectory(store, store / "night-12"),
        completeness=Completeness(definition=definition, rows=found, **state),
        previous_name="night-11",
        previous_rows=last,
        all_rows=[*last, *found],
        plan_campaigns=[CampaignCounts(f"night-{n + 1}", 86400.0 * n, counts[n]) for n in reversed(range(12))],
    )


@pytest.fixture(scope="module")
def night(tmp_path_factory: pytest.TempPathFactory) -> CampaignHistory:
    return night_of(tmp_path_factory.mktemp("store"))


def sections(page: str) -> dict[str, str]:
    """Return the content of each section by its title."""
    return dict(part.split("</h2>", 1) for part in page.split("<h2>")[1:])


def test_it_says_what_failed_what_is_new_and_what_is_gone(night: CampaignHistory) -> None:
    parts = sections(render_campaign_page(night))
    assert "&lt;script&gt;alert(1)" in parts["New failures"]
    assert "5 &times;" in parts["Known failures"]
    assert "007: lost" in parts["Missing"]
    assert "gone</td><td>recovery: the cluster was not healthy" in parts["Since the last campaign"]
    assert "77.0 s" in parts["The slowest runs"]
    assert "1 of 2" in parts["Seeds with changing verdicts"]
    assert parts["All campaigns of this plan"].count("<title>") == 12


def test_it_cannot_be_given_markup(night: CampaignHistory) -> None:
    page = render_campaign_page(night)
    assert "<script>alert" not in page
    assert 'onload="' not in page


def test_its_links_lead_to_pages_that_exist_or_to_files(night: CampaignHistory) -> None:
    run: Row = night.completeness.rows[0]
    assert f'href="../{run.run}/"' in render_campaign_page(night)
    (night.campaign.store / run.run).mkdir(parents=True)
    (night.campaign.store / run.run / "report.html").touch()
    assert f'href="../{run.run}/report.html"' in render_campaign_page(night)
    assert f'href="/x/{run.run}"' in render_campaign_page(night, link=lambda path: f"/x/{path}")


@pytest.mark.integration
def test_a_browser_finds_nothing_wrong_with_it(browser: Browser, night: CampaignHistory, tmp_path: Path) -> None:
    path = tmp_path / "report.html"
    path.write_text(render_campaign_page(night))
    opened = Opened(browser, path)
    found = Axe().run(opened.page).response["violations"]
    opened.close()
    assert [(one["id"], one["nodes"][0]["html"]) for one in found if one["impact"] in ("serious", "critical")] == []


@pytest.mark.slow
def test_a_run_is_found_by_its_cell_and_seed(night: CampaignHistory) -> None:
    assert f'aria-label="invalid: seed 31, {CELLS[2]}"' in render_campaign_page(night)


def test_the_grid_counts_only_cells_with_runs(night: CampaignHistory) -> None:
    """Of the four places in the grid, two were never planned, and one has no runs yet."""
    cells = [CELLS[0], CELLS[3]]
    definition = replace(night.completeness.definition, cells=cells)
    completeness = replace(night.completeness, definition=definition, rows=Rows().many(3, cell=cells[0]))
    page = render_campaign_page(night._replace(completeness=completeness))
    assert re.findall(r"all (\d+) valid", page) == ["3"]
