"""Pack one campaign with the files of its failed runs into an archive, for upload by CI.

The archive unpacks to a directory `store`, in which the campaign looks as if it had been pruned: a valid run has only
its row. All commands therefore work on it, and a gate reaches the same decision.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.campaign.completeness import Completeness, check_completeness
from splitbrain.harness.campaign.directory import CAMPAIGN_FILE, CampaignDirectory
from splitbrain.harness.campaign.tarball import Omission, Tarball, create_tarball
from splitbrain.harness.campaign.warnings import group_warnings
from splitbrain.harness.explore import memory
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.store import DEFINITION, PAGE, REPORT
from splitbrain.harness.stored_runs.row import Outcome, Row

_ROOT = "store"
"""The default of `--store`, so that the commands in reports find the unpacked runs."""


def write_archive(campaign: CampaignDirectory, path: Path) -> Sequence[Omission]:
    """Write the archive, and return what could not be packed. Raises `OSError`, or `UsageError` for a bad campaign."""
    reduced_rows = _select_reduced_rows(check_completeness(campaign))
    with create_tarball(path) as tarball:
        for record in (campaign.path / CAMPAIGN_FILE, campaign.summary, campaign.report, campaign.page):
            if os.path.lexists(record):  # an interrupted campaign has only its definition
                _add_tree(tarball, campaign.store, record)
        if (sweeps := campaign.store / memory.DIRECTORY).is_dir():  # `merge` combines the sweeps of shards
            _add_tree(tarball, campaign.store, sweeps)
        for run in campaign.runs():
            if (row := reduced_rows.get(run.name)) is None:
                _add_tree(tarball, campaign.store, run)
            else:
                _add_tree(tarball, campaign.store, run / "job.json")
                name = _name_member(campaign.store, run / "row.json")
                tarball.add_content(name, msgspec.json.encode(row), row.began + row.seconds)
    return tarball.omissions


def _select_reduced_rows(completeness: Completeness) -> dict[str, Row]:
    """Return the rows that stand for whole runs, by the name of the run's directory.

    All valid runs are reduced, except a run that is damaged, or that the reports name as an example of possible damage.
    """
    examples = {group.run for group in group_warnings(completeness.rows) if group.may_be_damage}
    return {
        record.run.name: msgspec.structs.replace(row, keeps="row")
        for record in completeness.records
        if (row := record.row) is not None and row.verdict is Outcome.VALID and row.run not in examples
    }


def _add_tree(tarball: Tarball, store: Path, root: Path) -> None:
    """Add a file, or a directory with everything below it."""
    pending = [root]
    while pending:
        path = pending.pop()
        name = _name_member(store, path)
        if (report := _relocate_report(store, path)) is not None:
            tarball.add_content(name, *report)
        else:
            pending += [path / entry for entry in reversed(tarball.add_path(name, path))]


def _relocate_report(store: Path, path: Path) -> tuple[bytes, float] | None:
    """Return the content and the time of a report, with commands that name the unpacked store. None for other files."""
    if path.name not in (PAGE, REPORT):
        return None
    try:
        is_ours = any((path.parent / name).exists() for name in (CAMPAIGN_FILE, DEFINITION))  # not a node's file
        if not is_ours:
            return None
        content = untrusted.read(path)
        return content.replace(bytes(store) + b"/", f"{_ROOT}/".encode()), path.lstat().st_mtime
    except (BadRecord, OSError):
        return None


def _name_member(store: Path, path: Path) -> str:
    return f"{_ROOT}/{path.relative_to(store)}"
