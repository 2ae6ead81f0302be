"""The commands and the test API that build on the simulator, with users' programs as nodes."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from hypothesis import find, settings
from hypothesis.errors import NoSuchExample
from msgspec.structs import replace

from splitbrain import FaultWindow, ScheduledOperation, simulate, strategies
from splitbrain.harness.campaign.prune.files import delete, list_run_files
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.environments.sim.programs.channel import read_process_state
from splitbrain.harness.errors import UsageError
from splitbrain.harness.run import launch
from splitbrain.harness.shrink.attempt import try_candidate
from splitbrain.harness.shrink.original import read_failure, to_original
from splitbrain.harness.shrink.pool import WorkerPool
from splitbrain.harness.shrink.search import ProgramSearch
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support import ROOT
from support.processes.waiting import eventually
from support.toys import two_bug_store

pytestmark = pytest.mark.skipif(support.why_unavailable() is not None, reason="programs cannot be simulated here")

QUEUE = str(ROOT / "examples" / "job_queue" / "job_queue.py")
REGISTER = str(ROOT / "examples" / "async_register" / "async_register.py")
FORGETFUL = {"system": QUEUE, "workload": "queue", "nodes": 1, "tuning": "log=jobs", "rate": 20}
MS = 1_000_000

SUBCLASS = """
import runpy
from splitbrain import Fault

class Compact(Fault):
    name = "compact"
    def start(self, node, nodes): {start}

class Queue(runpy.run_path({queue!r})["JobQueue"]):
    faults = [Compact]
    def command(self, node, nodes): return {command}
