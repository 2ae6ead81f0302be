"""An adapter with a helper, faults that aim at it, and a run and a sweep that were stored with the fault `link`."""
import json
import sys
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs

from splitbrain import Helper

Helper(["db"], port=1, setup_commands=["true"], ready_command="true", variables={"A": "b"}, files={"a": ""}, image=None)

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

cli("check", "stored/lost-reply", code=1)
cli("report", "stored/lost-reply", "--output", "report.html")
assert "after store: POST /sets/#" in cli("show", "stored/lost-reply", code=(0, 1))

present = {check["name"] for check in cli_json("doctor", code=(0, 1, 2))["checks"] if check["present"]}
if not {"user namespaces", "packet queue", "redirection"} <= present:
    print("not run here: local nodes cannot have the link layer", file=sys.stderr)
    sys.exit()

SYSTEM = ["--system", "gateway.py:Gateway"]
TEST = [*SYSTEM, *"--env local --nodes 1 --rate 50 --time-limit 0.1 --seed 1 --store stored".split()]
cli("replay", "stored/lost-reply", *SYSTEM, code=1)

retried = cli_json("run", *TEST, "--nemesis", "explore:points-requests", "--tuning", "on-error=retry", code=1)
needs(retried["faults"][0]["evidence"], "request", "withheld_reply")
assert any(request["kind"] == "point" and request["count"] for request in retried["requests"])

steps = ["wait up to 5s for any to reach /before POST/", "start link:late:delay=100ms:helper=store on source", "stop link"]
steps += ["start pause:helper=store", "wait 200ms", "stop pause", "wait 500ms"]
Path("scenario.toml").write_text(f"steps = {json.dumps(steps)}")
cli("run", *TEST, "--scenario", "scenario.toml")
