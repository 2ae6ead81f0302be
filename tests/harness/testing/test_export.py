"""Exported tests stand alone: what they say when pytest runs them somewhere else."""

from __future__ import annotations

import json

import pytest

from splitbrain.harness.cli import COMMANDS, call, load_command

pytest_plugins = ["pytester"]
# pytester forgets what a test has imported; imported once more, its classes would be others.
LOADED = [load_command(place) for place, _ in COMMANDS.values()]

BROKEN = ["--nodes", "3", "--time-limit", "3", "--rate", "100", "--interval", "1", "--nemesis", "partition:leader"]


@pytest.fixture
def run_of(tmp_path, capfd):
    """A function: the directory of a run in the simulator, made to look as if nodes elsewhere had been real."""

    def run_of(*options, environment="sim"):
        call(["run", "--env", "sim", "--seed", "2", *options, "--store", str(tmp_path / "store")])
        run = (tmp_path / "store" / "latest").resolve()
        for file in run.glob("*.json"):
            content = json.loads(file.read_text())
            for definition in (content, content.get("definition", {})):
                if "environment" in definition:
                    definition["environment"] = environment
            file.write_text(json.dumps(content))
        capfd.readouterr()
        return run

    return run_of


@pytest.fixture
def export(capfd, tmp_path):
    """A function: (exit code, stdout, stderr) of `splitbrain export` to test_kept.py."""

    def export(run, file="test_kept.py"):
        return call(["export", str(run), "--pytest", str(tmp_path / file)]), *capfd.readouterr()

    return export


@pytest.fixture
def tried(session, tmp_path):
    """A function: the outcome of test_kept.py."""
    return lambda: session("-rx", "-v", str(tmp_path / "test_kept.py"))


@pytest.mark.integration
def test_a_simulated_failure_fails_again(run_of, export, tried, tmp_path):
    code, out, _ = export(run_of(*BROKEN, "--mutant", "C1"))
    assert code == 0
    assert "pytest" in out
    result = tried()
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*test_cas_register_sim_c1_seed_2*", "*AssertionError: invalid: *"])


@pytest.mark.slow
def test_and_passes_once_the_bug_is_gone(run_of, export, tried, tmp_path):
    export(run_of(*BROKEN, "--mutant", "C1"))
    kept = tmp_path / "test_kept.py"
    kept.write_text(kept.read_text().replace('    mutant="C1",\n', ""))
    tried().assert_outcomes(passed=1)


@pytest.mark.slow
def test_an_explicit_schedule_is_kept(run_of, export, tried, tmp_path):
    run = run_of("--nodes", "3", "--time-limit", "3", "--rate", "50", "--interval", "1", "--nemesis", "kill")
    run_in_docker = json.loads((run / "test.json").read_text())
    (run / "test.json").write_text(json.dumps({**run_in_docker, "environment": "docker"}))
    call(["replay", str(run), "--env", "sim", "--store", str(tmp_path / "again")])
    assert export(tmp_path / "again" / "latest")[0] == 0
    assert "'fault': 'kill'" in (tmp_path / "test_kept.py").read_text()
    tried().assert_outcomes(passed=1)


@pytest.mark.integration
def test_a_failure_on_real_nodes_is_looked_for_on_real_nodes_even_without_its_history(run_of, export, tmp_path):
    run = run_of(*BROKEN, "--mutant", "C1", environment="docker")
    (run / "history.jsonl").unlink()
    code, out, _ = export(run)
    text = (tmp_path / "test_kept.py").read_text()
    assert (code, 'env="docker"' in text, "assert_fixed(" in text) == (0, True, True)
    assert "proves nothing" in out


def test_no_file_is_overwritten(run_of, export, tmp_path):
    run = run_of("--nodes", "3", "--time-limit", "1", "--nemesis", "none")
    (tmp_path / "test_kept.py").write_text("mine")
    code, _, err = export(run)
    assert (code, err.count("\n")) == (254, 1)
    assert "--pytest" in err
    assert (tmp_path / "test_kept.py").read_text() == "mine"
