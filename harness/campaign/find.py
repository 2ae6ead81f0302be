"""Find the campaign that a name, a plan file or a path refers to.

A campaign is identified by its recorded definition, since its directory may have been copied or renamed. A campaign
whose definition is missing, such as an incomplete copy, is still listed: if it is the newest, an older campaign must
not be used in its place.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.campaign.completeness import check_completeness
from splitbrain.harness.campaign.directory import (
    CAMPAIGN_FILE,
    PRUNED_MARKER,
    RUN_DIRECTORY_PATTERN,
    CampaignDirectory,
    Definition,
)
from splitbrain.harness.campaign.plan.load import Table, apply_overrides, load_plan
from splitbrain.harness.campaign.plan.schema import Gate, Plan
from splitbrain.harness.campaign.plan.secrets import could_conceal
from splitbrain.harness.campaign.stopped import check_stopped_runs
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord, Timestamp
from splitbrain.harness.store import STAMP, is_link_name
from splitbrain.harness.stored_runs import legacy
from splitbrain.harness.stored_runs.files import load_assignment
from splitbrain.harness.stored_runs.times import format_time

_CAMPAIGN_NAME_PATTERN = rf"(?P<plan>.+)-(?P<time>{STAMP})"
"""The name of a campaign's directory: the name of its plan and a timestamp."""


_IGNORED_SETTINGS = ("name", "jobs", "budget", "shrink", "keep", "gate")
"""The settings of a plan that do not change what its runs test."""

_MAX_CLOCK_SKEW_S = 300.0
"""How far the clock of the machine that ran a campaign may be ahead."""

_MERGE_HINT = "merge its shards again"

_CHANGEABLE_ON_RESUME = ("jobs", "budget", "shrink", "gate")
"""The settings that may differ on resume, since they do not change any run."""


class _PlanName(msgspec.Struct):
    name: str


class _CampaignHeader(msgspec.Struct):
    """The fields of `campaign.json` that identify a campaign, its plan and its start time."""

    campaign: str
    plan: _PlanName
    began: Timestamp


class CampaignEntry(msgspec.Struct, frozen=True, kw_only=True):
    """A campaign in a store. If `is_damaged`, its definition is unreadable, and `plan` and `began` were inferred."""

    campaign: CampaignDirectory
    plan: str
    began: float
    is_renamed: bool = False
    is_damaged: bool = False


def find_campaign(store: Path, text: str) -> CampaignDirectory:
    """Return the newest campaign of the plan with that name or file, or the campaign with that path or name.

    Raises `UsageError` if there is none, or if it is a symlink.
    """
    if (entry := find_newest(store, text)) is not None:
        _reject_symlink(entry.campaign.path)
        return entry.campaign
    for path in (Path(text), store / text):
        if os.path.exists(path / CAMPAIGN_FILE):
            _reject_symlink(path)
        real = path.resolve()
        if real.is_dir() and (entry := _read_entry(real.parent, real.name)) is not None:
            return entry.campaign
    names = [campaign.name for campaign in list_campaigns(store)]
    hint = f"; the latest are {', '.join(names[-5:])}" if names else ""
    raise UsageError(f"{text}: no such campaign in {store}{hint}")


def _reject_symlink(path: Path) -> None:
    if Path(os.path.normpath(path)).is_symlink():
        raise UsageError(f"{path}: a symbolic link; name the directory that it points to")


def find_campaign_for_gate(store: Path, text: str, options: Table, now: float) -> tuple[CampaignDirectory, Gate]:
    """Return the campaign for a gate to evaluate, and the plan's gate settings overridden by `options`.

    Its stopped runs are checked first, with only such custom code as the plan's file names. A plan's name or file
    selects only its newest campaign. Raises `UsageError` if that campaign is damaged, if it is unfinished and has no
    failure, or if it tested something other than the plan in the file.
    """
    entry = find_newest(store, text)
    if entry is not None:
        _require_usable(entry, now, "judge")
    campaign = find_campaign(store, text) if entry is None else entry.campaign
    definition = campaign.definition()
    plan = load_plan(Path(text), {"gate": options}) if Path(text).is_file() else None
    check_stopped_runs(campaign, () if plan is None else (*plan.axes.system, *plan.axes.workload))
    if entry is not None and not campaign.finished and not _has_failure(campaign):
        advice = _MERGE_HINT if definition.parts else "wait for it, continue it with --resume"
        raise _build_unusable_error(entry, f"has not ended: {advice}", "judge")
    if plan is None:
        return campaign, load_plan(None, apply_overrides(definition.plan, {"gate": options})).gate
    if changes := _describe_plan_changes(definition, plan, _IGNORED_SETTINGS):
        hint = "run a campaign with this plan, or name a campaign's directory to evaluate it anyway"
        raise UsageError(f"{campaign.path}: it tested something other than {text}: {changes}; {hint}")
    return campaign, plan.gate


