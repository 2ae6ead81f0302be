"""Whole runs in the simulator: they find what is broken, and acquit what is not."""

from __future__ import annotations

import json

import pytest

from splitbrain.checkers import formats
from splitbrain.checkers.history import NEMESIS
from splitbrain.checkers.result import Verdict
from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.definition.builder import node_names
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.nodes.runtime import ConnectFailed
from splitbrain.harness.run.runner import run
from splitbrain.harness.store import create_run_directory
from splitbrain.harness.systems.builtin.raft import Raft
from support.plugins.sweeps import sweep

ALL = "partition,clock,kill,pause"


def definition(seed=1, mutant=None, time_limit_s=10.0, nemesis=ALL, interval_s=2.0, nodes=3, **others):
    return Test(
        environment="sim",
        nodes=node_names(nodes),
        workload="cas-register",
        nemesis=parse_nemesis(nemesis, interval_s),
        time_limit_s=time_limit_s,
        rate=100.0,
        concurrency=2 * nodes,
        seed=seed,
        mutant=mutant,
        **others,
    )


@pytest.fixture
def run_test(tmp_path):
    """A function: (results, run directory) of a test in the simulator."""

    def run_test(test, environment_class=SimEnvironment):
        system = Raft(mutant=test.mutant)
        directory = create_run_directory(tmp_path / "store", test.name)
        environment = environment_class(test.nodes, lambda notice: None, system, test.seed, directory.path)
        return run(test, environment, system, directory), directory

    return run_test


@pytest.mark.integration
@pytest.mark.parametrize("seed", sweep(range(4), 2))
def test_a_sound_cluster_under_every_fault_is_valid(run_test, seed):
    results, directory = run_test(definition(seed))
    assert results.verdict == Verdict.VALID, results.reason
    assert results.operations["ok"] > 100
    assert {row.fault for row in results.faults} == set(ALL.split(","))
    assert all(row.evidence and row.end for row in results.faults)
    assert results.leader_changes >= 1
    assert json.loads(directory.results.read_text())["verdict"] == "valid"


@pytest.mark.slow
def test_a_leader_that_reads_from_its_own_state_is_found(run_test):
    runs = (run_test(definition(seed, mutant="Q1", nemesis="partition", nodes=5))[0] for seed in range(12))
    results = next(results for results in runs if "linearizable" in results.failed_checks)
    assert results.checks["linearizable"].violation.window
    assert "--mutant Q1" in results.command


def test_a_run_directory_holds_all_that_is_needed_to_judge_it_again(run_test):
    results, directory = run_test(definition(3, time_limit_s=3.0))
    test = json.loads(directory.definition.read_text())
    assert (test["seed"], test["environment"], test["version"]) == (3, "sim", results.version)
    history = formats.read(directory.history)
    assert len(history) == results.operations["total"]
    for node in test["nodes"]:
        assert (directory.path / node / "trace.jsonl").stat().st_size > 0


def test_at_the_end_every_fault_is_healed_and_every_register_is_read(run_test):
    results, directory = run_test(definition(4, time_limit_s=5.0))
    events = [json.loads(line) for line in directory.history.read_text().splitlines()]
    heals = [event["index"] for event in events if event["process"] == NEMESIS]
    assert {row.fault for row in results.faults} == set(ALL.split(","))
    assert all(row.end is not None for row in results.faults)
    keys = {event["key"] for event in events if event["process"] != NEMESIS}
    read = {
        event["key"] for event in events if event["index"] > heals[-1] and (event["type"], event["f"]) == ("ok", "read")
    }
    assert read == keys


@pytest.mark.integration
def test_without_a_nemesis_nothing_fails_but_a_cas(run_test):
    results, directory = run_test(definition(1, time_limit_s=5.0, nemesis="none"))
    assert results.verdict == Verdict.VALID
    assert results.operations["info"] == 0
    events = [json.loads(line) for line in directory.history.read_text().splitlines()]
    assert {event.get("error") for event in events if event["type"] == "fail"} <= {"mismatch"}


def test_values_written_to_a_register_are_unique(run_test):
    _, directory = run_test(definition(2, time_limit_s=5.0))
    invoked = [json.loads(line) for line in directory.history.read_text().splitlines()]
    written = [
        (event["key"], event["value"] if event["f"] == "write" else event["value"][1])
        for event in invoked
        if event["type"] == "invoke" and event["f"] in ("write", "cas")
    ]
    assert written
    assert len(written) == len(set(written))


