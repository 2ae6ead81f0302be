"""SIGKILL of the harness at each step of a fault: `splitbrain heal` must remove everything that is left."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from splitbrain.harness.environments.local import namespaces
from support.machines import stoppable_harness
from support.machines.leftovers import on_engine, processes_naming, things_labelled
from support.processes.waiting import eventually

if TYPE_CHECKING:
    from docker import DockerClient

DEADLINE_S = 120.0
POLL_S = 0.02
NO_NAMESPACE = namespaces.why_unavailable() or ("already inside of one" if namespaces.is_inside() else None)
ENVIRONMENTS = [
    pytest.param("local", marks=pytest.mark.skipif(NO_NAMESPACE is not None, reason=str(NO_NAMESPACE))),
    pytest.param("docker", marks=pytest.mark.docker),
]
FAULT_AT = {
    "after-apply": "packets:delay:all",
    "before-entry": "partition:one",
    "after-entry": "kill:one",
    "after-evidence": "memory:size=16M:one",
    "after-undo": "pause:one",
    "before-strike": "disk:full:one",
}
"""A fault for each step, because each leaves different things; first the one that leaves most."""
assert set(FAULT_AT) == set(stoppable_harness.STEPS)
NIGHTLY_STEP, *ROTATED_STEPS = FAULT_AT


def rules() -> list[str]:
    """Return this machine's iptables rules without counters and timestamps; none if we may not read them."""
    if shutil.which("iptables-save") is None:
        return []
    done = subprocess.run(["iptables-save"], capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    return [re.sub(r"\[\d+:\d+\]", "", line) for line in done.stdout.splitlines() if not line.startswith("#")]


def rules_of_others() -> list[str]:
    """Return the rules without those of the engine, which change whenever a test starts or removes a container."""
    return [line for line in rules() if re.search(r"DOCKER| br-|MASQUERADE", line) is None]


def mounts() -> list[str]:
    """Return the mounts of this machine, except those of the engine, which come and go with containers."""
    lines = Path("/proc/self/mounts").read_text(encoding="utf-8").splitlines()
    return [line for line in lines if "/docker/" not in line]


def bridges_of(pid: int) -> list[str]:
    """Return the bridges of networks that a harness created."""

    def find(client: DockerClient) -> list[str]:
        networks = client.api.networks(filters={"label": f"splitbrain.pid={pid}"})
        return [f"br-{network['Id'][:12]}" for network in networks]

    return on_engine(find)


def splitbrain(*words: str, state: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-P", "-m", "splitbrain", *words]
    environment = {**os.environ, "SPLITBRAIN_STATE": str(state)}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=DEADLINE_S, check=False)


def killed_at(step: str, environment: str, directory: Path) -> int:
    """Kill a harness at that step, and return its pid."""
    words = [
        sys.executable,
        "-P",
        stoppable_harness.__file__,
        step,
        str(directory / "stopped"),
        "run",
        "--env",
        environment,
    ]
    words += ["--nodes", "3", "--nemesis", FAULT_AT[step], "--interval", "1", "--time-limit", "600", "--seed", "1"]
    words += ["--store", str(directory / "store")]
    variables = {**os.environ, "SPLITBRAIN_STATE": str(directory / "state")}
    with subprocess.Popen(words, env=variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as harness:
        try:
            eventually(f"it has come to {step}", (directory / "stopped").exists, DEADLINE_S, harness)
            assert splitbrain("heal", state=directory / "state").stdout.splitlines()[-1] == "nothing to heal"
            assert list((directory / "state" / "ledger").iterdir()), "a living run's undo log is never touched"
        finally:
            harness.kill()
    return harness.pid


@pytest.mark.slow
@pytest.mark.leftovers
@pytest.mark.parametrize("environment", ENVIRONMENTS)
@pytest.mark.parametrize(
    "step", [NIGHTLY_STEP, *(pytest.param(step, marks=pytest.mark.rotated) for step in ROTATED_STEPS)]
)
def test_heal_cleans_up_after_a_killed_harness(environment: str, step: str, tmp_path: Path) -> None:
    rules_before, mounts_before = rules_of_others(), mounts()
    pid = killed_at(step, environment, tmp_path)
    bridges = bridges_of(pid) if environment == "docker" else []
    if environment == "local":  # the kernel may take a moment to end the namespace
        eventually("no process is left", lambda: processes_naming(str(tmp_path)) == [], DEADLINE_S, poll_s=POLL_S)
    else:
        assert len(things_labelled({"splitbrain.pid": str(pid)})) == 7, "a container and a volume a node, a network"
        if any("DOCKER" in line for line in rules()):  # the engine filters packets, and we may see that
            assert any(bridges[0] in line for line in rules())

    first = splitbrain("heal", state=tmp_path / "state")
    assert first.returncode == 0, first
    head = f"{environment} run {(tmp_path / 'store' / 'current').resolve()}, whose splitbrain process died:"
    said = [line.removeprefix(head).strip() for line in first.stdout.splitlines() if line.startswith(head)]
    fault = FAULT_AT[step].partition(":")[0]
    undone = [line for line in said if line.startswith(f"undone: {fault}, ")]
    assert len(undone) == (step != "before-entry"), first.stdout
    assert [line for line in said if line.startswith("removed splitbrain-")] == said[len(undone) :] or (
        environment == "local" and said[len(undone) :] in ([], ["nothing was left"])
    )

    assert processes_naming(str(tmp_path)) == []
    assert things_labelled({"splitbrain.pid": str(pid)}) == [] if environment == "docker" else True
    assert list((tmp_path / "state" / "ledger").iterdir()) == []
    assert mounts() == mounts_before
    assert rules_of_others() == rules_before
    assert [line for line in rules() for bridge in bridges if bridge in line] == []
    second = splitbrain("heal", state=tmp_path / "state")
    assert (second.returncode, second.stdout) == (0, "nothing to heal\n")
