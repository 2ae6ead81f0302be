"""Put the evidence of a fault into words, including what each node lost in a power failure.

The evidence is untrusted: a value may have any JSON type, and the system under test chose the file names in it.
Everything returned here is bounded, but it is plain text that the caller must escape.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from msgspec import Struct

from splitbrain.harness.cluster.repetition import Calls
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.history import CALLS
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import Count
from splitbrain.harness.stored_runs.run import convert_or_none

_MAX_MEASUREMENT_LENGTH = 1000
_PLAIN_FLOATS = (1e6, 1e15)
"""The range of floats that are written without an exponent, although `g` would use one: an hour is 3600000 ms."""

_MAX_NODES = 200
_MAX_NAME_LENGTH = 160


class _Corruption(Struct, frozen=True):
    file: str
    offset: Count


class _ClockReads(Struct, frozen=True):
    wall: Count
    monotonic: Count


class _Probes(Struct, frozen=True):
    heard_before: Count
    heard: Count


def _describe_loss(record: object) -> str | None:
    loss = convert_or_none(record, Loss)
    return None if loss is None else loss.summarize()


def _describe_corruption(record: object) -> str | None:
    place = convert_or_none(record, _Corruption)
    return None if place is None else f"{short(place.file)} at offset {place.offset:,}"


def _describe_clock_reads(record: object) -> str | None:
    reads = convert_or_none(record, _ClockReads)
    return None if reads is None else f"{reads.wall:,} wall and {reads.monotonic:,} monotonic"


def _describe_calls(record: object) -> str | None:
    calls = convert_or_none(record, Calls)
    if calls is None:
        return None
    counts = {"worked": calls.worked, "skipped": calls.skipped, "failed": calls.failed}
    text = ", ".join(f"{count:,} {outcome}" for outcome, count in counts.items() if count)
    return f"{text}; last: {short(calls.last_error)}" if calls.last_error else text


def _describe_process(record: object) -> str | None:
    return f"pid {record}" if type(record) is int else None


def _describe_side(record: object) -> str | None:
    nodes = convert_or_none(record, list[str])
    return None if nodes is None else f"beside {', '.join(nodes)}"


_PROCESS_RECORDS = {
    "killed": ("kill", "disk"),
    "stopped": ("shutdown", "pause", "events"),
    "started": ("kill", "shutdown", "restart", "upgrade"),
    "ended": ("membership",),
}
"""The measurements whose records are process ids, and the faults that make them."""

_DESCRIBE_RECORD: Mapping[tuple[str, str], Callable[[object], str | None]] = {
    **{(fault, name): _describe_process for name, faults in _PROCESS_RECORDS.items() for fault in faults},
    ("disk", "lost"): _describe_loss,
    ("disk", "corrupted"): _describe_corruption,
    ("partition", "helpers"): _describe_side,
    ("clock", "reads"): _describe_clock_reads,
}
"""By fault and measurement, the function that describes one node's record, or returns None if it is malformed."""


_LABELS = {
    "agreed": "the leader agreed to hand over to",
    "applied": "log entries applied by",
    "calls": "calls at",
    "delayed": "syncs delayed on",
    "failed": "disk operations failed on",
    "free_bytes": "bytes free on",
    "held": "unsynced writes on",
    "helper_packets_dropped": "packets of helpers dropped at",
    "killed_after_s": "seconds until it had to be killed, for",
    "lost": "unsynced data lost on",
    "megabytes": "megabytes allocated beside",
    "members_after": "members afterwards",
    "misread": "corrupted reads on",
    "off_ms": "clock error in milliseconds on",
    "rate": "clock speed on",
    "read": "last time read by",
    "reads": "clock readings by",
    "refused": "writes refused on",
    "request": "request of",
    "returned": "result on",
    "still_served_by": "processes that still serve",
    "stopped_share": "share of the time stopped, for",
    "syncs_interrupted": "syncs interrupted on",
    "throttled_ms": "milliseconds throttled on",
    "unseen": "no evidence for",
    "withheld_reply": "reply withheld from",
    "writes": "writes on",
    "writes_after_misread": "writes after a corrupted read on",
    **{
        f"packets_{effect}": f"packets {effect} at"
        for effect in ("delayed", "dropped", "duplicated", "reordered", "replayed")
    },
}
"""The words that precede the nodes of a measurement, unless its name reads well there, as `killed` does."""


