"""A campaign that explores orders its profiles, names those that it missed, and previews a short budget."""
import json
from pathlib import Path

from kit import cli, cli_json, needs

EXPLORE = ["--nodes", "3", "--nemesis", "explore,-points-actions", "--seeds", "2..100"]

summary = cli_json("campaign", *EXPLORE, "--env", "sim", "--time-limit", "2", "--rate", "20", "--runs", "1")
[run] = summary["runs"]
assert run["profile"] == "power"
assert "shortened_to_s" not in run
for name in ("job.json", "row.json"):
    needs(json.loads(Path(run["run"], name).read_text())["turn"], "profile", "time_limit_s", "is_shortened", "rotation")
[note] = [warning for warning in summary["warnings"] if warning["name"] == "profiles"]
assert "elections" in note["message"] and not note["may_be_damage"]

cli("gate", summary["campaign"], "--write-baseline", "known.json")
cli("gate", summary["campaign"], "--fail-on-warnings", "all", "--baseline", "known.json")

short = cli_json("campaign", *EXPLORE, "--env", "local", "--wall", "60", "--dry-run")
assert short["shortened_to_s"] < 30
needs(short["missed_profiles"], "mix")
assert cli_json("campaign", *EXPLORE, "--env", "local", "--wall", "60", "--time-limit", "30", "--dry-run")["shortened_to_s"] is None
