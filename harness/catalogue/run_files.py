"""The files that a campaign writes into the directory of each of its runs: `job.json` and `row.json`.

What reads runs needs no more than this of campaigns, and so does without the plans, which take long to import.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.harness import untrusted_files
from splitbrain.harness.catalogue.cells import Cell
from splitbrain.harness.catalogue.legacy_names import is_first, renamed_cell, renamed_text
from splitbrain.harness.catalogue.row import Row
from splitbrain.harness.test import MAX_SEED
from splitbrain.harness.untrusted_files import WORD, Count, Moment
from splitbrain.harness.version import VERSION

NameOrNone = Annotated[str, msgspec.Meta(pattern=rf"\A\Z|{WORD}")]
Seed = Annotated[int, msgspec.Meta(ge=-MAX_SEED, le=MAX_SEED)]


class Assignment(msgspec.Struct, frozen=True, kw_only=True):
    """The job and the attempt that a run's directory was created for."""

    campaign: NameOrNone
    job: NameOrNone
    cell: Cell
    seed: Seed
    attempt: Count
    began: Moment
    version: str = VERSION


def load_assignment(run: Path) -> Assignment:
    """Return the content of `job.json`. Raises `BadRecord`."""
    path = run / "job.json"
    content = untrusted_files.read(path)
    found = untrusted_files.decode(path, content, Assignment)
    return msgspec.structs.replace(found, cell=renamed_cell(found.cell)) if is_first(content) else found


def load_row(run: Path) -> Row:
    """Return the content of `row.json`, with `run` taken from the directory. Raises `BadRecord`."""
    path = run / "row.json"
    content = untrusted_files.read(path)
    row = msgspec.structs.replace(untrusted_files.decode(path, content, Row), run=f"{run.parent.name}/{run.name}")
    if not is_first(content):
        return row
    return msgspec.structs.replace(row, cell=renamed_cell(row.cell), command=renamed_text(row.command))
