"""A failing run prints about one screen, and leaves the rest to its report page and report.txt."""

from __future__ import annotations

import html
import json

import pytest

from splitbrain.harness.report.text import SCREEN_LINES, omit_middle
from splitbrain.raft_impl.node import Node

SIM = ("run", "--env", "sim", "--rate", 100)


def run_and_check_screen(splitbrain, tmp_path, *options):
    """Return the output of a failing run and its checks, after asserting that the page has all that is left out."""
    code, out, _ = splitbrain(*SIM, *options)
    run = tmp_path / "store" / "latest"
    assert code == 1
    assert len(out.splitlines()) <= SCREEN_LINES
    assert '{"node":' not in out
    assert "report.html\n" in out
    assert out.splitlines()[-1].startswith("invalid: ")
    checks = json.loads((run / "results.json").read_text())["checks"]
    page, report = html.unescape((run / "report.html").read_text()), (run / "report.txt").read_text()
    for check in checks.values():
        if check["verdict"] == "invalid":
            assert all(failure["reason"].rstrip(".") in page for failure in check["others"])
            assert check["detail"] in report
    for line in checks["invariants"]["detail"].splitlines():
        assert line.strip() in page
    return out, checks


@pytest.mark.slow
def test_a_linearizability_failure_keeps_its_counterexample(splitbrain, tmp_path):
    options = ("--mutant", "C1", "--seed", 2, "--nemesis", "all", "--time-limit", 12, "--rate", 200)
    out, checks = run_and_check_screen(splitbrain, tmp_path, *options)
    assert checks["linearizable"]["detail"] in out
    assert '{"node":' in checks["invariants"]["detail"]
    assert "(shortened; see the report page)" in out
    assert " s  violation  " in out


def test_a_violated_invariant_is_named_without_its_trace_records(splitbrain, tmp_path):
    options = ("--mutant", "Q1", "--seed", 1, "--nodes", 3, "--nemesis", "none", "--time-limit", 1)
    out, checks = run_and_check_screen(splitbrain, tmp_path, *options)
    assert checks["linearizable"]["verdict"] == "valid"
    assert "Linearizable Reads" in out.splitlines()[-1]


@pytest.mark.integration
def test_a_crash_is_named(splitbrain, tmp_path, monkeypatch):
    tick = Node.tick

    def buggy(node, count):
        if (node.config.node, node.boot) == ("n2", 1) and node.register.applied > 3:
            raise KeyError("a bug")
        tick(node, count)

    monkeypatch.setattr(Node, "tick", buggy)
    options = ("--seed", 1, "--nodes", 3, "--nemesis", "kill:all", "--time-limit", 4)
    out, _ = run_and_check_screen(splitbrain, tmp_path, *options)
    assert "n2 exited with status 1" in out


@pytest.mark.integration
def test_a_check_of_isolation_is_called_by_its_level(splitbrain, tmp_path):
    options = ("--workload", "list-append", "--seed", 1, "--nodes", 3, "--nemesis", "none", "--time-limit", 1)
    _, out, _ = splitbrain(*SIM, *options)
    run = tmp_path / "store" / "latest"
    assert "linearizable" in json.loads((run / "results.json").read_text())["checks"]
    for text in (out, splitbrain("show", run)[1], (run / "report.txt").read_text()):
        assert "\nstrict-serializable valid" in text
        assert "\nlinearizable" not in text
    splitbrain("report", run)
    assert ">linearizable<" not in (run / "report.html").read_text()


def test_a_long_counterexample_keeps_its_title_and_its_end():
    lines = [str(number) for number in range(30)]
    assert omit_middle(lines, 30) == lines
    assert omit_middle(lines, 5) == ["0", "1", "    ... 26 more lines; see the report page", "28", "29"]
