"""An image of a run for mail and CI: latency, rate, and the operations of the counterexample, with faults shaded.

Needs matplotlib, which comes with `splitbrain[report]`. It is fast enough for long histories, and needs no display.
"""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from itertools import accumulate
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.errors import UsageError, missing_package
from splitbrain.harness.report.page.charts import PageData
from splitbrain.harness.store import IMAGE_CREATOR

if TYPE_CHECKING:
    from matplotlib.axes import Axes

COLOURS = {"ok": "#2f6db3", "fail": "#b35c00", "info": "#7a4fb0"}
_LINE_STYLES = ("-", "--", ":")
_LINE_COLOUR = "#1c2733"
_COUNTEREXAMPLE_COLOUR = "#c22f2f"
_TITLE_COLUMNS = 120

# In characters. Longer texts would leave no room for the charts.
MAX_TITLE_LENGTH = 480
MAX_OPERATION_LENGTH = 80
MAX_PROCESS_LENGTH = 32


def save_image(data: PageData, title: str, path: Path, suffix: str = "") -> None:
    """Write the picture; `suffix`, or else the path's, selects PNG or SVG. Raises `UsageError` without matplotlib."""
    try:
        from matplotlib.figure import Figure
    except ImportError as error:
        raise UsageError(missing_package(error) or str(error)) from error
    figure = Figure(figsize=(12, 8), layout="constrained")
    counterexample_axes, latency_axes, rate_axes = figure.subplots(3, 1, height_ratios=[1.1, 1, 1])
    # With `wrap=True`, matplotlib would parse the text between dollar signs as math, despite `parse_math=False`.
    lines = textwrap.fill(_sanitize_label(title, MAX_TITLE_LENGTH), _TITLE_COLUMNS)
    figure.suptitle(lines, x=0.01, ha="left", fontsize=12, parse_math=False)
    _draw_counterexample(counterexample_axes, data)
    _draw_latency(latency_axes, data)
    _draw_rate(rate_axes, data)
    for axes in (latency_axes, rate_axes):
        _shade_periods(axes, data)
        axes.set_xlim(data.begin_ms, data.end_ms)
    rate_axes.set_xlabel("ms since the start of the run" if data.unit == "ms" else "events")
    suffix = suffix or path.suffix
    field = {".png": "Software", ".svg": "Creator"}[suffix]
    figure.savefig(path, format=suffix[1:], dpi=110, metadata={field: IMAGE_CREATOR})


def _sanitize_label(text: str, max_length: int) -> str:
    """Shorten an untrusted string to one line, and escape the characters that the font cannot draw.

    Draw the result with `parse_math=False`.
    """
    from matplotlib.font_manager import FontProperties, findfont, get_font

    font = get_font(findfont(FontProperties()))
    escaped = "".join(
        character if character.isprintable() and font.get_char_index(ord(character)) else ascii(character)[1:-1]
        for character in text[: max_length + 1]
    )
    return escaped if len(escaped) <= max_length else f"{escaped[: max_length - 3]}..."


def _draw_counterexample(axes: Axes, data: PageData) -> None:
    """Draw the operations that contradict each other, or the last ones of a run without a counterexample.

    Events are evenly spaced, since only their order matters; their times are written below.
    """
    operations = data.operations
    calls = list(accumulate(operations.call_us))
    indexes = data.window.operations if data.window else range(max(0, len(calls) - 12), len(calls))
    spans = [
        (calls[index], calls[index] + operations.took_us[index] if operations.took_us[index] >= 0 else None)
        for index in indexes
    ]
    times = sorted({time for span in spans for time in span if time is not None})
    position = {time: float(number) for number, time in enumerate(times)}
    for row, (index, (call, end)) in enumerate(zip(indexes, spans, strict=True)):
        left = position[call]
        right = len(times) - 0.5 if end is None else position[end]
        colour = COLOURS[("ok", "fail", "info")[operations.status[index]]]
        axes.barh(row, max(right - left, 0.05), left=left, height=0.4, color=colour)
        label = _sanitize_label(_format_operation(data, index), MAX_OPERATION_LENGTH)
        x, side = (left, "left") if 2 * left < len(times) - 1 else (right, "right")  # extend towards the middle
        axes.annotate(label, (x, row - 0.25), ha=side, va="bottom", fontsize=10, parse_math=False, in_layout=False)
    names = [
        _sanitize_label(f"process {operations.texts[operations.process[index]]}", MAX_PROCESS_LENGTH)
        for index in indexes
    ]
    axes.set_yticks(range(len(names)), names, parse_math=False)
    axes.set_xticks(range(len(times)), [f"{time / 1000:.1f}" for time in times], fontsize=8)
    axes.set_ylim(len(names) - 0.5, -0.9)
    axes.set_title(
        "Operations that contradict each other" if data.window else "Last operations", loc="left", fontsize=10
    )


