"""The result of a check: the verdict and its evidence."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import chain
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import UNSET

from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import format_key, format_values, one_line
from splitbrain.checkers.history.display_times import UNKNOWN_SPAN, TimeFormatter, TimeSpan
from splitbrain.checkers.history.operation import Key, Operation, Process, Status
from splitbrain.checkers.models import Model, State
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.find_mistyped_replies import ReplySurvey

MAX_ROWS = 100  # of a printed counterexample; further rows are omitted from the middle


class Verdict(StrEnum):
    """valid: a linearization was found and replayed; invalid: there is none; unknown: not decided."""

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"

    @property
    def exit_code(self) -> int:
        """The process exit code for this verdict: 0 valid, 1 invalid, 2 unknown."""
        return {Verdict.VALID: 0, Verdict.INVALID: 1, Verdict.UNKNOWN: 2}[self]


def merge(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the worst verdict: invalid, then unknown, then valid. Without any, return unknown."""
    seen = set(verdicts)
    for verdict in (Verdict.INVALID, Verdict.UNKNOWN):
        if verdict in seen:
            return verdict
    return Verdict.VALID if seen else Verdict.UNKNOWN


class ViolationSource(NamedTuple):
    """The inputs of the check that found a violation. `survey` identifies corrupt replies by their types."""

    history: History
    model: Model
    survey: ReplySurvey


@dataclass(frozen=True, kw_only=True)
class Violation:
    """Explains why a history is not linearizable.

    - `blocked` is the first operation, by return time, that cannot be linearized.
    - `prefix` is a non-linearizable prefix: every operation called before `blocked` returned, with pending operations
      marked as indeterminate. It is the shortest one, unless the history is very long or the budget ran out.
    - `states` are all the states that were possible just before that return; empty if they were not computed.
    - `window` is the counterexample: a subset of the prefix that the model `judge` rejects by itself. `shortest` is
      true if no further deletion leaves a counterexample.
    - `sentence` describes the operations, why they contradict each other, and where they were recorded.
    - `span` is the time span of the whole run.
    - `anomaly` is the kind of violation, if known.
    - `label` is the anomaly that `sentence` names at its end, if any. It may be an engine's provisional guess.
    - `source` lets a caller search for further violations.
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
    source: ViolationSource | None = field(default=None, repr=False, compare=False)

    @property
    def rows(self) -> list[Operation]:
        """The counterexample in call order. If it is long, only its first and last operations and `blocked`."""
        ordered = sorted(self.window, key=lambda op: op.call_rank)
        if len(ordered) <= MAX_ROWS:
            return ordered
        half, blocked = MAX_ROWS // 2, self.blocked.call_rank
        return ordered[:half] + [op for op in ordered[half:-half] if op.call_rank == blocked] + ordered[-half:]

    @property
    def statement(self) -> str:
        """`sentence` as a complete sentence, prefixed with the key."""
        key = "" if self.key is None else one_line(f"key {format_key(self.key)}: ")
        text = f"{key}{self.sentence}"
        return f"{text[:1].upper()}{text[1:]}."

    @property
    def misfit(self) -> str:
        """The `blocked` operation as printed in the table, then `statement`. Users' tests match its beginning."""
        return f"{self.blocked} cannot be placed. {self.statement}"

    def render(self) -> str:
        """Return the table of the counterexample, followed by the explanation."""
        return f"{self.table()}\n{self.sentence}"

    def table(self) -> str:
        """Format the counterexample in call order, with `blocked` marked, followed by the possible states."""
        where = "" if self.key is None else one_line(f" of key {format_key(self.key)}")
        heading = "shortest failing window" if self.shortest else "a failing window"
        times = TimeFormatter(self.window, self.span)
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
    """An operation of a counterexample, as plain data. `text` and `when` are formatted for people.

    `result` is unset if the reply only acknowledged the operation. Times are in the unit of the history, and lines
    refer to its file. Ranks order all calls and returns; `return_rank` is None if the operation never returned. `cut`
    names the fields whose values were too long, and were replaced by a truncated string.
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
    """A step of a partial linearization: an index into the counterexample, and the state after that operation."""

    operation: int
    leaves: str


class Precedence(msgspec.Struct, frozen=True):
    """A value that must come before another one, and why."""

    before: str
    after: str
    why: str


class Counterexample(msgspec.Struct, frozen=True, kw_only=True, tag="counterexample", tag_field="kind"):
    """A violation as plain data of bounded size. It is stored in `results.json`, and reports and diagrams are built on
    it.

    - `rule` and `shape` form the failure's signature.
    - `window` holds the operations of the counterexample. Of a very large one, only the first and last are kept, and
      `left_out` counts the others. `shortest` is true if no further deletion leaves a counterexample.
    - `blocked` is the operation that cannot be linearized, and `operations` the number called before it returned.
    - `states` holds the first few of the `state_count` states that all those operations allow, not only `window`.
    - `order` is a longest partial linearization of `window` that `blocked` cannot follow; empty if operations are left
      out or none was found.
    - `cycle` lists values each of which would have to precede the next.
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
        """The number of operations in the counterexample, including omitted ones."""
        return len(self.window) + self.left_out

    @property
    def order_before_blocked(self) -> Sequence[Step]:
        """`order`, or nothing if it includes `blocked`, as it may in the results of earlier releases."""
        has_blocked = any(self.window[step.operation].call_rank == self.blocked.call_rank for step in self.order)
        return () if has_blocked else self.order


