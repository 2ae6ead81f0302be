"""The compiled kernels agree with their sources, and are used only while they match them."""

import ast
import os
import shutil
import subprocess
import sys
from itertools import chain, repeat

import pytest

from splitbrain.checkers import Operation, check
from splitbrain.checkers.kernels import loader
from splitbrain.checkers.kernels.loader import SOURCES, source_path
from support import ROOT
from support.oracles.fuzz_kernels import compare

REPORT = """
from splitbrain import Operation, check
from splitbrain.checkers.kernels import loader
loader.SLOW_CHECK_S = float("inf")  # or a busy machine would get advice
stale = [Operation(f="write", value=1, call_time=0, return_time=1), Operation(f="read", call_time=2, return_time=3)]
print(check(stale, "register", engine="search").verdict, *loader.find_uncompiled())
"""


@pytest.mark.rotated
@pytest.mark.integration
@pytest.mark.usefixtures("compiled_kernels")
@pytest.mark.parametrize("count", [200, pytest.param(3000, marks=pytest.mark.slow)])
def test_both_forms_agree_with_each_other_and_with_brute_force(count):
    sorts = compare(range(count))
    assert sorts.keys() == {"queues", "transactions", "more than 64 open operations", "others"}


@pytest.mark.usefixtures("python_kernels")
def test_the_fixture_for_plain_python_replaces_the_compiled_kernels():
    from splitbrain.checkers.linearizability.search.frontier import search_keys

    assert search_keys.__code__.co_filename.endswith("keys.py")
    assert loader.find_uncompiled() == [*SOURCES]


def test_no_kernel_shifts_a_literal_which_has_only_32_bits_in_c():
    trees = [ast.parse(source_path(module).read_text()) for modules in SOURCES.values() for module in modules]
    functions = [node for tree in trees for node in tree.body if isinstance(node, ast.FunctionDef)]
    shifts = [node for tree in functions for node in ast.walk(tree) if isinstance(getattr(node, "op", 0), ast.LShift)]
    assert shifts
    assert not [ast.unparse(shift) for shift in shifts if isinstance(getattr(shift, "left", None), ast.Constant)]


@pytest.fixture
def package(tmp_path, compiled_kernels):
    """Return a copy of the package, with its compiled kernels."""
    ignored = shutil.ignore_patterns("harness", "raft_impl")
    return shutil.copytree(ROOT / "src" / "splitbrain", tmp_path / "splitbrain", ignore=ignored)


def report(package, **variables):
    """Return the verdict on an invalid history, and the algorithms that were not compiled."""
    command, environment = [sys.executable, "-c", REPORT], {**os.environ, **variables}
    done = subprocess.run(command, cwd=package.parent, env=environment, capture_output=True, text=True, timeout=120)
    assert not done.stderr
    return done.stdout.split()


@pytest.mark.slow
def test_kernels_are_not_used_after_their_source_or_one_of_their_constants_has_changed(package):
    assert report(package) == ["invalid"]
    for name in ("linearizability/search/kernels/dfs.py", "history/columnar/codes.py"):
        with (package / "checkers" / name).open("a") as source:
            source.write("# edited\n")
    assert report(package) == ["invalid", "columns", "queue", "search", "transactions"]


@pytest.mark.slow
def test_empty_or_missing_kernels_run_as_plain_python(package):
    (package / "compiled" / "search.abi3.so").write_bytes(b"")
    assert report(package) == ["invalid", "search"]
    (package / "compiled" / "memory_views.abi3.so").unlink()
    assert report(package) == ["invalid", *SOURCES]


@pytest.mark.slow
def test_the_compiled_kernels_can_be_switched_off(package):
    assert report(package, SPLITBRAIN_KERNELS="python") == ["invalid", *SOURCES]


@pytest.fixture(autouse=True)
def no_advice_yet(monkeypatch):
    monkeypatch.setattr(loader, "advice_given", [])


def check_for(seconds):
    """Run a check that takes that long by its own clock."""
    clock = chain([0], repeat(seconds)).__next__
    check([Operation(f="read", call_time=0, return_time=1)], "register", clock=clock)


def test_a_slow_check_says_once_how_to_compile(caplog, monkeypatch):
    monkeypatch.setattr(loader, "is_compiled", lambda algorithm: algorithm != "queue")
    check_for(1)
    assert not caplog.messages
    check_for(60)
    check_for(60)
    message = loader.advice_given.pop()  # or pytest would print it
    assert caplog.messages == [message]
    assert "missing or out of date (queue)" in message
    assert loader.advise_compilation() in message


@pytest.mark.usefixtures("compiled_kernels")
def test_a_compiled_check_gives_no_advice(caplog):
    check_for(60)
    assert not caplog.messages


def run_uncompiled(*words, cwd):
    environment = {**os.environ, "SPLITBRAIN_KERNELS": "python"}
    command = [sys.executable, "-m", *words]
    return subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, timeout=120)


@pytest.mark.slow
def test_the_command_advises_once_when_files_run_out_of_time(tmp_path):
    files = [
        shutil.copy(ROOT / "examples" / "transactions" / "write-skew.edn", tmp_path / f"{n}.edn") for n in range(3)
    ]
    done = run_uncompiled("splitbrain", "check", *files, "--time-limit", "0.000001", cwd=tmp_path)
    assert done.stderr.count("unset SPLITBRAIN_KERNELS") == 1


@pytest.mark.slow
def test_pytest_shows_the_advice_although_the_test_passes(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import itertools, splitbrain\n"
        "def test_it(): splitbrain.check([], 'register', clock=itertools.count(0, 60).__next__)\n"
    )
    done = run_uncompiled("pytest", cwd=tmp_path)
    assert (done.returncode, done.stdout.count("unset SPLITBRAIN_KERNELS")) == (0, 1)
