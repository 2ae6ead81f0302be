"""The gate never prints a baseline's secret, a placeholder accepts its failure, and a bug report names the files to check."""
import os
from pathlib import Path

from kit import cli, cli_json, needs

os.environ["DB_PASSWORD"] = "madeup horse"
Path("kv.py").write_text("""import os
import splitbrain
from splitbrain.systems import Raft


class Login(splitbrain.Check):
    def check(self, history, logs, nodes):
        return [splitbrain.Failure(f"cannot log in with {os.environ['DB_PASSWORD']} today")]


class Kv(Raft):
    checks = [Login]
""")
Path("plan.toml").write_text("""time_limit_s = 1
axes = {system = "kv.py", env = "local", nodes = 1, nemesis = "none", rate = 50}
seeds = {count = 1}
""")
Path("earlier.json").write_text("""{
 "baseline": 1,
 "failures": [
  {
   "signature": {
    "checker": "login",
    "rule": "cannot log in with madeup horse today",
    "shape": ""
   },
   "note": "",
   "scope": {
    "system": "kv.py",
    "workload": "cas-register",
    "tuning": null,
    "mutant": null
   },
   "legacy": false
  }
 ],
 "version": "0.3.0.dev0",
 "every_check": true,
 "names_dirty_reads": true,
 "exact_signatures": true,
 "warnings": [
  {
   "name": "actions",
   "may_be_damage": false,
   "scope": {
    "system": "kv.py",
    "workload": "cas-register",
    "tuning": null,
    "mutant": null
   },
   "note": ""
  }
 ]
}""")
Path("later.json").write_text(
    Path("earlier.json").read_text()
    .replace("madeup horse", "$DB_PASSWORD $DB_PASSWORD")
    .replace('"every_check"', '"hides_secrets": true, "every_check"')
)

assert "madeup" not in cli("campaign", "plan.toml", code=1, both=True)
[night] = Path("store").glob("plan-2*")
cli("gate", night, code=1)
for baseline in ("earlier.json", "later.json"):  # their entries lack faults until they are rewritten
    assert "madeup" not in cli("gate", night, "--baseline", baseline, "--write-baseline", baseline, code=1, both=True)
    assert "madeup" not in cli("gate", night, "--baseline", baseline, both=True) + Path(baseline).read_text()
needs(cli_json("export", night / "000-1", "--system", "kv.py", "--bug-report", "report"), "to_check")

# A run that has ended without results.
del os.environ["DB_PASSWORD"]
run = night / "000-1"
(run / "results.json").unlink()
(run / "n1" / "node.log").write_text("refused Made-up-7391\n")
(run / "secret-places.json").write_text('[{"name": "API_KEY", "log": "n1/node.log", "offset": 8, "length": 12}]')
assert "refused $API_KEY" in cli("show", run, "--timeline")
