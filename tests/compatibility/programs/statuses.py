"""A log's own outcomes: `--field status=NAME` for returns and for HTTP replies, and `--rename null=...`."""

import json
from pathlib import Path

from kit import cli

events = [
    {"kind": "call", "id": 1, "op": "write", "value": 1},
    {"kind": "return", "id": 1, "note": "bounced"},
    {"kind": "call", "id": 2, "op": "read"},
    {"kind": "return", "id": 2, "value": 1, "note": "done"},
]
Path("events.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))
cli("check", "events.jsonl", "--field", "status=note", "--rename", "done=ok,bounced=fail", code=1)
cli("check", "events.jsonl", "--field", "status=note", "--rename", "done=ok,bounced=info")

Path("http.csv").write_text("f,value,start,end,status,note\nwrite,1,0,1,200,\nread,1,2,3,200,done\n")
cli("check", "http.csv", "--field", "status=note", "--rename", "done=ok,null=fail", code=1)
cli("check", "http.csv", "--field", "status=note", "--rename", "done=ok,null=info")
