"""Transactions: the two models, isolation levels, anomalies in JSON, and the workloads."""
import json
from pathlib import Path

from kit import SIM, cli, cli_json, needs
from splitbrain import Operation, check

SKEW = [[["r", "x", []], ["append", "y", 1]], [["r", "y", []], ["append", "x", 1]]]
operations = [Operation(process=n, f="txn", value=one, result=one, call_time=0, return_time=1) for n, one in enumerate(SKEW)]
assert check(operations, "list-append").anomaly.rule == "G2-item"
result = check(operations, "list-append", isolation="snapshot-isolation")
assert (result.verdict, len(result.witness), len(result.schedule)) == ("valid", 2, 4)
assert list(result.isolation.strongest) == ["strong-snapshot-isolation"]

events = [{"type": kind, "process": n, "f": "txn", "value": one} for kind in ("invoke", "ok") for n, one in enumerate(SKEW)]
Path("skew.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))
(row,) = cli_json("check", "skew.jsonl", "--isolation", "serializable", code=1)["files"]
needs(row, "isolation", "strongest", "undecided", "anomalies")
needs(row["anomalies"][0], "rule", "title", "sentence", "rules_out", "window", "cycle", "shortest", "cases")
needs(row["anomalies"][0]["cycle"][0], "before", "after", "kind", "key", "why")

results = cli_json("run", *SIM, "--workload", "rw-register", "--nemesis", "none", "--seed", 1)
needs(results["checks"]["linearizable"]["isolation"], "level", "strongest", "undecided", "anomalies")
needs(cli("workloads"), "list-append", "rw-register")