class Breaking(SimEnvironment):
    """An environment that breaks: as its contract says, or by a bug."""

    mistake: Exception
    torn_down = 0

    async def setup(self):
        await super().setup()
        if isinstance(self.mistake, EnvironmentFailure):
            raise self.mistake

    async def connect(self, node, timeout_s):
        if self.now_ns() > 3_000_000_000:
            raise self.mistake
        return await super().connect(node, timeout_s)

    async def teardown(self):
        type(self).torn_down += 1
        return await super().teardown()


def test_an_environment_that_breaks_is_evidence_and_is_torn_down(run_test):
    environment = type("Broken", (Breaking,), {"mistake": EnvironmentFailure("the engine died")})
    results, directory = run_test(definition(1), environment)
    assert results.verdict == Verdict.UNKNOWN
    assert "the engine died" in results.checks["recovery"].reason
    assert environment.torn_down == 1
    assert directory.results.exists()


class BreakingTwice(Breaking):
    mistake = EnvironmentFailure("the engine died")

    async def fetch(self, directory):
        raise EnvironmentFailure("no logs could be fetched")


def test_a_failure_during_teardown_does_not_hide_the_one_that_aborted_the_run(run_test):
    results, _ = run_test(definition(1), BreakingTwice)
    assert results.reason == "the run was aborted: the engine died; during teardown: no logs could be fetched"


def test_a_bug_is_raised_after_the_environment_was_torn_down_and_leaves_the_history(run_test, tmp_path):
    environment = type("Buggy", (Breaking,), {"mistake": LookupError("a bug")})
    with pytest.raises(LookupError, match="a bug"):
        run_test(definition(1), environment)
    assert environment.torn_down == 1
    assert len(formats.read(tmp_path / "store" / "current" / "history.jsonl")) > 50


class Unreachable(SimEnvironment):
    """A cluster whose last partition cannot be lifted, since a machine is lost."""

    ended_ns = 0

    async def cut(self, grudge):
        if self.now_ns() > 9_000_000_000 and not any(grudge.values()):
            raise EnvironmentFailure("n2: no connection")
        await super().cut(grudge)

    async def teardown(self):
        type(self).ended_ns = self.now_ns()
        return await super().teardown()


@pytest.mark.slow
def test_a_cluster_that_cannot_be_healed_is_not_waited_for_as_long_as_one_that_can(run_test):
    results, _ = run_test(definition(1, nemesis="partition:bisect"), Unreachable)
    assert results.verdict == Verdict.UNKNOWN
    assert "partition was not healed: n2: no connection" in results.checks["recovery"].reason
    assert Unreachable.ended_ns < 30e9


class Lost(SimEnvironment):
    """A machine is lost in the middle of a run, without any fault: it does not answer, and cannot be looked at."""

    @property
    def admin_connections(self):
        return self  # which finds out like a client

    async def connect(self, node, timeout_s):
        if node == "n2" and self.now_ns() > 5e9:
            await self.sleep(timeout_s)
            raise ConnectFailed("no answer")
        return await super().connect(node, timeout_s)

    async def observe(self, node):
        if node == "n2" and self.now_ns() > 5e9:
            raise EnvironmentFailure("n2: its machine keeps silent")
        return await super().observe(node)


@pytest.mark.slow
def test_a_machine_that_is_lost_is_not_blamed_on_the_cluster(run_test):
    results, _ = run_test(definition(1, nemesis="none", recovery_limit_s=3.0), Lost)
    assert results.verdict == Verdict.UNKNOWN
    assert results.reason == "the run was aborted: n2: its machine keeps silent"


class KilledInClosingRestart(SimEnvironment):
    """The OOM killer ends every node in the closing restart, which is the only one that begins after 3 s."""

    is_out_of_memory = False

    async def start(self, node):
        self.is_out_of_memory = self.now_ns() > 4e9  # after the election, the calm and the time limit
        if not self.is_out_of_memory:
            await super().start(node)

    async def unexpected_exits(self, node):
        return [ProcessExit(1, -9, "SIGKILL", is_foreign=True)] if self.is_out_of_memory else []


