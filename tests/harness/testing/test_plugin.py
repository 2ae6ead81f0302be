"""The pytest plugin as its users meet it: what passes, fails and is skipped, what is said of it, what is refused."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from splitbrain import Operation, assert_linearizable
from support.processes.preloaded import run_forked
from support.processes.waiting import eventually
from support.samples.ci_commands import COMMANDS, find_commands

pytest_plugins = ["pytester"]

QUICK = 'nodes=3, nemesis="none", time_limit=1, rate=50'
BROKEN = 'nodes=3, nemesis="partition:leader", interval=1, time_limit=3, rate=100, mutant="C1"'


@pytest.fixture
def tried(pytester, session, monkeypatch):
    """A function: the outcome of a test file that has this text, run with these options."""
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere/docker.sock")

    def tried(text, *options):
        pytester.makepyfile("import pytest\n" + text)
        return session("-rs", *options)

    return tried


def one(marker, body="splitbrain_run.assert_valid()"):
    return f"@pytest.mark.splitbrain({marker})\ndef test_it(splitbrain_run):\n    {body}\n"


# -- how it ends


@pytest.mark.integration
def test_a_failure_says_why_and_how_to_have_it_again(tried, pytester):
    result = tried(one(f"{BROKEN}, seeds=[2]"))
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        [
            "*AssertionError: invalid: not linearizable. Key *: process *",
            "* > * .. * -> *",
            "*- splitbrain -*",
            "run directory  *",
            "artefact       *artefact.json",
            "to replay      splitbrain replay *artefact.json",
            "to run again   splitbrain run --env sim --nodes 3 *--mutant C1 --seed 2",
        ]
    )
    artefact = next(line.split()[1] for line in result.outlines if line.startswith("artefact "))
    replayed = run_forked("replay", artefact, "--store", str(pytester.path / "store"), timeout=120)
    assert replayed.returncode == 1
    assert "as recorded" in replayed.stdout


@pytest.mark.integration
@pytest.mark.parametrize(
    "faults", ['nemesis="partition:leader", interval=1', 'scenario=["start partition:leader", "wait 2s"]']
)
def test_a_failing_run_has_its_reports_and_the_output_names_the_page(tried, pytester, faults):
    marker = f'nodes=3, {faults}, time_limit=3, rate=100, mutant="C1", seeds=[2]'
    result = tried(one(marker), "--splitbrain-store", str(pytester.path / "store"))
    result.assert_outcomes(failed=1)
    (page,) = {path.resolve() for path in pytester.path.glob("store/*/*/report.html")}
    assert str(page) in result.stdout.str()
    assert page.with_name("report.txt").read_text().splitlines()[-1].startswith("invalid")


@pytest.mark.integration
def test_a_test_whose_environment_cannot_start_fails(tried):
    result = tried(one('env="docker", seeds=[1]'))
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*no Docker Engine answers at unix:///nowhere/*--splitbrain-skip-unavailable*"])
    assert "During handling" not in result.stdout.str()


@pytest.mark.slow
def test_the_user_may_have_such_a_test_skipped_with_the_reason(tried):
    result = tried(one('env="docker", seeds=[1]'), "--splitbrain-skip-unavailable")
    result.assert_outcomes(skipped=1)
    result.stdout.fnmatch_lines(["SKIPPED*--env docker: no Docker Engine answers at unix:///nowhere/docker.sock*"])


@pytest.mark.slow
def test_the_user_may_still_require_docker(tried):
    result = tried(one('env="docker", seeds=[1]'), "--splitbrain-skip-unavailable", "--require-docker")
    result.assert_outcomes(errors=1)


_TESTS_THAT_QUOTE_THE_SYSTEM = """
from splitbrain import Operation, assert_linearizable, check

@pytest.fixture
def history():
    said = open("said.txt", newline="").read()
    print(said)
    return [Operation(process=1, f="read", result=line, call_time=0, return_time=1) for line in said.split("\\n")][1:2]

def test_assertion(history):
    assert_linearizable(history)

def test_comparison(history):
    assert check(history, "register").reason == history[0].result

def test_message(history):
    pytest.fail(open("said.txt", newline="").read(), pytrace=False)

def test_expected_failure(history):
    pytest.xfail(open("said.txt", newline="").read())

def test_captured_output(history):
    pass
