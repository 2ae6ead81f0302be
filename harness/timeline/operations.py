"""The entries of a timeline for the operations of clients."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from splitbrain.checkers import formats
from splitbrain.checkers.history import HistoryError, Process
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord, require_file
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.run import (
    SavedTest,
    read_test,
)
from splitbrain.harness.timeline.entry import TimelineEntry, to_seconds
from splitbrain.harness.timeline.violation import MAX_OPERATIONS, Call

_SMALL_HISTORY_BYTES = 1 << 20


def build_operation_entries(
    run: Path, window: Sequence[Call], max_operations: int = MAX_OPERATIONS
) -> Iterator[TimelineEntry]:
    """Yield the operations of the counterexample, and all other operations if the test is a short script."""
    test = read_test(run)
    evidence = {(op.process, op.call_time): op for op in window[-max_operations:]}
    scripted = {(op.process, op.call_time): op for op in _read_scripted_operations(run, test)}
    for op_id, op in (scripted | evidence).items():
        if op.call_time is None:
            continue
        if op.return_time is None:
            latency = "no answer"
        else:
            latency_ms = to_seconds(op.return_time - op.call_time) * 1e3
            latency = f"{latency_ms:.1f} ms"
        text = f"{short(op.text)}  ({_describe_first_node(op.process, test)}{latency})"
        yield TimelineEntry(to_seconds(op.call_time), "operation", text, is_evidence=op_id in evidence)


def _read_scripted_operations(run: Path, test: SavedTest) -> list[Call]:
    """Return all operations of a test that scripts only a few; otherwise an empty list."""
    if not isinstance(test.operations, list) or len(test.operations) > MAX_OPERATIONS:
        return []
    with suppress(BadRecord, HistoryError, OSError):
        require_file(run / HISTORY)
        if (run / HISTORY).stat().st_size <= _SMALL_HISTORY_BYTES:
            ops = islice(formats.read(run, truncated_tail="drop", keyed="no"), len(test.operations))
            return [Call(str(op), op.process, op.call_time, op.return_time if op.returned else None) for op in ops]
    return []


def _describe_first_node(process: Process, test: SavedTest) -> str:
    """Return the text that names the node which this process contacts first, or an empty string if unknown."""
    if isinstance(process, int) and test.concurrency and isinstance(test.nodes, list) and test.nodes:
        worker = process % test.concurrency
        node = test.nodes[worker % len(test.nodes)]
        return f"asks {short(str(node))} first, "
    return ""
