"""Load the files that a campaign writes into each run's directory: `job.json` and `row.json`.

This module is separate from `campaign` so that code that only reads runs does not import the plan models, which are
slow to import.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import msgspec

from splitbrain.harness.definition.test import MAX_SEED
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import WORD, Count, Timestamp
from splitbrain.harness.stored_runs.jobs import Cell, Turn
from splitbrain.harness.stored_runs.legacy import is_legacy_record, upgrade_cell, upgrade_text
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.stored_runs.run import state_revision
from splitbrain.harness.version import VERSION

NameOrNone = Annotated[str, msgspec.Meta(pattern=rf"\A\Z|{WORD}")]
Seed = Annotated[int, msgspec.Meta(ge=-MAX_SEED, le=MAX_SEED)]


class Assignment(msgspec.Struct, frozen=True, kw_only=True):
    """The run of a campaign that a directory was created for."""

    campaign: NameOrNone
    """The name of the campaign's directory."""
    job: NameOrNone
    """The number of the cell and the seed, such as `003-17`."""
    cell: Cell
    """The options of the run."""
    seed: Seed
    """The seed of the run."""
    attempt: Count
    """The number of the attempt at this run, counted from 1."""
    began: Timestamp
    """When the attempt began, in seconds since 1970."""
    version: str = VERSION
    """The version of splitbrain."""
    names_faults: bool = False
    """Whether the plan gave `nemesis`."""
    turn: Turn | None = None
    """Set if the run belongs to the beginning of the campaign, which has one run of each profile."""

    def to_options(self) -> dict[str, Any]:
        """Return the options of `splitbrain run` for this run, except its seed."""
        options = self.cell.to_options(self.names_faults)
        if self.turn and self.turn.is_shortened:
            options["time_limit"] = self.turn.time_limit_s
        return options


def load_assignment(run: Path) -> Assignment:
    """Return the content of `job.json`, with legacy names upgraded. Raises `BadRecord`."""
    path = run / "job.json"
    content = untrusted.read(path)
    assignment = untrusted.decode(path, content, Assignment)
    return (
        msgspec.structs.replace(assignment, cell=upgrade_cell(assignment.cell))
        if is_legacy_record(content)
        else assignment
    )


def load_row(run: Path) -> Row:
    """Return `row.json`, with `run` taken from the directory and legacy names upgraded. Raises `BadRecord`."""
    path = run / "row.json"
    content = untrusted.read(path)
    row = msgspec.structs.replace(untrusted.decode(path, content, Row), run=f"{run.parent.name}/{run.name}")
    if row.version != VERSION:
        row = msgspec.structs.replace(row, command=state_revision(row.command, run))
    if not is_legacy_record(content):
        return row
    return msgspec.structs.replace(row, cell=upgrade_cell(row.cell), command=upgrade_text(row.command))
