"""Options for runs of flawed_cluster.py, and what must hold in the results of every one of them."""

from __future__ import annotations

import json
import math
from pathlib import Path

from support import SUPPORT

ADAPTERS = SUPPORT / "toys" / "flawed_cluster.py"
USUAL = {"env": "sim", "nodes": 3, "rate": 20, "time_limit": 1}
RESTART = ("wait 1s", "start kill on n1", "stop kill")


def format_options(adapter: str, steps=(), **options: object) -> list[str]:
    """Return the options for that class of adapter. The steps are saved as a scenario in the current directory."""
    if steps:
        Path("steps.toml").write_text(f"steps = {json.dumps(steps)}")
        options["scenario"] = "steps.toml"
    options = {"system": f"{ADAPTERS}:{adapter}", **USUAL, **options}
    return [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]


def read_results(out: str, err: str = "") -> dict:
    """Return the results that a run has printed, after checking that its records are complete."""
    assert out, err
    results = json.loads(out)
    for request in results["requests"]:
        assert bool(request["count"]) == bool(request["evidence"]) != bool(request["skipped"]), request
    for period in (*results["downtime"], *results["excuses"]):
        assert 0 <= period["begin"] <= period["end"] < math.inf, period
    return results


def list_objections(results: dict) -> dict[str, str]:
    """Return the verdicts of the checks that are not valid."""
    return {name: check["verdict"] for name, check in results["checks"].items() if check["verdict"] != "valid"}


def find_request(results: dict, kind: str, name: str) -> dict:
    (request,) = (row for row in results["requests"] if (row["kind"], row["name"]) == (kind, name))
    return request
