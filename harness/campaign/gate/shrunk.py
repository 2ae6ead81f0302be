"""Let a baseline record only the faults that a failure needs, if the campaign has found that out by shrinking it."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.failures.preceding import find_kinds
from splitbrain.harness.shrink.summary import SHRUNK, SUMMARY, Summary
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.stored_runs.run import read_json, read_results


def keep_remaining_faults(store: Path, row: Row) -> Row:
    """Return the row without the kinds of fault that its shrunk run did not need, if it has such a run."""
    shrunk = store / row.run / SHRUNK
    summary = read_json(shrunk / SUMMARY, Summary) if row.preceding_faults and not shrunk.is_symlink() else None
    results = read_results(shrunk) if summary else None
    if summary is None or summary.signature is None or results is None:
        return row
    remaining = find_kinds(results.preceding_faults, summary.signature)
    preceding = [
        # With a kind that the original lacks, the entry would not even accept the original.
        replace(each, kinds=remaining)
        if each.signature == summary.recorded_signature and remaining is not None and {*remaining} <= {*each.kinds}
        else each
        for each in row.preceding_faults
    ]
    return replace(row, preceding_faults=tuple(preceding))
