"""Parse and format `--nemesis`: a list such as `partition:majorities-ring,clock:offset=2s,kill:leader:interval=20`."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import combinations
from typing import Annotated

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import EXPLORED_FAULTS, FAULTS, UNRESERVED_FAULTS, fault_type, sort_fault_names
from splitbrain.harness.nemesis.fault import (
    AT,
    HELPER,
    NODES,
    ON,
    TRIGGERS,
    Fault,
    find_target,
    find_trigger_problem,
    has_trigger,
)
from splitbrain.harness.nemesis.faults.custom import NO_WAIT, REPEAT
from splitbrain.harness.nemesis.targets import SOURCE
from splitbrain.harness.nemesis.units import format_number
from splitbrain.harness.safety.untrusted import WORD, Word
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.faults import FAULT_NAME, list_custom_faults

ALL = "all"
NONE = "none"
EXPLORE = "explore"
DEFAULT = "partition,clock,kill,pause"
"""The faults of a run without `--nemesis`, as far as they are possible and need no layer."""
NESTED_EPISODES = "nested-episodes"
_MAX_NESTED_EPISODES = 999
_INTERVAL = "interval"
_LASTING = "lasting"
_QUOTED_PATTERN = rf"\b(?:{ON}|{AT})=/(?:\\.|[^/\\])*/(?=[,:]|\s*$)"
"""The option `on=/PATTERN/` or `at=/PATTERN/`, in which commas and colons separate nothing."""


class NemesisSpec(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One type of fault in a test."""

    name: str
    """The name of the fault, such as `kill`."""
    given: Mapping[str, str | float]
    """The options that were given. The other options are chosen at random for each injection. Later releases may add
    options.
    """
    interval_s: float
    """The mean time between injections."""
    named: bool = True
    """False for a fault that `all` selected. Such a fault is skipped where it is not possible."""
    lasting: bool = False
    """True for a persistent fault. It is injected once, at the end of the run, and stays active while all other faults
    are healed.
    """

    @property
    def is_drawn(self) -> bool:
        """Whether `all` selected the fault, and the preset of the seed gave it options (`definition.presets`)."""
        return not self.named and bool(self.given)

    @property
    def needs_peers(self) -> bool:
        """Whether the fault acts between nodes, and so is impossible with a single node."""
        return fault_type(self.name).needs_peers and HELPER not in self.given

    @property
    def needs_own_disk(self) -> bool:
        """Whether the fault may fill a disk, so that each node needs a separate one."""
        return fault_type(self.name).needs_own_disk(self.given)


