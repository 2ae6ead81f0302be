"""The `--nemesis` option: a list such as `partition:majorities-ring,clock:offset=2s,kill:leader:interval=20`.

Responsible for reading and writing such lists, and for what an environment can do of them.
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
from splitbrain.harness.nemesis.parameters import plain
from splitbrain.harness.nemesis.targets import LEADER_WORDS

ALL = "all"
NONE = "none"
_INTERVAL = "interval"
_LASTING = "lasting"
_CROWD = 4
"""With more kinds of faults than this at their full pace, a cluster would have no time to work."""


class NemesisSpec(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One kind of fault of a test. `given` has the user's answers; all other questions are drawn for each fault.

    `interval_s` is the average time from one to the next. `named` is False for faults that came with `all`, which may
    be skipped where they are not possible. One that is `lasting` comes once, at the end of the run, and all others are
    healed while it is in force.
    """

    name: str
    given: Mapping[str, str | float]
    interval_s: float
    named: bool = True
    lasting: bool = False

    @property
    def needs_own_disk(self) -> bool:
        """Whether it may fill a disk, so that each node needs one of its own."""
        return FAULTS[self.name].needs_own_disk(self.given)


class RecurringFault(msgspec.Struct, frozen=True):
    """A kind of fault that comes again and again, as it is possible in one environment.

    `kinds` are those of its kinds that are possible. With a `rarity` of 2 it takes twice as long as usual from one to
    the next, while each lasts as long as ever.
    """

    fault: type[Fault]
    given: Mapping[str, str | float] = {}
    interval_s: float = 10.0
    rarity: float = 1.0
    kinds: tuple[str, ...] = ()
    has_leader: bool = True
    """Whether nodes report a leader at which it can be aimed."""
    is_lasting: bool = False
    """Whether it comes only at the end of a run, when the cluster has to serve every register in spite of it."""
    alternates: bool = False
    """Whether the first and every other one is `Fault.at_followers`. A short run has too few to leave it to chance."""


# -- reading -----------------------------------------------------------------------------------------------------------


def parse_nemesis(text: str, interval_s: float) -> tuple[NemesisSpec, ...]:
    """Return the faults in a list; `none` is an empty one, `all` every kind. Raises `UsageError` with all problems."""
    specs: list[NemesisSpec] = []
    problems: list[str] = []
    items = [item.strip() for item in text.split(",")]
    if not any(items):  # such as an unset variable of a shell: a test without faults must be asked for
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
    if item in ("", NONE):
        return []
    name, *words = item.split(":")
    if name == ALL:
        return _parse_all(words, interval_s)
    if name not in FAULTS:
        raise UsageError(f"--nemesis {name}: unknown fault; choose from {', '.join(FAULTS)}, {ALL}, {NONE}")
    lasting = _LASTING in words
    try:
        given = _parse_words(FAULTS[name], [word for word in words if word != _LASTING])
    except ValueError as error:
        raise UsageError(f"--nemesis {item}: {error}") from error
    interval = given.pop(_INTERVAL, interval_s)
    assert isinstance(interval, float | int)
    if lasting and not FAULTS[name].is_bearable(given):
        examples = "such as kill:leader, pause:minority or packets:delay=50ms"
        raise UsageError(f"--nemesis {item}: only faults that any cluster must tolerate can be {_LASTING}, {examples}")
    return [NemesisSpec(name, given, float(interval), lasting=lasting)]


def _parse_all(words: Sequence[str], interval_s: float) -> list[NemesisSpec]:
    try:
        (interval_s,) = [_parse_interval(word.removeprefix(f"{_INTERVAL}=")) for word in words] or [interval_s]
    except ValueError as error:
        raise UsageError(f"--nemesis {':'.join([ALL, *words])}: {ALL} takes only {_INTERVAL}=SECONDS") from error
    return [NemesisSpec(fault, {}, interval_s, named=False) for fault in FAULTS]


def _parse_words(fault: type[Fault], words: Sequence[str]) -> dict[str, str | float]:
    """Return the answers in the words of an item. A parameter of one kind selects that kind, unless one is given."""
    given: dict[str, str | float] = {}
    for word in words:
        question, answer = _parse_word(fault, word)
        if question in given:
            raise ValueError(f"duplicate {question}")
        given[question] = answer
    if implied := _implied_kind(fault, given):
        given.setdefault("kind", implied)
    if conflict := fault.conflict(given):
        raise ValueError(conflict)
    return given


def _implied_kind(fault: type[Fault], given: Mapping[str, object]) -> str | None:
    """Return the kind that the first parameter selects; None if none does."""
    return next((fault.kind_of[question] for question in given if question in fault.kind_of), None)


def _parse_word(fault: type[Fault], word: str) -> tuple[str, str | float]:
    """Return the question that a word answers, and the answer."""
    name, separator, text = word.partition("=")
    if not separator:
        question = next((question for question, words in fault.choices.items() if word in words), None)
        if question is None:
            raise ValueError(f"unknown option {word}; {_usage(fault)}")
        return question, word
    if name == _INTERVAL:
        return name, _parse_interval(text)
    if name not in fault.parameters:
        raise ValueError(f"unknown parameter {name}; {_usage(fault)}")
    return name, fault.parameters[name].read(text)


