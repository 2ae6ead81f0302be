"""The outcome of one check of a run, and the structured form of its `violation`, as stored in `results.json`.

Each kind of violation has a `rule` and optionally a `shape`, which make up its signature. Baselines store these, so
they must never change, while sentences may be reworded. `legacy_rule` is the rule that earlier releases gave the same
violation, and `legacy_shape` the crash point that they blamed, if that is not its `shape`.
"""

from __future__ import annotations

import traceback
from collections.abc import Sequence
from typing import Annotated, NamedTuple

import msgspec

from splitbrain.checkers.history import Key
from splitbrain.checkers.isolation import Isolation, IsolationAnomaly
from splitbrain.checkers.raft.check import InvariantViolation
from splitbrain.checkers.result import Failure, Verdict
from splitbrain.checkers.violation import Counterexample
from splitbrain.harness.errors import OUT_OF_MEMORY, is_out_of_memory
from splitbrain.harness.failures.signature import Identity
from splitbrain.harness.safety.escape import short

MAX_STORED_KEYS = 100
MAX_CUSTOM_RULES = 50
MAX_REASON_LENGTH = 500
_MAX_DETAIL_LINES = 200

CUSTOM_FAILURES = Identity("the check listed its failures")
"""The legacy identity of a check that returned a list of failures. If this were the identity of the first failure, a
baseline entry without a scope would accept all the other failures too.
"""


class BrokenInvariant(msgspec.Struct, frozen=True):
    """An invariant of Raft, the section of the paper that requires it, and the trace records that contradict it."""

    name: str
    section: str
    rule: str
    sentence: str
    records: Sequence[str]


class BrokenInvariants(Identity, frozen=True, kw_only=True, tag="invariants", tag_field="kind"):
    """A violation of Raft's invariants. `rule` is the rule of the first invariant that did not hold.

    `time_ns` is the time of that invariant's last record, if the traces share the clock of the history.
    """

    invariants: Sequence[BrokenInvariant]
    time_ns: int | None = None


class LivenessViolation(Identity, frozen=True, kw_only=True, tag="standstill", tag_field="kind"):
    """The cluster did not serve all keys within `limit_s`. At most `MAX_STORED_KEYS` of the unserved keys are stored.

    `problem` says why the cluster was not healthy. `lasting` names the faults that were still active. Only stalls and
    audits have a `time_ns`. `hint` is the part of the sentence that advises the tester, which a bug report leaves out.
    """

    sentence: str
    limit_s: float
    problem: str | None = None
    unserved: Sequence[Key] = ()
    unserved_count: int = 0
    lasting: Sequence[str] = ()
    time_ns: int | None = None
    legacy_rule: str | None = None
    legacy_shape: str | msgspec.UnsetType = msgspec.UNSET
    hint: str | msgspec.UnsetType = msgspec.UNSET


class LogPosition(msgspec.Struct, frozen=True):
    """A line of the file `log` in a node's directory. The first line has the number 1."""

    node: str
    log: str
    number: Annotated[int, msgspec.Meta(ge=1, lt=10**10)]

    def __str__(self) -> str:
        return f"{self.node}/{self.log}:{self.number}"


class DescribedViolation(Identity, frozen=True, kw_only=True, tag="told", tag_field="kind"):
    """A violation that is described by its reason: a node crash, a failed custom check, or a fatal `line` in a log."""

    time_ns: int | None = None
    legacy_rule: str | None = None
    legacy_shape: str | msgspec.UnsetType = msgspec.UNSET
    line: LogPosition | msgspec.UnsetType = msgspec.UNSET


AnyViolation = Counterexample | IsolationAnomaly | BrokenInvariants | LivenessViolation | DescribedViolation


def broken_invariants(violations: Sequence[InvariantViolation], time_ns: int | None = None) -> BrokenInvariants:
    """Convert a non-empty list of invariant violations to the stored form."""
    broken = [
        BrokenInvariant(*violation.property.value, violation.rule, violation.sentence, violation.events)
        for violation in violations
    ]
    return BrokenInvariants(rule=broken[0].rule, invariants=broken, time_ns=time_ns)


class Period(NamedTuple):
    """A part of the history, in seconds."""

    begin_s: float
    end_s: float


class CheckFailure(msgspec.Struct, frozen=True):
    """A violation with its description. `detail` may span many lines, such as those of a counterexample."""

    reason: str
    detail: str
    violation: AnyViolation

    @property
    def identity(self) -> Identity:
        """The rule and shape of the violation, from which its signature is built."""
        return Identity(self.violation.rule, self.violation.shape)

    @property
    def former_shape(self) -> str | None:
        """The crash point that earlier releases put into the signature, if that is not its shape any more."""
        shape = getattr(self.violation, "legacy_shape", None)
        return shape if isinstance(shape, str) else None

    @property
    def period(self) -> Period | None:
        """From the first to the last event that shows the violation. None if it has no time."""
        times: list[float | None]
        if isinstance(self.violation, Counterexample | IsolationAnomaly):
            times = [time for op in self.violation.window for time in (op.call_time, op.return_time)]
        else:
            times = [self.violation.time_ns]
        known_s = [time_ns / 1e9 for time_ns in times if time_ns is not None]
        return Period(min(known_s), max(known_s)) if known_s else None


