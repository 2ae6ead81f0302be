"""`after_start` is called for every process of a node, and its own failures are never held against the system."""

import json
from pathlib import Path

import pytest

from splitbrain import System
from splitbrain.harness.cli import call
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.systems.start_hook import has_start_hook
from support import SUPPORT
from support.processes.local_commands import run_command
from support.runs.bug_reports import export, fail, follow

SEALED = f"{SUPPORT}/toys/sealed_store.py"
simulated = pytest.mark.skipif(bool(support.why_unavailable()), reason="no simulator")


@pytest.fixture
def run(capsys, tmp_path):
    """Return a function that simulates the store, and returns the results."""

    def run(nemesis="kill:all", tuning="flaw=none", adapter="Sealed"):
        limits = "--time-limit 6 --interval 1.5 --recovery-timeout 4 --startup-timeout 10 --rate 20"
        options = f"--env sim --nodes 3 --seed 1 --nemesis {nemesis} --tuning {tuning} {limits} --json"
        call(["run", "--system", f"{SEALED}:{adapter}", "--store", str(tmp_path), *options.split()])
        return json.loads(capsys.readouterr().out)

    return run


@pytest.mark.slow
@simulated
@pytest.mark.parametrize("nemesis", ["kill,pause", "restart", "shutdown", "disk:lose", "upgrade", "bounce"])
def test_every_process_is_unsealed(run, tmp_path, nemesis):
    assert run(nemesis)["verdict"] == "valid"
    logs = [log.read_text().splitlines() for log in Path(tmp_path, "latest").glob("n*/node.log")]
    assert sum(lines.count("started") for lines in logs) > len(logs)
    assert all(lines[-1].startswith("unsealed") for lines in logs)


@pytest.mark.slow
@simulated
def test_a_hook_that_has_succeeded_is_not_called_again(run, tmp_path):
    run("partition")
    assert Path(tmp_path, "latest/n1/node.log").read_text().splitlines() == ["started", "unsealed"]


@pytest.mark.slow
@simulated
@pytest.mark.parametrize(
    ("mistake", "words"),
    [
        ("typo", "AttributeError"),
        ("always", "the token has expired (sealed_store.py:"),
        ("restart", "the token has expired (sealed_store.py:"),
        ("blocks", "`after_start`"),
        ("late", "`after_start`"),
    ],
)
def test_a_broken_hook_gives_no_verdict(run, mistake, words):
    results = run(tuning=f"mistake={mistake}")
    assert results["verdict"] == "unknown"
    assert any(words in check["reason"] for check in results["checks"].values()), results["reason"]


@pytest.mark.slow
@simulated
@pytest.mark.parametrize("flaw", ["exits", "hangs", "forgets"])
def test_a_hook_does_not_excuse_a_broken_node(run, flaw):
    assert run(tuning=f"flaw={flaw}")["verdict"] == "invalid"


@pytest.mark.slow
@simulated
def test_a_seed_with_a_hook_is_repeatable(run):
    assert run()["digest"] == run()["digest"]


@pytest.mark.parametrize(
    ("attribute", "is_hook"),
    [
        (lambda self, node, nodes: None, True),
        (staticmethod(lambda node, nodes: None), True),
        (System.after_start, False),
    ],
)
def test_only_an_adapters_own_method_is_a_hook(attribute, is_hook):
    assert has_start_hook(type("Kv", (System,), {"after_start": attribute})()) is is_hook


@pytest.mark.slow
@simulated
def test_a_hook_that_fails_under_a_lasting_fault_gives_no_verdict(run):
    assert run("kill:all,packets:delay=50ms:lasting", "mistake=restart")["verdict"] == "unknown"


@pytest.mark.slow
@pytest.mark.parametrize(("tuning", "code"), [("mistake=none", 0), ("mistake=restart", 2)])
def test_real_nodes_that_crash_in_their_first_start(tmp_path, tuning, code):
    options = "--env local --nodes 1 --nemesis explore:points-first-start --time-limit 8 --recovery-timeout 5 --seed 1"
    done = run_command(tmp_path, "run", "--system", f"{SEALED}:Sealed", "--tuning", tuning, *options.split())
    assert done.returncode == code, done.stdout + done.stderr


@pytest.mark.integration
def test_the_script_of_a_bug_report_calls_the_hook(tmp_path):
    fail(tmp_path, "--tuning flaw=forgets --recovery-timeout 5", system=f"{SEALED}:KnownKey")
    assert export(tmp_path, "--verify", system=f"{SEALED}:KnownKey")["outcome"] == "reproduced"


@pytest.mark.slow
@pytest.mark.rotated
def test_the_script_cannot_tell_if_the_hook_needs_form(tmp_path):
    fail(tmp_path, "--tuning flaw=forgets --recovery-timeout 5", system=f"{SEALED}:Sealed")
    export(tmp_path, system=f"{SEALED}:Sealed")
    done = follow(tmp_path / "report")
    assert (done.returncode, "after_start" in done.stdout) == (2, True), done.stdout


NEW_MEMBERS = """
from support.toys.relay_store import RelayStore

class Kv(RelayStore):
    def after_start(self, node, nodes):
        print("joins" if node.joins else "founds")

    def remove_member(self, node, nodes): ...
"""


@pytest.mark.slow
@simulated
def test_a_new_member_gets_a_call(capsys, tmp_path):
    (tmp_path / "kv.py").write_text(NEW_MEMBERS)
    options = "--env sim --nodes 3 --seed 1 --nemesis membership --interval 2 --time-limit 8 --rate 20"
    call(["run", "--system", f"{tmp_path}/kv.py:Kv", "--store", str(tmp_path), *options.split()])
    printed = capsys.readouterr().err
    assert (printed.count("founds"), "joins" in printed) == (3, True)