def _format_operation(data: PageData, index: int) -> str:
    """Return the label of the operation at `index`: its function, key, argument and result."""
    columns = data.operations
    numbers = (columns.f[index], columns.key[index], columns.argument[index], columns.answer[index])
    return " ".join(columns.texts[number] for number in numbers if number >= 0)


def _draw_latency(axes: Axes, data: PageData) -> None:
    """Plot the latency of each ok and fail operation, and the quantiles, on a logarithmic scale."""
    operations = data.operations
    calls = list(accumulate(operations.call_us))
    for number, status in enumerate(("ok", "fail")):
        indexes = [
            index for index, took in enumerate(operations.took_us) if took > 0 and operations.status[index] == number
        ]
        times = [calls[index] / 1000 for index in indexes]
        took = [operations.took_us[index] / 1000 for index in indexes]
        axes.scatter(times, took, s=3, marker="o" if status == "ok" else "x", color=COLOURS[status], rasterized=True)
    _draw_quantiles(axes, data)
    axes.set_yscale("log")
    axes.set_ylabel("latency, ms")


def _draw_quantiles(axes: Axes, data: PageData) -> None:
    series = data.quantiles
    for curve, style in zip(series.curves, _LINE_STYLES, strict=False):
        times = [data.begin_ms + (index + 0.5) * series.width_ms for index in range(len(curve.values))]
        axes.plot(times, _replace_none_with_nan(curve.values), style, color=_LINE_COLOUR, linewidth=1, label=curve.name)
    axes.legend(fontsize=8, ncols=3, loc="upper right")


def _draw_rate(axes: Axes, data: PageData) -> None:
    """Draw the rate of ok operations above the axis, and the rates of fail and info operations below it."""
    width = data.rates.width_ms
    totals = {status: _sum_rates(data, status) for status in COLOURS}
    edges = [data.begin_ms + index * width for index in range(len(totals["ok"]) + 1)]
    failed = [-rate for rate in totals["fail"]]
    below = [rate - info for rate, info in zip(failed, totals["info"], strict=True)]
    for status, values, base in (("ok", totals["ok"], 0.0), ("fail", failed, 0.0), ("info", below, failed)):
        axes.stairs(values, edges, baseline=base, fill=True, color=COLOURS[status], label=status)
    axes.axhline(0, color=_LINE_COLOUR, linewidth=0.8)
    axes.set_ylabel("operations / s")
    axes.legend(fontsize=8, ncols=3, loc="upper right")


def _sum_rates(data: PageData, status: str) -> list[float]:
    """Return the rate of all operations with that status, for each interval."""
    curves = [curve.values for curve in data.rates.curves]
    matching = [_replace_none_with_nan(curve.values) for curve in data.rates.curves if curve.status == status]
    return (
        [sum(rates) for rates in zip(*matching, strict=True)] if matching else [0.0] * max(map(len, curves), default=1)
    )


def _replace_none_with_nan(values: Sequence[float | None]) -> list[float]:
    return [float("nan") if value is None else value for value in values]


def _shade_periods(axes: Axes, data: PageData) -> None:
    """Shade the periods of the faults and of the counterexample."""
    for fault in data.faults:
        end_ms = data.end_ms if fault.end_ms is None else fault.end_ms
        axes.axvspan(fault.begin_ms, end_ms, color="#c27814", alpha=0.13, linewidth=0, zorder=0)
    if data.window:
        axes.axvspan(
            data.window.begin_ms, data.window.end_ms or data.end_ms, color=_COUNTEREXAMPLE_COLOUR, alpha=0.25, zorder=0
        )
