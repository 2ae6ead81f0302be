"""Every way to start a test gets the same checks, and a seed from another revision is never trusted silently."""

import json
import re
import shlex

import pytest

from splitbrain import ScheduledOperation, simulate
from splitbrain.harness.definition.revisions import CURRENT
from splitbrain.harness.environments.sim.programs import support
from support import SUPPORT
from support.processes.preloaded import run_forked

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.integration
needs_programs = pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")

FROZEN = {
    "system": f"{SUPPORT}/defects/ailing_store.py:AilingStore",
    "tuning": "ailment=read-only",
    "nodes": 1,
    "workload": "register",
    "nemesis": "kill",
    "interval": 1,
    "time_limit": 2,
    "rate": 20,
    "recovery_timeout": 2,
}
"""A server that refuses updates after a restart. Its history is linearizable, so only the audit can tell."""

CALM = {"nodes": 1, "nemesis": "none", "time_limit": 0.2, "rate": 20}
RARE_BUG = {"nodes": 3, "mutant": "R3", "nemesis": "partition,kill", "interval": 0.7, "time_limit": 2, "rate": 50}
"""A bug that most seeds find, but not all."""


def mark(name, options):
    return f"@pytest.mark.splitbrain(**{options!r})\ndef {name}(splitbrain_run):\n    splitbrain_run.assert_valid()\n"


def call_simulate(name, options):
    return f"def {name}():\n    simulate(**{options!r}).assert_valid()\n"


def write_tests(pytester, *functions):
    pytester.makepyfile(test_store="\n".join(["import pytest", "from splitbrain import simulate", *functions]))


def read_stale_list(result):
    """Return the advice for each test that the summary lists."""
    return dict(re.findall(r"^test_store\.py::(\w+): (.*)", result.stdout.str(), re.MULTILINE))


def to_flags(options):
    return [word for name, value in options.items() for word in (f"--{name.replace('_', '-')}", value)]


# -- one behaviour


@needs_programs
@pytest.mark.parametrize("revision", [None, 1, CURRENT])
def test_simulate_rejects_what_the_command_rejects(tmp_path, revision):
    done = run_forked("run", "--env", "sim", "--seed", 1, *to_flags(FROZEN), "--json", cwd=tmp_path)
    run = simulate(seed=1, revision=revision, **FROZEN)
    assert (done.returncode, run.verdict) == (1, "invalid")
    assert run.reason == json.loads(done.stdout)["reason"]
    assert run.test.behaviour_revision == CURRENT


@pytest.mark.slow
@needs_programs
def test_a_marker_with_pinned_seeds_rejects_it_too(pytester, session):
    write_tests(pytester, mark("test_it", {**FROZEN, "seeds": [1, 2]}))
    session().assert_outcomes(failed=2)


@needs_programs
def test_listed_operations_come_first_and_are_audited():
    write = ScheduledOperation(time_ns=0, client=0, f="write", key=7, value=1)
    schedule = [{"fault": "kill", "begin_ns": 100_000_000, "end_ns": 200_000_000, "asked": {"target": "all"}}]
    run = simulate(seed=1, operations=[write], schedule=schedule, **FROZEN)
    first_fault = next(event.index for event in run.events if event.process == "nemesis")
    assert [(event.f, event.key) for event in run.events[:first_fault]] == [("write", 7)] * 2
    assert run.results.checks["recovery"].verdict == "invalid"


@pytest.mark.parametrize("revision", [CURRENT - 1, CURRENT])
def test_the_option_changes_only_the_notice(tmp_path, revision):
    flags = ("run", "--env", "sim", "--seed", 1, *to_flags(CALM), "--json")
    done = run_forked(*flags, "--revision", revision, cwd=tmp_path)
    assert json.loads(done.stdout)["digest"] == simulate(seed=1, **CALM).results.digest
    assert (f"revision {revision}" in done.stderr) == (revision != CURRENT)


# -- pytest's summary


@pytest.mark.parametrize("processes", [0, pytest.param(1, marks=pytest.mark.slow)])
def test_the_summary_lists_just_the_tests_with_stale_seeds(pytester, session, processes):
    write_tests(
        pytester,
        mark("test_absent", {**CALM, "seeds": [1, 2]}),
        mark("test_earlier", {**CALM, "seeds": [1], "revision": CURRENT - 1}),
        mark("test_current", {**CALM, "seeds": [1], "revision": CURRENT}),
        mark("test_random", CALM),
        call_simulate("test_call_absent", {**CALM, "seed": 1}),
        call_simulate("test_call_current", {**CALM, "seed": 1, "revision": CURRENT}),
        call_simulate("test_call_earlier", {**CALM, "seed": 1, "revision": CURRENT - 1}),
        "from hypothesis import given, settings, strategies",
        "@settings(max_examples=1, deadline=None, database=None)\n@given(strategies.integers(1, 9))",
        f"def test_search(seed):\n    simulate(seed=seed, **{CALM!r})",
    )
    result = session("-W", "error", f"--numprocesses={processes}")
    result.assert_outcomes(passed=9)
    assert set(read_stale_list(result)) == {"test_absent", "test_earlier", "test_call_absent", "test_call_earlier"}


