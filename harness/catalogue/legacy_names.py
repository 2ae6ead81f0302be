"""Records of version 0.1.0 under today's names: what is shown, repeated or resumed is the test that was recorded.

It had one system, which its records do not name, and one workload. That was called `register`, and is `cas-register`
today: `register` only reads and writes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from splitbrain.harness.catalogue.cells import Cell

OLD, TODAY = "register", "cas-register"


def is_first(content: bytes) -> bool:
    """Return whether the JSON of a run or a job is one of that version."""
    return b'"system"' not in content


def renamed_cell(cell: Cell) -> Cell:
    """Return the cell of such a record."""
    return msgspec.structs.replace(cell, workload=TODAY)


def renamed_text(text: str) -> str:
    """Return the recorded command that repeats a run, or its cell in one line."""
    return re.sub(rf"(--workload |\bworkload=){OLD}(?= |$)", rf"\1{TODAY}", text)


def is_plan(plan: Mapping[str, Any]) -> bool:
    """Return whether the plan of a campaign was recorded by that version."""
    axes = plan.get("axes")
    return isinstance(axes, Mapping) and "system" not in axes


def renamed_plan(plan: Mapping[str, Any]) -> dict[str, Any]:
    """Return the plan with the workload left to the system, as it is today in a plan that names none."""
    return {**plan, "axes": {name: given for name, given in plan["axes"].items() if name != "workload"}}