class Transaction(WindowOperation, frozen=True, kw_only=True):
    """An operation with a `name` for use in proofs (T1 is the first of a history), and its formatted `steps`."""

    name: str
    steps: str

    @property
    def origin(self) -> str:
        """The transaction's process, its time interval, and its line in the file."""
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
    """One possible order of writes that no read determines, and the dependency cycle that follows from it."""

    supposing: str
    cycle: Sequence[Dependency]


class IsolationAnomaly(msgspec.Struct, frozen=True, kw_only=True, tag="anomaly", tag_field="kind"):
    """Transactions that rule out isolation levels, as plain data.

    `rule` is the name of the anomaly, such as G2-item, and `title` adds its common name. The proof is a `cycle`, with
    `shortest` set if it is known to be minimal; or one cycle for each of the `cases`; or, for a single wrong read, the
    `sentence`.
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
        lines += [f"    {txn.name}: {txn.steps}   ({txn.origin})" for txn in self.window]
        lines += _format_edges(self.cycle) if self.cycle or self.cases else [f"    {self.sentence}"]
        for case in self.cases:
            lines += [f"  if {case.supposing}:", *_format_edges(case.cycle)]
        return "\n".join([*lines, *([f"  ... {self.cases_left_out} more cases"] if self.cases_left_out else [])])


class Isolation(msgspec.Struct, frozen=True, kw_only=True):
    """The requested `level`, the `strongest` levels that hold, and one anomaly of each name, the most severe first."""

    model: str
    level: str
    strongest: Sequence[str]
    undecided: Sequence[str]
    anomalies: Sequence[IsolationAnomaly]

    @property
    def violation(self) -> IsolationAnomaly | None:
        """The most severe anomaly that the requested level forbids."""
        return next((anomaly for anomaly in self.anomalies if self.level in anomaly.rules_out), None)

    @property
    def summary(self) -> str:
        """A sentence on the strongest levels that the history satisfies, and on the anomalies besides the violation."""
        parts = [f"Strongest level{'s' * (len(self.strongest) > 1)}: {' and '.join(self.strongest) or 'none'}"]
        if self.undecided:
            parts.append(f"undecided: {', '.join(self.undecided)}")
        if others := [anomaly.title for anomaly in self.anomalies if anomaly is not self.violation]:
            parts.append(f"{'also found' if self.violation else 'stronger ones are ruled out by'} {', '.join(others)}")
        return "; ".join(parts)


@dataclass(frozen=True, kw_only=True)
class Result:
    """The outcome of a check.

    - `reason` explains the verdict in one sentence, and `why` explains the choice of `engine`.
    - A valid result has a `witness`: a linearization that was replayed against the model. An invalid result has a
      `violation`. An unknown result has a `question` if a reply has a type that the model cannot return, or if the
      order of a drain could not be confirmed.
    - `relevant` holds the operations that the model considered.
    - `keys` holds the result of each key if keys were checked separately. A key with both a corrupt reply and another
      violation has two results.

    Transactional histories have an `anomaly` instead of a `violation`, with details in `isolation`. Their witness is
    the commit order, and `schedule` has n where operation n takes its snapshot and ~n where it commits.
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

    def _prepend_keys_lazily(self, first: Iterable["Result"]) -> "Result":
        """Return a copy with `first` prepended to `keys`. `first` is not iterated until `keys` is read."""
        result = replace(self)
        vars(result)["_deferred"] = first, vars(result).pop("keys")
        return result

    if not TYPE_CHECKING:  # type checkers would otherwise accept any attribute

        def __getattr__(self, name: str) -> object:
            if name != "keys":
                return super().__getattribute__(name)
            return vars(self).setdefault(name, tuple(chain(*self._deferred)))

    def with_violation(self, violation: Violation) -> "Result":
        """Return a copy with a new description of the violation, updating `reason` and the result of its key."""
        old = self.violation
        assert old is not None, "the result has a violation"
        first, keys = vars(self).get("_deferred") or (None, self.keys)
        keys = tuple(key.with_violation(violation) if key.violation is old else key for key in keys)
        reason = self.reason.replace(old.statement, violation.statement)
        result = replace(self, violation=violation, reason=reason, keys=keys)
        return result if first is None else result._prepend_keys_lazily(first)

    @property
    def anomaly(self) -> IsolationAnomaly | None:
        """The anomaly that makes a transactional history invalid, or None."""
        return None if self.isolation is None else self.isolation.violation

    @property
    def unfinished(self) -> list[Operation]:
        """The relevant operations that never returned."""
        return [operation for operation in self.relevant if not operation.returned]

    @property
    def exit_code(self) -> int:
        """The process exit code for the verdict: 0 valid, 1 invalid, 2 unknown."""
        return self.verdict.exit_code

    def render(self) -> str:
        """Return the full report. Its last line has the verdict and the reason."""
        if self.anomaly is not None:
            return f"{self.anomaly.table()}\n{self.verdict}: {self.reason}"
        if self.violation is None:
            return f"{self.verdict}: {self.reason}"
        return f"{self.violation.table()}\n{self.verdict}: {self.violation.misfit}"


