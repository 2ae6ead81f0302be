"""`splitbrain prune`: keep a store within a budget."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag, StoreFlag
from splitbrain.harness.errors import UsageError


def prune_command(
    plan: Annotated[Path | None, Argument(help="A plan whose [store] table sets the budget.")] = None,
    days: Annotated[
        float | None, Flag(metavar="DAYS", help="Remove runs and campaigns older than this many days.")
    ] = None,
    disk_mb: Annotated[float | None, Flag(metavar="MB", help="The maximum size of the store.")] = None,
    dry_run: Annotated[bool, Flag("--dry-run", help="Only show what would be removed.")] = False,
    store: StoreFlag = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only a JSON object.")] = False,
) -> None:
    """Delete old runs to keep the store within a budget, which limits the age of the runs or their total size.

        splitbrain prune --days 90 --disk-mb 5000 --dry-run

    Runs and campaigns that are too old are deleted, whatever their verdict. If the store is still too large, the
    command deletes the files of valid runs. If that is not enough, it deletes runs and campaigns with failures, oldest
    first, but only if the store would then fit within the budget. The newest campaign is never deleted. To keep another
    campaign or a run permanently, rename or move its directory.

    Your own files are kept, except for files that you put into a node's directory during its run. An unfinished run
    outside a campaign counts as abandoned once it has written nothing for a day.

    To prune automatically, set the budget in the [store] table of a plan's TOML file. Every campaign started from that
    plan then prunes before its first run and after its last run. A plan, also as PLAN here, prunes only its own
    campaigns. It keeps the newest campaign with each failure, and any campaign with a run that may hide a failure.

    While a campaign runs, the disk needs room for store.disk_mb plus keep.disk_mb, and more if many runs fail.
    """
    from splitbrain.harness.campaign.plan.load import load_plan
    from splitbrain.harness.campaign.prune.store import prune_store

    overrides = {name: value for name, value in {"days": days, "disk_mb": disk_mb}.items() if value is not None}
    for name, value in overrides.items():
        if not 0 < value < float("inf"):
            raise UsageError(f"--{name.replace('_', '-')} {value:g}: must be a number greater than 0")
    loaded = load_plan(plan, {"seeds": {"count": 1}, "store": overrides})
    budget = loaded.store
    if not budget.is_bounded:
        raise UsageError("no budget: give --days or --disk-mb, or a plan that has days or disk_mb in [store]")
    if not store.is_dir():
        raise UsageError(f"--store {store}: no such directory")
    terminal = Terminal(json)
    pruned = prune_store(store, budget, time.time(), terminal.say, dry_run, plan=None if plan is None else loaded.name)
    if json:
        terminal.document(pruned)
    else:
        terminal.lines([f"{'would remove' if dry_run else 'removed'} {name}" for name in pruned.removed])
        terminal.lines([f"{store}{', if it were pruned' if dry_run else ''}: {pruned}"])