"""


@pytest.mark.integration
def test_no_text_of_the_system_is_a_command_for_ci(tried, pytester, monkeypatch):
    monkeypatch.setenv("CI", "true")  # pytest then prints whole messages in its summary
    (pytester.path / "said.txt").write_text("\n".join(COMMANDS))
    result = tried(_TESTS_THAT_QUOTE_THE_SYSTEM, "-rA", "--showlocals", "-vv")
    result.assert_outcomes(failed=3, xfailed=1, passed=1)
    assert result.stdout.str().count("planted") > 5 * len(COMMANDS)
    assert find_commands(result.stdout.str()) == []


@pytest.mark.parametrize("command", COMMANDS)
def test_the_message_of_an_assertion_is_no_command_under_any_test_runner(command):
    with pytest.raises(AssertionError, match="planted") as failure:
        assert_linearizable([Operation(process=1, f="read", result=command, call_time=0, return_time=1)])
    assert find_commands(str(failure.value)) == []


@pytest.mark.slow
def test_a_test_gets_the_history_and_the_faults(tried):
    body = """
    from splitbrain import assert_linearizable
    assert_linearizable(splitbrain_run.history, "versioned-register")
    assert splitbrain_run.verdict == "valid"
    assert len(splitbrain_run.history) == splitbrain_run.results.operations["total"] > 50
    assert [window.fault for window in splitbrain_run.schedule] == ["kill"]
    """
    schedule = '[{"fault": "kill", "begin_ns": 10**9, "end_ns": 2 * 10**9, "asked": {"target": "leader"}}]'
    tried(one(f"nodes=3, time_limit=3, rate=50, seeds=[1], schedule={schedule}", body)).assert_outcomes(passed=1)


@pytest.mark.slow
def test_one_item_a_seed_passes_and_a_mark_of_a_module_holds_unless_a_test_says_else(tried):
    result = tried(
        f"pytestmark = pytest.mark.splitbrain({QUICK}, seeds=range(2))\n"
        "def test_as_the_module(splitbrain_run):\n"
        "    splitbrain_run.assert_valid()\n    assert len(splitbrain_run.test.nodes) == 3\n"
        "@pytest.mark.splitbrain(nodes=5, seeds=[3])\n"
        "def test_else(splitbrain_run):\n    assert len(splitbrain_run.test.nodes) == 5\n"
        "def test_that_has_nothing_to_do_with_it():\n    pass\n",
        "-v",
    )
    result.assert_outcomes(passed=4)
    result.stdout.fnmatch_lines(["*as_the_module[[]seed0]*", "*as_the_module[[]seed1]*", "*test_else[[]seed3]*"])


SESSION = """
import os, subprocess, sys
child = [sys.executable, "-P", "-m", "splitbrain.harness.testing.child", str(os.getpid())]
subprocess.Popen([*child, "run", "--env", "sim", "--time-limit", "100000", "--store", sys.argv[1]])
sys.stdin.read()
os._exit(1)
"""


@pytest.mark.integration
def test_a_run_does_not_outlive_a_session_that_ends_without_a_word(tmp_path):
    with subprocess.Popen(
        [sys.executable, "-c", SESSION, str(tmp_path)], stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as session:
        eventually("the run has begun", lambda: [*tmp_path.glob("*/*/history.jsonl")], 60)
        _, said = session.communicate(timeout=60)  # it lasts until the run has ended as well
    assert said.endswith("interrupted; everything it started has been stopped\n")


# -- options


@pytest.mark.slow
def test_seeds_the_environment_and_the_store_can_be_given_for_all(tried, pytester):
    test = one(f'{QUICK}, env="docker", seeds=[9]')
    options = ("--splitbrain-seeds", "3..5", "--splitbrain-env", "sim", "--splitbrain-store", "kept")
    result = tried(test, *options, "-v")
    result.assert_outcomes(passed=3)
    result.stdout.fnmatch_lines(["splitbrain: seeds 3..5", "*seed3*", "*seed4*", "*seed5*"])
    assert (pytester.path / "kept" / "latest" / "history.jsonl").exists()


@pytest.mark.slow
def test_the_seed_that_was_drawn_is_in_the_header_and_is_the_one_that_is_used(tried):
    result = tried(one(QUICK, "print('used', splitbrain_run.test.seed)"), "-s")
    header = re.search(r"splitbrain: seed (\d+) .*--splitbrain-seeds (\d+)", result.stdout.str())
    used = re.search(r"used (\d+)", result.stdout.str())
    assert header[1] == header[2] == used[1]


@pytest.mark.slow
def test_no_run_begins_after_the_budget(tried):
    result = tried(one(f"{QUICK}, seeds=range(4)"), "--splitbrain-budget", "0.001")
    result.assert_outcomes(passed=1, skipped=3)
    result.stdout.fnmatch_lines(["SKIPPED*the budget of 0.001 s is spent*"])


@pytest.mark.slow
def test_workers_of_xdist_share_the_work_and_the_seed(tried):
    body = "print('used', splitbrain_run.test.seed); assert splitbrain_run.verdict == 'unknown'"
    text = one(QUICK, body) + one(f"{QUICK}, seeds=[1, 2, 3]").replace("test_it", "test_seeds")
    result = tried(text, "-n", "2", "-v")
    result.assert_outcomes(passed=3, failed=1)
    header = re.search(r"splitbrain: seed (\d+) ", result.stdout.str())
    assert re.search(r"used (\d+)", result.stdout.str())[1] == header[1]
    result.stdout.fnmatch_lines(["*- splitbrain -*", f"to run again *--seed {header[1]}"])


# -- what is refused


REFUSED = {
    "no_seeds": (one("seeds=[]"), "seeds=[[][]]: give at least one number"),
    "bad_seeds": (one('seeds=["tuesday"]'), "give at least one number"),
    "fault": (one('nemesis="gremlins", seeds=[1]'), "unknown fault; choose from partition"),
    "two_numbers": (one("nodes=0, rate=-1, seeds=[1]"), "--nodes 0*--rate -1"),
    "environment": (
        one('env="moon", seeds=[1]'),
        "--env moon: must be one of auto, attach, docker, local, sim, ssh",
    ),
    "option": (one("gremlins=3, seeds=[1]"), "gremlins"),
    "positional": (one('"sim"'), "takes keyword options only"),
    "schedule": (one('seeds=[1], schedule=[{"fault": "kill"}]'), "schedule: *begin_ns"),
    "unmarked": (
        "def test_it(splitbrain_run):\n    pass\n",
        "takes splitbrain_run: mark it with @pytest.mark.splitbrain",
    ),
    "unused": ("@pytest.mark.splitbrain(seeds=[1])\ndef test_it():\n    pass\n", "does not take splitbrain_run"),
}
"""Files that are refused, and what is said of them."""


@pytest.mark.slow
def test_a_bad_definition_fails_that_test_alone_and_says_what_is_wrong(session, pytester):
    tests = [text.replace("test_it", f"test_{name}") for name, (text, _) in REFUSED.items()]
    pytester.makepyfile("\n".join(["import pytest", *tests, "def test_else():\n    pass"]))
    result = session("--tb=short")
    result.assert_outcomes(passed=1, errors=len(REFUSED))
    for name, (_, words) in REFUSED.items():
        result.stdout.fnmatch_lines([f"*ERROR at setup of test_{name}*", f"*test_{name}*{words}*"])


WORKLOAD = """
from splitbrain.harness.workloads.register import CasRegister

