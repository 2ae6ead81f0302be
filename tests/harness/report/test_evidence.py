"""The page of a run and `splitbrain show` say what a power failure lost, whatever the stored evidence holds."""

from __future__ import annotations

import json

import pytest

from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.report.evidence import Loss, describe_evidence, read_losses
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.report.stored_runs import render_run_details
from splitbrain.harness.stored_runs.run import read_results
from splitbrain.harness.stored_runs.verification import read_run_row
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case

LOSS = {"bytes": 8292, "files": {"db": 100, "wal/0.wal": 8192}, "names": ["rename tmp -> state"]}
NO_LOSS = {"bytes": 0, "files": {}, "more_files": 0, "names": [], "more_names": 0}


def fault_with(evidence, name="disk"):
    return FaultRow(fault=name, asked=name, resolved="", begin=0.0, evidence=evidence)


@pytest.fixture(scope="module")
def display(tmp_path_factory):
    """A function that gives a stored run faults with these losses, and returns its page and its lines in `show`."""
    store = tmp_path_factory.mktemp("store")
    directory = run_case(define_case(env="sim", nemesis="none", time_limit=1, rate=10, seed=1), store).directory
    row, results = read_run_row(store, directory), json.loads((directory / "results.json").read_text())

    def render(*losses):
        fault = {"fault": "disk", "asked": "disk:lose", "resolved": "lose disk of n1", "begin": 0.2, "end": 0.7}
        faults = [{**fault, "evidence": {"writes": {"n1": 3}, "lost": lost}} for lost in losses]
        (directory / "results.json").write_text(json.dumps({**results, "faults": faults}))
        return build_report(directory).render_html(), render_run_details(store, row, read_results(directory))

    return render


def test_each_lost_file_and_directory_operation_is_listed(display):
    page, lines = display({"n1": LOSS, "n2": NO_LOSS})
    assert "<tr><td>0.7 s</td><td>n1</td><td>wal/0.wal</td><td>8,192 bytes lost</td></tr>" in page
    assert "<td>rename tmp -&gt; state</td><td>undone</td>" in page
    summary = "n1 (8,292 bytes in 2 files and 1 directory operation), n2 (nothing)"
    items = ["n1  wal/0.wal: 8,192 bytes lost", "n1  db: 100 bytes lost", "n1  rename tmp -> state: undone"]
    assert "\n".join([summary, *items]) in "\n".join(line.strip() for line in lines)


def test_there_is_no_table_if_nothing_was_lost(display):
    page, _ = display({"n1": NO_LOSS})
    assert "Lost in power failures" not in page
    assert "n1 (nothing)" in page


def test_a_file_name_cannot_become_markup_or_a_control_sequence(display):
    name = "</script><img src=x>\x1b[2J\n::error::"
    page, lines = display({"n1": {"bytes": 1, "files": {name: 1}, "names": [f"create {name}"]}})
    assert "<img" not in page
    assert page.count("&lt;img src=x&gt;\\x1b[2J\\x0a") == 2
    assert all(line.isprintable() for line in lines)


def test_many_losses_with_long_names_stay_bounded(display):
    files = {f"{number}{'x' * 1000}": 1 for number in range(20)}
    page, lines = display(*[{"n1": {"bytes": 20, "files": files}}] * 30)
    assert "(30 more rows, from results.json)" in page
    assert "x" * 200 not in page
    assert sum("(16 more files): 16 bytes lost" in line for line in lines) == 6


def test_items_beyond_the_limit_are_counted_with_those_that_the_evidence_omits():
    loss = Loss(bytes=100, files={"a": 10, "b": 60}, more_files=3, names=["create a", "create b"], more_names=1)
    assert loss.list_items(1) == [
        ("b", "60 bytes lost"),
        ("(4 more files)", "40 bytes lost"),
        ("create a", "undone"),
        ("(2 more directory operations)", "undone"),
    ]


@pytest.mark.parametrize(
    "record",
    [None, 7, "x" * 10_000, [], {}, {"bytes": "many"}, {"bytes": -1}, {"bytes": 1, "files": ["a"]}],
    ids=lambda record: repr(record)[:30],
)
def test_a_malformed_record_is_shown_as_it_is_and_hides_no_other(record):
    fault = fault_with({"lost": {"n1": LOSS, "n2": record}})
    assert list(read_losses(fault)) == ["n1"]
    assert "n1 (8,292 bytes" in describe_evidence(fault)
    assert len(describe_evidence(fault)) <= 1000
    assert read_losses(fault_with({"lost": record})).keys() == set()


def test_a_custom_fault_may_use_the_same_word():
    fault = fault_with({"lost": {"n1": {"bytes": 5}}}, "mine")
    assert not read_losses(fault)
    assert describe_evidence(fault).endswith("n1 (bytes 5)")


def test_corruption_and_clock_reads_are_put_into_words():
    corrupt = {"corrupted": {"n1": {"file": "wal/0.wal", "offset": 77}}, "misread": {"n1": 1}}
    assert "n1 (wal/0.wal at offset 77)" in describe_evidence(fault_with(corrupt))
    clock = {"off_ms": {"n1": 3600000.2}, "rate": {}, "reads": {"n1": {"wall": 10, "monotonic": 2000}}}
    offset, reads = describe_evidence(fault_with(clock, "clock")).split("; ")
    assert "3600000" in offset
    assert "10 wall and 2,000 monotonic" in reads


@pytest.mark.parametrize(
    ("fault", "measure"),
    [
        ("kill", "killed"),
        ("pause", "stopped"),
        ("shutdown", "stopped"),
        ("restart", "started"),
        ("membership", "ended"),
    ],
)
def test_a_process_id_is_called_one(fault, measure):
    assert describe_evidence(fault_with({measure: {"n1": 61}}, fault)) == f"{measure} n1 (pid 61)"
    assert "pid" not in describe_evidence(fault_with({measure: {"n1": 61}}, "mine"))
    assert "pid" not in describe_evidence(fault_with({measure: {"n1": True}}, fault))
