"""Merged Compose files, replicas, the keys `jobs` and `reachable`, a port for each node, and SPLITBRAIN_PORTS.

The stored run has partitions that cut nodes off from a helper.
"""
import json
import subprocess
import sys
import tarfile
from pathlib import Path

from kit import cli, needs

with tarfile.open(Path(__file__).with_suffix(".tar.xz")) as archive:
    archive.extractall(filter="data") if hasattr(tarfile, "data_filter") else archive.extractall()
results = json.loads(Path("helpers/results.json").read_text())
needs(cli("show", "helpers"), "store beside kv-1, kv-3", results["excuses"][0]["reason"])
cli("report", "helpers")
needs(Path("helpers/report.html").read_text(), "helper_packets_dropped", results["excuses"][0]["until"])
cli("check", "helpers")

Path("client.py").write_text("""
import json, os
assert [pair.split("=")[0] for pair in os.environ["SPLITBRAIN_PORTS"].split(",")] == [os.environ["SPLITBRAIN_NODE"]]
print(json.dumps({"type": "ready", "operations": ["read", "write"]}), flush=True)
""")
Path("compose.yml").write_text("""
services:
  main: {image: kv}
  kv: {image: kv, deploy: {replicas: 2}}
  form: {image: kv, depends_on: [kv]}
  proxy: {image: proxy}
""")
Path("test.yml").write_text(f"""
services: {{}}
x-splitbrain:
  nodes: [main, kv]
  port: {{main: 7000, kv: 7001}}
  jobs: [form]
  reachable: [proxy]
  client: {json.dumps([sys.executable, "client.py"])}
""")
Path("kv.py").write_text("import splitbrain\nclass Kv(splitbrain.ComposeSystem):\n    compose = ['compose.yml', 'test.yml']\n")
Path("plan.toml").write_text("seeds.count = 1\naxes.compose = 'compose.yml:test.yml'\n")
if subprocess.run("docker compose version && docker info", shell=True, capture_output=True).returncode == 0:
    assert "nodes=3" in cli("campaign", "plan.toml", "--dry-run")
    assert "nodes=4" in cli("campaign", "--compose", "compose.yml", "--compose", "test.yml", "--nodes", 4, "--seeds", 1, "--dry-run")
    cli("campaign", "--system", "kv.py", "--env", "docker", "--seeds", 1, "--dry-run")