class Mine(CasRegister):
    pass
"""


@pytest.mark.slow
def test_a_file_is_looked_up_next_to_the_test_then_in_the_rootdir(session, pytester, monkeypatch):
    files = {"tests/beside.py": WORKLOAD, "above.py": WORKLOAD, "tests/test_it.py": "import pytest\n"}
    for name in ("beside.py", "above.py:Mine", "nowhere.py"):
        marker = f'{QUICK}, workload="{name}", seeds=[1]'
        files["tests/test_it.py"] += one(marker).replace("test_it", f"test_{name.partition('.')[0]}")
    for name, text in files.items():
        path = pytester.path / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
    monkeypatch.chdir(pytester.mkdir("elsewhere"))
    result = session("--rootdir", "..", "../tests", "--tb=short")
    result.assert_outcomes(passed=2, errors=1)
    result.stdout.fnmatch_lines(["*test_nowhere: --workload *tests/nowhere.py: cannot be imported: FileNotFoundError*"])


@pytest.mark.integration
def test_bad_seeds_are_a_usage_error(tried):
    result = tried(one(f"{QUICK}, seeds=[1]"), "--splitbrain-seeds", "many")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["*--splitbrain-seeds many: give seeds such as 7, 1,5 or 1..100"])


@pytest.mark.slow
def test_an_environment_that_there_is_not_is_a_usage_error(tried):
    result = tried(one(f"{QUICK}, seeds=[1]"), "--splitbrain-env", "moon")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["*--splitbrain-env*moon: must be one of auto, attach, docker*"])


@pytest.mark.integration
def test_what_does_not_use_it_does_not_load_it(tried):
    late = "{'splitbrain.harness.testing', 'msgspec', 'click', 'docker'}"
    test = f"import sys\ndef test_it():\n    assert not {late} & set(sys.modules)\n"
    tried(test).assert_outcomes(passed=1)
