"""Find the Python interpreter and the program in a node's command line."""

from __future__ import annotations

import getopt
import os
import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

_INTERPRETER_NAME: Final = r"(python|pypy)[\d.]*[a-z]?"
_SHELL_SYNTAX: Final = r"[|&;<>()$`*?\n]"
_FLAGS: Final = "bBdEIOPqRsSuvW:X:"
_TRANSLATED_FLAGS: Final = {"-I": ("-s", "-P"), "-E": (), "-R": (), "-S": (), "-u": ()}
"""The simulator needs its own environment variables and `site`, and never buffers output."""
_MAX_WRAPPERS: Final = 5
_MAX_SHEBANG_BYTES: Final = 512


class PythonCommand(NamedTuple):
    """A command that runs Python.

    `arguments` are `FILE ...`, `-m MODULE ...` or `-c CODE ...`, and `flags` are the interpreter's flags.
    """

    executable: str
    flags: tuple[str, ...]
    arguments: list[str]
    variables: dict[str, str]


def parse_command(command: Sequence[str], variables: Mapping[str, str], directory: Path) -> PythonCommand | None:
    """Return the Python program that a command starts in the directory, or None if it starts something else.

    The command may be a script with a `#!` line, such as `uvicorn`, and may be wrapped in `env` or a plain `sh -c`.
    """
    words = list(command)
    all_variables = dict(variables)
    for _ in range(_MAX_WRAPPERS):
        while words and re.match(r"\w+=", words[0]):
            name, _, all_variables[name] = words.pop(0).partition("=")
        if not words or (executable := find_executable(words[0], all_variables, directory)) is None:
            return None
        name = os.path.basename(executable)
        if re.fullmatch(_INTERPRETER_NAME, name):
            return _split_flags(executable, words[1:], all_variables)
        if name == "env":
            words = words[1:]
        elif name in ("sh", "bash") and words[1:2] == ["-c"] and len(words) == 3:
            words = _split_shell_command(words[2])
        else:
            script = words[0] if "/" in words[0] else executable
            interpreter = _read_shebang(executable)
            words = [*interpreter, script, *words[1:]] if interpreter else []
    return None


def find_executable(name: str, variables: Mapping[str, str], directory: Path) -> str | None:
    """Return the path of a program, which may be relative to the node's directory."""
    path = variables.get("PATH", os.environ.get("PATH", os.defpath))
    return shutil.which(str(directory / name) if "/" in name else name, path=path)


def _split_shell_command(text: str) -> list[str]:
    """Return the words of a simple command, or none if the text needs a shell."""
    try:
        return [] if re.search(_SHELL_SYNTAX, text) else shlex.split(text.strip().removeprefix("exec "))
    except ValueError:
        return []


def _read_shebang(path: str) -> list[str]:
    try:
        with open(path, "rb") as file:
            line = file.readline(_MAX_SHEBANG_BYTES)
    except OSError:
        return []
    return os.fsdecode(line[2:]).split() if line.startswith(b"#!") else []


def _split_flags(executable: str, words: list[str], variables: dict[str, str]) -> PythonCommand | None:
    flags: list[str] = []
    while words and words[0].startswith("-"):
        length = 2 if words[0] in ("-W", "-X") else 1
        if match := re.fullmatch(r"-([bBdEIOPqRsSuv]*)([mc])(.*)", words[0], re.DOTALL):  # such as -m, or -um
            leading_flags, mode, attached_argument = match.groups()
            words = [f"-{mode}", *words[1:]]
            if attached_argument:
                words.insert(1, attached_argument)
            if not leading_flags:
                break
            words.insert(0, f"-{leading_flags}")
        try:
            options, rest = getopt.getopt(words[:length], _FLAGS)
        except getopt.GetoptError:
            return None
        if rest:
            return None
        flags += [flag for name, value in options for flag in _TRANSLATED_FLAGS.get(name, (name + value,))]
        words = words[length:]
    is_complete = len(words) >= (2 if words[:1] in (["-m"], ["-c"]) else 1)
    return PythonCommand(executable, tuple(flags), words, variables) if is_complete else None
