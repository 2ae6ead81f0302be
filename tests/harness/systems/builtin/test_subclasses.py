"""Users can extend every built-in adapter and its client through `splitbrain.systems`."""

import shutil
import subprocess
import sys

import pytest

from splitbrain.harness.systems import SYSTEMS
from support.toys.quirky_system import run_json

CLIENTS = {
    "raft": ("RaftClient", "open_client(self, *arguments): return Client(*arguments)"),
    "etcd": ("EtcdClient", "client(self, node, nodes): return Client(node)"),
    "nats": ("NatsClient", "client(self, node, nodes): return Client(node, direct=False)"),
    "redis": ("RedisClient", "client(self, node, nodes): return Client(node, reads_here=False)"),
    "postgresql": ("PostgresClient", "client(self, node, nodes): return Client(nodes[0], nodes[0])"),
    "zookeeper": ("ZooKeeperClient", "client(self, node, nodes): return Client(node, syncs=True)"),
}


def write_subclass(directory, name):
    adapter, (client, method) = SYSTEMS[name].__name__, CLIENTS[name]
    (directory / "own.py").write_text(f"""
from splitbrain import Check, Failure
from splitbrain.systems import {adapter}, {client}

used = []

class Client({client}):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        used.append(Failure("used"))

class Audit(Check):
    def check(self, history, logs, nodes):
        return [Failure("ran"), *used]

class Own({adapter}):
    checks = [Audit]
    def {method}
""")
    return directory / "own.py"


@pytest.mark.parametrize("name", SYSTEMS)
def test_a_file_stands_for_its_subclass(tmp_path, name):
    assert SYSTEMS.find(str(write_subclass(tmp_path, name))).__bases__ == (SYSTEMS[name],)


def test_no_adapter_is_imported_until_it_is_used():
    program = "import sys, splitbrain.systems; assert 'splitbrain.harness' not in sys.modules"
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("name", ["raft", "etcd", "redis", "nats"])
def test_a_subclass_runs(tmp_path, name):
    if name != "raft" and not shutil.which(SYSTEMS[name].program_name):
        pytest.skip(f"{name} is not installed")
    checks = run_json(write_subclass(tmp_path, name), "--nodes", "3")["checks"]
    assert checks["linearizable"]["verdict"] == "valid"
    assert [found["violation"]["rule"] for found in (checks["audit"], *checks["audit"]["others"])] == ["ran", "used"]
