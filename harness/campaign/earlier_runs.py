"""Read what the runs in a store say about the time that the next runs need."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.harness.campaign.create import MAX_RETRIED_FAILURES
from splitbrain.harness.stored_runs import catalogue as catalogue
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Row

_SAMPLE_SIZE = 50


class EarlierRuns(NamedTuple):
    """The `latest` runs of some cells, and the `failures` that no later run of their seed has passed."""

    latest: Sequence[Row] = ()
    failures: Sequence[Row] = ()


def read_earlier_runs(index: catalogue.Catalogue, cells: Iterable[Cell]) -> EarlierRuns:
    latest = [row for cell in cells for row in index.rows(catalogue.Filter(exactly=cell), _SAMPLE_SIZE) if row.seconds]
    return EarlierRuns(latest, index.list_latest_failures(MAX_RETRIED_FAILURES))
