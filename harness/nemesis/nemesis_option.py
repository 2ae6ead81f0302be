"""Parse and format `--nemesis`: a list such as `partition:majorities-ring,clock:offset=2s,kill:leader:interval=20`."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.fault import Fault
from splitbrain.harness.nemesis.parameter_units import format_number

ALL = "all"
NONE = "none"
_INTERVAL = "interval"
_LASTING = "lasting"


class NemesisSpec(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One type of fault in a test. `given` holds the user's options; the others are chosen at random for each
    injection.

    `interval_s` is the mean time between injections. `named` is False for faults selected by `all`, which are skipped
    where they are not possible. A `lasting` (persistent) fault is injected once, at the end of the run, and stays
    active while all others are healed.
    """

    name: str
    given: Mapping[str, str | float]
    interval_s: float
    named: bool = True
    lasting: bool = False

    @property
    def needs_own_disk(self) -> bool:
        """Whether the fault may fill a disk, so that each node needs a separate one."""
        return FAULTS[self.name].needs_own_disk(self.given)


# -- reading -----------------------------------------------------------------------------------------------------------


def parse_nemesis(text: str, interval_s: float) -> tuple[NemesisSpec, ...]:
    """Return the faults in a list: none for `none`, every fault for `all`. Raises `UsageError` with all problems."""
    specs: list[NemesisSpec] = []
    problems: list[str] = []
    items = [item.strip() for item in text.split(",")]
    if not any(items):  # probably an unset shell variable: a test without faults must be explicit
        raise UsageError(f"--nemesis {text!r}: no fault; choose from {', '.join(FAULTS)}, {ALL}, {NONE}")
    for item in items:
        try:
            specs += _parse_item(item, interval_s)
        except UsageError as problem:
            problems.append(str(problem))
    names = [spec.name for spec in specs]
    problems += [f"--nemesis {name}: duplicate fault" for name in dict.fromkeys(names) if names.count(name) > 1]
    lasting = [spec.name for spec in specs if spec.lasting and FAULTS[spec.name].takes_minority]
    if len(lasting) > 1:  # each may take a minority, and together these may be a majority
        problems.append(f"--nemesis: only one of {', '.join(lasting)} can be {_LASTING}")
    if problems:
        raise UsageError("; ".join(problems))
    return tuple(specs)


def _parse_item(item: str, interval_s: float) -> list[NemesisSpec]:
    """Parse one item of `--nemesis`: no spec for `none`, every fault for `all`, else one. Raises `UsageError`."""
    if item in ("", NONE):
        return []
    name, *words = item.split(":")
    if name == ALL:
        return _parse_all(words, interval_s)
    if name not in FAULTS:
        raise UsageError(f"--nemesis {name}: unknown fault; choose from {', '.join(FAULTS)}, {ALL}, {NONE}")
    lasting = _LASTING in words
    try:
        options = _parse_options(FAULTS[name], [word for word in words if word != _LASTING])
    except ValueError as error:
        raise UsageError(f"--nemesis {item}: {error}") from error
    interval = options.pop(_INTERVAL, interval_s)
    assert isinstance(interval, float | int)
    if lasting and not FAULTS[name].is_tolerable(options):
        examples = "such as kill:leader, pause:minority or packets:delay=50ms"
        raise UsageError(f"--nemesis {item}: only faults that any cluster must tolerate can be {_LASTING}, {examples}")
    return [NemesisSpec(name, options, float(interval), lasting=lasting)]


def _parse_all(words: Sequence[str], interval_s: float) -> list[NemesisSpec]:
    """Return a spec for every fault, given the options of `all`, which may only set the interval."""
    try:
        (interval_s,) = [_parse_interval(word.removeprefix(f"{_INTERVAL}=")) for word in words] or [interval_s]
    except ValueError as error:
        raise UsageError(f"--nemesis {':'.join([ALL, *words])}: {ALL} takes only {_INTERVAL}=SECONDS") from error
    return [NemesisSpec(fault, {}, interval_s, named=False) for fault in FAULTS if FAULTS[fault].is_in_all]


