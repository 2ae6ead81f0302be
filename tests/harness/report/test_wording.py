"""Every promise and kind of fault has words of its own, and a report refers to nothing that its reader lacks."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain import Operation, check
from splitbrain.checkers.transactions.levels import LEVELS
from splitbrain.harness.checks.coverage import describe_last_error
from splitbrain.harness.checks.judge import SYSTEM_CHECKS
from splitbrain.harness.checks.node_exits import _quote_around
from splitbrain.harness.checks.outcome import LogPosition
from splitbrain.harness.checks.recovery import _describe_absent
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.environments.crash_recorder import NO_DATA_WANTED
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.report.bug import wording
from splitbrain.harness.report.bug.wording import describe_promise, explain_faults, rephrase
from splitbrain.harness.report.evidence import describe_evidence
from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.timeline.faults import build_fault_entries, read_fault_rows
from splitbrain.harness.workloads import WORKLOADS

RECORDED = Path(__file__).parents[1] / "nemesis" / "recorded_runs"


def row(asked, **fields):
    return FaultRow(fault=asked.partition(":")[0], asked=asked, resolved="n1", begin=0, **fields)


def test_each_promise_has_its_own_words(tmp_path, monkeypatch):
    monkeypatch.delattr(wording, "_describe_custom_promise")
    test = define(Options(env="sim"), seed=1)

    def describe(check="linearizable", level=None, **changes):
        monkeypatch.setattr(wording, "read_isolation_level", lambda run: level)
        return describe_promise(tmp_path, replace(test, **changes), check, None)

    promises = [describe(check) for check in SYSTEM_CHECKS[1:]]
    promises += [describe(level=level.name).replace(level.name, "") for level in LEVELS]
    for name in WORKLOADS:
        workload = WORKLOADS.find(name)
        if not workload.has_transactions:
            promises += [describe(workload=name, consistency=each) for each in (None, *workload.relaxations)]
        if workload.can_be_eventual:
            assert describe(workload=name, consistency="eventual").startswith(wording._LAG)
    assert len(set(promises)) == len(promises)


@pytest.mark.parametrize("name", FAULTS)
def test_each_kind_of_fault_is_explained_once(name):
    kinds = FAULTS[name].choices.get("kind", {})
    assert FAULTS[name].about.kinds.keys() == kinds.keys()
    rows = [row(f"{name}:{kind}:{target}") for kind in kinds or [""] for target in ("one", "all")]
    assert len(explain_faults(rows)) == len(rows) / 2


def test_a_pattern_or_a_custom_fault_is_not_taken_for_a_kind():
    assert explain_faults([row("disk:on=/a:full:b/:lose")]) == explain_faults([row("disk:lose")])
    assert len(explain_faults([row("wipe"), row("wipe", evidence={"returned": {"n1": None}}), row("mine")])) == 3


@pytest.mark.parametrize("results", sorted(RECORDED.glob("*/results.json")), ids=lambda path: path.parent.name)
def test_no_fault_is_described_with_raw_fields(results):
    for fault in read_fault_rows(results.parent, load_results(results.parent)):
        assert not set(describe_evidence(fault)) & set("_{['")
        assert "_ms" not in fault.resolved


@pytest.mark.parametrize(
    ("message", "reference"),
    [
        (_quote_around("cause", ["cause", *["frame"] * 99])[-1], "results.json"),
        (describe_last_error("timeout", 0.5), "--"),
        (_describe_absent(["n1"]), "has_failover"),
        (NO_DATA_WANTED, "--"),
        (f"{LogPosition('n1', 'node.log', 7)}: bad", "node.log"),
    ],
)
def test_references_to_the_run_and_its_options_are_dropped(message, reference):
    assert reference in message
    assert reference not in rephrase(message, "timeline.txt")


def test_the_shorthand_of_faults_is_still_recognized():
    runs = [path.parent for path in RECORDED.glob("*/results.json")]
    entries = [span.entry for run in runs for span in build_fault_entries(run, load_results(run))]
    of_disks = [entry for entry in entries if entry.text.startswith("disk")]
    assert {entry.kind for entry in of_disks} == {"fault", "heal"}
    for entry in of_disks:
        assert rephrase(str(entry), "timeline.txt") != str(entry)


def test_the_shorthand_of_counterexamples_is_still_recognized():
    write = Operation(f="write", key=0, value=1, process=0, call_time=0, return_time=1)
    read = Operation(f="read", key=1, result=1, process=0, call_time=2, return_time=3)
    result = check([write, read], "register")
    stored_reason = "not linearizable. Key 1: process 0 read 1, but nothing had written 1. 1 of 2 keys."
    for message in (stored_reason, result.violation.table()):
        assert rephrase(message, "timeline.txt") != message
