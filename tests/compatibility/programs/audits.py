"""`audit` in the results, `is_auditable`, and a stored run with an audit."""
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import Workload, simulate

assert Workload.is_auditable is False

run = cli_json("run", "--env", "sim", "--nodes", 3, "--nemesis", "kill", "--interval", 1, "--time-limit", 2, "--seed", 1)
audit = run["audit"]
needs(audit, "keys", "keys_by_node", "successes", "left_out", "unconfirmed")
assert audit["keys_by_node"] == dict.fromkeys(["n1", "n2", "n3"], audit["keys"])
assert audit["successes"]["cas"] == ["n1", "n2", "n3"]
assert simulate(seed=1, nodes=3, nemesis="kill", interval=1, time_limit=2).results.digest == run["digest"]

Path("scenario.toml").write_text('revision = 3\nsteps = ["start kill on leader", "stop kill"]\n')
cli("run", "--env", "sim", "--nodes", 3, "--scenario", "scenario.toml", "--time-limit", 1, "--seed", 1)

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
assert "invalid" in cli("show", "stored/run", code=(0, 1))
cli("report", "stored/run")
cli("replay", "stored/run", "--times", 5, code=1)
cli("export", "stored/run", "--pytest", "test_stored.py")
assert "revision=4" in Path("test_stored.py").read_text()
