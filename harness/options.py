"""The options of a test: the one table from which command lines, plans, pytest markers and validation are made.

To add an option, add a field to `Settings` and read it from the `Test` where it matters.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Collection, Mapping
from types import NoneType
from typing import Annotated, Final, get_args, get_origin

import msgspec
from msgspec.structs import replace

from splitbrain.harness.environments import AUTO, ENVIRONMENTS
from splitbrain.harness.environments.faketime import CLOCKS
from splitbrain.harness.environments.sim import MUTANTS
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.specs import parse_nemesis
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.untrusted_files import CodeName, Word
from splitbrain.harness.workloads import WORKLOADS

MOST_NODES: Final = 1000
MOST_WORKERS: Final = 100_000
MOST_RATE: Final = 1e6
MOST_SECONDS: Final = 1e7
LEAST_INTERVAL_S: Final = 1e-3

MIXED: Final = "mixed"
MIXED_RATES: Final = (10.0, 30.0, 100.0)
"""Low rates find most bugs for less CPU time, but some bugs show only at high ones."""


class Option(msgspec.Struct, frozen=True):
    """One row of the table: how people write a setting, and which values are right.

    An `axis` may have several values in a campaign, separated by commas unless a value `has_commas` itself. Only the
    `environments` named have the option; all do if none is named. `least` and `most` bound a number; without `least`
    it must be greater than 0. `parse` raises `UsageError` for a text that is wrong. `name`, `kind` and `default` are
    those of the field that carries the row. A number may have a `word` that stands for one.
    """

    help: str
    axis: bool = False
    has_commas: bool = False
    environments: tuple[str, ...] = ()
    choices: Collection[str] = ()
    least: float | None = None
    most: float = MOST_SECONDS
    parse: Callable[[str], object] | None = None
    word: str | None = None
    name: str = ""
    kind: type = str
    default: object = None

    @property
    def flag(self) -> str:
        return f"--{self.name.replace('_', '-')}"

    def problem(self, value: object) -> str | None:
        """Return what is wrong with a value, as `VALUE: must be ...`; None if it is right."""
        if value == self.default:
            return None
        if self.choices and value not in self.choices:
            return f"{short(str(value))}: must be one of {', '.join(self.choices)}"
        if isinstance(value, int | float) and self.kind is not bool and not self._is_in_range(value):
            said = short(str(value)) if abs(value) > sys.float_info.max else f"{value:.12g}"
            return f"{said}: must be {self._range()}"
        if self.word is not None and isinstance(value, str) and value != self.word:
            return f"{short(value)}: must be {self._range()}, or {self.word}"
        if self.parse is not None:
            try:
                self.parse(str(value))
            except UsageError as error:
                return str(error).replace(f"{self.flag} ", "")
        return None

    def _is_in_range(self, value: float) -> bool:
        return (value > 0 if self.least is None else value >= self.least) and value <= self.most

    def _range(self) -> str:
        if self.least is not None:
            return f"from {self.least:.12g} to {self.most:.12g}"
        return f"greater than 0 and at most {self.most:.12g}"


def number_or_word(value: object) -> object:
    """Return the number that a text spells, and anything else as it is."""
    try:
        return float(value) if isinstance(value, str) else value
    except ValueError:
        return value


PER_NODE: Final = "2n"
_LEAST_WORKERS: Final = 6


def parse_concurrency(text: str, nodes: int = 1) -> int:
    """Return the number of workers in `10`, or in `4n`, which is four times the number of nodes. Raises `UsageError`.

    The default, `2n`, is six at least: half of them write, and two would hardly ever compete.
    """
    match = re.fullmatch(r"([1-9][0-9]*)(n?)", text)
    if match is None:
        raise UsageError(f"--concurrency {short(text)}: must be a number of workers such as 10, or 2n for two per node")
    workers = int(match[1][:12]) * (nodes if match[2] else 1)
    if workers > MOST_WORKERS:
        raise UsageError(f"--concurrency {short(text)}: must be at most {MOST_WORKERS} workers")
    return max(workers, _LEAST_WORKERS) if text == PER_NODE else workers


def _parse_faults(text: str) -> None:
    for spec in parse_nemesis(text, 1.0):
        if not LEAST_INTERVAL_S <= spec.interval_s <= MOST_SECONDS:
            wrong = f"interval={spec.interval_s:g} must be from {LEAST_INTERVAL_S:g} to {MOST_SECONDS:g}"
            raise UsageError(f"--nemesis {short(text)}: {wrong}")


RANDOM_TUNING: Final = "random"
"""The system draws its settings for each run, from the seed."""


def _parse_tuning(text: str) -> None:
    """Check the form alone: which settings there are depends on the system."""
    if text != RANDOM_TUNING and not all(re.fullmatch(r"[a-z][\w-]*=[^=,]+", part) for part in text.split(",")):
        raise UsageError(f"--tuning {short(text)}: must be settings such as snapshot-entries=100,reads=lease")


REAL: Final = ("docker", "local", "ssh")


_HOSTS: Final = "The machines: a file, or n1=user@host:port,...; with attach, n1=container:NAME,..."


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The options that a test keeps exactly as they were written. At its default, a setting is left out of commands."""

    system: Annotated[
        CodeName,
        Option(
            "What runs on the nodes: a name that `splitbrain systems` lists, or a class of your own, as kv.py or "
            "package.module:Class",
            axis=True,
            parse=SYSTEMS.require,
        ),
    ] = "raft"
    mutant: Annotated[
        Word | None, Option("A known bug to build into every node, such as Q1", axis=True, choices=tuple(MUTANTS))
    ] = None
    tuning: Annotated[
        str | None,
        Option(
            "Settings of every node, such as snapshot-entries=100,reads=lease; or random",
            axis=True,
            has_commas=True,
            parse=_parse_tuning,
        ),
    ] = None
    clock: Annotated[
        Word, Option("Whose clocks the clock fault sets", axis=True, environments=REAL, choices=CLOCKS)
    ] = "node"
    base_image: Annotated[str | None, Option("The image to build a node's image on", environments=("docker",))] = None
    subnet: Annotated[
        str | None, Option("The network of the nodes, such as 10.213.7.0/24", environments=("docker",))
    ] = None
    hosts: Annotated[
        str | None,
        Option(_HOSTS, environments=("attach", "ssh")),
    ] = None
    identity: Annotated[str | None, Option("The private key to log in with", environments=("ssh",))] = None
    known_hosts: Annotated[
        str | None, Option("A file of host keys to accept besides your own", environments=("ssh",))
    ] = None
    accept_unknown_hosts: Annotated[bool, Option("Accept host keys that are not known", environments=("ssh",))] = False

    @property
    def tested(self) -> str:
        """Who is tested: `the built-in Raft with bug Q1`."""
        return subject(self.system, self.mutant)


