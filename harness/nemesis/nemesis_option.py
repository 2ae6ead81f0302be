"""The `--nemesis` option: a list such as `partition:majorities-ring,clock:offset=2s,kill:leader:interval=20`.

This module parses and formats such lists, and selects the faults that an environment supports.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from types import MappingProxyType

import msgspec

from splitbrain.harness.environments.base import Capability
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.fault import Fault
from splitbrain.harness.nemesis.parameter_units import format_number
from splitbrain.harness.nemesis.targets import LEADER_OPTIONS

ALL = "all"
NONE = "none"
_INTERVAL = "interval"
_LASTING = "lasting"
_MAX_FULL_RATE_FAULTS = 4
"""With more fault types than this at their full rate, a cluster would have no time to make progress."""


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


class RecurringFault(msgspec.Struct, frozen=True):
    """A type of fault that is injected repeatedly, restricted to what one environment supports.

    `kinds` are the supported kinds. A `rarity` of 2 doubles the time between injections without changing their
    duration.
    """

    fault: type[Fault]
    given: Mapping[str, str | float] = {}
    interval_s: float = 10.0
    rarity: float = 1.0
    kinds: tuple[str, ...] = ()
    has_leader: bool = True
    """Whether the system reports a leader that the fault can target."""
    is_lasting: bool = False
    """Whether the fault is injected only at the end of the run, when the cluster must serve every register despite it.
    """
    alternates: bool = False
    """Whether every other injection, starting with the first, uses `Fault.follower_choices`. A short run has too few
    injections to leave this to chance.
    """


# -- reading -----------------------------------------------------------------------------------------------------------


def parse_nemesis(text: str, interval_s: float) -> tuple[NemesisSpec, ...]:
    """Return the faults in a list; `none` is an empty one, `all` every kind. Raises `UsageError` with all problems."""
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
    return [NemesisSpec(fault, {}, interval_s, named=False) for fault in FAULTS]


def _parse_options(fault: type[Fault], words: Sequence[str]) -> dict[str, str | float]:
    """Parse the options of one list item. A parameter of one kind selects that kind, unless a kind is specified."""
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
    return f"{fault.name} takes {', '.join([*words, *numbers, 'interval=SECONDS'])}"


# -- writing -----------------------------------------------------------------------------------------------------------


def format_nemesis(specs: Sequence[NemesisSpec]) -> str:
    """Return the list that `parse_nemesis` reads back."""
    if specs and not any(spec.named for spec in specs):
        return f"{ALL}:{_INTERVAL}={format_number(specs[0].interval_s)}"
    return ",".join(map(_format_spec, specs)) or NONE


def _format_spec(spec: NemesisSpec) -> str:
    lasting = f":{_LASTING}" if spec.lasting else ""
    implied = _implied_kind(FAULTS[spec.name], spec.given)  # redundant next to its parameter
    options = {key: value for key, value in spec.given.items() if (key, value) != ("kind", implied)}
    return f"{format_fault(spec.name, options)}{lasting}:{_INTERVAL}={format_number(spec.interval_s)}"


def format_fault(name: str, request: Mapping[str, object]) -> str:
    """Return an item of a list: `clock:offset:leader:offset=2000ms`."""
    parameters = FAULTS[name].parameters
    words = [
        f"{key}={parameters[key].format(value)}" if isinstance(value, int | float) else str(value)
        for key, value in request.items()
        if isinstance(value, str) or key in parameters
    ]
    return ":".join([name, *words])


# -- support in an environment -----------------------------------------------------------------------------------------


def select_possible_faults(
    specs: Sequence[NemesisSpec],
    capabilities: Collection[Capability],
    environment: str,
    has_leader: bool = True,
    obstacles: Mapping[Capability, str] = MappingProxyType({}),
    has_trace: bool = True,
) -> tuple[tuple[RecurringFault, ...], dict[str, str]]:
    """Return the faults that an environment supports, and the reason for each skipped fault or kind.

    Each fault is restricted to its supported kinds. `obstacles` gives the reason why a capability cannot be used.
    Raises `UsageError` if the user named a fault that is not possible.
    """
    faults: list[RecurringFault] = []
    skipped: dict[str, str] = {}
    for spec in specs:
        if FAULTS[spec.name].is_triggered and not has_trace:
            skipped[spec.name] = "the nodes write no Raft traces"
            if spec.named:
                raise UsageError(f"--nemesis {spec.name}: not possible: {skipped[spec.name]}")
            continue
        needed = _required_capabilities(spec)
        lacking = {
            kind: obstacles.get(capability, f"{environment} lacks {capability} here")
            for kind, capability in needed.items()
            if capability in obstacles or capability not in capabilities
        }
        kinds = tuple(kind for kind in needed if kind not in lacking)
        if lacking and spec.named and (not kinds or "kind" in spec.given):
            (reason, *_) = lacking.values()
            raise UsageError(f"--nemesis {_format_spec(spec)}: not possible: {reason}")
        if not has_leader and (words := LEADER_OPTIONS.intersection(map(str, spec.given.values()))):
            raise UsageError(f"--nemesis {_format_spec(spec)}: not possible: the system reports no {min(words)}")
        skipped |= {_format_label(spec.name, kind): reason for kind, reason in lacking.items()}
        if kinds:
            # With `all`, each fault is injected less often, or the cluster would never make progress.
            rarity = (
                1.0
                if spec.named
                else max(1.0, sum(not kind.is_triggered for kind in FAULTS.values()) / _MAX_FULL_RATE_FAULTS)
            )
            fault = RecurringFault(
                FAULTS[spec.name], spec.given, spec.interval_s, rarity, kinds, has_leader, spec.lasting
            )
            faults.append(fault)
    return tuple(faults), skipped


def is_skipped(name: str, skipped: Collection[str]) -> bool:
    """Return whether `select_possible_faults` skipped every kind of the named fault."""
    return name in skipped or all(_format_label(name, kind) in skipped for kind in FAULTS[name].capabilities())


def _format_label(name: str, kind: str) -> str:
    return f"{name}:{kind}" if kind else name


def _required_capabilities(spec: NemesisSpec) -> Mapping[str, Capability]:
    """Return the capability needed by each kind that the spec allows.

    If the spec combines its kind with a parameter of another kind, that other kind is included.
    """
    requested_kind = spec.given.get("kind")
    needed = FAULTS[spec.name].capabilities()
    return {
        kind: capability for kind, capability in needed.items() if requested_kind in (None, kind) or kind in spec.given
    }