def is_custom_fault(fault: FaultRow) -> bool:
    """Return whether an adapter defined the fault. It may have the name of a built-in one, but not its evidence."""
    return fault.fault not in FAULTS or "returned" in (fault.evidence or {})


def describe_evidence(fault: FaultRow) -> str:
    """Return the fault's evidence, such as `writes on n1 (412); unsynced data lost on n1 (nothing)`, or `none`."""
    measurements = fault.evidence or {}
    parts = [_describe_measurement(fault.fault, name, value) for name, value in measurements.items() if value != {}]
    return "; ".join(short(part, _MAX_MEASUREMENT_LENGTH) for part in parts) or "none"


def _describe_measurement(fault: str, name: str, records: object) -> str:
    if probes := convert_or_none(records, _Probes):
        return f"test packets crossed {probes.heard_before} of the cut links before, and {probes.heard} meanwhile"
    label = _LABELS.get(name, name.replace("_", " "))
    if not isinstance(records, dict):
        return f"{label} {_format_value(records)}"
    describe = _describe_calls if name == CALLS else _DESCRIBE_RECORD.get((fault, name), _format_value)
    nodes = []
    for node, record in records.items():
        text = describe(record) or _format_value(record)
        nodes.append(node if record is True else f"{node} ({text})")
    return f"{label} {', '.join(nodes)}"


def _format_value(value: object) -> str:
    """Return a JSON value without its punctuation, such as `revision 25, freed bytes 31`."""
    if isinstance(value, float):
        low, high = _PLAIN_FLOATS
        return f"{value:.0f}" if low <= abs(value) < high else f"{value:g}"
    if isinstance(value, dict):
        return ", ".join(f"{key.replace('_', ' ')} {_format_value(inner)}" for key, inner in value.items())
    if isinstance(value, list | tuple):
        return ", ".join(map(_format_value, value)) or "none"
    return "none" if value is None else str(value)


class LostItem(NamedTuple):
    """A file or a directory operation, and what became of it."""

    name: str
    outcome: str


class Loss(Struct, frozen=True):
    """What one node had not synced.

    `files` has the lost bytes by path, and `names` the directory operations that were undone. The `more_` fields count
    the files and names that are not listed.
    """

    bytes: Count
    files: Mapping[str, Count] = {}
    more_files: Count = 0
    names: Sequence[str] = ()
    more_names: Count = 0

    def summarize(self) -> str:
        """Return the totals, such as `8,192 bytes in 2 files and 1 directory operation`, or `nothing`."""
        files = len(self.files) + self.more_files
        names = len(self.names) + self.more_names
        parts = [f"{_count(self.bytes, 'byte')} in {_count(files, 'file')}"] if self.bytes or files else []
        if names:
            parts.append(_count(names, "directory operation"))
        return " and ".join(parts) or "nothing"

    def list_items(self, limit: int) -> list[LostItem]:
        """Return at most `limit` files, greatest loss first, and as many directory operations. The rest are counted."""
        files = sorted(self.files.items(), key=lambda file: -file[1])[:limit]
        items = [LostItem(short(path, _MAX_NAME_LENGTH), f"{_count(size, 'byte')} lost") for path, size in files]
        if more_files := len(self.files) - len(files) + self.more_files:
            more_bytes = max(0, self.bytes - sum(size for _, size in files))
            items.append(LostItem(f"({_count(more_files, 'more file')})", f"{_count(more_bytes, 'byte')} lost"))
        names = self.names[:limit]
        items += [LostItem(short(name, _MAX_NAME_LENGTH), "undone") for name in names]
        if more_names := len(self.names) - len(names) + self.more_names:
            items.append(LostItem(f"({_count(more_names, 'more directory operation')})", "undone"))
        return items


def read_losses(fault: FaultRow) -> dict[str, Loss]:
    """Return the loss of each node whose record is well-formed; none if the fault is not a power failure."""
    records = (fault.evidence or {}).get("lost")
    if fault.fault != "disk" or not isinstance(records, Mapping):
        return {}
    return {
        short(node, _MAX_NAME_LENGTH): loss
        for node, record in islice(records.items(), _MAX_NODES)
        if (loss := convert_or_none(record, Loss)) is not None
    }


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
