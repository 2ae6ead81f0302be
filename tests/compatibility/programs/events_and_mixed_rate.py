"""Faults at rare moments, the other kinds that came with them, schedules that repeat, and the mixed rate."""
from pathlib import Path

from kit import cli, cli_json, needs

from splitbrain import simulate

SMALL = {"nodes": 3, "time_limit": 4, "rate": "mixed", "seed": 1}
for nemesis in ("events", "events:sync:commit", "disk:fail-lose", "membership:swap", "packets:replay"):
    run = simulate(nemesis=nemesis, **SMALL)
    assert run.verdict == "valid", run.reason
    assert simulate(schedule=run.schedule, **SMALL).events == run.events
(events,) = [row for row in cli_json("nemesis")["faults"] if row["fault"] == "events"]
needs(" ".join(events["choices"]).split(), *"kill power sync cut pause replay truncate config snapshot_install become_leader vote boot".split())
cli("run", "--env", "sim", "--nodes", "3", "--time-limit", "4", "--nemesis", "none", "--rate", "mixed", "--seed", "1")
Path("plan.toml").write_text('sim_rate = "mixed"\ntime_limit_s = 4\nseeds.count = 1\naxes = {env = "sim", nodes = 3, nemesis = "none"}\n')
cli("campaign", "plan.toml", "--gate")
assert "rate=mixed" in cli("campaign", "plan.toml", "--rate", "mixed,50", "--dry-run")