def _parse_options(fault: type[Fault], words: Sequence[str]) -> dict[str, str | float]:
    """Parse the options of one list item. A parameter of one kind selects that kind, unless a kind is specified.

    Raises ValueError for an invalid, duplicate or conflicting option.
    """
    options: dict[str, str | float] = {}
    for word in words:
        key, value = _parse_option(fault, word)
        if key in options:
            raise ValueError(f"duplicate {key}")
        options[key] = value
    if implied := _implied_kind(fault, options):
        options.setdefault("kind", implied)
    if conflict := fault.find_conflict(options):
        raise ValueError(conflict)
    return options


def _implied_kind(fault: type[Fault], options: Mapping[str, object]) -> str | None:
    """Return the kind that the first parameter selects; None if none does."""
    return next((fault.kind_by_parameter[key] for key in options if key in fault.kind_by_parameter), None)


def _parse_option(fault: type[Fault], word: str) -> tuple[str, str | float]:
    """Parse one option, `WORD` or `NAME=NUMBER`. Return the name of its choice or parameter, and its value."""
    name, separator, text = word.partition("=")
    if not separator:
        choice = next((choice for choice, options in fault.choices.items() if word in options), None)
        if choice is None:
            raise ValueError(f"unknown option {word}; {_format_usage(fault)}")
        return choice, word
    if name == _INTERVAL:
        return name, _parse_interval(text)
    if name in fault.text_parameters and text:
        return name, text
    if name not in fault.parameters:
        raise ValueError(f"unknown parameter {name}; {_format_usage(fault)}")
    return name, fault.parameters[name].parse(text)


def _parse_interval(text: str) -> float:
    try:
        seconds = float(text.removesuffix("s"))
    except ValueError:
        seconds = 0.0
    if not 0 < seconds < math.inf:
        raise ValueError(f"interval={text}: must be a number of seconds greater than 0")
    return seconds


def _format_usage(fault: type[Fault]) -> str:
    words = [f"{choice} {'|'.join(words)}" for choice, words in fault.choices.items()]
    numbers = [f"{name}={parameter.example}" for name, parameter in fault.parameters.items()]
    texts = [f"{name}={example}" for name, example in fault.text_parameters.items()]
    return f"{fault.name} takes {', '.join([*words, *numbers, *texts, 'interval=SECONDS'])}"


# -- writing -----------------------------------------------------------------------------------------------------------


def format_nemesis(specs: Sequence[NemesisSpec]) -> str:
    """Return the list that `parse_nemesis` reads back."""
    if specs and not any(spec.named for spec in specs):
        return f"{ALL}:{_INTERVAL}={format_number(specs[0].interval_s)}"
    return ",".join(map(format_spec, specs)) or NONE


def format_spec(spec: NemesisSpec) -> str:
    """Return the spec as one item of `--nemesis`, including its interval."""
    lasting = f":{_LASTING}" if spec.lasting else ""
    implied = _implied_kind(FAULTS[spec.name], spec.given)  # redundant next to its parameter
    options = {key: value for key, value in spec.given.items() if (key, value) != ("kind", implied)}
    return f"{format_fault(spec.name, options)}{lasting}:{_INTERVAL}={format_number(spec.interval_s)}"


def format_fault(name: str, request: Mapping[str, object]) -> str:
    """Return an item of a list: `clock:offset:leader:offset=2000ms`."""
    fault, words = FAULTS[name], []
    for key, value in request.items():
        if isinstance(value, str):
            words.append(f"{key}={value}" if key in fault.text_parameters else value)
        elif key in fault.parameters and isinstance(value, int | float):
            words.append(f"{key}={fault.parameters[key].format(value)}")
    return ":".join([name, *words])
