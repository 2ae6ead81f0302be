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

from splitbrain.harness import untrusted_files
from splitbrain.harness.campaign.audit import audit
from splitbrain.harness.campaign.create import changed_settings
from splitbrain.harness.campaign.directory import CAMPAIGN, JOB, PRUNED, CampaignDirectory
from splitbrain.harness.campaign.load_plan import Table, laid_over, load
from splitbrain.harness.campaign.plan import Gate
from splitbrain.harness.catalogue.parse_time import format_time
from splitbrain.harness.catalogue.run_files import load_assignment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.store import STAMP, is_link_name
from splitbrain.harness.untrusted_files import BadRecord, Moment

_STAMPED = rf"(?P<plan>.+)-(?P<time>{STAMP})"
"""The name that a campaign's directory gets."""


_NO_MATTER = ("name", "jobs", "budget", "shrink", "keep", "gate")
"""The settings of a plan that do not change what its runs test."""

_CLOCKS_DIFFER_S = 300.0
"""How far the clock of the machine that ran a campaign may be ahead."""

_MERGE_AGAIN = "merge its shards again"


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
        _refuse_link(entry.campaign.path)
        return entry.campaign
    for path in (Path(text), store / text):
        if os.path.exists(path / CAMPAIGN):
            _refuse_link(path)
        if (real := path.resolve()).is_dir() and (entry := _entry(real.parent, real.name)) is not None:
            return entry.campaign
    known = [campaign.name for campaign in campaigns(store)]
    hint = f"; the latest are {', '.join(known[-5:])}" if known else ""
    raise UsageError(f"{text}: no such campaign in {store}{hint}")


def _refuse_link(path: Path) -> None:
    if Path(os.path.normpath(path)).is_symlink():
        raise UsageError(f"{path}: a symbolic link; name the directory that it points to")


def find_to_judge(store: Path, text: str, options: Table, now: float) -> tuple[CampaignDirectory, Gate]:
    """Return the campaign that a gate is to judge, and by which settings: `options` over those of the plan.

    A name or a plan stands for the newest campaign alone. Raises `UsageError` if that cannot be judged, or if it tested
    something else than the plan in the file.
    """
    if (entry := newest(store, text)) is None:
        campaign = find(store, text)
    else:
        campaign = entry.campaign
        _require_usable(entry, now, "judge")
        if not campaign.finished:
            advice = _MERGE_AGAIN if campaign.definition().parts else "wait for it, continue it with --resume"
            raise _refusal(entry, f"has not ended: {advice}", "judge")
    definition = campaign.definition()
    if not Path(text).is_file():
        return campaign, load(None, laid_over(definition.plan, {"gate": options})).gate
    plan = load(Path(text), {"gate": options})
    if changes := changed_settings(definition, plan, _NO_MATTER):
        hint = "run a campaign with this plan, or name the directory of one to judge it all the same"
        raise UsageError(f"{campaign.path}: it tested something else than {text}: {changes}; {hint}")
    return campaign, plan.gate


def find_to_resume(store: Path, plan: str | None, shard: tuple[int, int] | None, now: float) -> CampaignDirectory:
    """Return the newest campaign of that plan and shard; None stands for any.

    Raises `UsageError` if there is none, or if a damaged campaign may be the newest.
    """
    for entry in reversed(entries(store)):
        if plan in (None, entry.plan):
            _require_usable(entry, now, "resume")
            if shard in (None, entry.campaign.definition().shard):
                return entry.campaign
    raise UsageError(f"--resume: no matching campaign in {store}; omit --resume to start a new one")


def require_resumable(campaign: CampaignDirectory) -> None:
    """Raise `UsageError` for a merged campaign that is incomplete: the runs that it lacks may have failed."""
    if campaign.definition().parts:
        planned = audit(campaign).planned
        if planned.missing or not planned.finished:
            problem = "a merged campaign is incomplete, and repeating its runs could hide a failure"
            raise UsageError(f"{campaign.path}: {problem}; resume any shard that has not ended, and {_MERGE_AGAIN}")


def _require_usable(entry: Entry, now: float, action: str) -> None:
    """Raise `UsageError` if the newest campaign is damaged, or may only seem to be the newest."""
    _refuse_link(entry.campaign.path)
    if entry.broken:
        raise _refusal(entry, f"has no readable {CAMPAIGN}: copy or run it again", action)
    if entry.began > now + _CLOCKS_DIFFER_S:
        problem = f"began in the future, at {format_time(entry.began)}: set the clock, or remove it"
        raise _refusal(entry, problem, action)


def _refusal(entry: Entry, problem: str, action: str) -> UsageError:
    return UsageError(f"{entry.campaign.path}: the newest campaign of {entry.plan} {problem}, or name one to {action}")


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
        names = [one.name for one in inside if one.is_dir(follow_symlinks=False) or _is_moved(one)]
    found = [entry for name in names if (entry := _entry(store, name)) is not None]
    return sorted(found, key=lambda entry: (entry.began, not entry.renamed, entry.campaign.name))


def _is_moved(entry: os.DirEntry[str]) -> bool:
    """Return whether it is a link with the name of a campaign. It is not followed, but it may be the newest."""
    return entry.is_symlink() and re.fullmatch(_STAMPED, entry.name) is not None


def _entry(store: Path, name: str) -> Entry | None:
    """Return what is known of the campaign in a directory; None if it is none."""
    if name.startswith(".") or is_link_name(name):
        return None
    campaign = CampaignDirectory(store, store / name)
    if campaign.path.is_symlink():
        return _inferred(campaign, [])
    try:
        head = untrusted_files.load(campaign.path / CAMPAIGN, _Head)
    except BadRecord:
        return None if is_pruned(campaign.path) else _inferred(campaign, _run_directories(campaign.path))
    return Entry(campaign=campaign, plan=head.plan.name, began=head.began, renamed=head.campaign != name)


def is_pruned(path: Path) -> bool:
    """Return whether the directory is what pruning left of a campaign."""
    return os.path.lexists(path / PRUNED) and not os.path.lexists(path / CAMPAIGN)


def _run_directories(campaign: Path) -> list[Path]:
    try:
        return [campaign / name for name in os.listdir(campaign) if re.fullmatch(JOB, name)]
    except OSError:
        return []


def _inferred(campaign: CampaignDirectory, runs: Sequence[Path]) -> Entry | None:
    """Return what the runs of a campaign without a definition say, or else the name of its directory."""
    name, began = campaign.name, None
    for run in runs:
        with suppress(BadRecord):
            assignment = load_assignment(run)
            name, began = assignment.campaign, assignment.began
            break
    stamped = re.fullmatch(_STAMPED, name)
    if stamped is None and not os.path.lexists(campaign.path / CAMPAIGN):
        return None
    plan = stamped["plan"] if stamped else name.rpartition("-")[0]
    if stamped:  # not the time of a run: those of a merged campaign are older than the campaign itself
        began = _seconds(stamped["time"])
    elif began is None:
        began = campaign.path.stat().st_mtime
    return Entry(campaign=campaign, plan=plan, began=began, broken=True)


def _seconds(stamp: str) -> float:
    """Return the time in a directory's name in seconds since the epoch; 0 if it is none."""
    try:
        return datetime.strptime(stamp, "%Y%m%dT%H%M%S.%fZ").replace(tzinfo=UTC).timestamp()
    except ValueError:
        return 0.0
