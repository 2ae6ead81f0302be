"""The budget of a store: [store] in a plan, and splitbrain prune."""
from pathlib import Path

from kit import SIM, cli, cli_json, needs

Path("night.toml").write_text("[seeds]\ncount = 1\n[store]\ndays = 30\ndisk_mb = 100\n")
for _ in range(2):
    cli("campaign", "night.toml", *SIM, "--nemesis", "none")
old, new = sorted(Path("store").glob("night-*"))
found = cli_json("prune", "night.toml")
needs(found, *"removed reduced bytes_before bytes_after within_budget".split())
assert found["within_budget"] and not found["removed"]
assert cli_json("prune", "--days", "1e-9", "--dry-run")["removed"] == [old.name] and old.exists()
cli("prune", "--disk-mb", "0.001", "--store", "store")
assert new.exists() and not old.exists()
