"""Render a table of stored runs for a terminal."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime

from splitbrain.harness.escape import terminal
from splitbrain.harness.stored_runs.row import Outcome, Row

COLUMNS = ("began", "verdict", "seconds", "cell", "seed", "version", "run", "signature or reason")


def format_table_row(row: Row) -> tuple[str, ...]:
    """Return the cells of the row for `COLUMNS`."""
    verdict = row.ended if row.verdict is Outcome.CRASH else row.verdict.value
    explanation = "" if row.verdict is Outcome.VALID else str(row.signature or row.reason)
    texts = (
        *(
            format_timestamp(row.began),
            verdict,
            f"{row.seconds:.1f}",
            str(row.cell),
            "" if row.seed is None else str(row.seed),
        ),
        *(row.version, row.run, explanation),
    )
    return tuple(map(terminal, texts))


def format_counts(counts: Mapping[str, int], shown: int) -> str:
    """Return the number of runs by verdict, and how many of them are shown."""
    total = sum(counts.values())
    kinds = ", ".join(f"{count} {verdict}" for verdict, count in counts.items()) or "none"
    hidden = f"; showing the newest {shown}, see --limit" if shown < total else ""
    return f"{total} runs: {kinds}{hidden}"


def format_timestamp(began: float) -> str:
    """Return the local date and time."""
    return datetime.fromtimestamp(began).strftime("%Y-%m-%d %H:%M:%S")