class Options(Settings, frozen=True, kw_only=True):
    """A test as people write it, but for its seed."""

    env: Annotated[str, Option("Where nodes run", axis=True, choices=(AUTO, *ENVIRONMENTS))] = AUTO
    nodes: Annotated[
        int, Option("Number of nodes; attach and ssh have one for each of --hosts", axis=True, least=1, most=MOST_NODES)
    ] = 5
    workload: Annotated[
        str | None,
        Option(
            "What clients do: a name that `splitbrain workloads` lists, or a class of your own; by default the first "
            "that the system serves",
            axis=True,
            parse=WORKLOADS.require,
        ),
    ] = None
    nemesis: Annotated[
        str,
        Option(
            "Faults, such as partition:one-way,clock:offset=2s,kill:leader:interval=9; or all, or none",
            axis=True,
            has_commas=True,
            parse=_parse_faults,
        ),
    ] = "partition,clock,kill,pause"
    concurrency: Annotated[
        str | int,
        Option(
            "Number of client workers, such as 10, or 4n for four per node; 2n means six at least",
            axis=True,
            parse=parse_concurrency,
        ),
    ] = PER_NODE
    rate: Annotated[
        float | str,
        Option(
            "Operations per second, over all workers; mixed draws 10, 30 or 100 for each run",
            axis=True,
            most=MOST_RATE,
            word=MIXED,
        ),
    ] = 200.0
    interval: Annotated[
        float,
        Option("Average seconds between faults of one kind", axis=True, least=LEAST_INTERVAL_S, most=MOST_SECONDS),
    ] = 5.0
    time_limit: Annotated[float, Option("Seconds of operations and faults", most=MOST_SECONDS)] = 30.0


def subject(system: str, mutant: str | None) -> str:
    """Return the system as people call it. Many believe that they test their own when they did not name it."""
    name = "the built-in Raft" if system == OPTIONS["system"].default else system
    return f"{name} with bug {mutant}" if mutant else name


def _table() -> dict[str, Option]:
    """Return the rows in the order of their fields, settings last."""
    settings = Settings.__struct_fields__
    fields = sorted(msgspec.structs.fields(Options), key=lambda field: field.name in settings)
    rows = {}
    for field in fields:
        kind, *_, row = get_args(field.type)
        rows[field.name] = replace(row, name=field.name, kind=_scalar(kind), default=field.default)
    return rows


def _scalar(annotation: object) -> type:
    """Return the class of the values: `str` of `Word | None`."""
    if get_origin(annotation) is Annotated:
        return _scalar(get_args(annotation)[0])
    members = [member for member in get_args(annotation) if member is not NoneType]
    return _scalar(members[0]) if members else annotation  # type: ignore[return-value]  # what is left is a class


OPTIONS: Final[Mapping[str, Option]] = _table()
"""The table, by name."""


def is_left_out(name: str, value: object) -> bool:
    """Return whether commands and cells leave the option out: it is not given, or a setting at its default."""
    return value is None or (name in Settings.__struct_fields__ and value == OPTIONS[name].default)


def words(given: Mapping[str, object]) -> list[str]:
    """Return the command-line words for these options, in the order of the table."""
    found: list[str] = []
    for name, option in OPTIONS.items():
        if not is_left_out(name, value := given.get(name)):
            found += [option.flag] if value is True else [option.flag, plain(value)]
    return found


def either(alternatives: Collection[str]) -> str:
    """Return `a, b or c`."""
    *others, last = alternatives
    return f"{', '.join(others)} or {last}" if others else last


def plain(value: object) -> str:
    """Return a value as a person would write it on a command line."""
    return f"{value:.12g}" if isinstance(value, float) else str(value)


def problems(given: Mapping[str, object], env: str) -> list[str]:
    """Return everything that is wrong with these options for a test in that environment."""
    found = []
    for name, value in given.items():
        option = OPTIONS[name]
        if (problem := option.problem(value)) is not None:
            found.append(f"{option.flag} {problem}")
        elif option.environments and env not in (*option.environments, AUTO) and value != option.default:
            word = "" if value is True else f" {short(plain(value))}"
            found.append(f"{option.flag}{word}: only --env {either(option.environments)} has this option")
    return found
