"""Compose projects for tests: the example, and one in the style of a team that has used every convenience."""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import shutil
import subprocess
import sys

import pytest

from splitbrain.harness.compose.model.program import find_program
from splitbrain.harness.environments.docker.base_image import ensure_base_image
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.errors import UsageError
from support import ROOT
from support.machines.leftovers import on_engine, things_labelled
from support.processes.preloaded import run_forked

SPLITBRAIN = [sys.executable, "-m", "splitbrain"]


def _skip_outside_ci(reason):
    (pytest.fail if os.environ.get("CI") else pytest.skip)(reason)


def require_compose():
    try:
        return find_program()
    except UsageError as error:
        _skip_outside_ci(str(error))


def require_program(name):
    if shutil.which(name) is None:
        _skip_outside_ci(f"{name} is not installed")


def build_example(directory):
    """Copy examples/compose to the directory, compile it, and return the directory."""
    require_compose()
    require_program("go")
    shutil.copytree(ROOT / "examples/compose", directory, ignore=shutil.ignore_patterns("bin", "store"))
    subprocess.run([directory / "build.sh"], check=True, timeout=300)
    return directory


def find_shell_image():
    return asyncio.run(ensure_base_image(DockerEngine(), print, None))


def write_project(directory, services, section=None, **more):
    """Write a Compose file, as JSON, and return its path."""
    file = directory / "compose.yml"
    file.write_text(json.dumps({"services": services, **({"x-splitbrain": section} if section else {}), **more}))
    return file


def run(directory, *arguments, **variables):
    return run_forked(*arguments, cwd=directory, env={**os.environ, **variables}, timeout=600)


def run_for_results(directory, *arguments, **variables):
    done = run(directory, "run", *arguments, "--json", **variables)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def list_leftovers():
    """Return the containers, networks and volumes of this test process's harnesses."""
    return things_labelled({"splitbrain.host": os.uname().nodename})


class Team:
    """A project whose every mount, name and address belongs to its team, and which the team can start itself."""

    def __init__(self, directory):
        self.directory, self.name = build_example(directory), f"team{secrets.token_hex(4)}"
        self.subnet = f"10.{secrets.choice(range(40, 200))}.{secrets.randbelow(256)}"
        for path in ("kv1-data", "reports", "device"):
            (directory / path).mkdir()
            (directory / path / "precious").write_text(path)
        # A run that began with this would read a value that it has not written.
        (directory / "kv1-data/journal").write_text("".join(f"\n{key} 999999 -1;" for key in range(100)))
        (directory / "kv.env").write_text(f"KV_PEERS={self.name}-first:7000,{self.subnet}.12:7000,third:7000\n")
        (directory / ".env").write_text("TOKEN=pa$$word\n")
        write_project(directory, self._list_services(), self._describe_section(), **self._list_resources())

    def _describe_section(self):
        client = {"service": "tools", "command": ["/client"]}
        return {"nodes": ["kv1", "kv2", "a-service-with-a-long-name"], "port": 7000, "client": client, "jobs": []}

    def _list_services(self):
        shell = find_shell_image()
        node = {
            "image": f"{self.name}:1",
            "user": "1000",
            "env_file": "kv.env",
            "environment": {"KV_BUG": "${KV_BUG:-}"},
            "restart": "always",
            "healthcheck": {"test": ["CMD", "/server", "health"], "interval": "2s"},
            "depends_on": {"prepare": {"condition": "service_completed_successfully"}},
        }
        report = "cat /reports/precious /run/secrets/token; echo ' price=$$5'; touch /reports/new /device/new; sleep 1d"
        return {
            "prepare": {
                "image": shell,
                "command": "sh -c 'chown -R 1000 /a /b /c; chmod 700 /a /b /c'",
                "volumes": ["./kv1-data:/a", "outside:/b", "named:/c"],
            },
            "kv1": node
            | {"build": ".", "container_name": f"{self.name}-first", "volumes": ["./kv1-data:/data"]}
            | {"ports": [f"127.0.0.1:{20000 + secrets.randbelow(10000)}:7000"], "hostname": "first"},
            "kv2": node
            | {"volumes": ["outside:/data"], "networks": {"default": {"ipv4_address": f"{self.subnet}.12"}}},
            "a-service-with-a-long-name": node
            | {"volumes": ["named:/data", "/data/wal", "/spool", "./kv.env:/data/conf/kv.env:ro"]}
            | {"networks": {"default": {"aliases": ["third"]}, "back": {}}, "extra_hosts": ["nowhere=192.0.2.1"]},
            "reporter": {
                "image": shell,
                "command": ["sh", "-c", report],
                "volumes": ["./reports:/reports", "device:/device"],
                "secrets": ["token"],
                "depends_on": {"kv1": {"condition": "service_healthy"}},
                "stop_grace_period": "0s",
            },
            "tools": {
                "image": shell,
                "command": "sleep 1d",
                "profiles": ["test"],
                "volumes": ["./bin/client:/client:ro"],
            },
        }

    def _list_resources(self):
        device = {"type": "none", "o": "bind", "device": str(self.directory / "device")}
        return {
            "name": self.name,
            "secrets": {"token": {"environment": "TOKEN"}},
            "networks": {
                "default": {"name": f"{self.name}-net", "ipam": {"config": [{"subnet": f"{self.subnet}.0/24"}]}},
                "back": {},
            },
            "volumes": {
                "outside": {"external": True, "name": f"{self.name}-outside"},
                "named": {"name": f"{self.name}-named"},
                "device": {"driver_opts": device},
            },
        }

    def compose(self, *arguments):
        command = [*find_program(), "-f", "compose.yml", *arguments]
        done = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stderr

    def start(self):
        on_engine(lambda client: client.volumes.create(f"{self.name}-outside"))
        self.compose("build")
        self.compose("up", "--detach")

    def remove(self):
        self.compose("down", "--volumes", "--timeout", "0")
        on_engine(lambda client: client.api.remove_volume(f"{self.name}-outside"))
        on_engine(lambda client: client.api.remove_image(f"{self.name}:1"))

    def list_files(self):
        paths = (path for path in self.directory.rglob("*") if "store" not in path.relative_to(self.directory).parts)
        return {path: (path.stat().st_mtime_ns, path.stat().st_uid) for path in paths}

    def describe_engine(self):
        """Return the team's image, the states of its containers, and the files in its volumes."""

        def describe(client):
            found = client.containers.list(all=True, filters={"label": f"com.docker.compose.project={self.name}"})
            states = {container.id: (container.status, container.attrs["State"]["StartedAt"]) for container in found}
            volumes = [f"{self.name}-{name}:/v/{name}:ro" for name in ("outside", "named")]
            files = client.containers.run(find_shell_image(), "ls -lR --full-time /v", volumes=volumes, remove=True)
            return client.images.get(f"{self.name}:1").id, states, files

        return on_engine(describe)