class Check(msgspec.Struct, frozen=True):
    """The outcome of one check.

    `violation` is the first violation found, and `reason` and `detail` describe it. `others` has one violation for each
    further signature. `is_complete` means that the run has no violation with any other signature. `legacy` identifies
    the failure as earlier releases would have. `is_out_of_memory` means that the verdict is unknown because the checker
    ran out of memory.
    """

    verdict: Verdict
    reason: str
    detail: str = ""
    violation: AnyViolation | None = None
    isolation: Isolation | msgspec.UnsetType = msgspec.UNSET
    others: Sequence[CheckFailure] = ()
    is_complete: bool = True
    legacy: Identity | None = None
    is_out_of_memory: bool = False

    @property
    def identity(self) -> Identity | None:
        """The rule and shape of the first violation; None in the results of old versions."""
        return None if self.violation is None else Identity(self.violation.rule, self.violation.shape)

    @property
    def failures(self) -> list[CheckFailure]:
        """The first violation and the `others`, if the check has failed."""
        if self.verdict is not Verdict.INVALID or self.violation is None:
            return []
        return [CheckFailure(self.reason, self.detail, self.violation), *self.others]


def failed_check(failures: Sequence[CheckFailure], legacy: Identity | None = None, is_complete: bool = True) -> Check:
    """Return an invalid check with the first failure of each signature.

    Its `legacy` is the first violation's `legacy_rule` if that is set, else the argument, else the first identity.
    """
    distinct: dict[Identity, CheckFailure] = {}
    for failure in failures:
        distinct.setdefault(failure.identity, failure)
    first, *others = distinct.values()
    if isinstance(first.violation, LivenessViolation | DescribedViolation) and first.violation.legacy_rule is not None:
        legacy = Identity(first.violation.legacy_rule)
    return Check(
        Verdict.INVALID,
        first.reason,
        first.detail,
        first.violation,
        others=others,
        is_complete=is_complete,
        legacy=legacy or first.identity,
    )


def combine_rounds(earlier: Check, later: Check) -> Check:
    """Return the outcome of a check that ran after each of two rounds: the worse verdict, and all failures."""
    if earlier.failures and later.failures:
        is_complete = earlier.is_complete and later.is_complete
        return failed_check([*earlier.failures, *later.failures], earlier.legacy, is_complete)
    if later.verdict is Verdict.VALID:
        return earlier
    if earlier.verdict is Verdict.INVALID:
        return msgspec.structs.replace(earlier, is_complete=False)
    return later


def explain_failure(check: Check, sentence: str) -> Check:
    """Return a failed check with the sentence after its reason, and any other check unchanged."""
    if check.verdict is not Verdict.INVALID:
        return check
    return msgspec.structs.replace(check, reason=f"{check.reason.rstrip('.')}. {sentence}")


def convert_failures(failures: Sequence[Failure], prefix: str = "") -> tuple[list[CheckFailure], bool]:
    """Return the first failure of each rule, bounded and escaped, and whether no rule was left out."""
    by_rule: dict[str, list[Failure]] = {}
    for failure in failures:
        by_rule.setdefault(failure.rule, []).append(failure)
    converted = []
    for first, *others in list(by_rule.values())[:MAX_CUSTOM_RULES]:
        summary, _, evidence = str(first).partition("\n")
        reason = prefix + short(summary, MAX_REASON_LENGTH)
        if others:
            reason += f" (and {len(others)} more)"
        converted.append(CheckFailure(reason, bound_detail(evidence), DescribedViolation(first.rule)))
    return converted, len(by_rule) <= MAX_CUSTOM_RULES


def bound_detail(text: str) -> str:
    """Return the start of a user's text, with each line shortened and escaped."""
    return "\n".join(short(line, MAX_REASON_LENGTH) for line in text.splitlines()[:_MAX_DETAIL_LINES])


def crashed_check(error: BaseException) -> Check:
    """Return an unknown check for the exception being handled, since a checker that crashed proves nothing.

    The check records whether memory ran out.
    """
    trace = traceback.format_exc()
    if is_out_of_memory(trace):
        return Check(Verdict.UNKNOWN, f"{OUT_OF_MEMORY}: {error!r}", trace, is_out_of_memory=True)
    return Check(Verdict.UNKNOWN, f"the checker crashed: {error!r}", trace)
