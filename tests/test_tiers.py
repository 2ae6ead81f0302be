"""Which tests each target of the Makefile runs, and what happens to one that hangs."""

import os
import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path
from zlib import crc32

import pytest
from ruamel.yaml import YAML

from splitbrain.harness.environments.local import namespaces
from support import ROOT
from support.plugins import failure_record, tiers
from support.processes.preloaded import run_forked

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

ROTATED = """
import os, signal, threading, pytest
from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.rotated]

@pytest.fixture
def fate(request):
    file = Path(request.node.callspec.id)
    fate = file.read_text() if file.exists() else "pass"
    assert fate != "fail in set-up"
    yield fate
    assert fate != "fail in teardown"

@pytest.mark.parametrize("name", [pytest.param(name, marks=MARKS) for name in "abcdefg"])
def test_case(name, fate):
    assert fate != "fail"
    if fate == "skip":
        pytest.skip()
    if fate == "crash":
        os._exit(1)
    if fate == "hang":
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
        threading.Event().wait()
"""
"""Seven cases, so one for each night. A file with the name of a case says what happens to the case."""
FIRST_NIGHT = crc32(b"tests/test_sample.py")
NIGHT_OF_A = f"--night={FIRST_NIGHT}"
NIGHT_OF_G = f"--night={FIRST_NIGHT - 1}"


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


EVERY_NIGHT = [
    "tests/harness/vm/test_runs.py::test_seeds_differ_and_a_replay_with_other_input_says_so",
    "tests/conformance/test_killed_harness.py::test_heal_cleans_up_after_a_killed_harness[after-apply-local]",
    "tests/conformance/test_killed_harness.py::test_heal_cleans_up_after_a_killed_harness[after-apply-docker]",
]


@pytest.mark.integration
def test_a_whole_vm_run_and_a_killed_harness_run_every_night():
    files = {case.partition("::")[0] for case in EVERY_NIGHT}
    command = [sys.executable, "-m", "pytest", "--collect-only", "--tier=nightly", "-m", "not rotated", *files]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=300)
    assert set(EVERY_NIGHT) <= set(done.stdout.splitlines()), done.stdout + done.stderr


@pytest.fixture
def run_rotated(run_suite, tmp_path):
    """Return a function that runs `ROTATED` with a fate for some cases, and returns the output."""

    def run_rotated(*options, marks="()", **fates):
        for name in "abcdefg":
            (tmp_path / name).write_text(fates.get(name, "pass"))
        return run_suite(ROTATED.replace("MARKS", marks), *options)

    return run_rotated


def list_passed_cases(output):
    return "".join(sorted(name.removeprefix("case").strip("[]") for name in list_tests("PASSED", output)))


@pytest.mark.slow
def test_a_failed_case_runs_every_night_until_it_passes(run_rotated):
    run_rotated(a="fail", b="fail in set-up", c="fail in teardown", d="skip")
    assert list_passed_cases(run_rotated(NIGHT_OF_G, a="fail", b="skip")) == "cg"
    assert list_passed_cases(run_rotated(NIGHT_OF_G)) == "abg"
    assert list_passed_cases(run_rotated(NIGHT_OF_G)) == "g"


@pytest.mark.slow
def test_a_case_that_fails_in_its_turn_runs_in_the_next_night(run_rotated):
    run_rotated(NIGHT_OF_G, g="fail")
    assert list_passed_cases(run_rotated(NIGHT_OF_A)) == "ag"


@pytest.mark.slow
def test_a_partial_run_forgets_only_the_failures_that_it_has_seen_pass(run_rotated):
    run_rotated(a="fail", b="fail", c="fail")
    assert list_passed_cases(run_rotated(NIGHT_OF_G, "-k", "case[a]")) == "a"
    run_rotated("--setup-only")
    assert list_passed_cases(run_rotated(NIGHT_OF_G)) == "bcg"


@pytest.mark.slow
def test_a_case_that_crashes_its_worker_runs_again(run_rotated):
    workers = ["--numprocesses=1", "--dist=worksteal"]
    run_rotated(*workers, a="fail", b="crash", c="fail")
    # The second worker starts after `a` has passed, and must still select the same cases as the first.
    assert list_passed_cases(run_rotated(*workers, NIGHT_OF_G, b="crash")) == "acg"
    assert list_passed_cases(run_rotated(*workers, NIGHT_OF_G)) == "bg"


@pytest.mark.slow
def test_a_case_whose_hang_ends_the_session_runs_again(run_rotated):
    output = run_rotated("-k", "case[b]", marks="pytest.mark.timeout(1, func_only=True)", b="hang")
    assert "in test_case" in output
    assert list_passed_cases(run_rotated(NIGHT_OF_G)) == "bg"