def _has_failure(campaign: CampaignDirectory) -> bool:
    return any(row.failures for row in check_completeness(campaign).rows)


def find_campaign_to_resume(
    store: Path, plan: str | None, shard: tuple[int, int] | None, now: float
) -> CampaignDirectory:
    """Return the newest campaign of that plan and shard; None stands for any.

    Raises `UsageError` if there is none, or if a damaged campaign may be the newest.
    """
    for entry in reversed(scan_store(store)):
        if plan in (None, entry.plan):
            _require_usable(entry, now, "resume")
            if shard in (None, entry.campaign.definition().shard):
                return entry.campaign
    raise UsageError(f"--resume: no matching campaign in {store}; omit --resume to start a new one")


def require_resumable(campaign: CampaignDirectory) -> None:
    """Raise `UsageError` for a merged campaign that is incomplete: the runs that it lacks may have failed."""
    if campaign.definition().parts:
        planned = check_completeness(campaign).planned
        if planned.missing or not planned.finished:
            problem = "a merged campaign is incomplete, and repeating its runs could hide a failure"
            raise UsageError(f"{campaign.path}: {problem}; resume any shard that has not ended, and {_MERGE_HINT}")


def _require_usable(entry: CampaignEntry, now: float, action: str) -> None:
    """Raise `UsageError` if the newest campaign is a symlink, is damaged, or has a start time in the future."""
    _reject_symlink(entry.campaign.path)
    if entry.is_damaged:
        raise _build_unusable_error(entry, f"has no readable {CAMPAIGN_FILE}: copy or run it again", action)
    if entry.began > now + _MAX_CLOCK_SKEW_S:
        problem = f"began in the future, at {format_time(entry.began)}: set the clock, or remove it"
        raise _build_unusable_error(entry, problem, action)


def _build_unusable_error(entry: CampaignEntry, problem: str, action: str) -> UsageError:
    """Return the error that the plan's newest campaign has `problem`, and so is unfit for `action`."""
    return UsageError(f"{entry.campaign.path}: the newest campaign of {entry.plan} {problem}, or name one to {action}")


def find_newest(store: Path, text: str) -> CampaignEntry | None:
    """Return the newest campaign of the plan with that name or file; None if `text` is no plan with campaigns."""
    plan = load_plan(Path(text), {}).name if Path(text).is_file() else text
    matches = [entry for entry in scan_store(store) if entry.plan == plan]
    return matches[-1] if matches else None


def list_campaigns(store: Path, plan: str | None = None) -> Sequence[CampaignDirectory]:
    """Return the campaigns in a store, of one plan or of all, the oldest first."""
    return [entry.campaign for entry in scan_store(store) if plan in (None, entry.plan)]


def scan_store(store: Path) -> list[CampaignEntry]:
    """Return an entry for each campaign in a store, oldest first. An original sorts after its copies."""
    if not store.is_dir():
        return []
    store = store.resolve()
    with os.scandir(store) as listing:
        names = [child.name for child in listing if child.is_dir(follow_symlinks=False) or _is_campaign_symlink(child)]
    campaign_entries = [entry for name in names if (entry := _read_entry(store, name)) is not None]
    return sorted(campaign_entries, key=lambda entry: (entry.began, not entry.is_renamed, entry.campaign.name))


def _is_campaign_symlink(entry: os.DirEntry[str]) -> bool:
    """Return whether the entry is a symlink named like a campaign. It is never followed, but may be the newest."""
    return entry.is_symlink() and re.fullmatch(_CAMPAIGN_NAME_PATTERN, entry.name) is not None


