"""Which tests each target of the Makefile runs, and what happens to one that hangs."""

import os
import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support import ROOT, tiers
from support.preloaded import run_forked

CHANGED_TESTS = ROOT / "scripts" / "changed_tests.py"

MARKED = """
import pytest
from hypothesis import given, strategies

def test_plain(): ...

@pytest.mark.integration
def test_expensive(): ...

@pytest.mark.slow
@pytest.mark.release
def test_promise(): ...

@pytest.mark.integration
@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("seed", range(9))
def test_sweep(seed): ...

@given(strategies.integers())
def test_law(number):
    print("drew", number)
"""
SWEEP = [f"sweep[{seed}]" for seed in range(9)]

HANGING = """
import signal, threading, pytest

@pytest.mark.timeout(1)
def test_waits():
    threading.Event().wait()

@pytest.mark.timeout(1, func_only=True)
def test_cannot_be_interrupted():
    signal.signal(signal.SIGALRM, signal.SIG_IGN)
    threading.Event().wait()

def test_later(): ...
"""


@pytest.fixture
def run_suite(tmp_path):
    """Return a function that runs a file of tests with this project's configuration, and returns the output."""
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "tests").mkdir()
    shutil.copy(ROOT / "tests" / "conftest.py", tmp_path / "tests")
    (tmp_path / "tests" / "support").symlink_to(ROOT / "tests" / "support")
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST", "CI"))}

    def run_suite(source, *options):
        (tmp_path / "tests" / "test_sample.py").write_text(source)
        command = [sys.executable, "-m", "pytest", "-rA", *options]
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=300)
        return done.stdout + done.stderr

    return run_suite


def list_tests(outcome, output):
    return re.findall(rf"^{outcome} \S+::test_(\S+)", output, re.MULTILINE)


def list_examples(output):
    return tuple(re.findall(r"drew (\S+)", output))


@pytest.mark.slow
def test_each_test_is_in_one_tier(run_suite):
    passed = {tier: list_tests("PASSED", run_suite(MARKED, "--tier", tier)) for tier in tiers.TIERS}
    assert passed == {"quick": ["plain", "law"], "integration": ["expensive"], "release": ["promise"], "nightly": SWEEP}


@pytest.mark.slow
@pytest.mark.rotated
def test_a_week_covers_a_sweep_and_each_night_draws_new_examples(run_suite):
    outputs = [run_suite(MARKED, "--tier=nightly", f"--night={night}") for night in range(10, 17)]
    passed = [name for output in outputs for name in list_tests("PASSED", output)]
    assert sorted(passed) == ["law"] * 7 + SWEEP
    assert len(set(map(list_examples, outputs))) == 7


@pytest.mark.slow
def test_by_day_the_examples_do_not_depend_on_what_else_is_imported(run_suite):
    examples = list_examples(run_suite(MARKED))
    assert examples
    assert list_examples(run_suite(f"{MARKED}\nimport splitbrain.harness.commands.run")) == examples


@pytest.mark.slow
def test_a_test_that_hangs_prints_its_stack_and_fails(run_suite):
    output = run_suite(HANGING, "--numprocesses=1", "--dist=worksteal", "--tb=short")
    assert list_tests("FAILED", output) == ["waits", "cannot_be_interrupted"]
    assert list_tests("PASSED", output) == ["later"]
    assert "in test_waits" in output
    assert "in test_cannot_be_interrupted" in output


@pytest.mark.slow
@pytest.mark.rotated
def test_a_forked_command_that_hangs_prints_its_stack_and_the_next_one_runs(tmp_path, capsys):
    (tmp_path / "stuck.py").write_text("import threading\nthreading.Event().wait()")
    with pytest.raises(subprocess.TimeoutExpired):
        run_forked("run", "--system", "stuck.py", cwd=tmp_path, timeout=5)
    assert "most recent call first" in capsys.readouterr().err
    assert run_forked("nonsense").returncode == 254


@pytest.mark.parametrize(
    ("changed", "test"),
    [
        ("harness/explore/sweep.py", "harness/explore/test_point_runs.py"),
        ("harness/report/bug/document.py", "harness/report/test_bug.py"),
        ("harness/environments/ssh/login.py", "conformance/test_ssh_runs.py"),
        ("tests/support/crashing_store.py", "harness/evidence/test_retries.py"),
        ("tests/support/paxos_server.py", "harness/nemesis/faults/test_nodes.py"),
        ("tests/harness/compose/projects/store.py", "harness/compose/test_shapes.py"),
        ("tests/harness/test_cli.py", "harness/test_cli.py"),
        ("docs/explore.md", "test_docs.py"),
    ],
)
def test_a_change_selects_the_tests_of_its_folder(monkeypatch, changed, test):
    monkeypatch.chdir(ROOT)
    selected = runpy.run_path(CHANGED_TESTS)["find_tests"](Path(changed))
    assert Path("tests", test) in selected
    assert Path("tests/raft_impl/test_paper.py") not in selected


def test_an_unknown_base_is_refused():
    done = subprocess.run([sys.executable, CHANGED_TESTS, "no-such-commit"], capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (254, "", 1)
