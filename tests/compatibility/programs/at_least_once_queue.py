"""The workload `at-least-once-queue`: in a run, and when a stored run is checked again."""

import json
from pathlib import Path

from kit import SIM, cli, cli_json, needs


def store(*rows):
    events = [
        {"type": kind, "process": 0, "f": f, "key": 0, "value": value}
        for f, argument, result in rows
        for kind, value in (("invoke", argument), ("ok", result))
    ]
    Path("stored").mkdir(exist_ok=True)
    Path("stored/test.json").write_text('{"workload": "at-least-once-queue"}')
    Path("stored/history.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))
    return "stored"


ENQUEUE, DEQUEUE, EMPTY = ("enqueue", 1, 1), ("dequeue", None, 1), ("dequeue", None, None)

needs(str(cli_json("workloads")), "at-least-once-queue")
cli("run", *SIM, "--workload", "at-least-once-queue", "--nemesis", "none", "--directory", "run")
assert cli_json("check", "run")["files"][0]["model"] == "at-least-once-queue"
cli("check", store(ENQUEUE, DEQUEUE, DEQUEUE, EMPTY))
cli("check", store(ENQUEUE, EMPTY), code=1)
cli("check", store(DEQUEUE, EMPTY), code=1)
cli("check", store(EMPTY, ENQUEUE), code=2)
