"""The result of a check: the verdict and its evidence."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import chain
from typing import TYPE_CHECKING

from splitbrain.checkers.history.clocks import WrongClock
from splitbrain.checkers.history.display import pluralize
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.isolation import Isolation, IsolationAnomaly
from splitbrain.checkers.violation import Violation

MAX_RULE_LENGTH = 200
NONE_COMPLETED = "no operation completed"


class Verdict(StrEnum):
    """The answer of a check.

    - `valid`: a linearization was found, and verified by replaying it against the model.
    - `invalid`: no linearization exists.
    - `unknown`: the check could not decide.
    """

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


@dataclass(frozen=True)
class Failure:
    """One failure that a custom check found. List it in `Result.failures`, or return it from `Check.check`.

    - `rule` names the kind of failure, such as "lost event", in one line of at most 200 characters. It goes into the
      signature with only its secrets hidden, so leave out keys, values and whatever else differs between runs.
    - `message` describes this occurrence. Its first line is the summary, and any further lines are the evidence.

    Reports keep the first failure of each of up to 50 rules, and cut its evidence to 200 lines of 500 characters.
    """

    rule: str
    message: str = ""

    def __post_init__(self) -> None:
        if not (isinstance(self.rule, str) and isinstance(self.message, str)):
            raise TypeError("the rule and the message of a Failure must be strings")
        # To shorten a rule instead could give two of them one signature.
        if not (self.rule.strip() and self.rule.isprintable() and len(self.rule) <= MAX_RULE_LENGTH):
            raise ValueError(f"the rule of a Failure must be one line of 1 to {MAX_RULE_LENGTH} printable characters")

    def __str__(self) -> str:
        message = self.message.strip()
        return f"{self.rule}: {message}" if message else self.rule


@dataclass(frozen=True, kw_only=True)
class Result:
    """The result of a check.

    - `reason` explains the verdict in one sentence.
    - `engine` is the algorithm that was used, and `why` says why it was chosen.
    - `witness` proves a valid verdict. It is a linearization that was replayed against the model. It is None for
      models that need no linearization, such as `total-queue`.
    - `violation` explains an invalid verdict.
    - `failures` lists all that a custom check found, besides any `violation` or `anomaly`. A result with failures is
      invalid, whichever verdict it was given, and a run reports them instead of `reason`.
    - `relevant` holds the operations that can affect the verdict.
    - `keys` holds the result of each key, if keys were checked separately. A key can have two results: one for a reply
      with corrupt data, and one for another violation.

    If several keys were checked separately, `witness` and `relevant` are set only in the results of the keys.

    If the verdict is unknown because the history is ambiguous, `question` describes the ambiguity. There are two kinds:

    - A reply has a type that the model cannot return.
    - A `drain` of a queue overlaps other operations, and the history does not say when the drain removed each element.
      The checker tried some of the ways to interleave the removals with the other operations. None was legal, but an
      untried interleaving may be.

    For a history of transactions:

    - `anomaly` explains an invalid verdict, instead of `violation`.
    - `isolation` holds the requested isolation level, the strongest levels that the history satisfies, and the
      anomalies found.
    - `witness` is the commit order.
    - `schedule` is the order of snapshots and commits. An entry `n` means that transaction n takes its snapshot, and
      `~n` (that is, `-n - 1`) means that it commits. For example, `[0, 1, ~0, ~1]` shows two overlapping transactions.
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
    failures: Sequence[Failure] = field(default=(), repr=False)
    _was_unknown: bool = field(default=False, repr=False)
    _lacks_operations: bool = field(default=False, repr=False)
    _excuses: Sequence[WrongClock] = field(default=(), repr=False)

    def __post_init__(self) -> None:
        if type(self.verdict) is not Verdict:  # a custom check may give the plain word, which `is` would not match
            vars(self)["verdict"] = Verdict(self.verdict)
        if self.failures == ():
            return
        vars(self)["failures"] = failures = tuple(self.failures)  # a list could still grow after the verdict is set
        if not all(isinstance(failure, Failure) for failure in failures):
            raise TypeError("`failures` must be a list of splitbrain.Failure")
        if failures and self.verdict is not Verdict.INVALID:
            reason = str(failures[0]).partition("\n")[0]
            was_unknown = self.verdict is Verdict.UNKNOWN
            vars(self).update(verdict=Verdict.INVALID, reason=reason, witness=None, _was_unknown=was_unknown)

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
        return [op for part in self.keys or (self,) for op in part.relevant if not op.returned]

    @property
    def exit_code(self) -> int:
        """The process exit code for the verdict: 0 valid, 1 invalid, 2 unknown."""
        return self.verdict.exit_code

    def render(self) -> str:
        """Return the full report. Its last line has the verdict and the reason."""
        failures = "".join(f"{failure}\n" for failure in self.failures)
        if self.anomaly is not None:
            return f"{failures}{self.anomaly.table()}\n{self.verdict}: {self.reason}"
        if self.violation is None:
            return f"{failures}{self.verdict}: {self.reason}"
        return f"{failures}{self.violation.table()}\n{self.verdict}: {self.violation.misfit}"


def lack_operations(result: Result, reason: str) -> Result:
    """Return an unknown result for a history that shows no violation, but is too short to be called valid.

    A missing final read is an example. Unlike after a timeout, nothing that the history does hold is left unchecked.
    """
    return replace(result, verdict=Verdict.UNKNOWN, reason=reason, witness=None, _lacks_operations=True)


def build_empty_result(operations: int) -> Result:
    """Return the result of a history in which no operation completed."""
    return Result(
        verdict=Verdict.UNKNOWN, reason=NONE_COMPLETED, engine="none", operations=operations, _lacks_operations=True
    )


def valid_reason(operations: int, keys: int | None = None) -> str:
    """Return the `reason` of a valid result, such as "linearizable, 5 operations on 2 keys (witness replayed)"."""
    where = "" if keys is None else f" on {keys} keys"
    return f"linearizable, {operations} {pluralize('operation', operations)}{where} (witness replayed)"
