"""Leases: in Python, in a recorded file, in an adapter, and in two runs that were stored with them."""
import sys
import tarfile
from pathlib import Path

from kit import cli, cli_json

from splitbrain import Operation, check


def grants(**fields):
    return [Operation(f="acquire", value=owner, call_time=time, return_time=time + 1, **fields) for owner, time in [("a", 0), ("b", 50)]]


assert check(grants(lease=100), "lock").violation.anomaly == "two holders within one lease"
assert check(grants(lease=100), "lock", lease_margin=60).verdict == "valid"
assert check(grants(), "lock", lease=40).verdict == "valid"

Path("keys.csv").write_text("client,op,key,value,result,hold,start,end\n1,put,k,x,,10,0,1\n1,renew,k,,,10,5,6\n2,get,k,,,,12,13\n")
cli("check", "keys.csv", *"--field lease=hold --lease-unit s --time-unit s".split(), code=1)
cli("check", "keys.csv", *"--ignore hold --lease 5s --time-unit s".split())
Path("mapping.toml").write_text('lease-unit = "s"\nlease-margin = "3s"\ntime-unit = "s"\n[field]\nlease = "hold"\n')
cli("check", "keys.csv", "--mapping", "mapping.toml")

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()

cli("check", "early", code=1)
cli("check", "early/history.jsonl", code=1)
cli("check", "tolerated")
cli("check", "tolerated", "--lease-margin", "0", code=1)
cli("report", "early", "--output", "early.html")

if sys.platform == "linux":
    cli("replay", "early", "--system", "lease_store.py:Leased", code=1)
    TEST = "--tuning bug=expires-early --env sim --nodes 1 --nemesis none --time-limit 2 --rate 30 --seed 1"
    assert cli_json("run", "--system", "lease_store.py:Tolerant", *TEST.split())["verdict"] == "valid"
