"""A stored run that continued after a failure still fails, and the gate accepts or rejects warnings."""
import tarfile
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import Fault

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

assert cli_json("show", "stored")["verdict"] == "invalid"
cli("replay", "stored", code=1)

[night] = Path("store").glob("night-*")
warnings = {warning["name"]: warning for warning in cli_json("gate", night)["warnings"]}
needs(warnings, "actions", "deletes", "sizes")
assert (warnings["deletes"]["count"], warnings["deletes"]["may_be_damage"], warnings["deletes"]["known"]) == (2, False, False)
cli("gate", night, "--fail-on-warnings", "damage")
cli("gate", night, "--fail-on-warnings", "all", code=1)
accepted = cli_json("gate", night, "--fail-on-warnings", "all", "--baseline", "known.json")
assert all(warning["known"] for warning in accepted["warnings"])

Path("strict.toml").write_text("""
time_limit_s = 1
axes = {env = "sim", nodes = 3, nemesis = "none", rate = 50}
seeds = {count = 1}
gate = {fail_on_warnings = "all"}
""")
cli("campaign", "strict.toml", "--gate", code=1)

needs(dir(Fault), "may_skew_clocks")
