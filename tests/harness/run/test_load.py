"""A busy machine does not fail a correct system, and does not excuse a broken one.

The simulator stands in for the machine: its disks are slow for a while, and the nodes wait for a processor for as long
as the test says.
"""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.agent.measurements import ProcessExit, SchedulerSample
from splitbrain.harness.checks.findings import FailedAudit, Findings, Lag, Unhealthy, Unserved
from splitbrain.harness.checks.liveness import rests_on_silence
from splitbrain.harness.checks.obligations import Evidence
from splitbrain.harness.cli import call
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.sim.raft.disk import SimDisk
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.systems.base import Problem

LONG_RUN = '"wait 1s", "start partition", "wait 1s", "stop partition", "wait 40s"'
SHORT_RUN = '"wait 1s", "start partition", "wait 1s", "stop partition"'
NEVER = (0, 0)
FOREVER = (2, 10**6)


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that runs the built-in Raft, and returns the results.

    Syncs take `sync_s` in the period `slow`. In the period `busy`, other programs take `share` of the nodes' time.
    """

    def run_on_machine(steps, slow=NEVER, sync_s=3, busy=NEVER, share=0.9, options=()):
        def draw_sync_duration_ns(disk):
            return int(sync_s * 1e9) if slow[0] <= disk._loop.now_ns / 1e9 < slow[1] else 1000

        async def sample_scheduler(environment, node):
            now_s = environment.now_ns() / 1e9
            waited_s = share * max(min(now_s, busy[1]) - busy[0], 0)
            ticks = int(now_s * 100)
            return SchedulerSample("machine", ticks, ticks, 0, {"1": int(waited_s * 1e9)})

        monkeypatch.setattr(SimDisk, "_draw_sync_duration_ns", draw_sync_duration_ns)
        monkeypatch.setattr(SimEnvironment, "policy", replace(SimEnvironment.policy, depends_on_load=True))
        monkeypatch.setattr(SimEnvironment, "sample_scheduler", sample_scheduler)
        (tmp_path / "steps.toml").write_text(f"time_limit = 0.1\nsteps = [{steps}]")
        directory = tmp_path / f"run-{len([*tmp_path.iterdir()])}"
        place = ["--env", "sim", "--nodes", "3", "--store", tmp_path / "store", "--directory", directory]
        call([*map(str, ["run", "--scenario", tmp_path / "steps.toml", "--rate", 20, "--seed", 1, *place, *options])])
        return json.loads((directory / "results.json").read_text())

    return run_on_machine


@pytest.fixture
def recover(run, monkeypatch):
    """Return a function that returns the verdict on a cluster whose nodes do not answer `status` until some time."""

    def recover_at(time_s, **machine):
        statuses = Cluster.statuses

        async def ask(cluster, *arguments):
            return {} if 2 < cluster.environment.now_ns() / 1e9 < time_s else await statuses(cluster, *arguments)

        monkeypatch.setattr(Cluster, "statuses", ask)
        return run(SHORT_RUN, options=["--recovery-timeout", 4], **machine)["checks"]["recovery"]["verdict"]

    return recover_at


@pytest.mark.integration
@pytest.mark.parametrize("sessions", [3, 4096])
def test_commits_that_take_a_third_of_the_operation_timeout_are_no_stall(run, sessions):
    results = run(LONG_RUN, slow=FOREVER, sync_s=0.3, options=["--tuning", f"max-sessions={sessions}"])
    assert results["verdict"] == "valid", results["reason"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("time_s", "machine", "verdict"),
    [
        pytest.param(14, {}, Verdict.INVALID, id="late on an idle machine"),
        pytest.param(14, {"busy": FOREVER}, Verdict.VALID, id="late on a busy machine"),
        pytest.param(10**6, {"busy": FOREVER, "share": 0.5}, Verdict.INVALID, id="never, within the bound"),
        pytest.param(10**6, {"busy": FOREVER}, Verdict.UNKNOWN, id="never, beyond the bound"),
    ],
)
def test_the_recovery_timeout_allows_for_the_load(recover, time_s, machine, verdict):
    assert recover(time_s, **machine) == verdict


@pytest.mark.integration
@pytest.mark.parametrize(
    ("slow", "busy", "verdict"),
    [
        pytest.param((2, 12), NEVER, Verdict.INVALID, id="idle"),
        pytest.param((2, 12), (2, 12), Verdict.VALID, id="within the bound"),
        pytest.param((2, 12), (15, 10**6), Verdict.INVALID, id="busy only later"),
        pytest.param((2, 35), FOREVER, Verdict.UNKNOWN, id="beyond the bound"),
    ],
)
def test_the_limit_of_a_stall_allows_for_the_load(run, slow, busy, verdict):
    check = run(LONG_RUN, slow=slow, busy=busy)["checks"]["recovery"]
    assert check["verdict"] == verdict, check


NO_ANSWER = Problem("no answer from n1", "no answer from")
EXITED = Problem("n1 ended", "and a node exited", endings=[ProcessExit(pid=7, code=1)])
TIMED_OUT = Evidence(node="n1", error="timed out")
CORRUPT = Evidence(node="n1", error="checksum mismatch")


@pytest.mark.parametrize(
    ("failures", "is_silence"),
    [
        ([Unhealthy(NO_ANSWER)], True),
        ([Unhealthy(Problem.combine([NO_ANSWER, EXITED]))], False),
        ([Unhealthy("the probe found a corrupt table")], False),
        ([Unserved([1], TIMED_OUT)], True),
        ([Unserved([1], Evidence(node="n1", error="ConnectionRefusedError"))], True),
        ([Unserved([1], CORRUPT)], False),
        ([FailedAudit("n1 served nothing", "rule", evidence=TIMED_OUT)], True),
        ([FailedAudit("n1 returned an old value", "rule")], False),
        ([Unserved([1], TIMED_OUT), FailedAudit("n1 served nothing", "rule", evidence=CORRUPT)], False),
    ],
)
def test_exits_errors_and_wrong_data_are_no_silence(failures, is_silence):
    assert rests_on_silence(Findings(failures=tuple(failures))) == is_silence


def test_missing_data_is_no_silence():
    assert not rests_on_silence(Findings(lag=Lag("n1 lacks a write", is_certain=True, shows_in_history=False)))
