"""The result of a check: the verdict and its evidence."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

import msgspec
from msgspec import UNSET

from splitbrain.checkers.history.operation import Key, Operation, Process, Status
from splitbrain.checkers.history.times import UNKNOWN_SPAN, Times, TimeSpan
from splitbrain.checkers.history.wording import listed, one_line, shown_key
from splitbrain.checkers.models import Model, State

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


@dataclass(frozen=True, kw_only=True)
class Violation:
    """Why a history is not linearizable.

    `blocked` is the operation that cannot be placed: the first to return for which no order is left. `prefix` is the
    shortest failing prefix: every operation called before that return, with those still open as unfinished. `states`
    were possible just before, and no others. `window` is a part of the prefix that is contradictory by itself, as
    `judge`, a model, confirms. It is the `shortest` if no further deletion leaves a contradiction. `span` is the time
    that the whole run took. The `sentence` says who did what, why that cannot be, and where it was recorded.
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


@dataclass(frozen=True, kw_only=True)
class Result:
    """The outcome of a check. `keys` has the result of each key if keys were checked separately.

    `reason` is one sentence. `why` says why that `engine` decided. A valid result has a `witness`: a linearization that
    was replayed against the model. An invalid one has a `violation`. `relevant` are the operations that the model
    considered. An unknown one has a `question` if a reply is of a type that the model cannot have.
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
    keys: Sequence["Result"] = field(default=(), repr=False)
    question: str = field(default="", repr=False)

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
        if self.violation is None:
            return f"{self.verdict}: {self.reason}"
        return f"{self.violation.table()}\n{self.verdict}: {self.violation.misfit}"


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
