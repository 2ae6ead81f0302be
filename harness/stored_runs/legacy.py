"""Old ways to write the options of a run, so that its records still describe the test that was run.

Version 0.1.0 had a single system, which its records do not name, and a single workload, which it called `register`. The
current name of that workload is `cas-register`; the current `register` only reads and writes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from splitbrain.harness.stored_runs.jobs import Cell

LEGACY_WORKLOAD = "register"
CURRENT_WORKLOAD = "cas-register"


def is_legacy_record(content: bytes) -> bool:
    """Return whether the content of a `row.json` or `job.json` was written by version 0.1.0."""
    return b'"system"' not in content


def upgrade_cell(cell: Cell) -> Cell:
    """Return a cell of version 0.1.0 with the current name of its workload."""
    return msgspec.structs.replace(cell, workload=CURRENT_WORKLOAD)


def upgrade_text(text: str) -> str:
    """Replace the legacy workload name in a recorded command line or in the string form of a cell."""
    return re.sub(rf"(--workload |\bworkload=){LEGACY_WORKLOAD}(?= |$)", rf"\1{CURRENT_WORKLOAD}", text)


def is_legacy_plan(plan: Mapping[str, Any]) -> bool:
    """Return whether the plan of a campaign was recorded by version 0.1.0."""
    axes = plan.get("axes")
    return isinstance(axes, Mapping) and "system" not in axes


def upgrade_plan(plan: Mapping[str, Any]) -> dict[str, Any]:
    """Return the plan without its `workload` axis, so that it selects the system's default workload."""
    return {**plan, "axes": {name: values for name, values in plan["axes"].items() if name != "workload"}}
