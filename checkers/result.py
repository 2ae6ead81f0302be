"""The result of a check: the verdict and its evidence."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import chain
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import UNSET

from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import listed, one_line, shown_key
from splitbrain.checkers.history.display_times import UNKNOWN_SPAN, Times, TimeSpan
from splitbrain.checkers.history.operation import Key, Operation, Process, Status
from splitbrain.checkers.models import Model, State
from splitbrain.checkers.models.type_mismatch import ReplySurvey

MOST_ROWS = 100  # of a window; more are left out in the middle


class Verdict(StrEnum):
    """valid: a linearization was found and replayed; invalid: there is none; unknown: not decided."""

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"

    @property
    def exit_code(self) -> int:
        """0 valid, 1 invalid, 2 unknown."""
        return {Verdict.VALID: 0, Verdict.INVALID: 1, Verdict.UNKNOWN: 2}[self]


def merge(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the worst verdict: invalid, then unknown, then valid. Without any, return unknown."""
    seen = set(verdicts)
    for verdict in (Verdict.INVALID, Verdict.UNKNOWN):
        if verdict in seen:
            return verdict
    return Verdict.VALID if seen else Verdict.UNKNOWN


class AnomalyName(StrEnum):
    """What went wrong in a violation of a built-in model. Signatures contain these texts, so they must not change."""

    STALE_READ = "stale read"
    LOST_WRITE = "lost write"
    LOST_ELEMENT = "lost element"
    DUPLICATE = "duplicated element"
    UNEXPECTED_VALUE = "unexpected value"
    OUT_OF_ORDER = "out of order"
    WRONG_TOTAL = "wrong total"


class ViolationSource(NamedTuple):
    """What the check that found a violation was given. `survey` says which types of reply are corrupt."""

    history: History
    model: Model
    survey: ReplySurvey


@dataclass(frozen=True, kw_only=True)
class Violation:
    """Why a history is not linearizable.

    `blocked` is the operation that cannot be placed: the first to return for which no order is left. `prefix` is the
    shortest failing prefix: every operation called before that return, with those still open as unfinished. `states`
    were possible just before, and no others. `window` is a part of the prefix that is contradictory by itself, as
    `judge`, a model, confirms. It is the `shortest` if no further deletion leaves a contradiction. `span` is the time
    that the whole run took. The `sentence` says who did what, why that cannot be, and where it was recorded.

    `anomaly` names what went wrong, if that is known. The `source` lets a caller look for further violations.
    """

    key: Key
    blocked: Operation
    states: tuple[State, ...]
    prefix: Sequence[Operation]
    window: tuple[Operation, ...]
    sentence: str
    judge: Model
    shortest: bool = False
    span: TimeSpan = UNKNOWN_SPAN
    anomaly: AnomalyName | None = None
    source: ViolationSource | None = field(default=None, repr=False, compare=False)

    @property
    def rows(self) -> list[Operation]:
        """The window in order of calls. Of a very large one, the first and the last operations and the blocked one."""
        every = sorted(self.window, key=lambda one: one.call_rank)
        if len(every) <= MOST_ROWS:
            return every
        half, blocked = MOST_ROWS // 2, self.blocked.call_rank
        return every[:half] + [one for one in every[half:-half] if one.call_rank == blocked] + every[-half:]

    @property
    def statement(self) -> str:
        """The sentence as it stands alone, with the key."""
        key = "" if self.key is None else one_line(f"key {shown_key(self.key)}: ")
        text = f"{key}{self.sentence}"
        return f"{text[:1].upper()}{text[1:]}."

    @property
    def misfit(self) -> str:
        """The blocked operation as the table has it, and the statement. Tests of users match how this begins."""
        return f"{self.blocked} cannot be placed. {self.statement}"

    def render(self) -> str:
        """Return the window as a table, and the explanation."""
        return f"{self.table()}\n{self.sentence}"

    def table(self) -> str:
        """Return the window in order of calls, with the blocked operation marked, and the states that were possible."""
        where = "" if self.key is None else one_line(f" of key {shown_key(self.key)}")
        what = "shortest failing window" if self.shortest else "a failing window"
        times = Times(self.window, self.span)
        title = f"{what}{where}: {len(self.window)} of {len(self.prefix)} operations{times.unit}"
        many = "states" if len(self.states) > 1 else "state"
        states = [f"    only possible {many} when > returned: {listed(self.states)}"] if self.states else []
        return "\n".join([title, *_table(self, times), *states])


