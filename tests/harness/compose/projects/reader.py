"""A client of store.py's sets that reads the node's log instead of asking it: `reader.py LOG...`.

It answers with what all the logs have.
"""

import json
import os
import socket
import sys
from pathlib import Path


def ask(request):
    with socket.create_connection((os.environ["SPLITBRAIN_ADDRESS"], 7000), 0.8) as server:
        server.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(server.makefile().readline())


def read_members(path, key):
    try:
        log = Path(path).read_text().splitlines(keepends=True)
        records = [json.loads(line) for line in log if line.endswith("]\n")]
    except FileNotFoundError:
        return set()
    return {value for _, own_key, value in records if own_key == key}


print(json.dumps({"type": "ready", "operations": ["add", "members"]}), flush=True)
for request in map(json.loads, sys.stdin):
    try:
        durable = ask([request["f"], *request["args"]])  # a log may also have what is not yet synced
        members = set(durable).intersection(*(read_members(path, request["args"][0]) for path in sys.argv[1:]))
        reply = {"type": "ok", "value": sorted(members) if request["f"] == "members" else None}
    except (OSError, ValueError) as error:
        reply = {"type": "info", "error": str(error)}
    print(json.dumps({"id": request["id"], **reply}), flush=True)
