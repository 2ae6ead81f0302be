"""Commands take a run's name in the store, and `PLAN/RUN` for a run of the plan's newest campaign."""
from pathlib import Path

from kit import cli, cli_json

cli("campaign", "--name", "night", "--store", "kept", "--env", "sim", "--mutant", "C1", "--nodes", 3, "--nemesis", "none",
    "--time-limit", 1, "--rate", 100, "--seeds", "1..1", "--shrink-budget", 0, code=1)
(campaign,) = Path("kept").glob("night-*")
assert cli_json("replay", f"{campaign.name}/000-1", "--store", "kept", code=1)["verdict"] == "invalid"
cli("export", "night/000-1", "--store", "kept", "--pytest", "test_night.py")
assert Path("test_night.py").exists()
