"""The outcome of one check of a run, and the structured form of its `violation`, as stored in `results.json`.

Each kind of violation has a `rule` and optionally a `shape`, which make up its signature. Baselines store these two
fields, so a change needs an entry in `failures.rewording`, while sentences may be reworded freely.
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
from splitbrain.harness.failures.titles import TitleKind
from splitbrain.harness.safety.escape import short

MAX_STORED_KEYS = 100
MAX_CUSTOM_RULES = 50
MAX_REASON_LENGTH = 500
_MAX_DETAIL_LINES = 200


class BrokenInvariant(msgspec.Struct, frozen=True):
    """An invariant of Raft that did not hold."""

    name: str
    """The name of the invariant."""
    section: str
    """The section of the Raft paper that requires the invariant."""
    rule: str
    """The text that goes into the signature, which is the name. Earlier releases added what had happened."""
    sentence: str
    """The explanation in words."""
    records: Sequence[str]
    """The trace events that show the violation."""


class BrokenInvariants(Identity, frozen=True, kw_only=True, tag="invariants", tag_field="kind"):
    """A violation of Raft's invariants. Its `rule` is the name of the first invariant that did not hold."""

    invariants: Sequence[BrokenInvariant]
    """The invariants that did not hold."""
    time_ns: int | None = None
    """The time of the last trace event that shows the first violation. None unless the traces share the clock of the
    history.
    """


class LivenessViolation(Identity, frozen=True, kw_only=True, tag="standstill", tag_field="kind"):
    """A liveness failure: the cluster did not become healthy, or did not serve its clients, in time."""

    sentence: str
    """The explanation in words."""
    limit_s: float
    """How long the cluster had to recover."""
    problem: str | None = None
    """What was wrong with the cluster, if it was not healthy."""
    unserved: Sequence[Key] = ()
    """The keys that the cluster did not serve. Only the first 100 keys are stored."""
    unserved_count: int = 0
    """The number of all keys that the cluster did not serve."""
    lasting: Sequence[str] = ()
    """The persistent faults that were still active."""
    time_ns: int | None = None
    """The time of the failure on the history's clock. Only a stall and a failed audit have a time."""
    hint: str | msgspec.UnsetType = msgspec.UNSET
    """The part of the reason that advises the tester, which a bug report leaves out. If the results lack
    `deciding_check`, splitbrain finds the advice in the `reason`.
    """
    title: TitleKind | msgspec.UnsetType = msgspec.UNSET
    """Present if the `rule` is the title of a report in a node's log, as for the other failures below."""


class LogPosition(msgspec.Struct, frozen=True):
    """A line of a log in a node's directory."""

    node: str
    """The node that wrote the log."""
    log: str
    """The file name of the log."""
    number: Annotated[int, msgspec.Meta(ge=1, lt=10**10)]
    """The number of the line, counted from 1."""

    def __str__(self) -> str:
        return f"{self.node}/{self.log}:{self.number}"


class DescribedViolation(Identity, frozen=True, kw_only=True, tag="told", tag_field="kind"):
    """A violation that only its reason describes: a node crashed, a custom check failed without a counterexample, or a
    line of a log matched one of the adapter's `fatal_log_patterns`.
    """

    time_ns: int | None = None
    """The time of the failure on the history's clock, if that is known."""
    line: LogPosition | msgspec.UnsetType = msgspec.UNSET
    """The line that matched a fatal pattern, or the first line of a panic that no exit followed. Without this field,
    splitbrain reads the position of a fatal line from the `reason`.
    """
    title: TitleKind | msgspec.UnsetType = msgspec.UNSET
    """Present if the `rule` is the title of a report in a known format. It is `panic` for a panic, an exception that
    has ended its process, a failed assertion, or the report of a sanitizer or a crash handler, and otherwise `error`.
    """


AnyViolation = Counterexample | IsolationAnomaly | BrokenInvariants | LivenessViolation | DescribedViolation
"""A `violation` has the fields `rule` and `shape`, which are parts of the signature of the failure. Its field `kind`
names its format.
"""


def broken_invariants(violations: Sequence[InvariantViolation], time_ns: int | None = None) -> BrokenInvariants:
    """Convert a non-empty list of invariant violations to the stored form."""
    broken = []
    for violation in violations:
        name, section = violation.property.value
        broken.append(BrokenInvariant(name, section, name, violation.sentence, violation.events))
    return BrokenInvariants(rule=broken[0].name, invariants=broken, time_ns=time_ns)


class Period(NamedTuple):
    """A part of the history, in seconds."""

    begin_s: float
    end_s: float


class CheckFailure(msgspec.Struct, frozen=True):
    """A violation with its description."""

    reason: str
    """A summary of the violation."""
    detail: str
    """A longer description, which may have many lines, such as the table of a counterexample."""
    violation: AnyViolation
    """The violation as data. Its field `kind` names its format."""

    @property
    def identity(self) -> Identity:
        """The rule and shape of the violation, from which its signature is built."""
        return Identity(self.violation.rule, self.violation.shape)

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
    """The result of one check."""

    verdict: Verdict
    """The verdict of this check."""
    reason: str
    """Why the check has that verdict. For a failed check, it describes the first violation."""
    detail: str = ""
    """A longer description, which may have many lines, such as the table of a counterexample."""
    violation: AnyViolation | None = None
    """The first violation that the check found. Its field `kind` names its format. An unknown check can have a
    violation too, if an uncertain excuse covers it.
    """
    isolation: Isolation | msgspec.UnsetType = msgspec.UNSET
    """For a history of transactions, the isolation levels that the history satisfies."""
    others: Sequence[CheckFailure] = ()
    """One violation for each further signature that the check found."""
    is_complete: bool = True
    """False if the run may have further kinds of violation that the check has not listed."""
    is_out_of_memory: bool = False
    """Whether the verdict is unknown because the checker ran out of memory."""

    @property
    def identity(self) -> Identity | None:
        """The rule and shape of the first violation; None if the check has no `violation`."""
        return None if self.violation is None else Identity(self.violation.rule, self.violation.shape)

    @property
    def failures(self) -> list[CheckFailure]:
        """The first violation and the `others`, if the check has failed."""
        if self.verdict is not Verdict.INVALID or self.violation is None:
            return []
        return [CheckFailure(self.reason, self.detail, self.violation), *self.others]


def failed_check(failures: Sequence[CheckFailure], is_complete: bool = True) -> Check:
    """Return an invalid check with the first failure of each signature."""
    distinct: dict[Identity, CheckFailure] = {}
    for failure in failures:
        distinct.setdefault(failure.identity, failure)
    first, *others = distinct.values()
    return Check(Verdict.INVALID, first.reason, first.detail, first.violation, others=others, is_complete=is_complete)


def combine_rounds(earlier: Check, later: Check) -> Check:
    """Return the outcome of a check that ran after each of two rounds: the worse verdict, and all failures."""
    if earlier.failures and later.failures:
        is_complete = earlier.is_complete and later.is_complete
        return failed_check([*earlier.failures, *later.failures], is_complete)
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
