"""A stored run of revision 7 with closing faults replays exactly, and that revision can be named."""
import tarfile
from pathlib import Path

from kit import cli_json
from splitbrain import simulate

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

assert cli_json("show", "stored")["verdict"] == "valid"
assert cli_json("replay", "stored")["digest"]["equal"] is True

run = simulate(seed=1, nodes=3, rate=10, time_limit=1, nemesis="none", revision=7)
assert run.test.behaviour_revision == 7
