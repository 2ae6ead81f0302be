"""SPLITBRAIN_KERNELS=python switches the compiled kernels off, and changes no verdict."""
import json
import os
from pathlib import Path

from kit import cli_json

events = [("invoke", 0, "write", 1), ("ok", 0, "write", 1), ("invoke", 1, "read", None), ("ok", 1, "read", None)]
lines = [json.dumps(dict(zip(("type", "process", "f", "value"), event))) for event in events]
Path("history.jsonl").write_text("\n".join(lines) + "\n")

assert cli_json("check", "history.jsonl", "--engine", "search", code=1)["files"][0]["verdict"] == "invalid"
os.environ["SPLITBRAIN_KERNELS"] = "python"
(result,) = cli_json("check", "history.jsonl", "--engine", "search", code=1)["files"]
assert (result["verdict"], result["engine"]) == ("invalid", "search")
