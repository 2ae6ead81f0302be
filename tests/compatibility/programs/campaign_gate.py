"""campaign --gate with options of the gate, and what a decision says of the campaign."""
from pathlib import Path

from kit import SIM, cli, cli_json, needs

words = ["campaign", "--name", "night", *SIM, "--nemesis", "none", "--seeds", "1", "--gate"]
found = cli_json(*words, "--report", "junit", "--to", "report")
needs(found["gate"], *"verdict began shard versions gone".split())
assert Path("report/junit.xml").exists()
cli(*words, "--max-rate", "0.01", code=2)
cli(*words, "--system", "redis", code=254)
assert len(list(Path("store").glob("night-*"))) == 2
