"""Seeks and indeterminate transactions of logs, and the event types `request` and `response`."""

import json
from pathlib import Path

from kit import cli

from splitbrain import History, Operation, check


def operations(*rows):
    return [
        Operation(process=turn // 2, f=f, value=value, result=result, status=status, call_time=2 * turn, return_time=2 * turn + 1)
        for turn, (f, value, result, status) in enumerate(rows)
    ]


SEND = ("send", [["send", "k", 7]], [["send", "k", [0, 7]]], "ok")
TIMED_OUT = ("txn", [["send", "k", 8]], [["send", "k", [1, 8]]], "info")
SEEK = ("assign", {"keys": ["k"], "seek-to-beginning?": True}, None, "ok")

assert History.of_operations(operations(TIMED_OUT)).operations[0].reported == (("send", "k", (1, 8)),)
for records, verdict in ([[0, 7], [1, 8]], "valid"), ([[1, 8]], "invalid"), ([[0, 7], [2, 8]], "invalid"):
    poll = ("poll", [["poll"]], [["poll", {"k": records}]], "ok")
    assert check(operations(SEND, TIMED_OUT, SEEK, poll), "log").verdict == verdict

events = [{"type": kind, "process": 0, "f": "write", "value": 1} for kind in ("request", "response")]
Path("history.json").write_text(json.dumps(events))
cli("check", "history.json")
