"""`--closing-faults`, as an option and a keyword, in a stored test, and `is_closing` in the results."""
import json
from pathlib import Path

from kit import cli, cli_json
from splitbrain import simulate

simulate(seed=1, nodes=3, rate=10, time_limit=1, nemesis="none", closing_faults="restart").assert_valid()

RUN = ["run", "--env", "sim", "--nodes", 3, "--rate", 20, "--time-limit", 1, "--seed", 1, "--nemesis", "none"]
results = cli_json(*RUN, "--closing-faults", "transfer,restart")
assert {fault["fault"] for fault in results["faults"] if fault["is_closing"]} == {"transfer", "restart"}
assert json.loads(Path(results["run"], "test.json").read_text())["closing_faults"] == "transfer,restart"
cli("replay", results["run"])
cli(*RUN, "--closing-faults", "wipe", code=254)
