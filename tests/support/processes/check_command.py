"""Run `splitbrain check` in the process of the test."""

import io
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path

from splitbrain.checkers import Event
from splitbrain.checkers.formats import jsonl
from splitbrain.harness.cli import call


@dataclass(frozen=True)
class Ended:
    exit_code: int
    stdout: str
    stderr: str


def run(*arguments: object) -> Ended:
    """`splitbrain check` with these arguments."""
    with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
        code = call(["check", *map(str, arguments)])
    return Ended(code, out.getvalue(), err.getvalue())


def history(path: Path, read: int) -> Path:
    """A write of 1 and then a read of that value."""
    steps = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", None), ("ok", "read", read)]
    events = [
        Event(index=index, time=index, type=type_, process=0, f=f, key="x", value=value)  # type: ignore[arg-type]
        for index, (type_, f, value) in enumerate(steps)
    ]
    jsonl.write(path, events)
    return path
