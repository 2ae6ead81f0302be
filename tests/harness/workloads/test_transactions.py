"""Transactions in whole runs: on the built-in Raft, on real databases, and what becomes of an anomaly."""

import asyncio
import json
import shutil
from types import SimpleNamespace

import pytest

from splitbrain import Budget, Event, History, System
from splitbrain.harness.clients.base import Indefinite
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.errors import UsageError
from splitbrain.harness.workloads import is_served
from splitbrain.harness.workloads.transactions import ListAppend, Predicate, RwRegister
from support import ROOT
from support.processes.preloaded import run_forked
from support.samples.transaction_notation import history

SQLITE = ROOT / "examples/transactions/sqlite.py"
SIM = "--env sim --nodes 3 --nemesis partition:leader-in-minority --interval 2 --time-limit 6 --rate 60"
local = pytest.mark.skipif(namespaces.why_unavailable() is not None, reason="no private network namespace here")


def splitbrain(line, *codes):
    done = run_forked(*line.split(), timeout=400)
    assert done.returncode in (codes or (0,)), done.stdout + done.stderr
    return done.stdout


def checked(options, directory, *codes):
    return json.loads(splitbrain(f"run {options} --directory {directory} --json", *codes))["checks"]["linearizable"]


@pytest.mark.integration
@pytest.mark.parametrize("workload", ["list-append", "rw-register"])
def test_raft_is_strictly_serializable(workload, tmp_path):
    found = checked(f"{SIM} --workload {workload} --seed 1", tmp_path / "run")
    assert found["isolation"]["strongest"] == ["strict-serializable"]


@pytest.mark.slow
def test_an_anomaly_is_a_failure_like_any_other(tmp_path):
    options = f"{SIM} --workload list-append --mutant Q1 --concurrency 4n --seeds 8 --jobs 1"
    splitbrain(f"campaign {options} --store {tmp_path} --gate --report junit", 1)
    for path in sorted(tmp_path.rglob("results.json")):
        if anomaly := json.loads(path.read_text())["checks"]["linearizable"]["violation"]:
            break
    assert anomaly["kind"] == "anomaly"
    assert f"linearizable: {anomaly['rule']}" in (path.parents[1] / "junit.xml").read_text()
    assert anomaly["sentence"] in splitbrain(f"replay {path.parent} --store {tmp_path}/again", 1)
    splitbrain(f"check {path.parent} --graph {tmp_path}/cycle.svg", 1)
    splitbrain(f"report {path.parent}")
    assert (tmp_path / "cycle.svg").read_text() in (path.parent / "report.html").read_text()
    splitbrain(f"check {path.parent} --isolation read-committed")


@pytest.mark.rotated
@local
@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "options", "level"),
    [
        ("sleep", str(SQLITE), "serializable"),
        ("redis-server", "redis --workload list-append", "strict-serializable"),
        ("etcd", "etcd --workload list-append", "strict-serializable"),
        ("etcd", "etcd --workload rw-register --tuning isolation=snapshot-isolation", "strong-snapshot-isolation"),
        ("pg_ctlcluster", "postgresql --workload rw-register", "strict-serializable"),
        ("pg_ctlcluster", "postgresql --workload list-append --tuning isolation=read-committed", "read-committed"),
    ],
)
def test_a_database_is_judged_by_what_it_promises(program, options, level, tmp_path):
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not installed")
    checked(f"--system {options} --env local --nodes 1 --nemesis none --time-limit 3 --rate 100", tmp_path / "run")
    assert json.loads(splitbrain(f"check {tmp_path}/run --json"))["files"][0]["isolation"] == level


@local
@pytest.mark.slow
@pytest.mark.rotated
def test_a_database_that_breaks_its_promise_becomes_a_regression_test(tmp_path):
    (tmp_path / "lossy.py").write_text(SQLITE.read_text().replace("elements || ',' || excluded", "excluded"))
    checked(f"--system {tmp_path}/lossy.py --env local --nodes 1 --nemesis none --time-limit 2", tmp_path / "run", 1)
    splitbrain(f"export {tmp_path}/run --pytest {tmp_path}/test_it.py")
    names = {}
    exec((tmp_path / "test_it.py").read_text(), names)
    with pytest.raises(AssertionError, match="not serializable"):
        next(test for name, test in names.items() if name.startswith("test_"))()


@pytest.mark.parametrize(
    ("step", "answer", "outcome"),
    [
        (["r", 1, None], [("r", 1, (2,))], "ok"),
        (["r", 1, None], [[1, 2, 3]], "info"),
        (["r", 1, None], Indefinite("timed out"), "fail"),
        (["append", 1, 2], Indefinite("timed out"), "info"),
        (["append", 1, 2], None, "info"),
        (["append", 1, 2], False, "fail"),
    ],
)
def test_answers_of_clients(step, answer, outcome):
    async def call(method, steps):
        steps[0].clear()
        if isinstance(answer, Exception):
            raise answer
        return answer

    operation = Event(type="invoke", process=0, f="txn", value=[step])
    assert asyncio.run(ListAppend().carry_out(SimpleNamespace(call=call), operation)).type == outcome


@pytest.mark.parametrize(("outcome", "reason"), [("ok", "not read after its last write"), ("fail", "none of 1")])
def test_a_run_that_could_not_have_seen_a_loss_is_unknown(outcome, reason):
    lines = [("invoke", "r", None), ("ok", "r", []), ("invoke", "append", 1), (outcome, "append", 1)]
    events = [Event(type=kind, process=0, f="txn", value=[[action, 0, value]]) for kind, action, value in lines]
    result = ListAppend().check(History.of_events(events), Budget())
    assert result.verdict == "unknown"
    assert reason in result.reason


def test_a_client_that_appends_need_not_know_how_to_write():
    assert not is_served(RwRegister, ["list-append"])
    assert not is_served(Predicate, ["list-append", "rw-register"])


@pytest.mark.parametrize(
    ("rows", "level", "verdict"),
    [("[2, 1]", "serializable", "valid"), ("[1]", "serializable", "unknown"), ("[1]", None, "invalid")],
)
def test_a_run_that_ends_without_an_acknowledged_row_does_not_pass(rows, level, verdict):
    workload = Predicate()
    workload.isolation = level
    assert workload.check(history("insert x 1", "insert x 2", f"then select x {rows}"), Budget()).verdict == verdict


@local
@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("pg_ctlcluster"), reason="PostgreSQL is not installed")
@pytest.mark.parametrize(("isolation", "code"), [("serializable", 0), ("repeatable-read", 1)])
def test_postgresql_has_write_skew_on_predicates_unless_it_is_serializable(isolation, code, tmp_path):
    options = "--system postgresql --workload predicate --env local --nodes 1 --nemesis none --time-limit 4"
    checked(f"{options} --concurrency 10 --rate 500 --tuning isolation={isolation}", tmp_path / "run")
    assert ("G2 (write skew)" in splitbrain(f"check {tmp_path}/run --isolation serializable", code)) == bool(code)
    splitbrain(f"check {tmp_path}/run --isolation repeatable-read")


def test_a_setting_that_is_no_level_must_be_translated():
    with pytest.raises(UsageError, match="promised_isolation"):
        type("Mine", (System,), {"settings": {"isolation": ["fast"]}}).isolation_with({})
