"""The interpreter and the program are found in a command line, and so are the modules to preload."""

import sys

import pytest

from splitbrain.harness.environments.sim.programs.command import PythonCommand, parse_command
from splitbrain.harness.environments.sim.programs.launch import find_preloads

PYTHON = sys.executable


@pytest.mark.parametrize(
    ("command", "flags", "arguments", "variables"),
    [
        ([PYTHON, "a.py", "-m"], (), ["a.py", "-m"], {}),
        ([PYTHON, "-u", "-O", "-X", "dev", "-m", "a", "-c"], ("-O", "-Xdev"), ["-m", "a", "-c"], {}),
        ([PYTHON, "-Bum", "a"], ("-B",), ["-m", "a"], {}),
        ([PYTHON, "-Werror", "-mhttp.server", "80"], ("-Werror",), ["-m", "http.server", "80"], {}),
        ([PYTHON, "-I", "-c", "pass"], ("-s", "-P"), ["-c", "pass"], {}),
        (["env", "A=1", PYTHON, "a.py"], (), ["a.py"], {"A": "1"}),
        (["sh", "-c", f"exec {PYTHON} a.py 'b c'"], (), ["a.py", "b c"], {}),
        (["./script", "x"], (), ["./script", "x"], {}),
    ],
)
def test_python_commands(tmp_path, command, flags, arguments, variables):
    (tmp_path / "script").write_text(f"#!{PYTHON} -u\n")
    (tmp_path / "script").chmod(0o755)
    assert parse_command(command, {}, tmp_path) == PythonCommand(PYTHON, flags, arguments, variables)


@pytest.mark.parametrize(
    "command",
    [["sleep", "1"], ["no-such-program"], [PYTHON], [PYTHON, "-m"], [PYTHON, "-i", "a.py"], [PYTHON, "-"], ["env"],
     ["sh", "-c", f"{PYTHON} a.py | cat"], ["sh", "-c", "'"]],
)  # fmt: skip
def test_other_commands(tmp_path, command):
    assert parse_command(command, {}, tmp_path) is None


def test_only_installed_modules_are_preloaded_also_through_the_users_own(tmp_path):
    sources = {
        "node/main.py": "import os, own.server\ndef later(): import lazy",
        "project/own/__init__.py": "import first",
        "project/own/server.py": "from . import log",
        "project/own/log.py": "from second import name",
        **{f"site-packages/{name}.py": "import unseen" for name in ("first", "second", "lazy", "unseen")},
    }
    for name, text in sources.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    places = [str(tmp_path / "project"), str(tmp_path / "site-packages")]
    assert set(find_preloads(["main.py"], tmp_path / "node", places)) == {"os", "first", "second", "second.name"}
