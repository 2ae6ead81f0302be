"""Compare a plan with the one that a campaign was created from, before the campaign is resumed."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from splitbrain.harness.campaign.directory import Definition
from splitbrain.harness.campaign.plan_schema import Plan
from splitbrain.harness.errors import UsageError
from splitbrain.harness.stored_runs import upgrade_legacy_records

_CHANGEABLE_ON_RESUME = ("jobs", "budget", "shrink", "gate")
"""The settings that may differ on resume, since they do not change any run."""


def require_unchanged(definition: Definition, plan: Plan) -> None:
    """Raise `UsageError` if the plan would produce different runs than the plan that the campaign was created with."""
    if changes := describe_plan_changes(definition, plan, _CHANGEABLE_ON_RESUME):
        hint = "resume with the original plan, or omit --resume to start a new campaign"
        raise UsageError(f"{definition.campaign}: the plan has changed: {changes}; {hint}")


def describe_plan_changes(definition: Definition, plan: Plan, ignored: Collection[str]) -> str:
    """Describe how `plan` differs from the campaign's plan, apart from `ignored` settings. Empty if they are equal."""
    original, current = (candidate.model_dump(mode="json") for candidate in (definition.load_plan(), plan))
    if upgrade_legacy_records.is_legacy_plan(definition.plan) and current["axes"]["workload"] == [
        upgrade_legacy_records.LEGACY_WORKLOAD
    ]:
        current["axes"]["workload"] = original["axes"]["workload"]
    return "; ".join(
        f"{path} was {before} and is {after}"
        for path, before, after in _diff_settings(original, current)
        if path.split(".")[0] not in ignored
    )


def _diff_settings(
    before: Mapping[str, Any], after: Mapping[str, Any], prefix: str = ""
) -> Iterator[tuple[str, Any, Any]]:
    """Yield the path, the old and the new value of each setting that differs."""
    for name in dict.fromkeys([*before, *after]):
        old, new = before.get(name), after.get(name)
        if isinstance(old, Mapping) and isinstance(new, Mapping):
            yield from _diff_settings(old, new, f"{prefix}{name}.")
        elif old != new:
            yield f"{prefix}{name}", old, new
