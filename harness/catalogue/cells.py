"""Cells and jobs: a cell is one combination of a plan's axes, a job is a cell with a seed.

Pure. Not responsible for which cells a plan has (`expand`), or for running them.
"""

from __future__ import annotations

import shlex
from typing import Literal

import msgspec

from splitbrain.harness import options
from splitbrain.harness.options import OPTIONS, Settings, is_left_out, plain
from splitbrain.harness.untrusted_files import Integer


class Cell(Settings, frozen=True, kw_only=True, order=True):
    """One combination of a plan's axes. None leaves an option at the default of `splitbrain run`."""

    env: str
    nodes: Integer | None = None
    workload: str | None = None
    nemesis: str | None = None
    concurrency: str | None = None
    rate: float | Literal["mixed"] | None = None
    interval: float | None = None
    time_limit: float | None = None

    def words(self) -> list[str]:
        """Return the options of `splitbrain run` that make runs of this cell."""
        return options.words(msgspec.structs.asdict(self))

    def __str__(self) -> str:
        """Return the cell in one line: `sim nodes=5 nemesis=partition,kill`."""
        values = {name: getattr(self, name) for name in OPTIONS if name != "env"}
        given = [f"{name}={plain(value)}" for name, value in values.items() if not is_left_out(name, value)]
        return " ".join([self.env, *given])


class Job(msgspec.Struct, frozen=True):
    """A run to make: the cell with that number, with that seed. Its key is unique in its campaign."""

    number: int
    cell: Cell
    seed: int

    @property
    def key(self) -> str:
        return f"{self.number:03d}-{self.seed}"


def cell_of_command(command: str) -> tuple[Cell, int] | None:
    """Return the cell and seed of a `splitbrain run` command line; None if it does not name them."""
    flags = {option.flag: name for name, option in OPTIONS.items()}
    given: dict[str, object] = {}
    try:
        words = iter(shlex.split(command)[2:])
        for flag in words:
            name = flags.get(flag, flag)
            given[name] = True if name in OPTIONS and OPTIONS[name].kind is bool else next(words)
        given["rate"] = options.number_or_word(given.get("rate"))
        seed = msgspec.convert(given.pop("--seed"), Integer, strict=False)
        return msgspec.convert(given, Cell, strict=False), seed
    except (ValueError, KeyError, StopIteration):  # msgspec raises a ValueError
        return None
