"""`init` prints `jobs` and reads EXPOSE. `try` accepts a section with only `nodes`, and its JSON has `section`."""
import subprocess
from pathlib import Path

from kit import cli, cli_json, needs

IMAGE = "splitbrain-base:bookworm"
Path("Dockerfile").write_text("FROM scratch\nEXPOSE 7000\n")
Path("new.yml").write_text("services: {kv1: {build: .}, kv2: {build: .}, setup: {image: tool, depends_on: [kv1]}}")
Path("compose.yml").write_text(f"""
services:
  kv:
    image: {IMAGE}
    command: [python3, -c, "import signal, socket; server = socket.create_server(('', 7100)); signal.pause()"]
x-splitbrain: {{nodes: [kv]}}
""")


def succeeds(command):
    return subprocess.run(command, shell=True, capture_output=True).returncode == 0


if succeeds("docker compose version && docker info"):
    needs(cli_json("init", "--compose", "new.yml")["section"], "port: 7000", "jobs: [setup]")
    cli("run", "--compose", "compose.yml", code=254)
    if succeeds(f"docker image inspect {IMAGE}"):
        found = cli_json("try", "--compose", "compose.yml", "--startup-timeout", 20, code=2)
        needs(found["section"], "nodes: [kv]", "port: 7100")
        needs([step["step"] for step in found["steps"]], "start", "port", "jobs", "data", "client")
