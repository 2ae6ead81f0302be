"""Histories of transactions in the notation of docs/transactions.md."""

import json

from msgspec.structs import replace

from splitbrain.checkers import History, Operation


def history(*lines):
    """Return the history of transactions that are written as in the guide."""
    operations, time = [], 0
    for process, line in enumerate(lines):
        time += 2 * line.startswith("then ")
        text, _, outcome = line.removeprefix("then ").partition(" (")
        steps = [(f, key, json.loads(value)) for f, key, value in (step.split(" ", 2) for step in text.split("; "))]
        status = {"": "ok", "failed)": "fail", "no answer)": "info"}[outcome]
        timed = Operation(f="txn", process=process, status=status, call_time=time, return_time=time + 1)
        operations.append(replace(timed, value=steps, result=steps))
    return History.of_operations(operations)