class WindowOperation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An operation of a window: `text` and `when` as people read it, then its parts.

    Without a `result`, the reply said no more than that the operation succeeded. Times are in the unit of the history,
    lines those of its file. Ranks order all calls and returns; without a `return_rank` it never returned. `cut` names
    the fields whose value was too long, and is only a text that begins like it.
    """

    text: str
    when: str
    process: Process
    f: str
    key: Key = None
    value: Any = UNSET
    result: Any = UNSET
    status: Status
    error: str | None = None
    version: int | None = None
    actual: Any = UNSET
    cut: Sequence[str] = ()
    call_time: int | float | None = None
    return_time: int | float | None = None
    line: int = 0
    return_line: int = 0
    call_rank: int
    return_rank: int | None = None


class Step(msgspec.Struct, frozen=True):
    """A step of an order: the place of an operation in the window, and the state that it leaves."""

    operation: int
    leaves: str


class Precedence(msgspec.Struct, frozen=True):
    """A value that must come before another one, and why."""

    before: str
    after: str
    why: str


class Counterexample(msgspec.Struct, frozen=True, kw_only=True, tag="counterexample", tag_field="kind"):
    """A violation as plain data, of bounded size: what `results.json` keeps, and what pages and pictures are made from.

    `rule` and `shape` are what signatures are made from. `blocked` is the operation of the window that cannot be
    placed. `operations` had been called when that was known. The window is the `shortest` if no further deletion leaves
    a contradiction. Of a very large one only the first and the last operations are kept, and `left_out` counts the
    others. Of all possible states, `states` has the first.

    `order` is a longest one that explains most of the window; empty if operations are left out, or if it was not found.
    `cycle` has values that would each have to come before the next.
    """

    rule: str
    shape: str
    sentence: str
    model: str
    key: Key
    blocked: WindowOperation
    window: Sequence[WindowOperation]
    left_out: int = 0
    shortest: bool
    operations: int
    states: Sequence[str] = ()
    state_count: int = 0
    order: Sequence[Step] = ()
    cycle: Sequence[Precedence] = ()

    def __post_init__(self) -> None:
        if not all(0 <= step.operation < len(self.window) for step in self.order):
            raise ValueError("`order` has an operation that is not in the window")

    @property
    def size(self) -> int:
        """The number of operations in the whole window."""
        return len(self.window) + self.left_out


class Transaction(WindowOperation, frozen=True, kw_only=True):
    """An operation with the `name` that proofs call it by, T1 for the first of a history, and its `steps` as text."""

    name: str
    steps: str

    @property
    def origin(self) -> str:
        """Who called it, when, and on which line of its file."""
        line = f", line {self.line}" if self.line else ""
        return one_line(f"process {self.process}{'' if self.call_time is None else f', {self.when}'}{line}")


class Dependency(msgspec.Struct, frozen=True):
    """Why one transaction comes before another. `kind` is ww, wr or rw on a `key`, or else process or realtime."""

    before: str
    after: str
    kind: str
    key: Any
    why: str


class Case(msgspec.Struct, frozen=True):
    """An order of some writes that no read shows, and the cycle that follows from it."""

    supposing: str
    cycle: Sequence[Dependency]


class IsolationAnomaly(msgspec.Struct, frozen=True, kw_only=True, tag="anomaly", tag_field="kind"):
    """Transactions that rule out isolation levels, as plain data.

    `rule` is the name of the anomaly, such as G2-item; the `title` adds what people call it. The proof is a `cycle`,
    which may be known to be the `shortest`; or one for each of the `cases`; or, for a single wrong read, the sentence.
    """

    rule: str
    shape: str = ""
    title: str
    sentence: str
    rules_out: Sequence[str]
    window: Sequence[Transaction]
    cycle: Sequence[Dependency] = ()
    shortest: bool = False
    cases: Sequence[Case] = ()
    cases_left_out: int = 0

    def table(self) -> str:
        """Return the transactions, and a sentence for each edge."""
        lines = [self.title + (f": a cycle of {len(self.cycle)} transactions" if self.cycle else "")]
        lines += [f"    {one.name}: {one.steps}   ({one.origin})" for one in self.window]
        lines += _edges(self.cycle) if self.cycle or self.cases else [f"    {self.sentence}"]
        for case in self.cases:
            lines += [f"  if {case.supposing}:", *_edges(case.cycle)]
        return "\n".join([*lines, *([f"  ... {self.cases_left_out} more cases"] if self.cases_left_out else [])])


class Isolation(msgspec.Struct, frozen=True, kw_only=True):
    """The `level` that was asked about, the `strongest` that hold, and one anomaly of each name, the gravest first."""

    model: str
    level: str
    strongest: Sequence[str]
    undecided: Sequence[str]
    anomalies: Sequence[IsolationAnomaly]

    @property
    def violation(self) -> IsolationAnomaly | None:
        """The gravest anomaly that the level forbids."""
        return next((one for one in self.anomalies if self.level in one.rules_out), None)

    @property
    def summary(self) -> str:
        """The strongest levels, and the anomalies besides the violation."""
        parts = [f"Strongest level{'s' * (len(self.strongest) > 1)}: {' and '.join(self.strongest) or 'none'}"]
        if self.undecided:
            parts.append(f"undecided: {', '.join(self.undecided)}")
        if others := [one.title for one in self.anomalies if one is not self.violation]:
            parts.append(f"{'also found' if self.violation else 'stronger ones are ruled out by'} {', '.join(others)}")
        return "; ".join(parts)


@dataclass(frozen=True, kw_only=True)
class Result:
    """The outcome of a check. `keys` has the result of each key if keys were checked separately, and a second one
    for a key that has both a corrupt reply and another violation.

    `reason` is one sentence. `why` says why that `engine` decided. A valid result has a `witness`: a linearization that
    was replayed against the model. An invalid one has a `violation`. `relevant` are the operations that the model
    considered. An unknown one has a `question` if a reply is of a type that the model cannot have.

    Transactions have an `anomaly` instead of a `violation`, and `isolation` says more. Their witness is the order of
    commits, and the `schedule` has n where the operation at place n takes its snapshot, and ~n where it commits.
    """

    verdict: Verdict
    reason: str
    engine: str
    operations: int
    why: str = ""
    key: Key = None
    steps: int = 0
    witness: Sequence[Operation] | None = field(default=None, repr=False)
    violation: Violation | None = field(default=None, repr=False)
    relevant: Sequence[Operation] = field(default=(), repr=False)
    keys: Sequence["Result"] = field(default_factory=tuple, repr=False)
    question: str = field(default="", repr=False)
    isolation: Isolation | None = field(default=None, repr=False)
    schedule: Sequence[int] = field(default=(), repr=False)

    def _after_keys(self, first: Iterable["Result"]) -> "Result":
        """Return the same with more `keys` in front, which are iterated over only once `keys` is read."""
        result = replace(self)
        vars(result)["_deferred"] = first, vars(result).pop("keys")
        return result

    if not TYPE_CHECKING:  # which would accept any attribute

        def __getattr__(self, name: str) -> object:
            if name != "keys":
                return super().__getattribute__(name)
            return vars(self).setdefault(name, tuple(chain(*self._deferred)))

    def with_violation(self, violation: Violation) -> "Result":
        """Return the result with another description of its violation, also in its reason and that of its key."""
        old = self.violation
        assert old is not None, "the result has a violation"
        first, keys = vars(self).get("_deferred") or (None, self.keys)
        keys = tuple(key.with_violation(violation) if key.violation is old else key for key in keys)
        reason = self.reason.replace(old.statement, violation.statement)
        result = replace(self, violation=violation, reason=reason, keys=keys)
        return result if first is None else result._after_keys(first)

    @property
    def anomaly(self) -> IsolationAnomaly | None:
        """What makes a history of transactions invalid."""
        return None if self.isolation is None else self.isolation.violation

    @property
    def unfinished(self) -> list[Operation]:
        """The relevant operations that never returned."""
        return [operation for operation in self.relevant if not operation.returned]

    @property
    def exit_code(self) -> int:
        """0 valid, 1 invalid, 2 unknown."""
        return self.verdict.exit_code

    def render(self) -> str:
        """Return everything there is to say, ending with the verdict and why in one line."""
        if self.anomaly is not None:
            return f"{self.anomaly.table()}\n{self.verdict}: {self.reason}"
        if self.violation is None:
            return f"{self.verdict}: {self.reason}"
        return f"{self.violation.table()}\n{self.verdict}: {self.violation.misfit}"


def valid_reason(operations: int, keys: int | None = None) -> str:
    where = "" if keys is None else f" on {keys} keys"
    return f"linearizable, {operations} operation{'s' * (operations != 1)}{where} (witness replayed)"


def _edges(cycle: Sequence[Dependency]) -> list[str]:
    arrows = [f"{edge.before} -{edge.kind}-> {edge.after}" for edge in cycle[:MOST_ROWS]]
    lines = [f"    {arrow:<{max(map(len, arrows))}}  {edge.why}" for arrow, edge in zip(arrows, cycle, strict=False)]
    return lines + ([f"    ... {len(cycle) - MOST_ROWS} more"] if len(cycle) > MOST_ROWS else [])


def _table(violation: Violation, times: Times) -> list[str]:
    """Return a line for each operation: mark, call, return, and the operation itself."""
    rows = violation.rows
    pairs = [(times.called(row), times.returned(row)) for row in rows]
    widths = [max(len(pair[side]) for pair in pairs) for side in (0, 1)]
    blocked = violation.blocked.call_rank
    lines = [
        f"  {'>' if row.call_rank == blocked else ' '} {call:>{widths[0]}} .. {back:>{widths[1]}}  {row}"
        for row, (call, back) in zip(rows, pairs, strict=True)
    ]
    if len(rows) < len(violation.window):
        lines.insert(MOST_ROWS // 2, f"    ... {len(violation.window) - len(rows)} more ...")
    return lines
