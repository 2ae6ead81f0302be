"""The result of a check: the verdict and its evidence."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import chain
from typing import TYPE_CHECKING

from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.isolation import Isolation, IsolationAnomaly
from splitbrain.checkers.violation import Violation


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


@dataclass(frozen=True, kw_only=True)
class Result:
    """The result of a check.

    - `reason` explains the verdict in one sentence.
    - `engine` is the algorithm that was used, and `why` says why it was chosen.
    - `witness` proves a valid verdict. It is a linearization that was replayed against the model. It is None for
      models that need no linearization, such as `total-queue`.
    - `violation` explains an invalid verdict.
    - `relevant` holds the operations that can affect the verdict.
    - `keys` holds the result of each key, if keys were checked separately. A key can have two results: one for a reply
      with corrupt data, and one for another violation.

    If several keys were checked separately, `witness` and `relevant` are set only in the results of the keys.

    If the verdict is unknown because the history is ambiguous, `question` describes the ambiguity. There are two kinds:

    - A reply has a type that the model cannot return.
    - A `drain` of a queue overlaps other operations, and the history does not say when the drain removed each element.
      The checker tried some of the ways to interleave the removals with the other operations. None was legal, but an
      untried one may be.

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
        if self.anomaly is not None:
            return f"{self.anomaly.table()}\n{self.verdict}: {self.reason}"
        if self.violation is None:
            return f"{self.verdict}: {self.reason}"
        return f"{self.violation.table()}\n{self.verdict}: {self.violation.misfit}"


def valid_reason(operations: int, keys: int | None = None) -> str:
    """Return the `reason` of a valid result, such as "linearizable, 5 operations on 2 keys (witness replayed)"."""
    where = "" if keys is None else f" on {keys} keys"
    return f"linearizable, {operations} operation{'s' * (operations != 1)}{where} (witness replayed)"
