"""Put the evidence of a fault into one line of plain text, for `splitbrain show` and the page of a run.

The evidence is untrusted: a value may have any JSON type, and the caller must escape the text.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec import Struct

from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.fault_impact_rows import FaultRow
from splitbrain.harness.report.power_failure_losses import Loss
from splitbrain.harness.stored_runs.saved_run import convert_or_none
from splitbrain.harness.untrusted_files import Count

_MAX_MEASUREMENT_LENGTH = 1000
_PLAIN_FLOATS = (1e6, 1e15)
"""The range of floats that are written without an exponent, although `g` would use one: an hour is 3600000 ms."""


class _Corruption(Struct, frozen=True):
    file: str
    offset: Count


class _ClockReads(Struct, frozen=True):
    wall: Count
    monotonic: Count


def _describe_loss(record: object) -> str | None:
    loss = convert_or_none(record, Loss)
    return None if loss is None else loss.summarize()


def _describe_corruption(record: object) -> str | None:
    place = convert_or_none(record, _Corruption)
    return None if place is None else f"{short(place.file)} at offset {place.offset:,}"


def _describe_clock_reads(record: object) -> str | None:
    reads = convert_or_none(record, _ClockReads)
    return None if reads is None else f"{reads.wall:,} wall and {reads.monotonic:,} monotonic"


_DESCRIBE_RECORD: Mapping[tuple[str, str], Callable[[object], str | None]] = {
    ("disk", "lost"): _describe_loss,
    ("disk", "corrupted"): _describe_corruption,
    ("clock", "reads"): _describe_clock_reads,
}
"""By fault and measurement, the function that describes one node's record, or returns None if it is malformed."""


def describe_evidence(fault: FaultRow) -> str:
    """Return the fault's evidence, such as `writes n1 412; lost n1 8,192 bytes in 2 files`, or `none`."""
    measurements = dict(fault.evidence or {})
    for name, records in measurements.items():
        describe = _DESCRIBE_RECORD.get((fault.fault, name))
        if describe is not None and isinstance(records, dict):
            measurements[name] = {node: describe(record) or _format_value(record) for node, record in records.items()}
    return _format_value(measurements or "none")


def _format_value(value: object) -> str:
    """Return a JSON value without its punctuation: `packets_dropped n1 25, n2 31; heard 0`. Long parts are cut off."""
    if isinstance(value, float):
        low, high = _PLAIN_FLOATS
        return f"{value:.0f}" if low <= abs(value) < high else f"{value:g}"
    if not isinstance(value, dict):
        return str(value)
    nested = any(isinstance(inner, dict) for inner in value.values())
    parts = (f"{key} {_format_value(inner)}" for key, inner in value.items() if inner != {})
    return ("; " if nested else ", ").join(short(part, _MAX_MEASUREMENT_LENGTH) for part in parts)
