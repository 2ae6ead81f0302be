"""What is loaded when, and under which name: commands start fast, and no module exists twice."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.errors import VERDICTS

REPORT = """
import atexit, sys
atexit.register(lambda: print("\\nLOADED", *sorted(sys.modules)))
"""
HEAVY = {"docker", "paramiko", "pydantic", "networkx", "numpy", "distributed", "rich", "msgspec", "asyncio"}
PACKAGES = ("harness", "checkers", "raft_impl")


def loaded_by(statement: str, directory: Path) -> set[str]:
    """Return the modules that a process has loaded when it ends."""
    done = subprocess.run(
        [sys.executable, "-c", REPORT + statement],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    lines = [line for line in done.stdout.splitlines() if line.startswith("LOADED")]
    assert lines, done.stderr
    return set(lines[-1].split()[1:])


def command(*words: str) -> str:
    return f"sys.argv = {['splitbrain', *words]!r}\nfrom splitbrain.__main__ import main\nmain()"


@pytest.mark.parametrize("statement", ["import splitbrain", command("--help")], ids=["import", "help"])
def test_nothing_heavy_is_loaded_to_say_what_there_is(statement, tmp_path):
    modules = loaded_by(statement, tmp_path)
    assert not modules & HEAVY
    assert "splitbrain" in modules


@pytest.mark.integration
def test_a_simulated_run_loads_nothing_that_only_real_nodes_need(tmp_path):
    modules = loaded_by(command("run", "--env", "sim", "--nodes", "3", "--time-limit", "1", "--seed", "1"), tmp_path)
    assert not modules & {"asyncio", "ssl", "email", "importlib.metadata", "importlib.resources", "zipfile"}
    assert not modules & {"docker", "paramiko", "pydantic", "rich", "splitbrain.harness.environments.local.environment"}
    assert "splitbrain.harness.environments.sim.raft.environment" in modules


@pytest.mark.slow
@pytest.mark.parametrize(
    "statement",
    [
        command("run", "--env", "sim", "--nodes", "3", "--time-limit", "1", "--seed", "1"),
        "import pytest\npytest.main(['-q', 'test_it.py'])",
        "import splitbrain\nsplitbrain.simulate(seed=1, nodes=3, time_limit=1)",
    ],
    ids=["command", "pytest", "simulate"],
)
def test_no_module_is_loaded_under_two_names(statement, tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import pytest\n@pytest.mark.splitbrain(nodes=3, time_limit=1, seeds=[1])\n"
        "def test_it(splitbrain_run): assert splitbrain_run.verdict != 'invalid'\n"
    )
    modules = loaded_by(statement, tmp_path)
    assert any(name.startswith("splitbrain.harness.run.runner") for name in modules)
    assert not [name for name in modules if name.split(".")[0] in PACKAGES]


@pytest.mark.integration
def test_a_check_loads_neither_cython_nor_numpy(tmp_path):
    check = """
from splitbrain import History, Operation, Verdict, check
operations = [
    Operation(key=key, f="write", value=number, call_time=2 * number, return_time=2 * number + 1)
    for key in range(300)
    for number in range(100)
]
assert check(History.of_operations(operations), "register").verdict is Verdict.VALID
"""
    assert not loaded_by(check, tmp_path) & {"cython", "Cython", "numpy"}


def test_exit_codes_of_verdicts_are_those_of_the_checkers():
    assert tuple(verdict.exit_code for verdict in Verdict) == VERDICTS
