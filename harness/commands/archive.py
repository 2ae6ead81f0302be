"""The option `--archive` of `campaign` and `gate`. `harness.campaign.archive` decides what the archive contains."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.errors import UsageError
from splitbrain.harness.outputs import ARCHIVE, is_output, require_replaceable
from splitbrain.harness.safety.escape import short

if TYPE_CHECKING:
    from splitbrain.harness.campaign.directory import CampaignDirectory

ArchiveFlag = Annotated[
    Path | None,
    Flag(
        metavar="FILE",
        group=Group.REPORTS,
        help="Pack the campaign into this .tar.gz file, which unpacks to a store. The archive has all files of "
        "each run that is not valid, so it can contain secrets. Of a valid run it has only the outcome, "
        "unless the run is the first with a warning that may mean damage. The command leaves out, and names, "
        "sockets, pipes, devices, unreadable files, files with more than 2 GiB of data, and symbolic links "
        "that are absolute or contain `..`. An interrupted campaign still writes its archive. An earlier "
        "archive is replaced, but no other file is.",
    ),
]

_SUFFIXES = (".tar.gz", ".tgz")
_MAX_LISTED_OMISSIONS = 10


def prepare_archive(path: Path | None, reports: Path | None) -> None:
    """Create the archive's directory, and remove an earlier archive, which could be mistaken for the new one.

    `reports` is the value of `--to`. Raises `UsageError` for a bad path, so that it is rejected before any run.
    """
    if path is None:
        return
    if not path.name.endswith(_SUFFIXES):
        raise UsageError(f"--archive {path}: the name must end in {' or '.join(_SUFFIXES)}")
    if reports is not None and path.parent.resolve().is_relative_to(reports.resolve()):
        problem = "it can contain secrets, and would be shared with the reports"
        raise UsageError(f"--archive {path}: {problem}; name a file outside --to {reports}")
    require_replaceable(path, ARCHIVE, "--archive")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
    except OSError as error:
        raise UsageError(f"--archive {path}: {error.strerror}; name a writable file") from error
    if not os.access(path.parent, os.W_OK | os.X_OK):
        raise UsageError(f"--archive {path}: Permission denied; name a writable file")


def save_archive(campaign: CampaignDirectory, path: Path | None, terminal: Terminal) -> Path | None:
    """Write the archive if there is a `path`, and return its path if that succeeded. A failure is only reported."""
    if path is None:
        return None
    terminal.best_effort(f"--archive {path}", lambda: _write(campaign, path, terminal))
    return path if is_output(path, ARCHIVE) else None


def _write(campaign: CampaignDirectory, path: Path, terminal: Terminal) -> None:
    from splitbrain.harness.campaign.archive import write_archive

    require_replaceable(path, ARCHIVE, "--archive")  # hours may have passed since `prepare_archive`
    terminal.say(f"packing the failed runs into {path}")
    omissions = write_archive(campaign, path)
    for omission in omissions[:_MAX_LISTED_OMISSIONS]:
        terminal.say(f"not packed: {short(omission.name, 500)}: {short(omission.reason)}")
    if len(omissions) > _MAX_LISTED_OMISSIONS:
        terminal.say(f"not packed: {len(omissions) - _MAX_LISTED_OMISSIONS} more")
    terminal.say(f"wrote {path} ({path.stat().st_size / 1e6:.1f} MB), which can contain secrets")
