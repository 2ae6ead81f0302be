"""`check --invariants` on the trace of somebody else's Raft, with no more than the fields that it needs."""

import json
from pathlib import Path

from kit import cli_json, needs

ENTRY = {"index": 1, "entry_term": 1, "hash": 7, "last": 1}
RECORDS = [
    {"kind": "boot", "term": 0, "role": "follower", "index": 0, "config": ["a"]},
    {"kind": "vote", "role": "candidate", "candidate": "a", "vote_term": 1},
    {"kind": "become_leader", "index": 0},
    {"kind": "append", **ENTRY},
    {"kind": "save", **ENTRY},
    {"kind": "commit", "commit": 1, **ENTRY},
    {"kind": "apply", "commit": 1, "state_hash": 9, **ENTRY},
    {"kind": "read", "commit": 1, "last": 1, "answered_by": ["a"]},
]

Path("traces/a").mkdir(parents=True)
for code, records in enumerate([RECORDS, [*RECORDS, RECORDS[-2]], [{**one, "hash": None} for one in RECORDS]]):
    lines = [json.dumps({"term": 1, "role": "leader", "commit": 0, "last": 0, **one}) + "\n" for one in records]
    Path("traces/a/trace.jsonl").write_text("".join(lines))
    (row,) = cli_json("check", "--invariants", "traces", code=code)["runs"]
    needs(row, "path", "verdict", "reason", "details")
