"""A violation, and its counterexample as plain data that can be stored and drawn."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec
from msgspec import UNSET

from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import format_key, format_values, one_line
from splitbrain.checkers.history.operation import Key, Operation, Process, Status
from splitbrain.checkers.history.times import UNKNOWN_SPAN, TimeFormatter, TimeSpan
from splitbrain.checkers.models import Model, State
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.replies.types import ReplySurvey

MAX_ROWS = 100  # of a printed counterexample; further rows are omitted from the middle


class ViolationSource(NamedTuple):
    """The inputs of the check that found a violation. `survey` identifies corrupt replies by their types."""

    history: History
    model: Model
    survey: ReplySurvey


@dataclass(frozen=True, kw_only=True)
class Violation:
    """An explanation of why a history is not linearizable.

    - `blocked` is the first operation, by return time, that cannot be linearized.
    - `prefix` is the history up to the return of `blocked`, with the operations still pending marked as indeterminate.
      It is not linearizable. It is the shortest such prefix, unless the history is very long or the budget ran out.
    - `states` are all the states that were possible just before `blocked` returned; empty if they were not computed.
    - `window` is the counterexample: a subset of `prefix` that is non-linearizable on its own.
    - `judge` is the model that rejects `window`: either the model that was checked, or a weaker variant of it.
    - `shortest` is true if `window` cannot be reduced further by deleting operations.
    - `sentence` describes the operations, why they contradict each other, and where they were recorded.
    - `span` is the time span of the whole run.
    - `anomaly` is the kind of violation, such as a stale read, if known.
    - `label` is the kind of violation named at the end of `sentence`, if any, as in "...: a stale read". It is only a
      first guess, so use `anomaly` to classify a violation. The checker determines `anomaly` in a later step, and does
      not always update `label` to match.
    - `failed_write` is an operation outside of `window` that was reported as failed, but whose value `blocked` saw.
    - `source` holds the history and the model that were checked, so that a caller can search for further violations.
    - `others` has one violation of each further kind in the history, or is None if the check did not look for them.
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
    label: AnomalyName | None = field(default=None, repr=False, compare=False)
    failed_write: Operation | None = field(default=None, repr=False, compare=False)
    source: ViolationSource | None = field(default=None, repr=False, compare=False)
    others: tuple["Violation", ...] | None = field(default=None, repr=False, compare=False)

    @property
    def rows(self) -> list[Operation]:
        """The operations of the counterexample, in call order.

        If there are more than 100, the list holds only the first 50, the last 50 and the operation `blocked`.
        """
        ordered = sorted(self.window, key=lambda op: op.call_rank)
        if len(ordered) <= MAX_ROWS:
            return ordered
        half = MAX_ROWS // 2
        blocked = self.blocked.call_rank
        return ordered[:half] + [op for op in ordered[half:-half] if op.call_rank == blocked] + ordered[-half:]

    @property
    def statement(self) -> str:
        """`sentence` as a complete sentence, prefixed with the key."""
        key = "" if self.key is None else one_line(f"key {format_key(self.key)}: ")
        text = f"{key}{self.sentence}"
        return f"{text[:1].upper()}{text[1:]}."

    @property
    def misfit(self) -> str:
        """A message that names the operation that cannot be linearized (`blocked`), and then says why (`statement`).

        Tests may rely on the form of its first sentence, as in "2: read -> 1 cannot be placed."
        """
        return f"{self.blocked} cannot be placed. {self.statement}"

    def render(self) -> str:
        """Return the table of the counterexample, followed by the explanation."""
        return f"{self.table()}\n{self.sentence}"

    def table(self) -> str:
        """Format the counterexample in call order, with `blocked` marked, followed by the possible states."""
        where = "" if self.key is None else one_line(f" of key {format_key(self.key)}")
        heading = "shortest failing window" if self.shortest else "a failing window"
        times = TimeFormatter([*self.window, *filter(None, [self.failed_write])], self.span)
        title = f"{heading}{where}: {len(self.window)} of {len(self.prefix)} operations{times.unit}"
        noun = "states" if len(self.states) > 1 else "state"
        lines = [title, *_format_rows(self, times)]
        if self.states:
            caveat = " (counting updates that are not shown)" if self._omits_recent_updates() else ""
            lines += [f"    possible {noun} when the marked operation returned: {format_values(self.states)}{caveat}"]
        return "\n".join(lines)

    def _omits_recent_updates(self) -> bool:
        """Return whether an update that is not in the counterexample may have taken effect after it began."""
        shown = {op.call_rank for op in self.window}
        begin = min(shown)
        return any(
            op.return_rank > begin and op.call_rank not in shown and not self.judge.is_read_only(op)
            for op in self.prefix
        )


