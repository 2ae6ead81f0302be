"""An adapter's own checks: how they are declared, what their outcomes mean, and that their rows reach every output."""

from __future__ import annotations

import asyncio
import threading
from types import SimpleNamespace

import pytest

from splitbrain import Event, Failure, System, Verdict
from splitbrain.harness.checks.custom import run_custom_checks
from splitbrain.harness.cli import call
from splitbrain.harness.errors import UsageError
from splitbrain.harness.systems.checks import Check, list_checks
from support.toys.quirky_system import call_json, run_json, write_adapter


class Calls(Check):
    def __init__(self, function=lambda *inputs: None, **attributes):
        vars(self).update(attributes, function=function)

    def check(self, history, logs, nodes):
        return self.function(history, logs, nodes)


def run_check(directory, check, has_recovered=True):
    async def fetch(run):
        (run / "n1").mkdir(exist_ok=True)
        (run / "n1" / "node.log").write_text("ready\n")

    environment = SimpleNamespace(nodes=("n1", "n2"), fetch=fetch, location=lambda node: f"at {node}")
    environment.call_adapter = lambda function, *arguments: function(*arguments)
    events = [Event(index=at, time=at, type=kind, process=0, f="read") for at, kind in enumerate(["invoke", "ok"])]
    system = type("Kv", (System,), {"checks": [check]})()
    (row,) = asyncio.run(
        run_custom_checks(system, environment, events, directory, environment.nodes if has_recovered else None)
    ).values()
    return row


def throw(error):
    raise error


async def fail_later(*inputs):
    return "late"


@pytest.mark.parametrize(
    ("function", "verdict", "told"),
    [
        (
            lambda history, logs, nodes: (len(history), logs["n1"], nodes[1]) == (1, "ready\n", "at n2"),
            "valid",
            "passed",
        ),
        (lambda *inputs: None, "valid", "passed"),
        (lambda *inputs: False, "invalid", "returned False (test_custom.py:"),
        (lambda *inputs: "n2 differs", "invalid", "the check calls failed: n2 differs"),
        (lambda *inputs: throw(AssertionError("lost")), "invalid", "lost (test_custom.py:"),
        (fail_later, "invalid", "late"),
        (lambda *inputs: 1 / 0, "unknown", "ZeroDivisionError: division by zero (test_custom.py:"),
        (lambda *inputs: throw(SystemExit(0)), "unknown", "it raised SystemExit"),
        (lambda *inputs: throw(TimeoutError("its own")), "unknown", "it raised TimeoutError: its own"),
        (lambda *inputs: [], "valid", "passed"),
        (lambda *inputs: Failure("lost", "key 1"), "invalid", "the check calls failed: lost: key 1"),
        (lambda *inputs: [0], "unknown", "it returned [0]"),
        (lambda history, logs, nodes: all(logs.values()), "unknown", "n2/node.log, which could not be fetched"),
    ],
)
def test_the_outcome_of_a_check(tmp_path, function, verdict, told):
    row = run_check(tmp_path, Calls(function))
    assert row.verdict == verdict
    assert told in row.reason


def test_a_check_that_hangs_is_unknown(tmp_path):
    released = threading.Event()
    row = run_check(tmp_path, Calls(lambda *inputs: released.wait(10), timeout_s=0.05))
    released.set()
    assert row.verdict is Verdict.UNKNOWN
    assert "raise its `timeout_s`" in row.reason


def test_without_recovery_only_a_check_of_the_live_nodes_is_unknown(tmp_path):
    of_nodes = run_check(tmp_path, Calls(lambda history, logs, nodes: f"{[*nodes]} differ"), has_recovered=False)
    of_logs = run_check(tmp_path, Calls(lambda history, logs, nodes: logs["n1"]), has_recovered=False)
    assert (of_nodes.verdict, of_logs.verdict) == (Verdict.UNKNOWN, Verdict.INVALID)


def test_the_signature_does_not_depend_on_the_message(tmp_path):
    first, second = (run_check(tmp_path, Calls(lambda *inputs, text=text: text)) for text in ("apple", "pear"))
    assert first.identity == second.identity


@pytest.mark.parametrize(
    ("checks", "told"),
    [
        (Calls, "must be a list of checks"),
        ({"calls": Calls}, "must be a list of checks, not a dict"),
        ([Calls, len], "must be a subclass of splitbrain.Check"),
        ([Calls, Calls()], "the name calls is taken"),
        ([Calls(name="recovery")], "the name recovery is taken"),
        ([Calls(name="../x")], "the `name` of Calls must be"),
        ([Calls(timeout_s=0)], "the `timeout_s` of Calls must be"),
        ([type("Empty", (Check,), {})], "Empty has no method `check"),
    ],
)
def test_bad_declarations_are_refused(checks, told):
    with pytest.raises(UsageError, match=told):
        type("Bad", (System,), {"checks": checks})


def test_checks_may_be_a_property():
    system = type("Tuned", (System,), {"checks": property(lambda self: [Calls])})
    assert list_checks(system()) == [Calls]


CHECKS = """
class Live(Check):
    def check(self, history, logs, nodes):
        assert len(history) > 0 and "serving" in logs["n1"]
        assert self.system.client(nodes[0], nodes).read("unused") is None

class Replicas(Check):
    def check(self, history, logs, nodes):
        return f"<b> differs after {len(history)} operations"
"""


@pytest.mark.slow
def test_a_failed_check_is_shown_and_replayed(tmp_path, capsys):
    adapter = write_adapter(tmp_path, "checks = [Live, Replicas()]", CHECKS)
    results = run_json(adapter)
    assert [results["checks"][name]["verdict"] for name in ("live", "replicas")] == ["valid", "invalid"]
    assert results["reason"].startswith("the check replicas failed: <b> differs")
    assert call_json(tmp_path, "replay", results["run"], "--system", adapter)["tally"]["failed"] == 1
    store = ["--store", str(tmp_path / "store")]
    assert call(["show", results["run"], *store]) == 0
    assert "signature      replicas: the custom check failed" in capsys.readouterr().out
    assert call(["export", results["run"], "--system", str(adapter), "--pytest", str(tmp_path / "test_it.py")]) == 0
    assert "replicas: the custom check failed" in (tmp_path / "test_it.py").read_text()


@pytest.mark.slow
def test_a_failed_check_fails_the_gate_until_a_baseline_accepts_it(tmp_path):
    adapter = write_adapter(tmp_path, "checks = [Replicas]", CHECKS)
    options = ["--env", "local", "--nodes", "1", "--nemesis", "none", "--time-limit", "1", "--operation-timeout", "3"]
    call_json(tmp_path, "campaign", "--system", adapter, "--seeds", "1", *options, "--drop-data")
    gate, baseline = ["gate", "campaign", "--store", str(tmp_path / "store")], tmp_path / "known.json"
    assert call([*gate, "--report", "junit", "--to", str(tmp_path)]) == 1
    assert "replicas: the custom check failed" in (tmp_path / "junit.xml").read_text()
    call([*gate, "--write-baseline", str(baseline)])
    assert call([*gate, "--baseline", str(baseline)]) == 0


@pytest.mark.slow
def test_a_run_that_does_not_get_that_far_leaves_its_checks_unknown(tmp_path):
    results = run_json(write_adapter(tmp_path, "checks = [Replicas]", CHECKS), "--tuning", "end=at-start")
    assert results["checks"]["replicas"]["verdict"] == "unknown"
