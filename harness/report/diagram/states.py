"""Compare the nodes' states and logs at the time of a violation, and mark where they differ."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

from splitbrain.harness.environments.sim.raft.state import NodeState
from splitbrain.harness.environments.sim.raft.text import (
    describe_configuration,
    describe_content,
    describe_indexes,
    describe_register,
    describe_sessions,
    describe_snapshot,
)
from splitbrain.harness.environments.sim.recording import NodeHistory
from splitbrain.harness.report.diagram.schema import MAX_TEXT_LENGTH, Cell, StateTable
from splitbrain.harness.safety.escape import short

_MAX_KEYS = 8
_MAX_SESSIONS = 40
_ENTRIES_AROUND = 5
"""How many entries are shown before and after the first difference between logs, and at the end of each log."""

_COMPACTED = "in snapshot"
_NOT_COPIED = "..."


def compare_states(
    time_s: float, violation: str, nodes: Mapping[str, NodeHistory], cited: Collection[str]
) -> StateTable:
    """Return a column for each node. A node in `cited` that has restarted also gets one for its state before that."""
    columns: dict[str, NodeState] = {}
    for name, node in sorted(nodes.items()):
        if node.before_stop and (node.state is None or name in cited):
            label = "before its restart" if node.state else "when it went down"
            columns[f"{node.before_stop.member} {label}"] = node.before_stop
        if node.state:
            columns[node.state.member] = node.state
    states = list(columns.values())
    rows = [*_compare_fields(states), *_compare_state_machines(states), *_compare_logs(states)] if states else []
    return StateTable(time_s, violation, list(columns), rows)


def _build_row(name: str, texts: Sequence[str], groups: Sequence[object] | None = None) -> list[Cell]:
    """Return a row in which a value is marked unless most of the values in its group are equal to it."""
    pairs = list(zip(groups or [None] * len(texts), texts, strict=True))
    sizes = Counter(group for group, _ in pairs)
    counts = Counter(pairs)
    cells = [Cell(short(text, MAX_TEXT_LENGTH), 2 * counts[group, text] <= sizes[group]) for group, text in pairs]
    return [Cell(short(name)), *cells]


def _compare_fields(states: Sequence[NodeState]) -> Iterator[list[Cell]]:
    """Yield the rows of Raft's variables. Those that differ between healthy nodes are never marked."""

    def row(name: str, describe: Callable[[NodeState], object], is_compared: bool = True) -> list[Cell]:
        return _build_row(name, [str(describe(state)) for state in states], None if is_compared else range(len(states)))

    yield row("role", lambda state: state.role.replace("_", "-"), is_compared=False)
    yield row("term", lambda state: state.term)
    yield row("vote", lambda state: state.vote or "none")
    yield row("configuration", lambda state: describe_configuration(state.configuration))
    yield row("last entry", lambda state: f"{state.last[0]}@{state.last[1]}")
    yield row("synced up to", lambda state: state.durable, is_compared=False)
    yield row("commit index", lambda state: state.commit)
    yield row("applied", lambda state: state.applied, is_compared=False)
    if any(state.match_index for state in states):
        yield row("match index", lambda state: describe_indexes(state.match_index), is_compared=False)
    if any(state.snapshot for state in states):
        snapshots = [describe_snapshot(state.snapshot) if state.snapshot else "none" for state in states]
        yield _build_row("snapshot", snapshots, [state.snapshot and state.snapshot.index for state in states])


def _compare_state_machines(states: Sequence[NodeState]) -> Iterator[list[Cell]]:
    """Yield the sessions and a few registers. They are compared between nodes with the same applied index."""
    applied = [state.applied for state in states]
    rows = [
        _build_row(
            f"register [{key}]",
            [describe_register(state.registers.get(key, (None, 0))) for state in states],
            applied,
        )
        for key in sorted({key for state in states for key in state.registers})
    ]
    yield from sorted(rows, key=lambda row: not any(cell.differs for cell in row))[:_MAX_KEYS]
    if any(state.sessions for state in states):
        yield _build_row("sessions", [describe_sessions(state.sessions, _MAX_SESSIONS) for state in states], applied)


def _compare_logs(states: Sequence[NodeState]) -> Iterator[list[Cell]]:
    """Yield a row for each entry around the first difference, and near the end of each log."""
    logs = [
        {entry.index: f"term {entry.term}: {describe_content(entry)}" for entry in state.entries} for state in states
    ]
    rows = {}
    for index in sorted({index for log in logs for index in log}):
        texts = [log.get(index) or _describe_absence(state, index) for log, state in zip(logs, states, strict=True)]
        groups = [text if text in (_COMPACTED, _NOT_COPIED) else None for text in texts]
        rows[index] = _build_row(f"entry {index}", texts, groups)
    differing = [index for index, row in rows.items() if any(cell.differs for cell in row)]
    conflicting = [index for index in differing if len({log[index] for log in logs if index in log}) > 1]
    centres = [*differing[:1], *conflicting[:1], *(state.last[0] for state in states)]
    is_gap = False
    for index, row in rows.items():
        is_near = any(abs(index - centre) <= _ENTRIES_AROUND for centre in centres)
        if is_near or not is_gap:
            yield row if is_near else [Cell("...") for _ in row]
        is_gap = not is_near


def _describe_absence(state: NodeState, index: int) -> str:
    if index > state.last[0]:
        return "none"
    return _COMPACTED if index <= state.base[0] else _NOT_COPIED