class WindowOperation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An operation of a counterexample, as plain data. Times are in the unit of the history."""

    text: str
    """The operation, formatted for people."""
    when: str
    """The times of its call and its return, formatted for people."""
    process: Process
    """The process that performed the operation."""
    f: str
    """The name of the operation."""
    key: Key = None
    """The key that the operation acted on."""
    value: Any = UNSET
    """The operation's argument."""
    result: Any = UNSET
    """The operation's return value. It is absent if the reply only acknowledged the operation."""
    status: Status
    """How the operation ended: `ok`, `fail` if it certainly had no effect, or `info` if its effect is unknown."""
    error: str | None = None
    """Why the operation did not succeed."""
    version: int | None = None
    """The register's version, if the reply had a version."""
    actual: Any = UNSET
    """The value that a failed operation observed, such as the value that made a cas fail."""
    cut: Sequence[str] = ()
    """The fields whose values had more than 4,000 bytes, and were replaced by a short string."""
    call_time: int | float | None = None
    """When the operation was invoked."""
    return_time: int | float | None = None
    """When the operation returned."""
    line: int = 0
    """The line of the invocation in the history's file."""
    return_line: int = 0
    """The line of the completion in the history's file."""
    call_rank: int
    """The position of the call in the order of all calls and returns."""
    return_rank: int | None = None
    """The position of the return in the same order. It is absent if the operation never returned."""


class Step(msgspec.Struct, frozen=True):
    """A step of a partial linearization."""

    operation: int
    """The index of the operation in the counterexample's `window`, counted from 0."""
    leaves: str
    """The state of the model after that operation."""


class Precedence(msgspec.Struct, frozen=True):
    """An edge in a cycle of a register's values: one value must have been written before another value."""

    before: str
    """The value that must have been written first."""
    after: str
    """The value that must have been written later."""
    why: str
    """The reason in words."""


class Counterexample(msgspec.Struct, frozen=True, kw_only=True, tag="counterexample", tag_field="kind"):
    """Operations that show that a history is not linearizable, as plain data of bounded size."""

    rule: str
    """The rule that was violated, such as `stale read`. It goes into the signature."""
    shape: str
    """The signature's detail. It may be empty."""
    sentence: str
    """The explanation in words."""
    model: str
    """The name of the model."""
    key: Key
    """The key whose history is not linearizable."""
    blocked: WindowOperation
    """The operation that cannot be linearized."""
    window: Sequence[WindowOperation]
    """The operations that contradict each other. If there are more than 100, only the first 50, the last 50 and
    `blocked` are stored.
    """
    left_out: int = 0
    """How many operations were left out of `window`."""
    shortest: bool
    """True if no further operation can be removed from the counterexample."""
    operations: int
    """How many operations had been invoked when the violation became certain, which is when `blocked` returned."""
    states: Sequence[str] = ()
    """The states that the model could have been in when `blocked` returned. They follow from all earlier operations,
    and not only from `window`. Only the first 100 states are stored.
    """
    state_count: int = 0
    """The number of all such states."""
    order: Sequence[Step] = ()
    """A legal order of as many operations of `window` as possible, which `blocked` cannot legally follow. It is empty
    if operations were left out, or if no order was found.
    """
    cycle: Sequence[Precedence] = ()
    """For a register, a cycle of values that shows the contradiction. Each value must have been written before the next
    value, and the last value before the first.
    """
    writers: Sequence[WindowOperation] = ()
    """The writes outside `window` that `cycle` cites for the values in `window`."""

    def __post_init__(self) -> None:
        if not all(0 <= step.operation < len(self.window) for step in self.order):
            raise ValueError("`order` has an operation that is not in the window")

    @property
    def size(self) -> int:
        """The number of operations in the counterexample, including omitted ones."""
        return len(self.window) + self.left_out

    @property
    def order_before_blocked(self) -> Sequence[Step]:
        """`order`, or nothing if it includes `blocked`, as it may in the results of earlier releases."""
        has_blocked = any(self.window[step.operation].call_rank == self.blocked.call_rank for step in self.order)
        return () if has_blocked else self.order


def _format_rows(violation: Violation, times: TimeFormatter) -> list[str]:
    """Return a line for each operation: mark, call, return, and the operation itself."""
    rows = violation.rows
    is_cut = len(rows) < len(violation.window)
    if violation.failed_write is not None and violation.failed_write not in rows and not is_cut:
        rows = sorted([*rows, violation.failed_write], key=lambda op: op.call_rank)
    pairs = [(times.format_call(row), times.format_return(row)) for row in rows]
    widths = [max(len(pair[side]) for pair in pairs) for side in (0, 1)]
    blocked = violation.blocked.call_rank
    lines = [
        f"  {'>' if row.call_rank == blocked else ' '} {call:>{widths[0]}} .. {end:>{widths[1]}}  {row}"
        for row, (call, end) in zip(rows, pairs, strict=True)
    ]
    if is_cut:
        lines.insert(MAX_ROWS // 2, f"    ... {len(violation.window) - len(rows)} more ...")
    return lines
