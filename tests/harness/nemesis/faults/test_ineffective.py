"""Faults that silently do nothing, each in a way that has happened to somebody, make a run inconclusive."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest
from msgspec.structs import asdict

from splitbrain.checkers.result import Verdict
from splitbrain.harness.agent.processes.pid_file import Process
from splitbrain.harness.definition.builder import node_names
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.run.runner import run
from splitbrain.harness.store import create_run_directory
from splitbrain.harness.systems.builtin.raft import Raft
from support.plugins.sweeps import sweep

NODES = node_names(3)


class StrayRuleSim(SimEnvironment):
    """Rules name an address that nobody has."""

    async def cut(self, grudge):
        await super().cut({node: frozenset(["n9"]) for node in grudge})


class TooLateSim(SimEnvironment):
    """Whoever is to be killed has just died by himself."""

    async def kill(self, node):
        self.servers[node].kill()
        return await super().kill(node)


class UnreadClockSim(SimEnvironment):
    """Nobody reads what a clock is set to."""

    async def set_clock(self, node, setting):
        pass


class OneClockSim(SimEnvironment):
    """Only the first node reads what its clock is set to."""

    async def set_clock(self, node, setting):
        if node == NODES[0]:
            await super().set_clock(node, setting)


class StrayRule(LocalEnvironment):
    """Rules name an address that nobody has."""

    async def _call_agent(self, node, verb, **arguments):
        if verb in ("drop", "shape"):
            arguments["sources"] = ["192.0.2.9"]
        return await super()._call_agent(node, verb, **arguments)


class TooLate(LocalEnvironment):
    """Whoever is to be killed has just died by himself."""

    async def kill(self, node):
        process = Process(Path(self._locations[node].directory) / "node.pid")
        os.killpg(process.state().pid, signal.SIGKILL)
        while process.state() is not None:
            await self.sleep(0.001)
        return await super().kill(node)


class UnreadClock(LocalEnvironment):
    """Nobody reads the file that a clock is set by."""

    async def set_clock(self, node, setting):
        await self._write_node_file(node, "nobody-reads-this.json", str(asdict(setting)))


FAULT_OF = {
    StrayRuleSim: "partition",
    TooLateSim: "kill",
    UnreadClockSim: "clock",
    StrayRule: "partition",
    TooLate: "kill",
    UnreadClock: "clock",
}


def judged(kind, directory, seed, time_limit_s, fault=None):
    """The results of a short run in such an environment, with the one fault that it does not do."""
    test = Test(
        environment=kind.name,
        nodes=NODES,
        workload="cas-register",
        nemesis=parse_nemesis(f"{fault or FAULT_OF[kind]}:interval=1", 1.0),
        time_limit_s=time_limit_s,
        rate=100.0,
        concurrency=6,
        seed=seed,
    )
    system, directory = Raft(), create_run_directory(directory, test.name)
    seeded = (seed,) if kind.name == "sim" else ()
    return run(test, kind(NODES, lambda notice: None, system, *seeded, directory.path), system, directory)


def inconclusive(results, fault):
    """Whether it is, and for no other reason; and no window of the fault has any evidence."""
    assert results.verdict == Verdict.UNKNOWN, results.reason
    nemesis, recovery = results.checks["nemesis"], results.checks["recovery"]
    assert nemesis.reason.startswith(f"inconclusive: {fault} at ")
    assert " had no effect: no evidence of " in nemesis.reason
    assert results.checks["linearizable"].verdict == Verdict.VALID
    assert recovery.verdict == Verdict.VALID or (fault == "kill" and "splitbrain did not send" in recovery.reason)
    assert results.faults
    return all(row.evidence is None for row in results.faults)


@pytest.mark.integration
@pytest.mark.rotated
@pytest.mark.parametrize("seed", sweep(range(20), 3))
@pytest.mark.parametrize("kind", [StrayRuleSim, TooLateSim, UnreadClockSim], ids=lambda kind: kind.__name__)
def test_a_simulated_fault_that_does_nothing_makes_the_run_inconclusive(kind, seed, tmp_path):
    assert inconclusive(judged(kind, tmp_path, seed, 4.0), FAULT_OF[kind])


@pytest.mark.integration
@pytest.mark.parametrize("seed", sweep(range(5), 2))
def test_a_fault_that_is_done_to_one_node_of_several_makes_the_run_inconclusive(seed, tmp_path):
    results = judged(OneClockSim, tmp_path, seed, 4.0, "clock:offset:all")
    assert results.verdict == Verdict.UNKNOWN
    assert " was only partly effective: no evidence at n2, n3 (clock:" in results.reason


@pytest.mark.rotated
@pytest.mark.local
@pytest.mark.slow
@pytest.mark.parametrize("kind", [StrayRule, TooLate, UnreadClock], ids=lambda kind: kind.__name__)
def test_a_fault_that_does_nothing_to_real_nodes_makes_the_run_inconclusive(kind, tmp_path):
    assert inconclusive(judged(kind, tmp_path, 1, 4.0), FAULT_OF[kind])
