"""What was asked of a run, its downtime, excuses and warnings; and a stored campaign and sweep with these records."""
import json
import sys
import tarfile
from pathlib import Path

from kit import SIM, cli, cli_json, needs

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()


def load(pattern):
    (path,) = Path().glob(pattern)
    return json.loads(path.read_text())


def check_campaign(store):
    """A node was wiped, and did not start again."""
    results, row = (load(f"{store}/night-*/000-1/{name}.json") for name in ("results", "row"))
    for requests in (results["requests"], row["requests"]):
        (wipe,) = (request for request in requests if (request["kind"], request["name"]) == ("fault", "wipe"))
        assert (wipe["is_required"], wipe["count"] > 0, wipe["skipped"]) == (True, True, "")
    assert all(request["evidence"] or request["skipped"] for request in results["requests"])
    down, excuse = results["downtime"][0], results["excuses"][0]
    assert (down["node"], down["cause"], down["begin"] <= down["end"]) == (excuse["node"], "killed", True)
    needs(excuse, "reason", "until", "begin", "end", "is_certain", "output")
    needs(excuse["checks"], "exits", "log-patterns", "recovery")
    needs(excuse["used_by"], "recovery")
    assert row["warnings"]["damage"] == results["warnings"]["damage"]
    (run,) = Path(store).glob("night-*/000-1")
    needs(cli("show", run), excuse["reason"], row["warnings"]["damage"])
    cli("report", run)
    assert excuse["until"] in (run / "report.html").read_text()
    cli("gate", run.parent, "--store", store, code=2)  # the warning `damage` is not accepted
    cli("gate", run.parent, "--store", store, "--fail-on-warnings", "none")
    cli("gate", run.parent, "--store", store, "--fail-on-warnings", "none", "--faults", 100, code=2)


check_campaign("stored")
WIPE = ["--system", "flawed.py:Plain", "--tuning", "flaw=dead", "--nemesis", "wipe:edge", "--interval", 1]
cli("campaign", "--name", "night", *SIM, *WIPE, "--seeds", "1..1", "--store", "new")
check_campaign("new")

if not any(check["name"] == "FUSE" and check["present"] for check in cli_json("doctor", code=(0, 1, 2))["checks"]):
    print("not run on real nodes here: there is no FUSE", file=sys.stderr)
    sys.exit()
(before,) = load("stored/.points/*.json")["failures"]
assert (before["campaign"][:3], before["is_stressed"], before["passes"]) == ("c1-", False, 1)
POINTS = ["--system", "crashing.py", "--env", "local", "--nodes", 1, "--nemesis", "explore:points-service"]
cli("campaign", "--name", "retry", *POINTS, "--seeds", "2..2", "--store", "stored", code=1, env={"SPLITBRAIN_NO_SHRINK": "1"})
(after,) = load("stored/.points/*.json")["failures"]
assert (after["point"], after["campaign"][:6], after["is_stressed"], after["passes"]) == (before["point"], "retry-", False, 0)
assert any(request["kind"] == "point" and request["count"] for request in load("stored/retry-*/000-2/row.json")["requests"])