@pytest.mark.slow
@pytest.mark.skipif(
    namespaces.why_unavailable() is not None or namespaces.is_inside(), reason="no namespace can be had here"
)
def test_a_case_that_fails_inside_the_namespace_runs_again(run_rotated):
    run_rotated(marks="pytest.mark.local", a="fail", b="skip", c="crash")
    assert list_passed_cases(run_rotated(NIGHT_OF_G, marks="pytest.mark.local")) == "acg"
    assert list_passed_cases(run_rotated(NIGHT_OF_G)) == "g"


@pytest.mark.slow
def test_damaged_entries_and_removed_cases_hide_no_failure(run_suite, run_rotated, tmp_path):
    run_suite(ROTATED.replace("MARKS", "()").replace("test_case", "test_removed").replace('!= "fail"', "is None"))
    run_rotated(a="fail")
    entries = list((tmp_path / failure_record.DIRECTORY).iterdir())
    assert len(entries) == 8
    for entry in entries:
        entry.write_bytes(b"\xff\0")
    assert list_passed_cases(run_rotated(NIGHT_OF_G)) == "ag"


@pytest.mark.slow
def test_an_unusable_record_is_reported(run_rotated, tmp_path):
    (tmp_path / failure_record.DIRECTORY).touch()
    (line,) = run_rotated(NIGHT_OF_G).strip().splitlines()
    assert f"{failure_record.DIRECTORY}: Not a directory; remove it" in line
    by_day = run_rotated()
    assert list_passed_cases(by_day) == "abcdefg"
    assert "cannot be recorded" in by_day


def test_the_workflow_carries_the_record_to_the_next_night_even_after_a_failure():
    job = YAML(typ="safe").load(ROOT / ".github/workflows/nightly-tests.yml")["jobs"]["test"]
    steps = [step for step in job["steps"] if "actions/cache" in step.get("uses", "") or ".ci/" in step.get("run", "")]
    restore, run, save = steps
    assert restore["with"]["path"] == save["with"]["path"] == failure_record.DIRECTORY
    assert save["with"]["key"].startswith(restore["with"]["restore-keys"])
    assert "github.run_id" in save["with"]["key"], "a cache cannot be overwritten"
    assert save["if"] == f"always() && {restore['if']}"
    assert run["timeout-minutes"] < job["timeout-minutes"]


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


def find_tests(changed):
    return runpy.run_path(CHANGED_TESTS)["find_tests"](Path(changed))


@pytest.mark.parametrize(
    ("changed", "test"),
    [
        ("harness/explore/sweep.py", "harness/explore/test_point_runs.py"),
        ("harness/report/bug/document.py", "harness/report/test_bug.py"),
        ("harness/environments/ssh/login.py", "conformance/test_ssh_runs.py"),
        ("tests/support/toys/crashing_store.py", "harness/evidence/test_retries.py"),
        ("tests/support/toys/paxos_server.py", "harness/nemesis/faults/test_nodes.py"),
        ("tests/harness/compose/projects/store.py", "harness/compose/test_shapes.py"),
        ("tests/harness/test_cli.py", "harness/test_cli.py"),
        ("docs/explore.md", "test_docs.py"),
    ],
)
def test_a_change_selects_the_tests_of_its_folder(monkeypatch, changed, test):
    monkeypatch.chdir(ROOT)
    selected = find_tests(changed)
    assert Path("tests", test) in selected
    assert Path("tests/raft_impl/test_paper.py") not in selected


def test_a_change_in_a_sub_package_selects_its_tests_and_the_tests_of_its_parent(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    tests = {folder: Path("tests/harness", folder, "test_it.py") for folder in ("", "run", "run/inner", "run/other")}
    for test in tests.values():
        test.parent.mkdir(parents=True)
        test.touch()
    assert find_tests("harness/run/inner/stage.py") == {tests["run"], tests["run/inner"]}
    assert find_tests("harness/run/untested/stage.py") == {tests["run"]}


DECIDING = [
    *(f"harness/{package}/any.py" for package in ("run", "run/recovery", "checks", "cluster", "nemesis", "workloads")),
    *(f"harness/{package}/any.py" for package in ("agent", "campaign/gate", "compose/model", "new_package")),
    *("harness/store.py", "checkers/result.py", "raft_impl/log.py", "src/splitbrain/systems.py", "requirements.lock"),
]
NOT_DECIDING = ["harness/report/text.py", "harness/shrink/attempt.py", "docs/faults.md", "benchmarks/mutants.py"]


@pytest.mark.parametrize("changed", DECIDING + NOT_DECIDING)
def test_the_matrix_is_selected_by_what_can_affect_a_verdict(monkeypatch, changed):
    monkeypatch.chdir(ROOT)
    is_selected = Path("tests/harness/matrix/test_law.py") in find_tests(changed)
    assert is_selected == (changed in DECIDING)


def test_an_unknown_base_is_refused():
    done = subprocess.run([sys.executable, CHANGED_TESTS, "no-such-commit"], capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (254, "", 1)
