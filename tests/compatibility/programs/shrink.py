"""`shrink` with each flag, operations in a test, and the key of plans."""
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import ScheduledOperation, simulate

listed = [ScheduledOperation(time_ns=0, client=0, f="write", key="x", value=1), {"time_ns": 10**8, "client": 1, "f": "read", "key": "x"}]
run = simulate(seed=1, nodes=3, time_limit=1, nemesis="none", operations=listed)
run.assert_valid()
assert [one.f for one in run.operations] == ["write", "read"]

cli("run", "--env", "sim", "--nodes", 3, "--mutant", "Q1", "--nemesis", "none", "--time-limit", 1, "--seed", 1, code=1)
found = cli_json("shrink", "store/latest", "--budget", 20, "--jobs", 2, "--same", "shape", "--check", "invariants",
                 "--pytest", "test_small.py", "--store", "store", "--directory", "small")
needs(found, *"signature recorded_signature reason before after minimal ended notes runs cpu_s seed digest run artefact command timeline".split())
needs(found["after"], *"faults operations nodes clients seconds".split())
needs(found["timeline"][0], *"time_s kind text is_evidence".split())
needs([path.name for path in Path("small").iterdir()], "artefact.json", "shrink.json", "timeline.txt", "report.html")
assert "operations=" in Path("test_small.py").read_text()

Path("plan.toml").write_text("[seeds]\ncount = 1\n[shrink]\nbudget_s = 0\n")
cli("campaign", "plan.toml", "--shrink-budget", 5, "--dry-run")
