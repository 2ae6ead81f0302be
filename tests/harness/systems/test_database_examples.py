"""The Galera, MongoDB, MySQL and RabbitMQ examples: strict settings are consistent, and weak ones are not."""

from __future__ import annotations

import json
import os
import shutil
import subprocess

import pytest

from support import ROOT
from support.processes.local_commands import run_command, run_test

pytestmark = pytest.mark.slow

# Galera does not always recover from an asymmetric partition.
OPTIONS = "--nemesis partition:one --interval 5 --time-limit 10 --seed 1 --tuning reads="


@pytest.mark.rotated
@pytest.mark.parametrize(("reads", "verdict"), [("strict", "valid"), ("weak", "invalid")])
def test_galera(tmp_path, reads, verdict):
    if not os.path.exists("/usr/lib/galera/libgalera_smm.so"):
        absent = pytest.fail if os.environ.get("CI") else pytest.skip
        absent("no Galera: make test-setup installs it where it runs as root")
    if os.geteuid() != 0:
        pytest.skip("the server switches to the user mysql, which only root can always map")
    results = run_test(tmp_path, ROOT / "examples" / "galera" / "galera.py", OPTIONS + reads)
    checks = {name: check["verdict"] for name, check in results["checks"].items()}
    if checks["log-patterns"] == "invalid":
        # A rare bug of Galera itself: a node applied a write that the cluster lost, and stopped. Its rows cannot be
        # compared, and strict reads may have seen that write.
        assert "Reversing history" in results["checks"]["log-patterns"]["reason"]
        assert results["verdict"] == "invalid"
    else:
        assert (checks["linearizable"], checks["replicas"]) == (verdict, "valid"), results["checks"]


@pytest.mark.skipif(not shutil.which(os.environ.get("MONGOD", "mongod")), reason="mongod is not installed")
@pytest.mark.parametrize(("reads", "verdict"), [("strict", "valid"), ("weak", "invalid")])
def test_mongodb(tmp_path, reads, verdict):
    results = run_test(tmp_path, ROOT / "examples" / "mongodb" / "mongodb.py", OPTIONS + reads)
    assert results["checks"]["linearizable"]["verdict"] == verdict, results["reason"]
    assert results["checks"]["log-patterns"]["verdict"] == "valid"
    assert not list((tmp_path / "run").glob("*/data/*"))


def has_mysql():
    """Return whether `mysqld` is that of MySQL. MariaDB installs one too."""
    return shutil.which("mysqld") and b"MariaDB" not in subprocess.check_output(["mysqld", "--version"])


@pytest.mark.parametrize(("isolation", "verdict"), [("serializable", "valid"), ("repeatable-read", "invalid")])
def test_mysql(tmp_path, isolation, verdict):
    if not has_mysql():
        pytest.skip("MySQL is not installed")
    options = f"--nodes 1 --nemesis none --time-limit 5 --seed 1 --tuning logs=small,isolation={isolation}"
    results = run_test(tmp_path, ROOT / "examples" / "mysql" / "mysql.py", options)
    assert results["verdict"] == verdict, results["reason"]


@pytest.mark.rotated
@pytest.mark.timeout(800)
def test_rabbitmq(tmp_path):
    if not os.path.exists("/usr/lib/rabbitmq/bin/rabbitmq-server"):
        absent = pytest.fail if os.environ.get("CI") else pytest.skip
        absent("no RabbitMQ: make test-setup installs it where it runs as root")
    adapter = ROOT / "examples" / "rabbitmq" / "rabbitmq.py"
    tried = run_command(tmp_path, "try", adapter)
    assert tried.returncode == 0, tried.stdout + tried.stderr
    # The kill comes last, because RabbitMQ 3.10 can hang for good if it boots during a partition.
    steps = ["wait 3s", "start partition on n2", "wait 5s", "stop partition", "wait 5s", "start kill on n1", "wait 5s"]
    (tmp_path / "steps.toml").write_text(f"steps = {json.dumps(steps)}")
    options = f"--scenario {tmp_path}/steps.toml --time-limit 1 --concurrency 30 --seed 1"
    results = run_test(tmp_path, adapter, options)
    assert results["verdict"] == "valid", results["reason"]


@pytest.mark.skipif(not shutil.which(os.environ.get("MONGOD", "mongod")), reason="mongod is not installed")
def test_mongodb_reports_the_members_that_confirm_a_change(tmp_path):
    example = ROOT / "examples" / "mongodb" / "mongodb.py"
    (tmp_path / "watched.py").write_text(f"""
import runpy

class Watched(runpy.run_path({str(example)!r})["MongoDB"]):
    def status(self, node, nodes):
        if (status := super().status(node, nodes)) and status.leads:
            with open({str(tmp_path / "members")!r}, "a") as file:
                print(*status.members, file=file)
        return status
""")
    results = run_test(
        tmp_path, "watched.py", "--nemesis membership:add --interval 5 --time-limit 20 --rate 20 --seed 1"
    )
    assert results["verdict"] == "valid", results["reason"]
    reported = set((tmp_path / "members").read_text().splitlines())
    [removed] = results["faults"][0]["nodes"]
    assert reported >= {"n1 n2 n3", " ".join(node for node in ("n1", "n2", "n3") if node != removed)}