class Exploration(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """What a value of `--nemesis` such as `explore:power:points,-clock` asks for."""

    profiles: tuple[Word, ...] = ()
    """If there are any, only these profiles are used."""
    excluded: tuple[Word, ...] = ()
    """The faults and profiles that are not used."""
    given: tuple[Word, ...] = ()
    """The options that you have chosen, and that a profile must therefore keep."""
    nested_episodes: Annotated[int, msgspec.Meta(ge=0, le=_MAX_NESTED_EPISODES)] = 0
    """A run of the profile `nested` continues after its time limit until it has had this many episodes. Set the number
    with `--nemesis explore:nested-episodes=30`. On real nodes without `--time-limit`, the default is 15.
    """


# -- reading -----------------------------------------------------------------------------------------------------------


def list_adapter_faults(system: type[System]) -> list[str]:
    """Return the names of the faults that only this adapter has. Raises `UsageError` if one is invalid or taken."""
    names = list(list_custom_faults(system))
    if taken := [name for name in names if name in (*FAULTS, ALL, NONE) and name not in UNRESERVED_FAULTS]:
        raise UsageError(f"--system {system.name}: `faults`: the name {taken[0]} is built in; choose another")
    return names


def is_known_fault(name: str, custom: Collection[str] | None) -> bool:
    """Return whether a fault has this name. `custom` is as in `parse_nemesis`."""
    return name in FAULTS or (re.fullmatch(FAULT_NAME, name) is not None if custom is None else name in custom)


def parse_nemesis(text: str, interval_s: float, custom: Collection[str] | None = ()) -> tuple[NemesisSpec, ...]:
    """Return the faults in a list: none for `none`, every fault for `all`. Raises `UsageError` with all problems.

    `custom` is the result of `list_adapter_faults`, or None if the adapter has not been loaded. Then any other name is
    treated as a custom fault if its options fit one, and is left out if they do not.
    """
    specs: list[NemesisSpec] = []
    problems: list[str] = []
    items = [item.strip() for item in _split(text, ",")]
    if not any(items):  # probably an unset shell variable: a test without faults must be explicit
        raise UsageError(f"--nemesis {text!r}: no fault; {_list_choices(custom)}")
    if (exploration := parse_exploration(text, custom)) is not None:
        items = [item for item in items if not item.startswith("-")]
    for item in items:
        try:
            specs += _parse_item(item, interval_s, custom)
        except UsageError as problem:
            if custom is not None or item.partition(":")[0] in (*FAULTS, ALL, EXPLORE) or item.startswith("-"):
                problems.append(str(problem))
    # A fault that is named beside `all` replaces the one that `all` selects.
    named = {spec.name for spec in specs if spec.named}
    specs = [spec for spec in specs if spec.named or spec.name not in named]
    problems += _find_duplicates(specs)
    if exploration is not None:
        problems += [f"--nemesis {name}: it is both named and excluded" for name in named & {*exploration.excluded}]
        specs = [spec for spec in specs if spec.name not in exploration.excluded]
        if problems and any(item.partition(":")[0] not in (*FAULTS, *(custom or ()), EXPLORE) for item in items):
            problems.append(f"to choose a profile, write {EXPLORE}:PROFILE")
    if sum(AT in spec.given for spec in specs) > 1:
        problems.append(f"--nemesis {text}: only one fault can have {AT}=; a scenario can inject several at a point")
    if lasting_problem := find_lasting_problem(specs):
        problems.append(f"--nemesis {text}: {lasting_problem}")
    if problems and (unquoted := re.search(rf":({ON}|{AT})=[^/][^,:]*[,:]", text)):
        problems.append(f"if a pattern contains a comma or a colon, write {unquoted[1]}=/PATTERN/")
    if problems:
        raise UsageError("; ".join(problems))
    return tuple(specs)


def parse_single_fault(item: str, interval_s: float, custom: Collection[str] | None) -> tuple[NemesisSpec, ...]:
    """Do what `parse_nemesis` does, where one fault is expected. There, `explore` can only be a custom fault."""
    return parse_nemesis(item, interval_s, [EXPLORE] if custom is None and is_exploring(item) else custom)


def is_exploring(text: str | None) -> bool:
    """Return whether this value of `--nemesis` has the item `explore`."""
    return any(item.strip().partition(":")[0] == EXPLORE for item in _split(text or "", ","))


def parse_exploration(text: str, custom: Collection[str] | None = ()) -> Exploration | None:
    """Return what the item `explore` and the items such as `-clock` ask for. Raises `UsageError`."""
    items = [item.strip().split(":") for item in _split(text, ",")]
    if not is_exploring(text) or EXPLORE in (custom or ()):  # an adapter's own fault keeps its name
        return None
    if sum(name in (ALL, NONE, EXPLORE) for name, *_ in items) > 1:
        raise UsageError(f"--nemesis {text}: give only one of {EXPLORE}, {ALL} and {NONE}")
    options = [word for name, *words in items if name == EXPLORE for word in words if _INTERVAL not in word]
    counts = [word for word in options if word.startswith(NESTED_EPISODES)]
    profiles = [word for word in options if word not in counts]
    excluded = [":".join(words)[1:] for words in items if words[0].startswith("-")]
    for name in (*profiles, *excluded):
        if not re.search(WORD, name):
            raise UsageError(f"--nemesis {text}: {name!r} is not the name of a profile or of a whole fault")
    return Exploration(tuple(profiles), tuple(excluded), nested_episodes=_parse_nested_episodes(counts))


def _parse_nested_episodes(words: Sequence[str]) -> int:
    if not words:
        return 0
    text = ":".join(words)
    match = re.fullmatch(f"{NESTED_EPISODES}=([1-9][0-9]{{0,2}})", text)
    if match is None:
        hint = f"give one number from 1 to {_MAX_NESTED_EPISODES}, as in {EXPLORE}:{NESTED_EPISODES}=30"
        raise UsageError(f"--nemesis {EXPLORE}:{text}: {hint}")
    return int(match[1])


def list_alternatives(specs: Sequence[NemesisSpec]) -> list[NemesisSpec]:
    """Return the recurring faults that take turns with another one of their type, as in `disk:lose,disk:torn`."""
    recurring = [spec for spec in specs if not spec.lasting]
    counts = Counter(spec.name for spec in recurring)
    return [spec for spec in recurring if counts[spec.name] > 1]


def _find_duplicates(specs: Sequence[NemesisSpec]) -> list[str]:
    """Return an error message for each type of fault whose items cannot take turns."""
    problems = {}
    for one, other in combinations(specs, 2):
        if one.name != other.name:
            continue
        if any(spec.lasting or has_trigger(fault_type(spec.name), spec.given) for spec in (one, other)):
            problems[one.name] = f"duplicate fault; a {_LASTING} or triggered fault must be the only fault of its type"
        elif one.given == other.given:
            problems[one.name] = "duplicate fault"
    return [f"--nemesis {name}: {problem}" for name, problem in problems.items()]


def find_lasting_problem(specs: Sequence[NemesisSpec]) -> str | None:
    """Return an error message if several lasting faults each take a minority, which together may be a majority."""
    lasting = [spec.name for spec in specs if spec.lasting and fault_type(spec.name).takes_minority]
    return f"only one of {', '.join(lasting)} can be {_LASTING}" if len(lasting) > 1 else None


def _split(text: str, separator: str) -> list[str]:
    """Split the text at each separator that is not inside a pattern between slashes."""
    parts = [""]
    for token in re.findall(rf"{_QUOTED_PATTERN}|.", text, re.DOTALL):
        if token == separator:
            parts.append("")
        else:
            parts[-1] += token
    return parts


def _list_choices(custom: Collection[str] | None) -> str:
    return f"choose from {', '.join([*sort_fault_names([*FAULTS, *(custom or ())]), ALL, EXPLORE, NONE])}"


def _parse_item(item: str, interval_s: float, custom: Collection[str] | None) -> list[NemesisSpec]:
    """Parse one item of `--nemesis`: no spec for `none`, every fault for `all`, else one. Raises `UsageError`."""
    if item in ("", NONE):
        return []
    name, *words = _split(item, ":")
    if name == ALL:
        return _parse_all(words, interval_s, custom or ())
    if name == EXPLORE and name not in (custom or ()):
        more = dict.fromkeys([*(custom or ()), *EXPLORED_FAULTS])  # see `definition` for those that destroy data
        return _parse_all([word for word in words if _INTERVAL in word], interval_s, more)
    if name.startswith("-"):
        raise UsageError(f"--nemesis {item}: a fault can be excluded only from {EXPLORE}, as in {EXPLORE},{item}")
    if not is_known_fault(name, custom):
        raise UsageError(f"--nemesis {name}: unknown fault; {_list_choices(custom)}")
    lasting = _LASTING in words
    if custom is None and name in UNRESERVED_FAULTS and {REPEAT, NO_WAIT}.intersection(words):
        custom = [name]  # only an adapter's own fault has these options
    try:
        options = _parse_options(fault_type(name, custom), [word for word in words if word != _LASTING])
    except ValueError as error:
        raise UsageError(f"--nemesis {item}: {error}") from error
    if name in EXPLORED_FAULTS and (flag := next((word for word in words if word in (REPEAT, NO_WAIT)), None)):
        # Without its adapter, a stored run would be read as having the built-in fault, which lacks this option.
        raise UsageError(f"--nemesis {item}: a built-in fault has the same name; rename the adapter's to use {flag}")
    interval = options.pop(_INTERVAL, interval_s)
    assert isinstance(interval, float | int)
    if lasting and (key := next((key for key in TRIGGERS if key in options), None)):
        raise UsageError(f"--nemesis {item}: a {_LASTING} fault begins at the end of the run, so it cannot have {key}=")
    if lasting and not fault_type(name, custom).is_tolerable(options):
        examples = "such as kill:leader, pause:minority or packets:delay=50ms"
        raise UsageError(f"--nemesis {item}: only faults that any cluster must tolerate can be {_LASTING}, {examples}")
    return [NemesisSpec(name, options, float(interval), lasting=lasting)]


def _parse_all(words: Sequence[str], interval_s: float, custom: Collection[str]) -> list[NemesisSpec]:
    """Return a spec for every fault, given the options of `all`, which may only set the interval."""
    try:
        (interval_s,) = [_parse_interval(word.removeprefix(f"{_INTERVAL}=")) for word in words] or [interval_s]
    except ValueError as error:
        raise UsageError(f"--nemesis {':'.join([ALL, *words])}: {ALL} takes only {_INTERVAL}=SECONDS") from error
    names = [*(name for name, fault in FAULTS.items() if fault.is_in_all), *custom]
    return [NemesisSpec(name, {}, interval_s, named=False) for name in names]


def _parse_options(fault: type[Fault], words: Sequence[str]) -> dict[str, str | float]:
    """Parse the options of one list item. A parameter of one kind selects that kind, unless a kind is specified.

    Raises ValueError for an invalid, duplicate or conflicting option.
    """
    options: dict[str, str | float] = {}
    for word in words:
        key, value = _parse_option(fault, word)
        if key in options:
            raise ValueError(f"duplicate {fault.flags.get(key, key)}")
        options[key] = value
    if find_target(fault, options) == SOURCE and not options.keys() & TRIGGERS:
        raise ValueError(f"{SOURCE} is the node that triggers the fault, so it needs {ON}=PATTERN or {AT}=PATTERN")
    if ON in options and AT in options:
        raise ValueError(f"a fault has one trigger; leave out {ON}= or {AT}=")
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
        keys = [choice for choice, options in fault.choices.items() if word in options]
        keys += [key for key, flag in fault.flags.items() if word == flag]
        choice = fault.aim() if word == SOURCE else next(iter(keys), None)
        if choice is None:
            raise ValueError(f"unknown option {word}; {_format_usage(fault)}")
        return choice, word
    if name == _INTERVAL:
        return name, _parse_interval(text)
    if name in TRIGGERS:
        return name, _parse_pattern(fault, word)
    if name in fault.text_parameters and text:
        return name, text
    if name in fault.flags.values():
        raise ValueError(f"{name} takes no value; write {fault.name}:{name}")
    if name not in fault.parameters:
        raise ValueError(f"unknown parameter {name}; {_format_usage(fault)}")
    return name, fault.parameters[name].parse(text)


def _parse_pattern(fault: type[Fault], word: str) -> str:
    """Return the regular expression in an option such as `on=PATTERN` or `at=/PATTERN/`. Raises ValueError."""
    key, _, pattern = word.partition("=")
    if re.fullmatch(_QUOTED_PATTERN, word):
        pattern = pattern[1:-1]
    pattern = re.sub(r"\\(.)", lambda escape: "/" if escape[1] == "/" else escape[0], pattern)
    if problem := find_trigger_problem(fault, pattern, key):
        raise ValueError(problem)
    return pattern


def _format_pattern(key: str, pattern: str) -> str:
    """Return the option that `_parse_pattern` reads back, with each unescaped slash escaped."""
    escaped = re.sub(r"\\.|/", lambda match: "\\/" if match[0] == "/" else match[0], pattern)
    return f"{key}=/{escaped}/"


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
    trigger = [] if fault.is_triggered else [f"{ON}=/LOG PATTERN/", f"{AT}=/POINT PATTERN/"]
    words += fault.flags.values()
    return f"{fault.name} takes {', '.join([*words, *numbers, *texts, *trigger, 'interval=SECONDS'])}"


# -- writing -----------------------------------------------------------------------------------------------------------


def format_nemesis(specs: Sequence[NemesisSpec], exploration: Exploration | None = None) -> str:
    """Return the list that `parse_nemesis` and `parse_exploration` read back."""
    every = ALL if exploration is None else ":".join([EXPLORE, *exploration.profiles])
    if exploration and exploration.nested_episodes:
        every += f":{NESTED_EPISODES}={exploration.nested_episodes}"
    items = [
        format_spec(spec) if spec.named else f"{every}:{_INTERVAL}={format_number(spec.interval_s)}" for spec in specs
    ]
    if exploration:
        items += [f"-{name}" for name in exploration.excluded]
    return ",".join(dict.fromkeys(items)) or NONE


def format_spec(spec: NemesisSpec) -> str:
    """Return the spec as one item of `--nemesis`, including its interval."""
    return f"{format_item(spec)}:{_INTERVAL}={format_number(spec.interval_s)}"


def format_item(spec: NemesisSpec) -> str:
    """Return the spec without its interval, as a step of a scenario has it."""
    lasting = f":{_LASTING}" if spec.lasting else ""
    implied = _implied_kind(fault_type(spec.name), spec.given)  # redundant next to its parameter
    options = {key: value for key, value in spec.given.items() if (key, value) != ("kind", implied)}
    return f"{format_fault(spec.name, options)}{lasting}"


def format_fault(name: str, request: Mapping[str, object]) -> str:
    """Return an item of a list: `clock:offset:leader:offset=2000ms`."""
    fault = fault_type(name)
    words = []
    for key, value in request.items():
        if NODES in request and key == fault.aim() and value not in fault.shapes_for_nodes:
            continue  # the named nodes replace it
        if key in TRIGGERS:
            words.append(_format_pattern(key, str(value)))
        elif isinstance(value, str):
            words.append(f"{key}={value}" if key in fault.text_parameters else value)
        elif key in fault.parameters and isinstance(value, int | float):
            words.append(f"{key}={fault.parameters[key].format(value)}")
    return ":".join([name, *words])
