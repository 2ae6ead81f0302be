"""`--archive` of `campaign` and `gate`, the report `html`, and an archive that a release wrote."""
import subprocess
from pathlib import Path

from kit import cli, cli_json, needs

BUG = ["--env", "sim", "--nemesis", "partition:leader", "--interval", "1", "--time-limit", "3", "--rate", "100", "--mutant", "C1,none", "--seeds", "5..5", "--shrink-budget", "0"]
cli("campaign", "--name", "night", *BUG, "--store", "runs", "--archive", "first.tar.gz", code=1)
cli("gate", "night", "--store", "runs", "--report", "html", "--to", "report", "--archive", "second.tgz", code=1)
assert "<html" in Path("report/campaign.html").read_text().lower()

for number, archive in enumerate(["first.tar.gz", "second.tgz", Path(__file__).with_suffix(".tar.gz")]):
    Path(str(number)).mkdir()
    subprocess.run(["tar", "-xzf", archive, "-C", str(number)], check=True)
    store = f"{number}/store"
    decision = cli_json("gate", "night", "--store", store, code=1)
    assert (decision["counts"]["valid"], decision["counts"]["invalid"]) == (1, 1), decision
    needs(cli_json("show", "night/000-5", "--store", store), "verdict")
    cli("check", *Path(store).glob("night-*/000-5"), code=1)
