"""Elle's levels and their names, transactions without f or invocations, and initial values of rw-register."""
import json
from pathlib import Path

from kit import cli_json
from splitbrain import Operation, check, models


def row(transactions, *flags, code):
    events = [{"type": "ok", "process": 0, "value": steps} for steps in transactions]
    Path("completions.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))
    return cli_json("check", "completions.jsonl", *flags, code=code)["files"][0]


FRACTURED = [[["w", "x", 1], ["w", "y", 1]], [["r", "y", None], ["r", "x", 1]]]
assert row(FRACTURED, "--isolation", "monotonic-atomic-view", code=0)["strongest"] == ["monotonic-atomic-view"]
assert row(FRACTURED, "--isolation", "read-committed", code=0)["strongest"] == ["read-committed"]
assert "read-atomic" in row(FRACTURED, "--isolation", "read-atomic", code=1)["anomalies"][0]["rules_out"]
assert row(FRACTURED, "--isolation", "repeatable-read", code=1)["isolation"] == "serializable"
assert row(FRACTURED, "--isolation", "prefix", code=1)["model"] == "rw-register"
assert "cursor-stability" in row(FRACTURED, "--isolation", "cursor-stability", code=2)["undecided"]

STALE = [[["append", "x", 1]], [["r", "x", []]]]
row(STALE, "--isolation", "strong-session-snapshot-isolation", code=1)
assert row(STALE[:1], "--isolation", "strong-serializable", code=2)["isolation"] == "strict-serializable"

ZERO = [["r", "x", 0], ["w", "x", 1]]
row([ZERO], "--model", "rw-register", "--init", "0", "--isolation", "serializable", code=0)
operation = Operation(f="txn", value=ZERO, result=ZERO, call_time=0, return_time=1)
assert check([operation], models.rw_register({"x": 0}), isolation="PL-3").verdict == "valid"
