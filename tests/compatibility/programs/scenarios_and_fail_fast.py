"""`--scenario`, `--fail-fast`, the new flags of `shrink` and `export`, and their keys in plans.

Stored runs open: a scenario, a run that ended early, and runs that were shrunk in the simulator and on real nodes.
"""
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import ObjectWorkload, simulate

STEPS = ["wait 200ms", "start partition:one-way on follower1, n1", "stop partition", "start packets:delay=5ms on followers",
         "start partition on leader", "wait 1s", "stop partition", "start kill on previous", "start pause:one:lasting"]
simulate(seed=1, nodes=5, rate=30, time_limit=1, scenario=STEPS[:1] + STEPS[3:], fail_fast=True).assert_valid()
Path("s.toml").write_text(f'env = "sim"\nnodes = 5\ntime_limit = 1\nrate = 30\nsteps = {STEPS!r}\n')
needs(cli_json("run", "--scenario", "s.toml", "--seed", 1, code=(0, 2))["rounds"][0], "begin", "end", "nodes")
early = cli_json("run", "--env", "sim", "--mutant", "Q1", "--nemesis", "none", "--seed", 1, "--fail-fast", code=1)
assert early["ended_early"] < 10
needs(cli_json("replay", early["run"], "--fail-fast", code=1)["runs"][0], "failures")
Path("plan.toml").write_text("fail_fast = true\n[seeds]\ncount = 1\n[shrink]\nwall_s = 10\n")
cli("campaign", "plan.toml", "--fail-fast", "--shrink-wall", 5, "--dry-run")
needs(cli("shrink", "--help").split(), "--wall", "--env", "--system", "--base-image", "--subnet")
assert (ObjectWorkload.is_prefix_closed, ObjectWorkload.is_repeatable, callable(ObjectWorkload.check_prefix)) == (False, False, True)

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
for run in ("scenario", "early"):
    cli("replay", f"stored/{run}", code=1)
cli("report", "stored/early/shrunk")
assert "AppendEntries" in Path("stored/early/shrunk/report.html").read_text()
cli("report", "stored/real")
cli("export", "stored/real", "--live", "--pytest", "test_live.py")
assert "scenario=" in Path("test_live.py").read_text()
assert "steps" in Path("stored/real/scenario.toml").read_text()
cli("run", "--scenario", "stored/real/scenario.toml", "--env", "sim", "--system", "raft", "--tuning", "reads=quorum", "--time-limit", 1)
