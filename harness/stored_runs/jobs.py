"""Cells and jobs. A cell is one combination of the values of a plan's axes, and a job is a cell with a seed.

`campaign.plan.expand` computes the cells and jobs of a plan.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.harness.definition import options
from splitbrain.harness.definition.options import (
    OPTIONAL_SETTINGS,
    OPTIONS,
    Settings,
    declare,
    format_value,
    hide_option,
    is_omitted,
)
from splitbrain.harness.nemesis.option import DEFAULT
from splitbrain.harness.nodes.timeouts import Timeouts
from splitbrain.harness.safety.untrusted import Integer, Seconds, Word


class Cell(Settings, frozen=True, kw_only=True, order=True):
    """One combination of the values of a plan's axes. None leaves an option at the default of `splitbrain run`."""

    env: str
    nodes: Integer | None = None
    workload: str | None = None
    nemesis: str | None = None
    concurrency: str | None = None
    rate: float | Literal["mixed"] | None = None
    interval: float | None = None
    time_limit: float | None = None
    """The option `--time-limit`. It is None on real nodes if the plan explores without a time limit."""
    declare(vars(), {name: options.DERIVED_FIELDS[name] for name in (*Timeouts._fields, *sorted(OPTIONAL_SETTINGS))})
    revision: Integer | UnsetType = UNSET
    """The option `--revision`. It is absent unless the plan names a revision."""
    if TYPE_CHECKING:  # some of the declared fields
        client: str | None = None
        preload: int | None = None

    def to_options(self, names_faults: bool) -> dict[str, Any]:
        """Return the options that make `splitbrain run` run this cell.

        A cell spells out the default list of faults. It is an option only if the plan `names_faults`.
        """
        cell = self if names_faults or self.nemesis != DEFAULT else msgspec.structs.replace(self, nemesis=None)
        return {name: value for name, value in msgspec.structs.asdict(cell).items() if value not in (None, UNSET)}

    def __str__(self) -> str:
        """Return the cell in one line, without secrets: `sim nodes=5 nemesis=partition,kill`."""
        return self._format(lambda name: hide_option(name, getattr(self, name)))

    @property
    def key(self) -> str:
        """The same line with its secrets, which identifies the cell."""
        return self._format(lambda name: getattr(self, name))

    def _format(self, read: Callable[[str], object]) -> str:
        values = {name: read(name) for name in OPTIONS if name != "env"}
        settings = [f"{name}={format_value(value)}" for name, value in values.items() if not is_omitted(name, value)]
        return " ".join([self.env, *settings])


class Job(msgspec.Struct, frozen=True):
    """A planned run: a cell, its index in the campaign (`number`), and a seed. `key` is unique in the campaign."""

    number: int
    cell: Cell
    seed: int

    @property
    def key(self) -> str:
        """The job's number and seed, such as `003-17`, which name its run directory."""
        return f"{self.number:03d}-{self.seed}"


class Rotation(msgspec.Struct, frozen=True):
    """The profiles that a cell should have had."""

    planned: tuple[Word, ...]
    """The profiles that have a run in this shard."""
    unseeded: tuple[Word, ...] = ()
    """The profiles that none of the campaign's seeds selects."""
    actions: tuple[Word, ...] = ()
    """The actions that are possible in the cell."""


class Turn(msgspec.Struct, frozen=True):
    """The part of a run in the beginning of its campaign, which repeats earlier failures and has one run of each
    profile.
    """

    profile: Word | None
    """The profile of the run. None in a cell that does not explore."""
    time_limit_s: Seconds
    """The time limit of the run."""
    is_shortened: bool = False
    """True if the campaign gave the run `time_limit_s` to fit the budget, although its cell has no time limit."""
    rotation: Rotation | None = None
    """The profiles that the run's cell should have had. None in a cell that does not explore."""


def parse_run_command(command: str) -> tuple[Cell, int] | None:
    """Return the cell and seed of a `splitbrain run` command line; None if it does not name them."""
    flags = {option.flag: name for name, option in OPTIONS.items()} | {"--compose": "system"}
    values: dict[str, object] = {}
    try:
        arguments = iter(shlex.split(command)[2:])
        for flag in arguments:
            name = flags.get(flag, flag)
            values[name] = True if name in OPTIONS and OPTIONS[name].kind is bool else next(arguments)
        values["rate"] = options.parse_number_or_word(values.get("rate"))
        seed = msgspec.convert(values.pop("--seed"), Integer, strict=False)
        return msgspec.convert(values, Cell, strict=False), seed
    except (ValueError, KeyError, StopIteration):  # msgspec raises a ValueError
        return None
