"""Read the events of a node's Raft trace that a timeline shows."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.safety.untrusted import Integer, node_files
from splitbrain.harness.timeline.entry import to_seconds

_MAX_TRACE_LINE_BYTES = 1 << 16


class TraceEvent(msgspec.Struct, frozen=True):
    """The fields of a trace event that a timeline needs."""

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
        """Return the event's time in seconds since the run began."""
        began_ns = origin.monotonic_ns if origin else 0
        return to_seconds(self.time_ns - began_ns)

    def has_clock_of(self, origin: Origin | None) -> bool:
        """Return False if the event names the clock of another machine, whose times say nothing about the order."""
        return origin is None or self.clock in (None, origin.clock)

    def text(self) -> str | None:
        """Describe the event as a phrase that follows the node's name, or return None if timelines omit it."""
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


def parse_trace_event(line: str | bytes) -> TraceEvent | None:
    try:
        return msgspec.json.decode(line, type=TraceEvent)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None


def read_notable_events(trace: Path) -> Iterator[TraceEvent]:
    """Yield the elections, truncations, boots, snapshot installations and configuration changes in a trace."""
    return read_trace_events(trace, ("become_leader", "truncate", "boot", "snapshot_install", "config"))


def read_trace_events(trace: Path, kinds: Sequence[str]) -> Iterator[TraceEvent]:
    """Yield the events of these kinds in a trace."""
    # Only lines with a text such as `"kind": "boot"` are decoded, since most events are of other kinds.
    alternatives = "|".join(map(re.escape, kinds))
    wanted = re.compile(f'"kind": ?"(?:{alternatives})"'.encode())
    with suppress(OSError), trace.open("rb") as file:
        while line := file.readline(_MAX_TRACE_LINE_BYTES):
            if wanted.search(line) and (event := parse_trace_event(line)):
                yield event


def read_first_leader(run: Path) -> str | None:
    """Return the node that won the first election of a simulated run."""
    events = (event for trace in node_files(run, "trace.jsonl") for event in read_notable_events(trace))
    elections = [event for event in events if event.kind == "become_leader"]
    if not elections:
        return None
    return min(elections, key=lambda event: (event.time_ns, event.node)).node
