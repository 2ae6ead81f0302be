"""The names by which a command's argument can refer to a run."""

from __future__ import annotations

import os
from pathlib import Path


def locate_run(store: Path, given: Path) -> Path:
    """Return the path of a run that is given by its path, by its name in the store, or as `PLAN/RUN`.

    `night/000-2` is that run of the newest campaign of the plan `night`, and never one of an older campaign.
    Anything else is returned as it is, so that the command can say what it expected there.
    """
    for path in (given, store / given):
        if os.path.exists(path):
            return path
    if given.is_absolute() or len(given.parts) < 2:
        return given

    from splitbrain.harness.campaign.find import list_campaigns  # slow to import, and rarely needed

    plan, *run = given.parts
    campaigns = list_campaigns(store, plan)
    if not campaigns or campaigns[-1].path.is_symlink():
        return given
    return campaigns[-1].path.joinpath(*run)