"""


def write_adapter(start="return 1", command="super().command(node, nodes)"):
    Path("adapter.py").write_text(SUBCLASS.format(queue=QUEUE, start=start, command=command))
    return str(Path("adapter.py").resolve())


@pytest.fixture(scope="module")
def failed(tmp_path_factory):
    """A queue that delivers jobs again after a crash."""
    options = {**FORGETFUL, "nemesis": "kill,pause", "interval": 1, "time_limit": 4}
    runs = (run_case(define_case(seed=seed, **options), tmp_path_factory.mktemp("store")) for seed in range(10))
    return next(run for run in runs if run.verdict == "invalid").directory


def copy_run(run, **results):
    copy = Path(shutil.copytree(run, "copy"))
    save(copy / "results.json", json.loads((copy / "results.json").read_text()) | results)
    return copy


def write_real_artefact(run, *extra_faults):
    artefact = read_artefact(run)
    definition = replace(artefact.definition, environment="local")
    save(Path("real.json"), replace(artefact, definition=definition, schedule=(*artefact.schedule, *extra_faults)))
    return Path("real.json")


def list_descendants(pid):
    children = list(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()))
    return [*children, *(descendant for child in children for descendant in list_descendants(child))]


# -- shrink and export


@pytest.mark.slow
@pytest.mark.rotated
def test_a_shrunk_test_fails_until_the_server_is_fixed(splitbrain, tmp_path):
    shutil.copytree(Path(REGISTER).parent, "src")
    system, cut = "src/async_register.py", {"nodes": ["n1", "n2", "n3"], "drops": {"n1": ["n2", "n3"]}}
    cut["drops"] |= {"n2": ["n1"], "n3": ["n1"]}
    faults = [
        FaultWindow("partition", 0, None, {"shape": "one"}, cut),
        FaultWindow("pause", 900 * MS, None, {"target": "one"}),
    ]
    operations = [ScheduledOperation(100 * MS, 0, "write", 0, 1), ScheduledOperation(600 * MS, 2, "read", 0)]
    test = define_case(seed=1, system=system, nodes=3, time_limit=1, schedule=faults, operations=operations)
    run = run_case(test, tmp_path).directory
    Path("tests").mkdir()

    code, out, _ = splitbrain("shrink", run, "--system", system, "--pytest", "tests/test_small.py", "--json")
    summary = json.loads(out)
    assert (code, summary["after"]["faults"], summary["minimal"]) == (0, 1, True)
    assert json.loads(Path(summary["run"], "results.json").read_text())["is_repeatable"]

    command = [sys.executable, "-m", "pytest", "-q"]
    assert "1 failed" in subprocess.run(command, cwd="tests", capture_output=True, text=True, timeout=120).stdout
    server = Path("src/server.py")
    server.write_text(server.read_text().replace("while len(answers) <", 'while len({a["node"] for a in answers}) <'))
    assert "1 passed" in subprocess.run(command, cwd="tests", capture_output=True, text=True, timeout=120).stdout


@pytest.mark.slow
@pytest.mark.parametrize("words", [["shrink"], ["export", "--pytest", "test_it.py"], ["replay"]])
def test_the_adapter_never_comes_from_the_record(splitbrain, failed, words):
    code, _, err = splitbrain(*words, failed)
    assert (code, f"add --system {QUEUE}" in err) == (254, True)


@pytest.mark.slow
def test_a_real_run_keeps_only_the_faults_that_can_be_simulated(splitbrain, failed):
    asked = {"target": "one"}
    extra = [
        FaultWindow("memory", 0, MS, asked),
        FaultWindow("disk", 0, MS, {**asked, "kind": "full"}),
        FaultWindow("disk", 2 * MS, 3 * MS, {**asked, "kind": "lose"}),
        FaultWindow("compact", 0, MS, asked),
    ]
    test = to_original(read_failure(write_real_artefact(failed, *extra)), write_adapter()).test
    kinds = {(window.fault, window.asked.get("kind")) for window in test.schedule if window.begin_ns < 3 * MS}
    assert (test.environment, kinds) == ("sim", {("disk", "lose"), ("compact", None)})


@pytest.mark.slow
def test_shrinking_a_program_that_cannot_be_simulated_is_refused(splitbrain, failed):
    system = write_adapter(command="[node.python, '-c', 'import os; os.system(\"true\")']")
    code, _, err = splitbrain("shrink", write_real_artefact(failed), "--env", "sim", "--system", system)
    assert (code, "n1 cannot be simulated" in err.splitlines()[-1]) == (254, True)


@pytest.mark.slow
def test_a_refused_attempt_does_not_show_that_a_fault_is_needed(splitbrain, failed):
    original = to_original(read_failure(copy_run(failed, is_repeatable=False)), QUEUE)
    failure = try_candidate(original.target, original.repeats[-1])
    faults = [FaultWindow(name, 0, MS, {"target": "one"}) for name in ("compact", "kill")]
    options = {**FORGETFUL, "system": write_adapter(start="node.run('true')"), "time_limit": 0.1, "tuning": None}
    with WorkerPool(1, has_programs=True) as pool:
        search = ProgramSearch(original, pool, 600, lambda search: None)
        search.best = replace(failure, test=define_case(seed=1, schedule=faults, **options))
        search._make_minimal()
    summary = search.summary()
    assert not summary.minimal
    assert summary.notes[0].startswith("1 candidates were refused")
    assert summary.notes[1].startswith("the original run is unrepeatable")


@pytest.mark.slow
def test_the_time_of_programs_counts_towards_the_budget_of_an_attempt(splitbrain, failed):
    original = to_original(read_failure(failed), write_adapter(command="[node.python, '-c', 'while True: pass']"))
    with WorkerPool(1, has_programs=True) as pool:
        assert pool.map([partial(try_candidate, original.target, original.test)], 2.5) == [None]
        assert pool.undecided == 0, "the budget ended the loop, before the watchdog refused it"
        assert pool.cpu_s > 2.4


@pytest.mark.slow
def test_an_interrupted_search_leaves_no_process_and_no_directory(failed, tmp_path):
    command = [sys.executable, "-m", "splitbrain", "shrink", failed, "--system", QUEUE]
    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.DEVNULL, process_group=0) as process:
        seen, directories = set(), set()

        def has_running_node():
            with suppress(OSError):
                seen.update(pids := list_descendants(process.pid))
                directories.update(Path(f"/proc/{pid}/cwd").resolve() for pid in pids)
            return any(directory.name == "n1" for directory in directories)

        eventually("a node runs", has_running_node, 120)
        os.killpg(process.pid, signal.SIGINT)
        assert process.wait(120) == 130
    assert not [pid for pid in seen if read_process_state(pid)[0] not in "XZ"]
    assert not [directory for directory in directories if directory.name == "n1" and directory.parent.exists()]


# -- replay


@pytest.mark.slow
def test_a_replay_is_exact_or_says_why_not(splitbrain, failed):
    code, out, _ = splitbrain("replay", failed, "--system", QUEUE, "--json")
    replay = json.loads(out)
    assert (code, replay["digest"]["equal"], replay["causes"]) == (1, True, [])
    assert (replay["runs"][0]["is_repeatable"], "python" in replay["versions"]["recorded"]) == (True, True)

    copy = copy_run(failed, is_repeatable=False, system_version="0")
    save(copy / "artefact.json", replace(read_artefact(copy), digest="0", versions={"python": "3.0.1"}))
    code, out, _ = splitbrain("replay", copy, "--system", QUEUE)
    assert code == 2
    for cause in ("python was 3.0.1 and is now 3.", "the adapter has changed", "the recorded run was unrepeatable"):
        assert cause in out.splitlines()[-1]


@pytest.mark.slow
def test_an_error_in_the_second_run_does_not_lose_the_violation(failed, tmp_path, monkeypatch):
    def refuse(*_):
        raise UsageError("refused")

    monkeypatch.setattr(launch, "_run_again", refuse)
    results = run_case(read_artefact(failed).definition, tmp_path).results
    assert (results.verdict, results.is_repeatable) == ("invalid", False)


# -- campaigns


@pytest.mark.parametrize("nemesis", ["disk:full", "packets:replay", "memory", "upgrade"])
def test_a_campaign_is_refused_if_a_fault_cannot_be_simulated(splitbrain, nemesis):
    code, _, err = splitbrain("campaign", "--system", REGISTER, "--nemesis", nemesis, "--seeds", 1, "--dry-run")
    assert (code, "not possible" in err) == (254, True)


def test_a_campaign_may_have_custom_faults_and_log_triggers(splitbrain):
    words = ["--system", write_adapter(), "--nemesis", "compact,kill:on=ready", "--seeds", 1, "--dry-run"]
    assert splitbrain("campaign", *words)[0] == 0


@pytest.mark.slow
@pytest.mark.rotated
def test_a_campaign_shrinks_a_new_failure_and_its_runs_can_be_deleted(splitbrain, failed, monkeypatch):
    monkeypatch.delenv("SPLITBRAIN_NO_SHRINK", raising=False)
    seed = read_artefact(failed).seed
    words = [word for name, value in FORGETFUL.items() for word in (f"--{name}", value)]
    words += ["--nemesis", "kill,pause", "--interval", 1, "--time-limit", 4, "--seeds", f"{seed}..{seed}", "--gate"]
    assert splitbrain("campaign", *words)[0] == 1
    (summary,) = {path.resolve() for path in Path("store").glob("*/*/shrunk/shrink.json")}
    assert json.loads(summary.read_text())["after"]["faults"] == 1

    run = summary.parents[1]
    assert (run / "n1" / "output.jsonl").exists()
    (run / "n1" / "notes.txt").touch()
    delete(list_run_files(run))
    assert sorted(run.rglob("*")) == [run / "n1", run / "n1" / "notes.txt"]


# -- tests


@pytest.mark.slow
def test_a_scenario_waits_for_a_log_line_and_a_run_fails_fast():
    steps = ["start kill on n1", "stop kill", "wait up to 2s for n1 to log /recovered/"]
    simulate(seed=1, system=REGISTER, nodes=3, rate=10, time_limit=0.1, scenario=steps).assert_valid()
    run = simulate(seed=1, system=two_bug_store.__file__, nodes=1, nemesis="none", time_limit=60, fail_fast=True)
    assert (run.verdict, run.results.ended_early < 10) == ("invalid", True)


@pytest.mark.integration
def test_schedules_have_only_faults_that_the_system_allows(splitbrain):
    schedules = strategies.schedules(["packets", "disk", "compact"], seconds=4, most=1, system=write_adapter())
    assert find(schedules, lambda schedule: any(window.fault == "compact" for window in schedule))
    impossible = {"replay", "full", "corrupt", "leader"}
    with pytest.raises(NoSuchExample):
        find(
            schedules,
            lambda schedule: any(impossible.intersection(window.asked.values()) for window in schedule),
            settings=settings(max_examples=50),
        )


@pytest.mark.slow
def test_an_adapter_may_be_defined_in_a_test_module_that_runs_under_xdist(splitbrain):
    test = """
import pytest
from splitbrain import simulate

@pytest.mark.splitbrain(system="test_it.py:Queue", nodes=1, nemesis="compact", time_limit=1, rate=20, seeds=[1])
def test_it(splitbrain_run):
    splitbrain_run.assert_valid()
"""
    Path("test_it.py").write_text(Path(write_adapter()).read_text() + test)
    done = subprocess.run([sys.executable, "-m", "pytest", "-q", "-n1"], capture_output=True, text=True, timeout=120)
    assert "1 passed" in done.stdout, done.stdout
