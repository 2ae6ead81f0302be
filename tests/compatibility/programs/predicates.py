"""Phantoms: the model and the workload `predicate`, the names G2 and PMP, and the level repeatable-read."""
import json
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import Operation, check, models

SKEW = [[["select", "x", []], ["insert", "x", 1]], [["select", "x", []], ["insert", "x", 2]]]
operations = [Operation(process=n, f="txn", value=one, result=one, call_time=0, return_time=1) for n, one in enumerate(SKEW)]
assert check(operations, models.predicate()).anomaly.rule == "G2"
result = check(operations, "predicate", isolation="PL-2.99")
assert (result.verdict, result.isolation.model, result.isolation.level) == ("valid", "predicate", "repeatable-read")

PHANTOM = [[["insert", "x", 1]], [["select", "x", []], ["select", "x", [1]]]]
events = [{"type": kind, "process": n, "f": "txn", "value": one} for kind in ("invoke", "ok") for n, one in enumerate(PHANTOM)]
Path("phantom.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))
(row,) = cli_json("check", "phantom.jsonl", "--isolation", "snapshot-isolation", code=1)["files"]
assert (row["model"], row["anomalies"][0]["rule"], row["anomalies"][0]["cycle"][0]["key"]) == ("predicate", "PMP", "x")
needs(cli("workloads"), "predicate")
