"""Prepare the machines of a cell. Each function returns the options with which `splitbrain` finds them."""

from __future__ import annotations

import json
import secrets
import shlex
import shutil
import subprocess
import sys

import pytest

from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.environments.sim.programs.environment import ProgramEnvironment
from splitbrain.harness.vm import tools
from support import SUPPORT
from support.defects.matrix_cells import BYPASS, COMPOSE, FAILED_JOB, JOB, NODES
from support.defects.matrix_faults import MAX_VALUE_BYTES, SERVER_FILES, VICTIM
from support.machines import compose, sshd

PORT = 7000

_SCRAPER = f"""
import contextlib, socket, time
while True:
    for node in {NODES}:
        with contextlib.suppress(OSError):
            socket.create_connection((node, {PORT}), 0.1).close()
    time.sleep(0.1)
"""


def prepare_environment(cell, directory, stack):
    """Skip the test if this machine lacks the environment. `stack` removes what is started here."""
    env = cell.setting.env
    if env == COMPOSE:
        return ["--compose", _write_scraped_project(cell, directory)]
    environment = ProgramEnvironment if env == "sim" else ENVIRONMENTS[env]
    _skip_for(environment.why_unavailable())
    if env == "ssh":
        _skip_for(sshd.no_namespaces())
        machines = stack.enter_context(sshd.namespace_machines(NODES, directory / "machines"))
        return ["--env", env, "--hosts", sshd.hosts_option(machines), *machines[VICTIM].options()]
    if env == "attach":
        return ["--env", env, "--hosts", _start_containers(cell, directory, stack)]
    if env == "vm":
        _skip_for(tools.why_unavailable())
    return ["--env", env, "--nodes", len(NODES)]


def prepare_client(cell, directory):
    if cell.setting.client == "python":
        return []
    command = [sys.executable, str(SUPPORT / "defects" / "matrix_client.py")]
    if cell.defect is BYPASS:
        command.append(str(directory / "elsewhere"))
    return ["--client", shlex.join(command)]


def prepare_engine(engine, stack):
    if engine != "dask":
        return ["--engine", engine]
    distributed = pytest.importorskip("distributed")
    cluster = distributed.LocalCluster(
        processes=False, n_workers=1, threads_per_worker=1, dashboard_address=None, protocol="tcp", host="127.0.0.1"
    )
    stack.enter_context(cluster)
    return ["--engine", engine, "--scheduler", cluster.scheduler_address]


def _skip_for(reason):
    if reason:
        pytest.skip(reason)


def _prepare_node_services(cell, directory):
    compose.require_compose()
    (directory / "app").mkdir()
    for name in SERVER_FILES:
        shutil.copy(SUPPORT / "defects" / name, directory / "app")
    common = {
        "image": compose.find_shell_image(),
        "init": True,  # the first process of a container ignores the signals that it sends to itself
        "working_dir": "/node",
        "volumes": ["./app:/app:ro", "/node/data"],
    }
    services = {}
    for node in NODES:
        parameters = {
            "name": node,
            "addresses": {peer: peer for peer in NODES},
            "port": PORT,
            "defect": cell.defect.name,
            "is_poisoned": node == VICTIM and cell.is_poisoned_from_start,
        }
        services[node] = common | {"command": ["python3", "/app/matrix_server.py", json.dumps(parameters)]}
    return services


def _write_scraped_project(cell, directory):
    services = _prepare_node_services(cell, directory)
    image = compose.find_shell_image()
    services["metrics"] = {"image": image, "command": ["python3", "-c", _SCRAPER], "restart": "always"}
    script = f"echo truth {JOB} struck 0; exit 1" if cell.defect is FAILED_JOB else "true"
    services[JOB] = {"image": image, "command": ["sh", "-c", script], "depends_on": [VICTIM]}
    return compose.write_project(
        directory, services, {"nodes": NODES, "port": PORT, "max_value_bytes": MAX_VALUE_BYTES}
    )


def _start_containers(cell, directory, stack):
    """Start the nodes as their owner would, and return them in the format of --hosts."""
    project = f"splitbrain-test-{secrets.token_hex(4)}"
    services = _prepare_node_services(cell, directory)
    for service in services.values():
        service["healthcheck"] = {"test": ["CMD", "test", "-e", "data/journal"], "interval": "1s", "retries": 60}
    file = compose.write_project(directory, services, name=project, networks={"default": {"internal": True}})
    command = [*compose.require_compose(), "-f", file]
    stack.callback(subprocess.run, [*command, "down", "--volumes", "--timeout", "0"], check=True, timeout=300)
    subprocess.run([*command, "up", "--wait"], check=True, timeout=300)
    return ",".join(f"{node}=container:{project}-{node}-1" for node in NODES)
