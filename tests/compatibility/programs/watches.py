"""Watches: the models, their weaker promises, and `pace.events`.

The store has a run that loses events, of a feed that may repeat them.
"""
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import Operation, check, models

EVENT = [1, "a", "x"]
operations = [
    Operation(f="put", value=["a", "x"], result=1, call_time=0, return_time=1),
    Operation(f="watch", value=[0, 0], result={"events": [EVENT, EVENT], "through": 1}, call_time=2, return_time=3),
]
assert check(operations, models.watch()).violation.anomaly == "repeated event"
assert check(operations, models.feed(), consistency="redelivers").verdict == "valid"
needs(cli("workloads"), "watch", "scan", "feed")

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
(row,) = cli_json("check", "stored/lost", code=1)["files"]
assert (row["model"], row["consistency"]) == ("watch", "redelivers")
cli("check", "stored/lost/history.jsonl", "--consistency", "redelivers,session-scans", code=1)
cli("report", "stored/lost")
needs(Path("stored/lost/report.html").read_text(), "lost event")

Path("resume.py").write_text("""
from splitbrain import ObjectWorkload, check

class Resume(ObjectWorkload):
    calls, final = ["read", "write"], "read"

    def choose(self, random, thread, number):
        return "write", number

    def final_generator(self, unserved, pace):
        assert any(event.f == "write" for event in pace.events)
        return super().final_generator(unserved, pace)

    def check(self, history, budget):
        return check(history, "register", budget=budget)
""")
cli(*"run --env sim --nodes 1 --nemesis none --time-limit 1 --seed 1 --workload resume.py".split())
