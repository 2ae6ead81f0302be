"""The page in a real browser: it opens without a request or an error, and does what a reader asks of it."""

from __future__ import annotations

import json
import re
import runpy
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import pytest
from axe_playwright_python.sync_playwright import Axe

from splitbrain.harness.report.page.content import build_report
from support import ROOT
from support.processes.browser_page import VIEW, Opened

pytestmark = pytest.mark.integration

if TYPE_CHECKING:
    from playwright.sync_api import Browser


CAUSES = {
    "stale_read": ("no single correct copy", "leader-in-minority n", "Linearizable Reads"),
    "lost_write": ("no single correct copy", "partition:leader n", "Replies Follow Application"),
    "standstill": ("the cluster did not recover", "Last success", "Last commit", "Last faults", "timed out"),
}
"""What the first screen says: the cause, the faults, and the operations that show it."""


def written(run: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    target = tmp_path_factory.mktemp("page") / "report.html"
    target.write_text(build_report(run).render_html())
    return target


@pytest.fixture(scope="module")
def path(stale_read: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return written(stale_read, tmp_path_factory)


@pytest.fixture(scope="module")
def opened(browser: Browser, path: Path) -> Iterator[Opened]:
    """One page for all tests that only zoom, search and hover."""
    one = Opened(browser, path)
    yield one
    one.close()


@pytest.mark.parametrize("name", CAUSES)
def test_the_cause_is_seen_without_scrolling(
    browser: Browser, name: str, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> None:
    opened = Opened(browser, written(request.getfixturevalue(name), tmp_path_factory))
    tops = {text: opened.top_of(text) for text in CAUSES[name]}
    if name != "standstill":
        tops["picture"] = opened.page.locator("svg.violation rect").last.bounding_box()["y"]
    assert {text: top for text, top in tops.items() if top > VIEW["height"] - 20} == {}
    opened.close()


def test_whatever_a_history_says_is_only_text(browser: Browser, tmp_path: Path) -> None:
    hostile = "<img src=x onerror=alert(1)><script>alert(2)</script>\u202eevil" + "x" * 5000
    event = {"process": 0, "f": hostile, "key": hostile}
    ends = {"type": "ok", "value": hostile, "time": 2_000_000_000, "index": 1}
    lines = [event | {"type": "invoke", "value": hostile, "time": 1_000_000_000, "index": 0}, event | ends]
    (tmp_path / "h.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    (tmp_path / "h.html").write_text(build_report(tmp_path / "h.jsonl").render_html())
    opened = Opened(browser, tmp_path / "h.html")
    opened.page.evaluate("showTooltip(describeOperation(0), 10, 10)")
    assert "<img src=x onerror=alert(1)><script>alert(2)</script>\\u202eevil" in opened.page.inner_text("#tooltip")
    assert opened.page.locator("img").count() == 0
    opened.close()


def test_search_counts_what_matches(opened: Opened) -> None:
    opened.page.fill("#search", "key:0 type:read")
    wanted = opened.page.evaluate(
        "operations.f.filter((f, i) => getText(f) === 'read' && getText(operations.key[i]) === '0').length"
    )
    assert opened.page.inner_text("#found").startswith(f"{wanted} of ")


def test_rows_have_the_name_that_the_selector_gives_them(browser: Browser, opened: Opened, tmp_path: Path) -> None:
    (tmp_path / "h.csv").write_text("process,f,value,start,end\n0,write,1,0,1\n1,read,1,2,3\n")
    (tmp_path / "h.html").write_text(build_report(tmp_path / "h.csv").render_html())
    of_file = Opened(browser, tmp_path / "h.html")
    for page, unit in (opened.page, "worker"), (of_file.page, "process"):
        assert page.inner_text("#rows option:checked") == f"by {unit}"
        assert {name.split()[0] for name in page.evaluate("rows.names")} == {unit}
    of_file.close()


def test_keys_zoom_pan_and_name_the_next_operation(opened: Opened) -> None:
    length = "axis.end - axis.begin"
    whole = opened.page.evaluate(length)
    opened.page.focus("#timeline")
    opened.page.keyboard.press("+")
    assert opened.page.evaluate(length) == pytest.approx(whole / 2)
    opened.page.keyboard.press("n")
    assert "operation" in opened.page.inner_text("#spoken")
    opened.page.wait_for_url(re.compile("#."))  # a link to what is shown
    opened.page.keyboard.press("0")
    assert opened.page.evaluate(length) == pytest.approx(whole)


@pytest.mark.slow
def test_hovering_tells_all_about_an_operation(opened: Opened) -> None:
    opened.page.click("#jump")
    place = "(() => { const i = page.window.operations[0]; return [axis.x(operations.call[i], "
    place += "document.getElementById('timeline').clientWidth) + 1, getRowTop(rows.of[i]) + ROW / 2]; })()"
    x, y = opened.page.evaluate(place)
    opened.page.hover("#timeline", position={"x": x, "y": y})
    told = opened.page.inner_text("#tooltip")
    assert opened.page.evaluate("formatOperation(page.window.operations[0])") in told
    assert "process" in told
    assert "line" in told


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_it_is_accessible(browser: Browser, path: Path, scheme: Literal["light", "dark"]) -> None:
    opened = Opened(browser, path, scheme)
    found = Axe().run(opened.page).response["violations"]
    opened.page.close()
    assert [(one["id"], one["nodes"][0]["html"]) for one in found if one["impact"] in ("serious", "critical")] == []


@pytest.mark.slow
@pytest.mark.rotated
def test_fifty_thousand_operations_fit_in_five_megabytes() -> None:
    command = [sys.executable, "benchmarks/report.py", "--operations", "50000", "--times", "1"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=300, check=True)
    assert json.loads(done.stdout)["mb"] <= 5


COUNT_CANVAS_CALLS = """() => {
    const methods = CanvasRenderingContext2D.prototype;
    for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(methods))) {
        if (typeof value !== "function") continue;
        methods[name] = function (...given) { window.canvasCalls++; return value.apply(this, given); };
    }
}"""


@pytest.mark.slow
def test_fifty_thousand_operations_are_drawn_without_a_canvas_call_for_each(
    browser: Browser, stale_read: Path, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Calls of the canvas are what makes drawing slow. The steps are those that the benchmark times."""
    benchmark = runpy.run_path(str(ROOT / "benchmarks" / "report.py"))
    run = shutil.copytree(stale_read, tmp_path / "run")
    benchmark["enlarge"](run / "history.jsonl", 50_000)
    opened = Opened(browser, written(run, tmp_path_factory))
    assert opened.page.evaluate("operations.count") >= 50_000
    opened.page.evaluate(COUNT_CANVAS_CALLS)
    for step in benchmark["STEPS"]:
        calls = opened.page.evaluate(f"() => {{ window.canvasCalls = 0; {step}; drawStale(); return canvasCalls; }}")
        assert 0 < calls < 25_000, step
    opened.close()