def _parse_interval(text: str) -> float:
    try:
        seconds = float(text.removesuffix("s"))
    except ValueError:
        seconds = 0.0
    if not 0 < seconds < math.inf:
        raise ValueError(f"interval={text}: must be a number of seconds greater than 0")
    return seconds


def _usage(fault: type[Fault]) -> str:
    words = [f"{question} {'|'.join(words)}" for question, words in fault.choices.items()]
    numbers = [f"{name}={parameter.example}" for name, parameter in fault.parameters.items()]
    return f"{fault.name} takes {', '.join([*words, *numbers, 'interval=SECONDS'])}"


# -- writing -----------------------------------------------------------------------------------------------------------


def format_nemesis(specs: Sequence[NemesisSpec]) -> str:
    """Return the list that `parse_nemesis` reads back."""
    if specs and not any(spec.named for spec in specs):
        return f"{ALL}:{_INTERVAL}={plain(specs[0].interval_s)}"
    return ",".join(map(_format_spec, specs)) or NONE


def _format_spec(spec: NemesisSpec) -> str:
    lasting = f":{_LASTING}" if spec.lasting else ""
    implied = _implied_kind(FAULTS[spec.name], spec.given)  # the parameter says it already
    given = {question: answer for question, answer in spec.given.items() if (question, answer) != ("kind", implied)}
    return f"{format_fault(spec.name, given)}{lasting}:{_INTERVAL}={plain(spec.interval_s)}"


def format_fault(name: str, answers: Mapping[str, object]) -> str:
    """Return an item of a list: `clock:offset:leader:offset=2000ms`."""
    parameters = FAULTS[name].parameters
    words = [
        f"{question}={parameters[question].write(answer)}" if isinstance(answer, int | float) else str(answer)
        for question, answer in answers.items()
        if isinstance(answer, str) or question in parameters
    ]
    return ":".join([name, *words])


# -- where it runs -----------------------------------------------------------------------------------------------------


def possible(
    specs: Sequence[NemesisSpec],
    capabilities: Collection[Capability],
    environment: str,
    has_leader: bool = True,
    obstacles: Mapping[Capability, str] = MappingProxyType({}),
    has_trace: bool = True,
) -> tuple[tuple[RecurringFault, ...], dict[str, str]]:
    """Return the faults that are possible in an environment, and those that are skipped, with the reason.

    A fault is narrowed to the kinds that are possible. `obstacles` says why some capabilities are of no use. Raises
    `UsageError` if the user named one that is not possible.
    """
    faults: list[RecurringFault] = []
    skipped: dict[str, str] = {}
    for spec in specs:
        if FAULTS[spec.name].is_triggered and not has_trace:
            skipped[spec.name] = "the nodes write no Raft traces"
            if spec.named:
                raise UsageError(f"--nemesis {spec.name}: not possible: {skipped[spec.name]}")
            continue
        needed = _needed(spec)
        lacking = {
            kind: obstacles.get(capability, f"{environment} lacks {capability} here")
            for kind, capability in needed.items()
            if capability in obstacles or capability not in capabilities
        }
        kinds = tuple(kind for kind in needed if kind not in lacking)
        if lacking and spec.named and (not kinds or "kind" in spec.given):
            (reason, *_) = lacking.values()
            raise UsageError(f"--nemesis {_format_spec(spec)}: not possible: {reason}")
        if not has_leader and (words := LEADER_WORDS.intersection(map(str, spec.given.values()))):
            raise UsageError(f"--nemesis {_format_spec(spec)}: not possible: nobody reports a {min(words)}")
        skipped |= {_label(spec.name, kind): reason for kind, reason in lacking.items()}
        if kinds:
            # Of many kinds each comes less often, or there would be nothing left to see.
            rarity = 1.0 if spec.named else max(1.0, sum(not kind.is_triggered for kind in FAULTS.values()) / _CROWD)
            fault = RecurringFault(
                FAULTS[spec.name], spec.given, spec.interval_s, rarity, kinds, has_leader, spec.lasting
            )
            faults.append(fault)
    return tuple(faults), skipped


def is_skipped(name: str, skipped: Collection[str]) -> bool:
    """Return whether all kinds of a fault are among those that `possible` skipped."""
    return name in skipped or all(_label(name, kind) in skipped for kind in FAULTS[name].capabilities())


def _label(name: str, kind: str) -> str:
    return f"{name}:{kind}" if kind else name


def _needed(spec: NemesisSpec) -> Mapping[str, Capability]:
    """Return the capability that each kind needs which the fault may have.

    Where a parameter of another kind is combined with the one that was given, that kind counts as well.
    """
    given = spec.given.get("kind")
    needed = FAULTS[spec.name].capabilities()
    return {kind: capability for kind, capability in needed.items() if given in (None, kind) or kind in spec.given}
