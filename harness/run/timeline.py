"""The timeline of a failing run: faults, what the nodes did, and the operations that matter, in one list.

It is made from the files of the run, which may come from anywhere. Times are those of the history.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Literal

import msgspec

from splitbrain.checkers import formats
from splitbrain.checkers.history import HistoryError, Process
from splitbrain.checkers.result import Verdict
from splitbrain.harness.catalogue.saved_run import SavedResults, SavedTest, converted, read_results, read_test
from splitbrain.harness.environments.base import Origin
from splitbrain.harness.escape import short
from splitbrain.harness.signature import Signature
from splitbrain.harness.store import HISTORY
from splitbrain.harness.untrusted_files import LARGEST, BadRecord, Integer, node_files, require_file

_MOST_OPERATIONS = 24
_MOST_CONTEXT = 20
"""How many of the last faults and events of nodes are shown."""

_SMALL_HISTORY_BYTES = 1 << 20
_LONGEST_RECORD = 1 << 16

Kind = Literal["fault", "heal", "node", "operation", "violation", "omitted"]


class Moment(msgspec.Struct, frozen=True):
    """A line of a timeline. An operation stands at its call; `is_evidence` marks what proves the violation."""

    time_s: float
    kind: Kind
    text: str
    is_evidence: bool = False

    def __str__(self) -> str:
        return f"{'*' if self.is_evidence else ' '} {self.time_s:8.3f} s  {self.kind:<9}  {self.text}"


def timeline(run: Path, signature: Signature | None = None) -> list[Moment]:
    """Return what led to the violation with that signature, by default the first; nothing if there is none."""
    results, check = read_results(run), signature.checker if signature else None
    if results is None or (violation := _violation(results.focused_on(signature), check)) is None:
        return []
    verdict = _verdict(violation, results.origin)
    end_s = math.inf if verdict is None else verdict.time_s
    operations = [one for one in _operations(run, violation.window) if one.time_s <= end_s]
    moments = sorted([*_context(run, results, end_s), *operations], key=lambda moment: moment.time_s)
    return [*moments, verdict] if verdict else moments


def violation_s(results: SavedResults, check: str) -> float | None:
    """Return when the violation of that check had shown; None if it has no time, like a cluster that stands still."""
    violation = _violation(results, check)
    verdict = violation and _verdict(violation, results.origin)
    return verdict.time_s if verdict else None


def _seconds(time_ns: float) -> float:
    return max(-LARGEST, min(time_ns, LARGEST)) / 1e9  # a file may have integers that no float holds


# -- the violation -----------------------------------------------------------------------------------------------------


class _Call(msgspec.Struct, frozen=True):
    text: str
    process: Process
    call_time: float | None = None
    return_time: float | None = None


class _Invariant(msgspec.Struct, frozen=True):
    sentence: str
    records: Sequence[str]


class _Violation(msgspec.Struct, frozen=True):
    """What any kind of violation may have."""

    rule: str = ""
    time_ns: Integer | None = None
    window: Sequence[_Call] = ()
    invariants: Sequence[_Invariant] = ()


def _violation(results: SavedResults, check: str | None) -> _Violation | None:
    for name, found in results.checks.items():
        if found.verdict is Verdict.INVALID and check in (None, name):
            return converted(found.violation, _Violation) or _Violation()
    return None


def _verdict(violation: _Violation, origin: Origin | None) -> Moment | None:
    if violation.invariants:
        first = violation.invariants[0]
        records = (_record(cited.partition(" ")[2]) for cited in first.records)
        text, times_s = first.sentence, [record.time_s(origin) for record in records if record]
    else:
        times_ns = [violation.time_ns, *(one.return_time or one.call_time for one in violation.window)]
        text, times_s = violation.rule, [time_ns / 1e9 for time_ns in times_ns if time_ns is not None]
    return Moment(max(times_s), "violation", short(text, 300), True) if times_s else None


# -- operations --------------------------------------------------------------------------------------------------------


def _operations(run: Path, window: Sequence[_Call]) -> Iterator[Moment]:
    """Yield the operations that contradict each other, and all others of a test that lists only a few."""
    test = read_test(run)
    evidence = {(one.process, one.call_time): one for one in window[-_MOST_OPERATIONS:]}
    listed = {(one.process, one.call_time): one for one in _listed(run, test)}
    for name, one in (listed | evidence).items():
        if one.call_time is not None:
            took = (
                "no answer" if one.return_time is None else f"{_seconds(one.return_time - one.call_time) * 1e3:.1f} ms"
            )
            text = f"{short(one.text)}  ({_first_asked(one.process, test)}{took})"
            yield Moment(_seconds(one.call_time), "operation", text, name in evidence)


def _listed(run: Path, test: SavedTest) -> list[_Call]:
    if not isinstance(test.operations, list) or len(test.operations) > _MOST_OPERATIONS:
        return []
    with suppress(BadRecord, HistoryError, OSError):
        require_file(run / HISTORY)
        if (run / HISTORY).stat().st_size <= _SMALL_HISTORY_BYTES:
            listed = islice(formats.read(run, truncated_tail="drop", keyed="no"), len(test.operations))
            return [
                _Call(str(one), one.process, one.call_time, one.return_time if one.returned else None) for one in listed
            ]
    return []


def _first_asked(process: Process, test: SavedTest) -> str:
    if isinstance(process, int) and test.concurrency and isinstance(test.nodes, list) and test.nodes:
        return f"asks {short(str(test.nodes[process % test.concurrency % len(test.nodes)]))} first, "
    return ""


# -- faults and nodes --------------------------------------------------------------------------------------------------


def _context(run: Path, results: SavedResults, end_s: float) -> list[Moment]:
    """Return the last faults and events of nodes up to `end_s`, and earlier faults that were still in force."""
    spans = [*_faults(results), *((one, -math.inf) for one in _node_events(run, results.origin))]
    spans = sorted((span for span in spans if span[0].time_s <= end_s), key=lambda span: span[0].time_s)
    earlier, last = spans[:-_MOST_CONTEXT], [moment for moment, _ in spans[-_MOST_CONTEXT:]]
    in_force = [moment for moment, until_s in earlier if until_s >= last[0].time_s][-_MOST_CONTEXT:]
    if omitted := len(earlier) - len(in_force):
        last.insert(0, Moment(last[0].time_s, "omitted", f"{omitted} events of faults and nodes until here"))
    return [*in_force, *last]


def _faults(results: SavedResults) -> Iterator[tuple[Moment, float]]:
    """Yield the beginning and the end of each fault, with the time until which the line matters."""
    for row in results.fault_rows:
        text = short(f"{row.fault}: {row.resolved}") + ("" if row.proved else " (no evidence)")
        yield Moment(row.begin, "fault", text), math.inf if row.end is None else row.end
        if row.end is not None:
            yield Moment(row.end, "heal", f"{short(row.fault)} ends"), -math.inf


class _Record(msgspec.Struct, frozen=True):
    """The part of a trace record that a timeline needs."""

    node: str
    kind: str
    time_ns: Integer
    term: int = 0
    role: str = ""
    last: int = 0
    index: int | None = None
    config: Sequence[str] = ()
    outgoing: Sequence[str] = ()
    learners: Sequence[str] = ()
    clock: str | None = None

    def time_s(self, origin: Origin | None) -> float:
        return _seconds(self.time_ns - (origin.monotonic_ns if origin else 0))

    def text(self) -> str | None:
        match self.kind:
            case "become_leader":
                return f"leads term {self.term}"
            case "truncate":
                return f"truncates its log from entry {self.index} on"
            case "boot":
                return f"restarts in term {self.term}, with a log up to entry {self.last}"
            case "snapshot_install":
                return f"installs a snapshot up to entry {self.index}"
            case "config" if self.role == "leader":
                parts = {"voters": self.config, "outgoing": self.outgoing, "learners": self.learners}
                return "configures " + "; ".join(f"{name} {', '.join(nodes)}" for name, nodes in parts.items() if nodes)
        return None


def _record(line: str | bytes) -> _Record | None:
    try:
        return msgspec.json.decode(line, type=_Record)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None


def _rare_records(trace: Path) -> Iterator[_Record]:
    is_rare = re.compile(rb'"kind": ?"(?:become_leader|truncate|boot|snapshot_install|config)"').search
    with suppress(OSError), trace.open("rb") as file:
        lines = iter(lambda: file.readline(_LONGEST_RECORD), b"")
        yield from filter(None, map(_record, filter(is_rare, lines)))


def _node_events(run: Path, origin: Origin | None) -> Iterator[Moment]:
    for trace in node_files(run, "trace.jsonl"):
        for place, record in enumerate(_rare_records(trace)):
            if origin and record.clock not in (None, origin.clock):
                break  # another machine's times say nothing about the order
            if (place or record.kind != "boot") and (text := record.text()):
                yield Moment(record.time_s(origin), "node", short(f"{record.node} {text}"))


def first_leader(run: Path) -> str | None:
    """Return the node that won the first election of a simulated run."""
    records = (record for trace in node_files(run, "trace.jsonl") for record in _rare_records(trace))
    return min(((one.time_ns, one.node) for one in records if one.kind == "become_leader"), default=(0, None))[1]
