"""`replied` in events, and who was tested, the errors of clients and unanswered faults in results."""
import json
from pathlib import Path

from kit import SIM, cli, cli_json, needs
from splitbrain import Recorder

recorder = Recorder()
add = recorder.record("add")(lambda amount: 1)
add(1), add(1)
recorder.save("history.jsonl")
assert json.loads(Path("history.jsonl").read_text().splitlines()[-1])["replied"] is True
cli("check", "history.jsonl", "--model", "counter", code=1)

results = cli_json("run", *SIM, "--nemesis", "kill:all", "--seed", 1)
assert "Raft" in results["tested"]
needs(results["errors"][0], "error", "count", "share")
assert results["faults"][0]["unanswered"] is False