def valid_reason(operations: int, keys: int | None = None) -> str:
    """Return the `reason` of a valid result, such as "linearizable, 5 operations on 2 keys (witness replayed)"."""
    where = "" if keys is None else f" on {keys} keys"
    return f"linearizable, {operations} operation{'s' * (operations != 1)}{where} (witness replayed)"


def _format_edges(cycle: Sequence[Dependency]) -> list[str]:
    """Return an aligned line for each of the first MAX_ROWS edges, with its arrow and its explanation."""
    arrows = [f"{edge.before} -{edge.kind}-> {edge.after}" for edge in cycle[:MAX_ROWS]]
    lines = [f"    {arrow:<{max(map(len, arrows))}}  {edge.why}" for arrow, edge in zip(arrows, cycle, strict=False)]
    return lines + ([f"    ... {len(cycle) - MAX_ROWS} more"] if len(cycle) > MAX_ROWS else [])


def _format_rows(violation: Violation, times: TimeFormatter) -> list[str]:
    """Return a line for each operation: mark, call, return, and the operation itself."""
    rows = violation.rows
    pairs = [(times.format_call(row), times.format_return(row)) for row in rows]
    widths = [max(len(pair[side]) for pair in pairs) for side in (0, 1)]
    blocked = violation.blocked.call_rank
    lines = [
        f"  {'>' if row.call_rank == blocked else ' '} {call:>{widths[0]}} .. {end:>{widths[1]}}  {row}"
        for row, (call, end) in zip(rows, pairs, strict=True)
    ]
    if len(rows) < len(violation.window):
        lines.insert(MAX_ROWS // 2, f"    ... {len(violation.window) - len(rows)} more ...")
    return lines
