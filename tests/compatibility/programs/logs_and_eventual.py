"""Reentrant locks, total queues, logs, eventual consistency and overdrafts: in Python, in files and in runs."""

import json
from pathlib import Path

from kit import SIM, cli, cli_json

from splitbrain import Operation, System, check, models


def operations(*rows):
    return [
        Operation(f=f, value=value, result=result, call_time=2 * turn, return_time=2 * turn + 1)
        for turn, (f, value, result) in enumerate(rows)
    ]


def file(*rows):
    events = [
        {"type": kind, "process": 0, "f": f, "value": value}
        for f, argument, result in rows
        for kind, value in (("invoke", argument), ("ok", result))
    ]
    Path("history.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))
    return "history.jsonl"


TWICE = ("acquire", "a", None), ("acquire", "a", None)
AGAIN = ("enqueue", 1, None), ("dequeue", None, 1), ("drain", None, [1])
LOG = ("append", "a", 0), ("append", "b", 2), ("poll", 0, [[0, "a"], [2, "b"]])
KAFKA = ("send", [["send", "k", 7]], [["send", "k", [0, 7]]]), ("poll", [["poll"]], [["poll", {"k": [[0, 7]]}]])
STALE = ("add", 2, None), ("read", None, 0), ("final-read", None, 2)

assert check(operations(*TWICE), models.reentrant_lock()).verdict == "valid"
assert check(operations(*AGAIN), models.total_queue()).verdict == "valid"
assert check(operations(*LOG), models.log()).verdict == "valid"
assert check(operations(*LOG[:2], ("poll", 0, [[2, "b"]])), "log").violation.anomaly == "lost write"
assert check(operations(*STALE), "counter", consistency="eventual").verdict == "valid"
assert check(operations(*STALE), "counter", consistency="linearizable").verdict == "invalid"

cli("check", file(*TWICE), "--model", "reentrant-lock")
cli("check", file(*AGAIN), "--model", "total-queue")
assert cli_json("check", file(*KAFKA))["files"][0]["model"] == "log"
assert cli_json("check", file(("broadcast", 1, 1), ("read", None, [1])))["files"][0]["consistency"] == "eventual"
for command in ("check", "report"):
    cli(command, file(*STALE), "--consistency", "eventual")
    cli(command, file(("transfer", [0, 1, 7], None), ("read", None, [-2, 12])), "--negative-balances")

cli("run", *SIM, "--workload", "log", "--nemesis", "none", "--directory", "logs")
assert cli_json("check", "logs")["files"][0]["model"] == "log"
assert (System.promised_consistency, System.convergence_s) == ("linearizable", 10)
