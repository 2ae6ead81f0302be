"""What runs and campaigns say of their coverage, and the gate's keys and flags for it."""
from pathlib import Path

from kit import SIM, cli, cli_json, needs

found = cli_json("run", *SIM, "--nemesis", "packets:delay=1ms", "--interval", "1", "--seed", "1")
assert (found["failovers"], found["expects_failover"], list(found["warnings"])) == (0, True, ["leader"])
Path("night.toml").write_text("[gate.coverage]\nfailovers = 1\npoints_hit = 0\nrenames_and_deletions = 0\n")
faults = ["--nemesis", "kill:leader", "--interval", "2", "--time-limit", "10"]
found = cli_json("campaign", "night.toml", *SIM, *faults, "--seeds", "1", "--gate")
needs(found["coverage"]["raft"], "failovers", "profiles", "points", "warnings")
for flag in ("--failovers", "--points-hit", "--renames-and-deletions"):
    cli("gate", "night", flag, "1000", code=2)
