"""Baselines with scopes, all signatures of a run, `shrink --signature`, and why `prune` cannot meet a budget."""
import json
from pathlib import Path

from kit import cli, cli_json, needs

BUG = ["--env", "sim", "--nodes", 3, "--mutant", "Q1", "--nemesis", "none", "--time-limit", 1, "--seeds", "1..1", "--shrink-budget", 0]
cli("campaign", "--name", "bug", *BUG, "--gate", "--write-baseline", "known.json", code=1)
entry = json.loads(Path("known.json").read_text())["failures"][0]
assert entry["scope"] == {"system": "raft", "workload": "cas-register", "tuning": None, "mutant": "Q1"}, entry
needs(cli_json("gate", "bug", "--baseline", "known.json"), "notices", "unused", "gone")

cli("campaign", "--name", "other", *BUG, "--workload", "register", "--gate", "--baseline", "known.json", code=1)
stored = {"baseline": 1, "every_check": True, "failures": [{
    "signature": {"checker": "invariants", "rule": "Linearizable Reads served a read without confirming with a majority that it still led", "shape": ""},
    "note": "known", "scope": {"system": "raft", "workload": "register", "tuning": None, "mutant": "Q1"}, "legacy": False}]}
Path("stored.json").write_text(json.dumps(stored))
cli("gate", "other", "--baseline", "stored.json", "--write-baseline", "stored.json", code=1)  # the entry lacks faults
assert [entry["note"] for entry in json.loads(Path("stored.json").read_text())["failures"]] == ["known"]
cli("gate", "other", "--baseline", "stored.json")

row = cli_json("runs", "--verdict", "invalid")["runs"][0]
needs(row, "signatures", "is_fully_checked")
assert cli_json("shrink", f"store/{row['run']}", "--signature", "Linearizable Reads", "--budget", 10)["signature"]["checker"] == "invariants"
needs(cli_json("prune", "--disk-mb", 0.001, "--dry-run", code=(0, 2)), "reason")
