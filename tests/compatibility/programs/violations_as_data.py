"""What made a run fail, as fields of its results."""
from kit import cli_json, needs

STALE_READS = ["--env", "sim", "--nodes", 3, "--mutant", "Q1", "--nemesis", "partition:leader-in-minority", "--interval", 2,
               "--concurrency", "4n", "--time-limit", 8]
checks = (check for seed in range(7, 27) for check in cli_json("run", *STALE_READS, "--seed", seed, code=(0, 1, 2))["checks"].values())
violation = next(check["violation"] for check in checks if (check.get("violation") or {}).get("kind") == "counterexample")
needs(violation, "key", "rule", "shape", "blocked", "window", "shortest", "sentence")
needs(violation["window"][0], "process", "f")
