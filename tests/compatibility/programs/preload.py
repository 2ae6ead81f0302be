"""`preload` is a keyword, a flag and a key of plans, and the results count its keys."""
import json
from pathlib import Path

from kit import cli, cli_json
from splitbrain import simulate

run = simulate(preload=20, seed=1, nodes=3, rate=20, time_limit=1, nemesis="none")
run.assert_valid()
assert run.test.preload == run.results.preloaded == 20

results = cli_json("run", "--env", "sim", "--nodes", 3, "--nemesis", "none", "--time-limit", 1, "--preload", 20)
assert results["preloaded"] == 20
assert json.loads(Path(results["run"], "test.json").read_text())["preload"] == 20
cli("replay", results["run"])

Path("plan.toml").write_text('preload = 20\ntime_limit_s = 1\n[seeds]\ncount = 1\n[axes]\nnodes = [3]\nnemesis = ["none"]\n')
cli("campaign", "plan.toml", "--store", "planned")
assert {json.loads(path.read_text())["preloaded"] for path in Path("planned").rglob("results.json")} == {20}
