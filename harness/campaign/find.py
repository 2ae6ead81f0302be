"""Find the campaign that somebody means by a name, a plan or a path.

Campaigns are known by what they record, since a directory may have been copied or renamed. One whose records are
missing, such as a copy that broke off, still counts: it may be the newest, and then no older one stands in for it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from splitbrain.harness import untrusted
from splitbrain.harness.campaign.create import changed_settings
from splitbrain.harness.campaign.directory import CAMPAIGN, JOB, CampaignDirectory
from splitbrain.harness.campaign.load import Table, laid_over, load
from splitbrain.harness.campaign.plan import Gate
from splitbrain.harness.catalogue.run_files import load_assignment
from splitbrain.harness.catalogue.since import format_time
from splitbrain.harness.errors import UsageError
from splitbrain.harness.store import STAMP, is_link_name
from splitbrain.harness.untrusted import BadRecord, Moment

_STAMPED = rf"(?P<plan>.+)-(?P<time>{STAMP})"
"""The name that a campaign's directory gets."""


_NO_MATTER = ("name", "jobs", "budget", "shrink", "keep", "gate")
"""The settings of a plan that do not change what its runs test."""

_CLOCKS_DIFFER_S = 300.0
"""How far the clock of the machine that ran a campaign may be ahead."""


class _PlanName(msgspec.Struct):
    name: str


class _Head(msgspec.Struct):
    """What says whose campaign it is, and when it began."""

    campaign: str
    plan: _PlanName
    began: Moment


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """A campaign in a store. `broken`: its definition is missing or unreadable, and the rest was inferred."""

    campaign: CampaignDirectory
    plan: str
    began: float
    renamed: bool = False
    broken: bool = False


def find(store: Path, text: str) -> CampaignDirectory:
    """Return the newest campaign of the plan with that name or file, or the campaign with that path or name.

    Raises `UsageError`.
    """
    if (entry := newest(store, text)) is not None:
        return entry.campaign
    for path in (Path(text), store / text):
        if (path / CAMPAIGN).exists() and Path(os.path.normpath(path)).is_symlink():
            raise UsageError(f"{path}: a symbolic link; name the directory that it points to")
        if (real := path.resolve()).is_dir() and (entry := _entry(real.parent, real.name)) is not None:
            return entry.campaign
    known = [campaign.name for campaign in campaigns(store)]
    hint = f"; the latest are {', '.join(known[-5:])}" if known else ""
    raise UsageError(f"{text}: no such campaign in {store}{hint}")


def find_to_judge(store: Path, text: str, options: Table, now: float) -> tuple[CampaignDirectory, Gate]:
    """Return the campaign that a gate is to judge, and by which settings: `options` over those of the plan.

    A name or a plan stands for the newest campaign alone. Raises `UsageError` if that cannot be judged, or if it tested
    something else than the plan in the file.
    """
    if (entry := newest(store, text)) is None:
        campaign = find(store, text)
    else:
        campaign = entry.campaign
        problem = _obstacle(entry, now)
        if problem is not None:
            raise UsageError(f"{campaign.path}: the newest campaign of {entry.plan} {problem}, or name one to judge")
    definition = campaign.definition()
    if not Path(text).is_file():
        return campaign, load(None, laid_over(definition.plan, {"gate": options})).gate
    plan = load(Path(text), {"gate": options})
    if changes := changed_settings(definition, plan, _NO_MATTER):
        hint = "run a campaign with this plan, or name the directory of one to judge it all the same"
        raise UsageError(f"{campaign.path}: it tested something else than {text}: {changes}; {hint}")
    return campaign, plan.gate


def _obstacle(entry: Entry, now: float) -> str | None:
    """Return why no gate can judge the newest campaign, and what to do."""
    if entry.broken:
        return f"has no readable {CAMPAIGN}: copy or run it again"
    if entry.began > now + _CLOCKS_DIFFER_S:
        return f"began in the future, at {format_time(entry.began)}: set the clock, or remove it"
    if not entry.campaign.finished:
        return "has not ended: wait for it, continue it with --resume"
    return None


def newest(store: Path, text: str) -> Entry | None:
    """Return the newest campaign of the plan with that name or file; None if `text` is no plan with campaigns."""
    plan = load(Path(text), {}).name if Path(text).is_file() else text
    found = [entry for entry in entries(store) if entry.plan == plan]
    return found[-1] if found else None


def campaigns(store: Path, plan: str | None = None) -> Sequence[CampaignDirectory]:
    """Return the campaigns in a store, of one plan or of all, the oldest first."""
    return [entry.campaign for entry in entries(store) if plan in (None, entry.plan)]


def entries(store: Path) -> list[Entry]:
    """Return what is known of each campaign in a store, the oldest first. Of copies, the original comes last."""
    if not store.is_dir():
        return []
    store = store.resolve()
    with os.scandir(store) as inside:
        names = [one.name for one in inside if one.is_dir(follow_symlinks=False)]
    found = [entry for name in names if (entry := _entry(store, name)) is not None]
    return sorted(found, key=lambda entry: (entry.began, not entry.renamed, entry.campaign.name))


def _entry(store: Path, name: str) -> Entry | None:
    """Return what is known of the campaign in a directory; None if it is none."""
    if name.startswith(".") or is_link_name(name):
        return None
    campaign = CampaignDirectory(store, store / name)
    try:
        head = untrusted.load(campaign.path / CAMPAIGN, _Head)
    except BadRecord:
        return _inferred(campaign)
    return Entry(campaign=campaign, plan=head.plan.name, began=head.began, renamed=head.campaign != name)


def _inferred(campaign: CampaignDirectory) -> Entry | None:
    """Return what the runs of a campaign without a definition say, or else the name of its directory."""
    name, began = campaign.name, None
    with os.scandir(campaign.path) as inside:
        runs = [Path(one.path) for one in inside if re.fullmatch(JOB, one.name)]
    for run in runs:
        with suppress(BadRecord):
            assignment = load_assignment(run)
            name, began = assignment.campaign, assignment.began
            break
    stamped = re.fullmatch(_STAMPED, name)
    if stamped is None and not (campaign.path / CAMPAIGN).exists():
        return None
    plan = stamped["plan"] if stamped else name.rpartition("-")[0]
    if began is None:
        began = _seconds(stamped["time"]) if stamped else campaign.path.stat().st_mtime
    return Entry(campaign=campaign, plan=plan, began=began, broken=True)


def _seconds(stamp: str) -> float:
    """Return the time in a directory's name in seconds since the epoch; 0 if it is none."""
    try:
        return datetime.strptime(stamp, "%Y%m%dT%H%M%S.%fZ").replace(tzinfo=UTC).timestamp()
    except ValueError:
        return 0.0
