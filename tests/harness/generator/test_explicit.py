"""Tests that list their operations."""

from __future__ import annotations

from collections import Counter

import msgspec
import pytest

from splitbrain import FaultWindow, ScheduledOperation, simulate
from splitbrain.harness.errors import UsageError
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.artefact import build_artefact, read_artefact
from splitbrain.harness.systems.builtin.raft import Raft
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case

MS = 1_000_000
SMALL = {"seed": 1, "nodes": 3, "time_limit": 1, "nemesis": "none"}


def invocations(run):
    return [(one.time - run.results.began_ns, one.process, one.f) for one in run.events if one.type == "invoke"]


def test_clients_do_what_is_listed_and_then_the_audit():
    listed = [{"time_ns": 300 * MS, "client": 4, "f": "read", "key": "x"}, ScheduledOperation(MS, 1, "write", "x", 7)]
    run = simulate(operations=listed, **SMALL)
    run.assert_valid()
    write, read, (audit_ns, _, _), *_ = invocations(run)
    assert (write, read) == ((MS, 1, "write"), (300 * MS, 4, "read"))
    assert audit_ns >= 1000 * MS
    assert [one.result for one in run.history if one.f == "read" and one.key == "x"][:2] == [7, 7]


def test_a_busy_client_delays_only_itself_and_the_time_limit_drops_nothing():
    listed = [ScheduledOperation(2000 * MS, client, "write", 0, value) for value, client in enumerate([0, 0, 1])]
    first, other, second, *_ = invocations(simulate(operations=listed, **SMALL))
    assert (first, other) == ((2000 * MS, 0, "write"), (2000 * MS, 1, "write"))
    assert second[0] > 2000 * MS


@pytest.mark.integration
@pytest.mark.parametrize("workload", Raft.workloads)
def test_the_operations_of_a_run_can_be_repeated(workload):
    def count(run):
        return Counter((op.client, op.f, op.key, repr(op.value)) for op in run.operations)

    options = {"seed": 2, "nodes": 3, "time_limit": 3, "rate": 20, "workload": workload}
    first = simulate(nemesis="partition,kill", interval=2, **options)
    second = simulate(schedule=first.schedule, operations=first.operations, **options)
    second.assert_valid()
    assert count(second) == count(first) != {}


def test_an_artefact_keeps_operations_and_the_times_of_faults(tmp_path):
    pause = FaultWindow("pause", 200 * MS, None, {"target": "all"})
    run = simulate(schedule=[pause], operations=[ScheduledOperation(300 * MS, 0, "cas", 0, (None, 1))], **SMALL)
    run.assert_valid()
    assert "no cas was answered" in run.results.checks["stats"].reason
    save(tmp_path / "artefact.json", build_artefact(run.test, run.results, run.events))
    artefact = read_artefact(tmp_path / "artefact.json")
    assert (artefact.format, artefact.schedule[0].begin_ns) == (2, 200 * MS)
    assert run_case(artefact.definition, tmp_path).results.digest == run.results.digest


def test_a_test_without_operations_proves_nothing():
    assert simulate(operations=[], **SMALL).verdict == "unknown"


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        ({"client": 6}, "from 0 to 5"),
        ({"time_ns": -1}, "time_ns -1"),
        ({"f": "close"}, "no close; choose from cas, erase, read, write"),
        ({"f": "cas"}, "cas with key 0 and value 1"),
        ({"key": "0"}, "apart"),
        ({"value": 1 << 70}, "invalid value"),
        ({"value": object()}, "each has time_ns"),
        ({"thread": 1}, "unknown field"),
    ],
)
def test_a_wrong_operation_is_refused(wrong, words):
    write = {"time_ns": 0, "client": 0, "f": "write", "key": 0, "value": 1}
    with pytest.raises(UsageError, match=words):
        simulate(operations=[write, {**write, **wrong}], **SMALL)


@pytest.mark.integration
def test_a_cluster_is_not_blamed_if_its_only_client_is_cut_off_for_good(tmp_path):
    cut = FaultWindow("partition", MS, None, {"shape": "one"}, {"nodes": ["n1"], "drops": {"n1": ["n2", "n3"]}}, True)
    write = ScheduledOperation(0, 0, "write", 0, 1)
    tests = [define_case(schedule=[cut], operations=[write], concurrency=1, **SMALL | {"seed": n}) for n in range(12)]
    verdicts = {run_case(msgspec.structs.replace(test, recovery_limit_s=3), tmp_path).verdict for test in tests}
    assert verdicts - {"valid"} == {"unknown"}
