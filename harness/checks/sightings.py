"""The reports that the search of the logs has found, each with its node, its time and its process."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import UNSET, UnsetType

from splitbrain.harness.agent.reports.report import PROOF, Report
from splitbrain.harness.agent.reports.title import format_title
from splitbrain.harness.checks.fetched_logs import FetchedLogs
from splitbrain.harness.checks.outcome import LogPosition
from splitbrain.harness.cluster.ledger import PAUSED, Downtime
from splitbrain.harness.environments.base import Node
from splitbrain.harness.safety.escape import short

_QUOTED_LINES = 20
_MAX_LINE_LENGTH = 300


class Sighting(NamedTuple):
    """One occurrence of a report. A line of the journal has no `offset`, and so no time."""

    node: Node
    log: str
    report: Report
    title: str
    offset: int | None
    time_ns: int | None

    @property
    def output_offset(self) -> int | None:
        """How many bytes the node had printed before. Excuses count only the bytes of `node.log`."""
        return self.offset if self.log == "node.log" else None

    @property
    def has_position(self) -> bool:
        """Whether it is known on which side of a fault the report lies."""
        return self.output_offset is not None or self.time_ns is not None


def list_sightings(logs: FetchedLogs) -> list[Sighting]:
    """Return every occurrence of every report, earliest first."""
    sightings = []
    for node, searched_logs in logs.searched.items():
        for log, searched in searched_logs.items():
            for report, offsets in searched.reports:
                title = format_title(report)
                places = zip(offsets, logs.read_times(node).date_bytes(log, offsets), strict=True)
                placed = [Sighting(node, log, report, title, offset, time_ns) for offset, time_ns in places]
                sightings += placed or [Sighting(node, log, report, title, None, None)]
    return sorted(sightings, key=lambda each: (math.inf if each.time_ns is None else each.time_ns, each.offset or 0))


def find_first_panic(logs: FetchedLogs) -> Sighting | None:
    return next((sighting for sighting in list_sightings(logs) if sighting.report.weight == PROOF), None)


def find_process_start_ns(node: Node, time_ns: int, downtime: Sequence[Downtime]) -> float:
    """Return a time after which all that the node printed until `time_ns` came from its latest process."""
    stops_s = (down.begin for down in downtime if down.node == node and down.cause != PAUSED)
    return max((stop_s * 1e9 for stop_s in stops_s if stop_s * 1e9 <= time_ns), default=-math.inf)


def drop_echoes(sightings: Sequence[Sighting], downtime: Sequence[Downtime]) -> list[Sighting]:
    """Return the sightings without those in which a thread merely notices an earlier panic of its process."""
    kept = []
    panicked = set()
    for sighting in sightings:
        process = sighting.node, find_process_start_ns(sighting.node, sighting.time_ns or 0, downtime)
        if not (sighting.report.is_echo and process in panicked):
            kept.append(sighting)
        if sighting.report.weight == PROOF:
            panicked.add(process)
    return kept


class Quotation(NamedTuple):
    """Who has logged a report, when and where, and its first lines. `line` is absent if the fetched log lacks it."""

    sentence: str
    detail: str
    line: LogPosition | UnsetType


def quote_sighting(logs: FetchedLogs, sighting: Sighting) -> Quotation:
    when = "" if sighting.time_ns is None else f" at about {sighting.time_ns / 1e9:.1f} s"
    line, lines = logs.read_lines(sighting.node, sighting.log, sighting.offset, _QUOTED_LINES) or (UNSET, [])
    sentence = f"{sighting.node} logged this{when}" + (f" ({line})" if line else "")
    if not lines:  # a long log loses its middle
        message = sighting.report.message
        return Quotation(f"{sentence}: {short(message, _MAX_LINE_LENGTH)}" if message else sentence, "", UNSET)
    quoted = [f"    {short(text, _MAX_LINE_LENGTH)}" for text in lines]
    return Quotation(sentence, "\n".join([f"the first lines from {line} on:", *quoted]), line)