def _read_entry(store: Path, name: str) -> CampaignEntry | None:
    """Return the entry for a directory of the store, or None if the directory is not a campaign.

    The entry of a symlink, or of a campaign whose definition is unreadable, is inferred. A pruned campaign has none.
    """
    if name.startswith(".") or is_link_name(name):
        return None
    campaign = CampaignDirectory(store, store / name)
    if campaign.path.is_symlink():
        return _infer_entry(campaign, [])
    try:
        header = untrusted.load(campaign.path / CAMPAIGN_FILE, _CampaignHeader)
    except BadRecord:
        return None if is_pruned(campaign.path) else _infer_entry(campaign, _list_run_directories(campaign.path))
    return CampaignEntry(
        campaign=campaign, plan=header.plan.name, began=header.began, is_renamed=header.campaign != name
    )


def is_pruned(path: Path) -> bool:
    """Return whether the directory is the remainder of a pruned campaign."""
    return os.path.lexists(path / PRUNED_MARKER) and not os.path.lexists(path / CAMPAIGN_FILE)


def _list_run_directories(campaign: Path) -> list[Path]:
    try:
        return [campaign / name for name in os.listdir(campaign) if re.fullmatch(RUN_DIRECTORY_PATTERN, name)]
    except OSError:
        return []


def _infer_entry(campaign: CampaignDirectory, runs: Sequence[Path]) -> CampaignEntry | None:
    """Infer the entry of a campaign without a readable definition from its runs, or else from its directory name.

    Return None if neither gives a campaign's name and there is no `campaign.json`.
    """
    name = campaign.name
    began = None
    for run in runs:
        with suppress(BadRecord):
            assignment = load_assignment(run)
            name = assignment.campaign
            began = assignment.began
            break
    match = re.fullmatch(_CAMPAIGN_NAME_PATTERN, name)
    if match is None and not os.path.lexists(campaign.path / CAMPAIGN_FILE):
        return None
    plan = match["plan"] if match else name.rpartition("-")[0]
    if match:  # preferred to a run's start time, since the runs of a merged campaign are older than the campaign
        began = _parse_stamp(match["time"])
    elif began is None:
        began = campaign.path.stat().st_mtime
    return CampaignEntry(campaign=campaign, plan=plan, began=began, is_damaged=True)


def _parse_stamp(stamp: str) -> float:
    """Parse the timestamp in a directory name into seconds since the epoch. Return 0 if it is malformed."""
    try:
        return datetime.strptime(stamp, "%Y%m%dT%H%M%S.%fZ").replace(tzinfo=UTC).timestamp()
    except ValueError:
        return 0.0


def require_unchanged(definition: Definition, plan: Plan) -> None:
    """Raise `UsageError` if the plan would produce different runs than the plan that the campaign was created with."""
    if changes := _describe_plan_changes(definition, plan, _CHANGEABLE_ON_RESUME):
        hint = "resume with the original plan, or omit --resume to start a new campaign"
        raise UsageError(f"{definition.campaign}: the plan has changed: {changes}; {hint}")


def _describe_plan_changes(definition: Definition, plan: Plan, ignored: Collection[str]) -> str:
    """Describe how `plan` differs from the campaign's plan, apart from `ignored` settings. Empty if they are equal."""
    # Earlier releases recorded the default time limit even if it was open.
    original, current = (
        {**candidate.to_record(), "time_limit_s": candidate.time_limit_s}
        for candidate in (definition.load_plan(), plan)
    )
    if legacy.is_legacy_plan(definition.plan) and current["axes"]["workload"] == [legacy.LEGACY_WORKLOAD]:
        current["axes"]["workload"] = original["axes"]["workload"]
    return "; ".join(
        f"{path} was {before} and is {after}"
        for path, before, after in _diff_settings(original, current)
        if path.split(".")[0] not in ignored and not could_conceal(path, before, after)
    )


def _diff_settings(
    before: Mapping[str, Any], after: Mapping[str, Any], prefix: str = ""
) -> Iterator[tuple[str, Any, Any]]:
    """Yield the path, the old and the new value of each setting that differs."""
    for name in dict.fromkeys([*before, *after]):
        old = before.get(name)
        new = after.get(name)
        if isinstance(old, Mapping) and isinstance(new, Mapping):
            yield from _diff_settings(old, new, f"{prefix}{name}.")
        elif old != new:
            yield f"{prefix}{name}", old, new
