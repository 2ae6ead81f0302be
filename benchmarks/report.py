"""What a report page costs: seconds to make it, megabytes, and milliseconds in headless Chromium.

    python benchmarks/report.py --operations 50000 [--log-lines 1000000]

Simulates a short run with a stale read, and repeats its operations until there are as many as asked for. Prints one
JSON object: seconds and CPU seconds of `splitbrain report`, the size of the page, and milliseconds of CPU time that the
browser needs to open and draw it, and for each step of a reader who zooms in on the counterexample and out again, and
moves to both sides. Reading a pixel back from each canvas in sight makes the browser finish a step. CPU time is what a
busy machine does not change.
"""

from __future__ import annotations

import argparse
import json
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from playwright.sync_api import Page, sync_playwright

RUN = "--env sim --mutant Q1 --nemesis partition,clock,kill,pause --interval 3 --time-limit 20 --seed 7"
ZOOM, BACK = "axis.zoom(0.5, page.window.begin_ms)", "axis.zoom(2, page.window.begin_ms)"
STEPS = (*[ZOOM] * 8, "axis.pan(0.3)", "axis.pan(-0.6)", *[BACK] * 8)
FINISH = """drawStale(isVisible);
    for (const one of charts) if (!one.stale) one.canvas.getContext("2d").getImageData(0, 0, 1, 1)"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--operations", type=int, default=50_000)
    parser.add_argument("--times", type=int, default=5, help="how often the page is opened; the best time counts")
    parser.add_argument("--log-lines", type=int, default=0, help="how many lines a node has printed")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        run, page = Path(folder, "run"), Path(folder, "page.html")
        splitbrain("run", *RUN.split(), "--directory", str(run))
        enlarge(run / "history.jsonl", options.operations)
        if options.log_lines:
            add_log(run / "n1", options.log_lines)
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        begin = time.perf_counter()
        splitbrain("report", str(run), "--output", str(page))
        seconds, after = time.perf_counter() - begin, resource.getrusage(resource.RUSAGE_CHILDREN)
        cpu = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
        made = {"seconds": round(seconds, 2), "cpu_seconds": round(cpu, 2), "mb": round(page.stat().st_size / 1e6, 2)}
        print(json.dumps({"operations": options.operations, **made, **browsed(page, options.times)}))


def splitbrain(*words: str) -> None:
    subprocess.run([sys.executable, "-m", "splitbrain", *words], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def add_log(node: Path, lines: int) -> None:
    """Give the node a log that it has printed within the first second, and so before the violation."""
    line = "INFO request {:09} was served\n"
    (node / "node.log").write_text("".join(map(line.format, range(lines))))
    marks = [(ms * 10**6, lines * ms // 1000 * len(line.format(0))) for ms in range(1, 1001)]
    (node / "log-times.json").write_text(json.dumps({"logs": {"node.log": marks}}))


def enlarge(history: Path, operations: int) -> None:
    """Repeat the history's client operations under new keys, a little later each time, until there are enough."""
    events = [json.loads(line) for line in history.read_text().splitlines()]
    clients = [event for event in events if event["process"] != "nemesis"]
    copies = -(-operations // sum(event["type"] == "invoke" for event in clients))
    workers = 1 + max(event["process"] for event in clients)

    def repeated() -> Iterator[dict[str, Any]]:
        yield from events
        for copy in range(1, copies):
            for event in clients:
                key, process = f"{event['key']}.{copy}", event["process"] + copy * workers
                yield {**event, "key": key, "process": process, "time": event["time"] + copy * 1000}

    ordered = sorted(repeated(), key=lambda event: event["time"])
    with history.open("w") as file:
        for index, event in enumerate(ordered):
            file.write(json.dumps({**event, "index": index}, separators=(",", ":")) + "\n")


def browsed(path: Path, times: int) -> dict[str, object]:
    """Return the least CPU time of several visits: until the page is drawn, and of each step."""
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        visits = [visit(chromium.new_page(viewport={"width": 1280, "height": 900}), path) for _ in range(times)]
        chromium.close()
    drawn, *steps = [round(min(taken), 1) for taken in zip(*visits, strict=True)]
    return {"drawn_cpu_ms": drawn, "step_cpu_ms": steps}


def visit(page: Page, path: Path) -> list[float]:
    """Return the CPU time of the page's thread, in milliseconds: to open it, then for each step."""
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})

    def used() -> float:
        metrics = session.send("Performance.getMetrics")["metrics"]
        seconds: float = next(one["value"] for one in metrics if one["name"] == "TaskDuration")
        return 1000 * seconds

    page.goto(path.as_uri())
    taken = [used()]
    page.locator("#timeline").scroll_into_view_if_needed()
    for step in STEPS:
        before = used()
        page.evaluate(f"() => {{ {step}; {FINISH} }}")
        taken.append(used() - before)
    page.close()
    return taken


if __name__ == "__main__":
    main()
