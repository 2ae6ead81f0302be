"""What an examination of a cluster has found (`run.recovery`). `checks.recovery` turns that into a verdict."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import Key
from splitbrain.harness.checks.audit import AUDIT, Audit
from splitbrain.harness.checks.obligations import (
    CATCH_UP,
    CUSTOM_FAULT,
    FAILED,
    LEADER,
    MET,
    MORE_TIME_ADVICE,
    NOT_TRIED,
    ONE_NODE,
    READS,
    RESTART,
    SIZE,
    Evidence,
    Obligation,
    combine_met,
    describe_evidence,
)
from splitbrain.harness.checks.outcome import MAX_STORED_KEYS
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.environments.base import Node
from splitbrain.harness.gaps import Effect, Gap, merge_gaps

_MAX_EARLIER_OBLIGATIONS = 100

MISSING_DATA_RULE = "acknowledged data stays missing"


class Unhealthy(Struct, frozen=True):
    """A failure of the cluster or of a whole node, such as a missing leader, an exit or a node that answers nothing.

    The `problem` is a `systems.base.Problem`, or a plain string from the adapter.
    """

    problem: str


class Unserved(Struct, frozen=True):
    """A failure of the final operations: no node has served these keys."""

    keys: Sequence[Key]
    evidence: Evidence | None = None


class FailedAudit(Struct, frozen=True):
    """A failure that an audit has found in a healthy cluster. The `rule` goes into signatures, and must not change."""

    problem: str
    rule: str
    advice: str = ""
    evidence: Evidence | None = None


class Lag(Struct, frozen=True):
    """A node of the healed cluster that still lacked an acknowledged update after the recovery timeout.

    Unless the lag `is_certain`, the `message` says why the replica may be correct. If the lag `shows_in_history`,
    the check of the history reports it.
    """

    message: str
    is_certain: bool
    shows_in_history: bool
    evidence: Evidence | None = None


class Findings(Struct, frozen=True, kw_only=True):
    """The result of a stage of an examination. The results of several stages are added with `+`."""

    obligations: tuple[Obligation, ...] = ()
    failures: tuple[Unhealthy | Unserved | FailedAudit, ...] = ()
    lag: Lag | None = None
    doubts: tuple[str, ...] = ()
    """The reasons why even a correct cluster might have had these failures."""
    gaps: tuple[Gap, ...] = ()
    end_ns: int = 0
    """When the cluster was last asked for its keys, which counts as the time of the failures."""
    damaged: frozenset[Node] = frozenset()
    """The nodes that are excused after a loss of data, and did not work."""
    left_out: frozenset[Key] = frozenset()
    """The keys that there was no time to read through every node."""
    updated_keys: frozenset[Key] = frozenset()
    """The preloaded keys that were read by updating them. A second such read would repeat the values of the first."""
    replica_difference: str | None = None
    """A sentence on a key whose replicas differ. It explains a violation, and is no violation by itself."""

    def __add__(self, later: Findings) -> Findings:
        return Findings(
            obligations=self.obligations + later.obligations,
            failures=self.failures + later.failures,
            lag=self.lag or later.lag,
            doubts=self.doubts + later.doubts,
            gaps=self.gaps + later.gaps,
            end_ns=max(self.end_ns, later.end_ns),
            damaged=self.damaged | later.damaged,
            left_out=self.left_out | later.left_out,
            updated_keys=self.updated_keys | later.updated_keys,
            replica_difference=later.replica_difference or self.replica_difference,
        )

    @property
    def has_passed(self) -> bool:
        """Whether there is neither a failure nor a lag."""
        return not self.failures and self.lag is None

    @property
    def is_unhealthy(self) -> bool:
        return any(isinstance(failure, Unhealthy) for failure in self.failures)

    @property
    def unserved(self) -> Unserved:
        return next((failure for failure in self.failures if isinstance(failure, Unserved)), Unserved(()))

    @property
    def unserved_keys(self) -> Sequence[Key]:
        return self.unserved.keys

    @property
    def main_failure(self) -> Unhealthy | FailedAudit | None:
        """The failure that explains the other failures, unless unserved keys do that."""
        unhealthy = next((failure for failure in self.failures if isinstance(failure, Unhealthy)), None)
        if unhealthy is not None or self.unserved_keys:
            return unhealthy
        return next((failure for failure in self.failures if isinstance(failure, FailedAudit)), None)


def report_problem(problem: str | None) -> Findings:
    """Return the findings of a stage that has found the cluster unhealthy, if there is a problem."""
    return Findings() if problem is None else Findings(failures=(Unhealthy(problem),))


def report_unserved(keys: Sequence[Key], evidence: Evidence | None = None) -> Findings:
    """Return the findings of final operations that have left these keys unserved, if any."""
    return Findings(failures=(Unserved(keys, evidence),)) if keys else Findings()


def report_doubt(reason: str | None) -> Findings:
    return Findings() if reason is None else Findings(doubts=(reason,))


def report_unconfirmed(subject: str, message: str, advice: str, may_be_damage: bool = False) -> Findings:
    """Return the findings of an audit that has seen something neither work nor fail.

    The `subject` goes into the name of the warning, and is usually the topic of an obligation.
    """
    gap = Gap(Effect.WARN, AUDIT, message, advice, may_be_damage=may_be_damage, name=f"{AUDIT}: {subject}")
    return Findings(gaps=(gap,))


def advise_on_log(node: Node) -> str:
    return f"look for the cause in {node}/node.log"


def report_untried(message: str) -> Findings:
    """Return the findings of a stage that a failure has kept from doing all of its work."""
    return Findings(gaps=(Gap(Effect.UNTRIED, RECOVERY, message),))


def report_obligations(obligations: Sequence[Obligation]) -> Findings:
    """Return the obligations, together with the failures and the gaps that follow from their outcomes."""
    findings = sum(map(_derive_findings, obligations), Findings(obligations=tuple(obligations)))
    if not findings.unserved_keys:
        return findings
    # Keys that no node serves explain most other failures.
    served_kinds = {obligation.kind for obligation in obligations if obligation.outcome == MET}
    independent = [each for each in obligations if each.topic in (ONE_NODE, SIZE) and each.kind in served_kinds]
    unexplained = sum(map(_derive_findings, independent), Findings()).failures
    return replace(findings, failures=(findings.unserved, *unexplained))


def _derive_findings(obligation: Obligation) -> Findings:
    problem = obligation.problem
    if obligation.outcome == MET:
        return Findings()
    if obligation.outcome == NOT_TRIED or obligation.if_failed == "warning":
        return _derive_untried(obligation) + _derive_warning(obligation)
    if obligation.if_failed == "unknown":
        gap = Gap(Effect.RUN_UNKNOWN, RECOVERY, problem, obligation.advice)
        return Findings(lag=Lag(problem, is_certain=False, shows_in_history=False), gaps=(gap,))
    if obligation.topic == CATCH_UP:
        lag = Lag(problem, is_certain=True, shows_in_history=not obligation.rule, evidence=obligation.evidence)
        return Findings(lag=lag)
    if obligation.unserved:
        return report_unserved(obligation.unserved, obligation.evidence)
    return Findings(failures=(FailedAudit(problem, obligation.rule, obligation.advice, obligation.evidence),))


def _derive_untried(obligation: Obligation) -> Findings:
    """If the run is invalid, its failure may also be why the cluster has not let the audit try the obligation."""
    is_prevented = obligation.outcome == NOT_TRIED and obligation.evidence is not None
    if not (obligation.is_blocked or is_prevented):
        return Findings()
    return report_untried(f"the failure kept the audit from completing its check `{obligation.topic}`")


def _derive_warning(obligation: Obligation) -> Findings:
    """An obligation has evidence if the cluster has refused something. Otherwise the audit has only left it out."""
    if not obligation.problem:
        return Findings()
    evidence = obligation.evidence
    subject = f"{obligation.topic} {obligation.outcome}"
    message = obligation.problem + describe_evidence(evidence)
    if evidence is None:
        return report_unconfirmed(subject, message, obligation.advice)
    advice = advise_on_log(evidence.node) if evidence.node else "look for the cause in the history and the logs"
    return report_unconfirmed(subject, message, obligation.advice or advice, may_be_damage=True)


class Recovery(Struct, frozen=True, kw_only=True):
    """The result of one examination. A run keeps every such result, so that none can overwrite another."""

    findings: Findings = Findings()
    began_ns: int = 0
    round_number: int = 1
    follows_rounds: bool = False
    """Whether all rounds were over, as in the look at every copy."""
    has_lasting_faults: bool = False
    """Whether the examination ran under the lasting faults, and so only asked for the keys."""
    audit: Audit | None = None
    """What the clients have looked at, if the cluster was healed."""
    read_preloaded: int = 0
    """How many of the acknowledged keys of the preload were read."""

    @property
    def place(self) -> str:
        return "near the end of the run" if self.follows_rounds else f"in round {self.round_number}"


def add_findings(recoveries: Sequence[Recovery]) -> Findings:
    """Return the sum of what these examinations have found."""
    return sum((recovery.findings for recovery in recoveries), Findings())


def merge_recovery_gaps(recoveries: Sequence[Recovery]) -> list[Gap]:
    """Return the gaps of all examinations. A gap that the last examination does not have names its place."""
    if not recoveries:
        return []
    *earlier, last = recoveries
    places = ((each.place, gap) for each in earlier for gap in each.findings.gaps)
    return merge_gaps(last.findings.gaps, places)


def merge_audits(recoveries: Sequence[Recovery]) -> Audit | None:
    """Return what the last examination has looked at, with all that any examination has left out."""
    if not recoveries or recoveries[-1].audit is None:
        return None
    unconfirmed = [str(gap) for gap in merge_recovery_gaps(recoveries) if gap.topic == AUDIT]
    left_out = len(add_findings(recoveries).left_out)
    obligations = _merge_obligations(recoveries)
    return replace(recoveries[-1].audit, left_out=left_out, unconfirmed=unconfirmed, obligations=obligations)


def _merge_obligations(recoveries: Sequence[Recovery]) -> list[Obligation]:
    """Return the obligations of the last examination, after earlier obligations that are unmet or not repeated."""
    *earlier, last = recoveries
    kept = [
        obligation
        for obligation in add_findings(earlier).obligations
        if obligation.topic in (LEADER, RESTART, CUSTOM_FAULT) or _is_noteworthy(obligation)
    ]
    obligations = combine_met([*kept[-_MAX_EARLIER_OBLIGATIONS:], *last.findings.obligations])
    distinct = [each for index, each in enumerate(obligations) if each not in obligations[:index]]
    return [replace(obligation, unserved=obligation.unserved[:MAX_STORED_KEYS]) for obligation in distinct]


def _is_noteworthy(obligation: Obligation) -> bool:
    is_untried = obligation.outcome == NOT_TRIED and bool(obligation.problem or obligation.is_blocked)
    return is_untried or obligation.outcome == FAILED


def report_left_out(recoveries: Sequence[Recovery]) -> list[Gap]:
    """Return a gap if any examination had no time to read some keys through every node."""
    audit = merge_audits(recoveries)
    if audit is None or not audit.left_out:
        return []
    total = max(audit.keys, audit.left_out)  # a run that ends early has read only the keys of its last round
    message = f"there was no time to read {audit.left_out} of {total} keys through every node"
    return [*report_unconfirmed(f"{READS} {NOT_TRIED}", message, MORE_TIME_ADVICE).gaps]
