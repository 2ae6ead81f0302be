"""Whole runs with faults that target a role, and with rolling upgrades."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import ensure_node_image
from splitbrain.harness.environments.docker.system_image import PodEnvironment
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.run.runner import run
from splitbrain.harness.store import create_run_directory
from splitbrain.harness.systems.base import System
from support.machines.leftovers import on_engine
from support.toys.versioned_server import Sharded, WithRoles


def run_system(
    system: System, nemesis: str, store: Path, seconds: float = 3, recovery_s: float = 30
) -> tuple[Results, Path]:
    kind = PodEnvironment if system.image else LocalEnvironment
    test = Test(
        environment=kind.name,
        nodes=("n1", "n2"),
        workload="register",
        nemesis=parse_nemesis(nemesis, 1.0),
        time_limit_s=seconds,
        recovery_limit_s=recovery_s,
        rate=100.0,
        concurrency=4,
        seed=1,
    )
    directory = create_run_directory(store, test.name)
    return run(test, kind(test.nodes, print, system), system, directory), directory.path


def read_versions(run_directory: Path, node: str) -> list[str]:
    """Return what each version logged, without immediate repetitions."""
    lines = [line for line in (run_directory / node / "node.log").read_text().splitlines() if line[:2] in ("v1", "v2")]
    return [line for line, before in zip(lines, ["", *lines], strict=False) if line != before]


@pytest.mark.rotated
@pytest.mark.local
@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause", "restart"])
@pytest.mark.parametrize(("role", "nodes"), [("helper", ["n2"]), ("storage", ["n1", "n2"])])
def test_a_fault_on_a_role_has_evidence_whoever_owns_the_port(
    fault: str, role: str, nodes: list[str], tmp_path: Path
) -> None:
    results, directory = run_system(WithRoles(), f"{fault}:all:role={role}", tmp_path, 2)
    assert results.verdict == Verdict.VALID, results.reason
    values = [json.loads(line).get("value") for line in (directory / "history.jsonl").read_text().splitlines()]
    injections = [
        value["resolved"]
        for value in values
        if isinstance(value, dict) and "role" in value.get("asked", ()) and "resolved" in value
    ]
    assert injections[0] == {"nodes": nodes, "role": role}


@pytest.mark.local
@pytest.mark.slow
@pytest.mark.parametrize("system", [Sharded, WithRoles])
def test_each_node_is_shut_down_gracefully_and_both_versions_serve(system: type[System], tmp_path: Path) -> None:
    results, directory = run_system(system(), "upgrade:interval=2", tmp_path, 6)
    assert results.verdict == Verdict.VALID, results.reason
    assert sorted(row.nodes for row in results.faults) == [("n1",), ("n2",)]
    for row in results.faults:
        assert row.evidence["version"][row.nodes[0]].count("server.py 7000 v2") == 1
        assert read_versions(directory, row.nodes[0])[-2:] == ["v1 shuts down", "v2 served"]
    assert any("v1 served" in read_versions(directory, node) for node in ("n1", "n2"))


@pytest.mark.local
@pytest.mark.slow
@pytest.mark.parametrize("system", [Sharded, WithRoles])
def test_a_restart_keeps_the_new_version(system: type[System], tmp_path: Path) -> None:
    """All nodes are restarted before the final reads.

    An earlier restart may precede an upgrade so closely that the old version has no handler for SIGTERM yet.
    """
    results, directory = run_system(system(), "upgrade:interval=2,restart:interval=60", tmp_path, 4)
    assert results.verdict == Verdict.VALID, results.reason
    assert (results.faults[-1].fault, results.faults[-1].nodes) == ("restart", ("n1", "n2"))
    upgraded = next(row.nodes[0] for row in results.faults if row.fault == "upgrade")
    versions = [line[:2] for line in read_versions(directory, upgraded)]
    assert versions == sorted(versions)
    assert versions[-1] == "v2"


@pytest.mark.local
@pytest.mark.slow
def test_a_version_that_does_not_start_fails_the_recovery_and_ends_the_upgrade(tmp_path: Path) -> None:
    results, _ = run_system(Sharded(tuning={"new": "broken"}), "upgrade:interval=2", tmp_path, recovery_s=3)
    assert results.verdict == Verdict.INVALID, results.reason
    assert "unknown data format" in results.reason
    assert [row.proved for row in results.faults] == [True]


@pytest.mark.local
@pytest.mark.parametrize(
    ("method", "answer", "message"),
    [
        ("upgrade_command", System.upgrade_command, "has no second version: define `upgrade_command`"),
        ("upgrade_command", lambda *_: ["/no/server"], "needs /no/server, which is not installed on n1"),
        ("upgrade_command", lambda *_: {"a": ["b"]}, "`upgrade_command` must return a list such as"),
        ("role_commands", lambda *_: {"a": "b"}, "`role_commands` must return a dict such as"),
        ("role_commands", lambda *_: {"../a": ["b"]}, "`role_commands` must return role names of"),
        ("setup_commands", lambda *_: "initdb", "`setup_commands` must return a list of commands"),
    ],
)
def test_a_wrong_adapter_gets_one_line(method: str, answer: object, message: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=message):
        run_system(type("Wrong", (Sharded,), {method: answer})(), "upgrade", tmp_path)


@pytest.mark.docker
@pytest.mark.slow
@pytest.mark.rotated
def test_an_image_can_have_setup_commands_roles_and_a_second_image(tmp_path: Path) -> None:
    old_image = asyncio.run(ensure_node_image(DockerEngine(), print, None))
    on_engine(lambda client: client.api.tag(old_image, "splitbrain-test-upgraded", "latest"))

    class InImage(WithRoles):
        image, upgrade_image = old_image, "splitbrain-test-upgraded:latest"

        def setup_commands(self, node, nodes):
            return [["sh", "-c", "cp server.py prepared.py && echo v1 prepared"]]

        def command(self, node, nodes):
            return ["python3", "prepared.py", str(node.port), "v1"]

        def role_commands(self, node, nodes):
            helper = ["sh", "-c", "trap exit TERM; sleep 600 & wait"]
            return {"storage": self.command(node, nodes), "helper": helper}

    try:
        nemesis = "upgrade:interval=4,kill:one:role=helper:interval=6,pause:one:role=storage:interval=6"
        results, directory = run_system(InImage(), nemesis, tmp_path, 20)
    finally:
        on_engine(lambda client: client.api.remove_image(InImage.upgrade_image))
    assert results.verdict == Verdict.VALID, results.reason
    row = next(row for row in results.faults if row.fault == "upgrade")
    assert row.evidence["version"][row.nodes[0]].startswith(InImage.upgrade_image)
    versions = read_versions(directory, row.nodes[0])
    assert [versions[0], *versions[-2:]] == ["v1 prepared", "v1 shuts down", "v2 served"]
