"""Choose the campaign that `--resume` continues, and check that it may be continued."""

from __future__ import annotations

import shlex
import time
from pathlib import Path
from typing import Any

from splitbrain.harness.campaign.directory import CampaignDirectory, Definition
from splitbrain.harness.campaign.find import (
    find_campaign,
    find_campaign_to_resume,
    require_resumable,
    require_unchanged,
)
from splitbrain.harness.campaign.plan.load import apply_overrides, load_plan
from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.campaign.plan.secrets import conceal_plan, is_same_client
from splitbrain.harness.definition.command_lines import user_code_flags
from splitbrain.harness.definition.options import hide_option
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import shell


def load_campaign_to_resume(
    store: Path,
    path: Path | None,
    options: dict[str, Any],
    shard_spec: tuple[int, int],
) -> tuple[CampaignDirectory, Plan]:
    """Return the campaign to resume: the one named, the latest of the given plan or name, or the latest of all.

    Its plan with `options` applied is returned too. Raises `UsageError` if the plan has changed, if it is
    an incomplete merged campaign, or if it runs custom code that the user has not named.
    """
    if path is not None and not path.is_file():
        campaign = find_campaign(store, str(path))
        definition = campaign.definition()
        plan = load_plan(None, apply_overrides(definition.plan, options))
    else:
        use_recorded_plan = path is None and "seeds" not in options
        loaded_plan = None if use_recorded_plan else load_plan(path, options)
        name = loaded_plan.name if loaded_plan else options.get("name")
        campaign = find_campaign_to_resume(store, name, None if use_recorded_plan else shard_spec, time.time())
        definition = campaign.definition()
        plan = loaded_plan or load_plan(None, apply_overrides(definition.plan, options))
    require_unchanged(definition, plan)
    require_resumable(campaign)
    user_plan = plan if path is not None and path.is_file() else load_plan(None, {"seeds": {"count": 1}, **options})
    # As in a new campaign, this sets the variables for secrets that the user has written out.
    _require_trusted_code(definition, conceal_plan(user_plan))
    return campaign, plan


def _require_trusted_code(definition: Definition, user_plan: Plan) -> None:
    """Raise `UsageError` if the recorded campaign would run custom code that the user has not named explicitly."""
    trusted = {name for axis in (user_plan.axes.system, user_plan.axes.workload) for name in axis}
    flags = {word for cell in definition.cells for word in user_code_flags(cell.system, cell.workload or "")}
    untrusted = {cell.client for cell in definition.cells if cell.client} - {user_plan.client}
    clients = {
        f"--client {shell(hide_option('client', client))}"
        for client in untrusted
        if not is_same_client(client, user_plan.client)
    }
    if clients or any(shlex.split(flag)[1] not in trusted for flag in flags):
        missing = " ".join(dict.fromkeys([*(definition.user_code_options() or sorted(flags)), *clients]))
        raise UsageError(f"--resume: the campaign runs custom code; if you trust it, add {missing}")