def test_a_call_that_several_tests_may_share_is_listed_by_its_line(pytester, session):
    write_tests(pytester, f"RUN = simulate(seed=1, **{CALM!r})", "def test_it():\n    RUN.assert_valid()")
    result = session()
    assert not read_stale_list(result)
    assert "\ntest_store.py:3: " in result.stdout.str()


@pytest.mark.slow
def test_the_listed_commands_find_a_failing_seed_again(pytester, session):
    lost_seed = next(seed for seed in range(1, 30) if simulate(seed=seed, **RARE_BUG).verdict == "valid")
    marked = mark("test_marked", {**RARE_BUG, "seeds": [lost_seed], "revision": 1})
    write_tests(pytester, marked, call_simulate("test_called", {**RARE_BUG, "seed": lost_seed}))
    result = session()
    result.assert_outcomes(passed=2)
    commands = {name: shlex.split(command)[1:] for name, command in read_stale_list(result).items()}

    search = session(*commands["test_marked"])
    assert not read_stale_list(search)
    seed = int(re.search(rf"seeds=\[(\d+)\], revision={CURRENT}", search.stdout.str())[1])
    assert simulate(seed=seed, **RARE_BUG).verdict == "invalid"

    done = run_forked(*commands["test_called"], "--seeds", f"{seed}..{seed}", "--shrink-budget", 0, cwd=pytester.path)
    assert done.returncode == 1, done.stderr


# -- replays and exports


@pytest.fixture
def stale_artefact(tmp_path):
    """The artefact of a failure from the previous revision, whose seed no longer fails."""
    runs = ((seed, simulate(seed=seed, **RARE_BUG).verdict) for seed in range(1, 30))
    lost_seed = next(seed for seed, verdict in runs if verdict == "valid")
    failing_seed = next(seed for seed, verdict in runs if verdict == "invalid")
    run_forked("run", "--env", "sim", "--seed", failing_seed, *to_flags(RARE_BUG), "--directory", "run", cwd=tmp_path)
    artefact = json.loads((tmp_path / "run" / "artefact.json").read_text())
    artefact["seed"] = lost_seed
    artefact["definition"] |= {"seed": lost_seed, "revision": CURRENT - 1}
    (tmp_path / "stale.json").write_text(json.dumps(artefact))
    return tmp_path / "stale.json"


@pytest.mark.slow
@pytest.mark.parametrize("has_digest", [True, False])
def test_a_replay_that_loses_its_failure_is_unknown_and_names_the_revision(stale_artefact, tmp_path, has_digest):
    if not has_digest:
        stale_artefact.write_text(json.dumps(json.loads(stale_artefact.read_text()) | {"digest": None}))
    done = run_forked("replay", stale_artefact, cwd=tmp_path)
    assert done.returncode == 2
    assert f"revision {CURRENT - 1}" in done.stdout.splitlines()[-1]
    assert json.loads((tmp_path / "store" / "latest" / "test.json").read_text())["revision"] == CURRENT


@pytest.mark.slow
def test_a_lost_seed_clears_no_commit(stale_artefact, tmp_path):
    assert run_forked("replay", stale_artefact, "--bisect", cwd=tmp_path).returncode == 125


def test_the_command_that_repeats_a_stale_run_names_its_revision(tmp_path):
    run_forked("run", "--env", "sim", "--seed", 1, *to_flags(CALM), "--directory", "run", cwd=tmp_path)
    stored = tmp_path / "run" / "test.json"
    stored.write_text(json.dumps(json.loads(stored.read_text()) | {"revision": CURRENT - 1}))
    command = json.loads(run_forked("show", "run", "--json", cwd=tmp_path).stdout)["command"]
    assert f"revision {CURRENT - 1}" in run_forked(*shlex.split(command)[1:], cwd=tmp_path).stderr


@pytest.mark.slow
def test_more_replays_find_the_lost_failure(stale_artefact, tmp_path):
    assert run_forked("replay", stale_artefact, "--times", 20, cwd=tmp_path).returncode == 1


@pytest.mark.slow
def test_an_export_keeps_the_revision_of_its_run_until_the_failure_is_found_again(stale_artefact, pytester, session):
    def export_and_run(run):
        (pytester.path / "test_store.py").unlink(missing_ok=True)
        assert run_forked("export", run, "--pytest", "test_store.py", cwd=pytester.path).returncode == 0
        result = session()
        return result.ret, len(read_stale_list(result))

    assert export_and_run(stale_artefact) == (pytest.ExitCode.OK, 1)
    shrunk = json.loads(run_forked("shrink", stale_artefact, "--json", cwd=pytester.path).stdout)
    assert export_and_run(shrunk["run"]) == (pytest.ExitCode.TESTS_FAILED, 0)
