"""The charts of a page look as they did. What they show is fixed, so only a change of the page changes them.

A golden image is a chart at a quarter of its size, where texts look much alike in any font. After a change that is
meant to be seen, draw them again, look at them, and commit them:

    GOLDEN=draw pytest tests/harness/report/page/test_golden.py
"""

from __future__ import annotations

import io
import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace

from splitbrain.harness.report.page.charts import FaultPeriod, Leadership, NodeTimeline, Period
from splitbrain.harness.report.page.content import Report, build_report
from support.processes.browser_page import Opened

Image = pytest.importorskip("PIL.Image", reason="it compares images")
ImageChops = pytest.importorskip("PIL.ImageChops", reason="it compares images")
ImageStat = pytest.importorskip("PIL.ImageStat", reason="it compares images")

if TYPE_CHECKING:
    from PIL.Image import Image as Picture
    from playwright.sync_api import Browser

GOLDEN = Path(__file__).parent / "golden"
VIEWS = {
    "counterexample": "svg.violation",
    "faults": "#faults",
    "operations": "#timeline",
    "latency": "#latency",
    "rate": "#rate",
    "nodes": "#cluster",
}
REDUCTION = 4
MOST_CHANGED = 0.25
"""Of what is drawn. Another font changes up to 0.14, and where a view is missing everything is changed."""


def fixed_run(folder: Path) -> Report:
    """Return the report on a run of ten seconds: a partition from 3 s to 6 s, in which a read is stale, and a kill."""
    lines = []
    for number in range(400):
        process, begin_ns = number % 4, number * 25_000_000
        f, value = ("write", number) if process == 0 else ("read", number - process)
        cut = 120 <= number < 240 and process == 3
        value = 100 if number == 207 else value
        took_ns = 90_000_000 if cut else 1_000_000 * (1 + number % 7)
        event = {"process": process, "f": f}
        end = {"type": "fail" if cut and number != 207 else "ok", "value": value, "time": begin_ns + took_ns}
        lines += [event | {"type": "invoke", "value": value if f == "write" else None, "time": begin_ns}, event | end]
    lines.sort(key=lambda line: line["time"])
    path = folder / "history.jsonl"
    path.write_text("".join(f"{json.dumps(line | {'index': index})}\n" for index, line in enumerate(lines)))
    made = build_report(path)
    faults = [
        FaultPeriod(3000, 6000, "partition", "n1 from n2, n3", "packets dropped"),
        FaultPeriod(7000, 8000, "kill", "n3", "killed"),
    ]
    commit = [(second * 1000.0, second * 40) for second in range(10)]
    nodes = [
        NodeTimeline("n1", [Period(0, None)], [Leadership(200, 4500, 1)], [], commit, commit, []),
        NodeTimeline("n2", [Period(0, None)], [Leadership(3600, None, 2)], [], commit, commit, []),
        NodeTimeline("n3", [Period(0, 7000), Period(8000, None)], [], [], commit, commit, []),
    ]
    return Report(made.content, replace(made.data, workers=4, faults=faults, nodes=nodes))


def drawn(browser: Browser, page: str, folder: Path) -> dict[str, Picture]:
    """Return each view as it looks in a browser, reduced."""
    (folder / "report.html").write_text(page)
    opened = Opened(browser, folder / "report.html")
    shots = {name: opened.page.locator(view).screenshot() for name, view in VIEWS.items()}
    opened.close()
    return {name: Image.open(io.BytesIO(shot)).convert("RGB").reduce(REDUCTION) for name, shot in shots.items()}


def changed(now: Picture, golden: Picture) -> float:
    """Return how much is drawn differently, as a share of what is drawn in the golden image."""
    paper = Image.new("RGB", golden.size, "white")
    return ink(ImageChops.difference(now.resize(golden.size), golden)) / ink(ImageChops.difference(paper, golden))


def ink(image: Picture) -> float:
    return float(sum(ImageStat.Stat(image).sum))


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Report:
    return fixed_run(tmp_path_factory.mktemp("run"))


@pytest.mark.slow
@pytest.mark.parametrize("font", ["system-ui", "serif"])
def test_every_view_looks_as_it_did(browser: Browser, run: Report, font: str, tmp_path: Path) -> None:
    page = (
        run.render_html().replace("system-ui", font).replace("Content-Security-Policy", "none")
    )  # it knows the script
    views = drawn(browser, page, tmp_path)
    if os.environ.get("GOLDEN") == "draw" and font == "system-ui":
        for name, image in views.items():
            image.quantize(64).save(GOLDEN / f"{name}.png", optimize=True)
    shares = {name: changed(image, Image.open(GOLDEN / f"{name}.png").convert("RGB")) for name, image in views.items()}
    assert {name: share for name, share in shares.items() if share > MOST_CHANGED} == {}
