"""Which rare situations a run has reached, by its traces and faults. No bug shows without its situation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path

import msgspec

from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.raft_impl.trace import TraceRecord

MATTERS_TO = {
    "split vote": "elections",
    "restart within a second of a vote": "elections",
    "transfer of leadership": "elections",
    "clock off by a minute or more": "elections",
    "truncation": "replication",
    "leader elected with uncommitted entries": "replication",
    "old packets": "replication and sessions",
    "unsynced entries lost": "storage",
    "sync interrupted": "storage",
    "power lost after a failed sync": "storage",
    "snapshot installed": "snapshots",
    "crash before an installed snapshot was saved": "snapshots",
    "snapshot older than the configuration": "snapshots",
    "configuration rolled back": "membership",
    "election in a joint configuration": "membership",
    "two voters swapped at once": "membership",
    "leader that is no voter": "membership",
    "read in a joint configuration": "reads",
}
"""The situations, each with the kind of bug that needs it."""

_SECOND_NS = 1_000_000_000


def reached(directory: Path, faults: Sequence[FaultRow]) -> Counter[str]:
    """Return how often the run in that directory reached each situation."""
    decode = msgspec.json.Decoder(TraceRecord).decode_lines
    traces = [decode(path.read_bytes()) for path in directory.glob("*/trace.jsonl")]
    counts = Counter(situation for fault in faults for situation in _of_fault(fault))
    counts.update(situation for trace in traces for situation in _of_node(trace))
    candidates = {(one.vote_term, one.candidate) for trace in traces for one in trace if one.kind == "vote"}
    counts["split vote"] = sum(count > 1 for count in Counter(term for term, _ in candidates).values())
    return +counts


def _of_fault(fault: FaultRow) -> Iterator[str]:
    evidence = fault.evidence or {}
    off_ms = msgspec.convert(evidence.get("off_ms", {}), dict[str, float]).values()
    found = {
        "transfer of leadership": "agreed" in evidence,
        "clock off by a minute or more": any(abs(off) >= 60_000 for off in off_ms),
        "old packets": "packets_replayed" in evidence,
        "sync interrupted": "syncs_interrupted" in evidence,
        "power lost after a failed sync": "failed" in evidence and "fail-lose" in fault.asked.split(":"),
    }
    return (situation for situation, holds in found.items() if holds)


def _of_node(trace: Sequence[TraceRecord]) -> Iterator[str]:
    latest: dict[str, TraceRecord] = {}
    for before, record in pairwise(trace):
        if record.node == before.node:
            yield from (situation for situation, holds in _at(record, before, latest).items() if holds)
        if record.kind == "boot":
            latest.clear()
        latest[record.kind] = record


def _at(record: TraceRecord, before: TraceRecord, latest: dict[str, TraceRecord]) -> dict[str, object]:
    """Return whether the record means each situation that it can mean, given this process' latest one of each kind."""
    config, index = latest.get("config"), record.index or 0
    config_index, is_joint = (config.index or 0, config.outgoing) if config else (0, None)
    match record.kind:
        case "boot":
            vote, install, save = map(latest.get, ("vote", "snapshot_install", "snapshot_save"))
            return {
                "restart within a second of a vote": vote and (record.time_ns or 0) - (vote.time_ns or 0) < _SECOND_NS,
                "unsynced entries lost": record.last < before.last,
                "crash before an installed snapshot was saved": install and (not save or save.seq < install.seq),
            }
        case "truncate":
            return {"truncation": True, "configuration rolled back": index <= config_index}
        case "become_leader":
            return {
                "leader elected with uncommitted entries": record.commit < record.last,
                "election in a joint configuration": is_joint,
            }
        case "config" if record.role == "leader":
            old, new = set(record.outgoing or ()), set(record.config or ())
            return {
                "two voters swapped at once": len(old - new) > 1 and len(new - old) > 1,
                "leader that is no voter": record.node not in old | new,
            }
    return {
        "snapshot installed": record.kind == "snapshot_install",
        "snapshot older than the configuration": record.kind == "snapshot_save" and index < config_index,
        "read in a joint configuration": record.kind == "read" and is_joint,
    }
