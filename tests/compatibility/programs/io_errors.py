"""`points-errors`, lost files of the first start, `call=`, `times=`, `linger=` and `--until-all-hit`.

The store has two failing runs of `explore`, and their sweeps.
"""
import sys
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import simulate

steps = ["start membership:remove:linger=500ms", "stop membership"]
simulate(seed=1, nodes=3, rate=30, time_limit=1, scenario=steps).assert_valid()
LOCAL = ["--system", "crashing.py", "--env", "local", "--nodes", 1]

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
needs(cli("show", "stored/first", code=(0, 1)), "identity")
needs(cli("show", "stored/errors", code=(0, 1)), "before sync log.# (write)")
cli("report", "stored/first")
cli("export", "stored/first", *LOCAL[:2], "--live", "--pytest", "test_live.py")
assert "the first update" in Path("test_live.py").read_text()

if not any(check["name"] == "FUSE" and check["present"] for check in cli_json("doctor", code=(0, 1, 2))["checks"]):
    print("not run on real nodes here: there is no FUSE", file=sys.stderr)
    sys.exit()
Path("plan.toml").write_text("seeds.count = 1\nbudget.until_all_hit = true\n")
cli("campaign", "plan.toml", *LOCAL, "--nemesis", "explore:points-errors:points-service", "--dry-run")
cli("replay", "stored/first", *LOCAL[:2], code=1)

# The stored sweep remembers the failure, so the campaign tries it first.
options = ["--tuning", "bug=unsynced", "--nemesis", "explore:points-first-start", "--seeds", 1, "--until-all-hit"]
summary = cli_json("campaign", *LOCAL, *options, "--store", "stored", code=1)
needs(summary["coverage"]["crashing.py"], "points", "points_left")

Path("errors.toml").write_text("""steps = [
  "wait up to 20s for an update",
  "wait up to 20s for any to reach /before write log/",
  "start disk:fail:call=write:times=1 on source",
  "wait 500ms",
]""")
results = cli_json("run", "--scenario", "errors.toml", *LOCAL, "--time-limit", 0.1, code=(0, 2))
assert results["faults"][0]["evidence"]["failed"] == {"n1": 1}