def test_an_external_kill_in_the_closing_restart_is_not_blamed_on_the_cluster(run_test, monkeypatch):
    monkeypatch.setattr(Raft, "node_exit_is_failure", False)  # as for a user's system
    test = definition(1, nemesis="restart", time_limit_s=3.0, interval_s=1.0, recovery_limit_s=3.0)
    results, _ = run_test(test, KilledInClosingRestart)
    assert results.verdict == Verdict.UNKNOWN
    assert "n1 was ended by SIGKILL" in results.checks["recovery"].reason


@pytest.mark.parametrize("ending", [ProcessExit(7, 0), ProcessExit(7, 254), ProcessExit(7, 129, "SIGHUP")])
def test_a_node_that_others_have_ended_is_not_blamed(run_test, ending):
    class Ended(KilledInClosingRestart):
        async def unexpected_exits(self, node):
            return [ending] if self.is_out_of_memory else []

    test = definition(1, nemesis="restart", time_limit_s=3.0, interval_s=1.0, recovery_limit_s=3.0)
    results, _ = run_test(test, Ended)
    assert results.verdict == results.checks["exits"].verdict == Verdict.UNKNOWN
    assert [doubt.used_by for doubt in results.excuses] == [("recovery",)]


class ForgetsKillOnRestart(SimEnvironment):
    """Like systemd, this remembers an external kill only until the closing restart starts the node again."""

    is_restarted = False

    async def start(self, node):
        self.is_restarted = self.now_ns() > 4e9  # after the election, the calm and the time limit
        await super().start(node)

    async def unexpected_exits(self, node):
        return [] if self.is_restarted else [ProcessExit(1, -9, "SIGKILL", is_foreign=True)]


@pytest.mark.integration
def test_the_closing_restart_does_not_hide_an_earlier_external_kill(run_test, monkeypatch):
    monkeypatch.setattr(Raft, "node_exit_is_failure", False)
    test = definition(1, nemesis="restart", time_limit_s=3.0, interval_s=1.0, recovery_limit_s=3.0)
    results, _ = run_test(test, ForgetsKillOnRestart)
    assert "n1 was ended by SIGKILL" in results.checks["recovery"].reason


class Formless(SimEnvironment):
    """A cluster that never forms: each node hears nobody."""

    async def setup(self):
        await super().setup()
        await self.cut({node: frozenset(self.nodes) - {node} for node in self.nodes})


def test_a_cluster_that_never_forms_is_unknown_and_says_why(run_test):
    results, _ = run_test(definition(1, recovery_limit_s=3.0), Formless)
    assert results.verdict == Verdict.UNKNOWN
    assert "did not form within 3 s" in results.checks["recovery"].reason


class Deaf(Formless):
    """One of its nodes has ended."""

    async def setup(self):
        await super().setup()
        await self.kill("n2")

    async def last_log_line(self, node):
        return None if await self.is_running(node) else "the port is taken"


def test_a_cluster_that_never_forms_says_which_nodes_have_ended_and_their_last_words(run_test):
    results, _ = run_test(definition(1, recovery_limit_s=3.0), Deaf)
    assert results.verdict == Verdict.UNKNOWN
    reason = results.checks["recovery"].reason
    assert reason.endswith("the cluster did not form: n2 ended, and last printed: the port is taken")


class Unhealing(SimEnvironment):
    """A network that loses whatever is sent to its first node, as soon as a cut was healed."""

    async def heal(self):
        await super().heal()
        self.network.shape(self.nodes[0], self.nodes[1:], Traffic(loss=1))


class Dying(SimEnvironment):
    """An engine that restarts in the middle: nodes are gone, and nobody can look at them."""

    async def connect(self, node, timeout_s):
        if self.now_ns() > 3_000_000_000:
            raise ConnectFailed(f"{node}: no route")
        return await super().connect(node, timeout_s)

    async def is_running(self, node):
        raise EnvironmentFailure(f"{node}: its agent cannot be reached")


def test_a_cluster_is_not_blamed_for_machines_that_are_lost(run_test):
    results, _ = run_test(definition(2, nemesis="none", time_limit_s=5.0, recovery_limit_s=3.0), Dying)
    assert results.verdict == Verdict.UNKNOWN
    assert results.checks["recovery"].reason == "the run was aborted: n1: its agent cannot be reached"


@pytest.mark.integration
def test_a_cluster_that_does_not_recover_is_invalid(run_test):
    test = definition(2, nemesis="partition", time_limit_s=5.0, recovery_limit_s=3.0)
    results, _ = run_test(test, Unhealing)
    assert results.verdict == Verdict.INVALID
    assert results.reason.startswith("the cluster did not recover. ")
