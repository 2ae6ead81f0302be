"""A client process, and the section, flags and plan keys of a Compose project."""
import json
import shlex
import subprocess
import sys
from pathlib import Path

from kit import cli, cli_json, needs

Path("client.py").write_text("""
import json, os, sys
needed = [os.environ["SPLITBRAIN_" + name] for name in ("NODE", "ADDRESS", "PORT", "NODES", "TIMEOUT_MS")]
print("not a message")
print(json.dumps({"type": "ready", "operations": ["generate", "status"]}), flush=True)
for line in sys.stdin:
    request = json.loads(line)
    assert request["args"] == []
    value = {"leads": True, "leader": "n1"} if request["f"] == "status" else f"{os.getpid()}-{request['id']}"
    kind = "ok" if request["f"] == "status" else ["fail", "info", "ok", "ok"][request["id"] % 4]
    print(json.dumps({"id": request["id"], "type": kind, "value": value, "error": "a reason"}), flush=True)
""")
CLIENT = [sys.executable, "client.py"]
Path("idle.py").write_text(f"""
from splitbrain import System

class Idle(System):
    client_command = {CLIENT}
    def command(self, node, nodes):
        return ["sleep", "600"]
""")
options = ["--system", "idle.py", "--env", "local", "--nodes", 1, "--nemesis", "none", "--time-limit", 1]
printed = cli("run", *options, "--client", shlex.join(CLIENT), "--directory", "run", code=(0, 254), both=True)
if not printed.startswith("splitbrain: --env local: "):  # else this machine has no local nodes
    found = json.loads(Path("run/results.json").read_text())
    assert all(found["operations"][kind] for kind in ("ok", "fail", "info")) and found["failovers"] == 0
    assert "not a message" in Path("run/n1/client.log").read_text()
    cli("replay", "run", "--system", "idle.py", code=254)

Path("compose.yml").write_text(f"""
services:
  kv1: {{image: kv, ports: ["7000"]}}
  kv2: {{image: kv}}
x-splitbrain:
  nodes: [kv1, kv2]
  port: 7000
  client: {json.dumps(CLIENT)}
  workloads: [unique-ids]
  data: [/data]
  copied: [./conf]
  upgrade_image: kv:2
  operation_timeout_s: 2
  fatal_log_patterns: [FATAL]
""")
Path("kv.py").write_text("import splitbrain\nclass Kv(splitbrain.ComposeSystem):\n    compose = 'compose.yml'\n")
Path("plan.toml").write_text(f"client = {json.dumps(shlex.join(CLIENT))}\nseeds.count = 2\naxes.compose = 'compose.yml'\n")
for command in ("run", "try", "campaign", "replay", "shrink", "export", "init"):
    needs(cli(command, "--help").split(), "--compose")
if subprocess.run("docker compose version && docker info", shell=True, capture_output=True).returncode == 0:
    needs(cli_json("init", "--compose", "compose.yml", "--language", "rust"), "written", "kept", "next", "section")
    cli("campaign", "plan.toml", "--dry-run")
    cli("campaign", "--system", "kv.py", "--env", "docker", "--seeds", 1, "--dry-run")
