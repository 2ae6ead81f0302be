"""The structured form of a failure: the `violation` of a check in `results.json`.

Each kind has a `rule` and optionally a `shape`, which make up its signature. Baselines store these, so they must never
change, while sentences may be reworded. `legacy_rule` is the rule that earlier releases gave the same violation.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.checkers.history import Key
from splitbrain.checkers.isolation_result import IsolationAnomaly
from splitbrain.checkers.raft.check_traces import InvariantViolation
from splitbrain.checkers.violation import Counterexample
from splitbrain.harness.failure_signature import Identity

MAX_STORED_KEYS = 100


class BrokenInvariant(msgspec.Struct, frozen=True):
    """An invariant of Raft, the section of the paper that requires it, and the trace records that contradict it."""

    name: str
    section: str
    rule: str
    sentence: str
    records: Sequence[str]


class BrokenInvariants(Identity, frozen=True, kw_only=True, tag="invariants", tag_field="kind"):
    """Invariants of Raft that did not hold; `rule` is that of the first."""

    invariants: Sequence[BrokenInvariant]


class LivenessViolation(Identity, frozen=True, kw_only=True, tag="standstill", tag_field="kind"):
    """The cluster did not serve all keys within `limit_s`. At most `MAX_STORED_KEYS` of the unserved keys are stored.

    `problem` says why the cluster was not healthy. `lasting` names the faults that were still active. Only a stall has
    a `time_ns`.
    """

    sentence: str
    limit_s: float
    problem: str | None = None
    unserved: Sequence[Key] = ()
    unserved_count: int = 0
    lasting: Sequence[str] = ()
    time_ns: int | None = None
    legacy_rule: str | None = None


class DescribedViolation(Identity, frozen=True, kw_only=True, tag="told", tag_field="kind"):
    """A violation that is described only by its reason: a node crash, or the failure of a custom check."""

    time_ns: int | None = None
    legacy_rule: str | None = None


AnyViolation = Counterexample | IsolationAnomaly | BrokenInvariants | LivenessViolation | DescribedViolation


def broken_invariants(violations: Sequence[InvariantViolation]) -> BrokenInvariants:
    """Convert a non-empty list of invariant violations to the stored form."""
    broken = [
        BrokenInvariant(*violation.property.value, violation.rule, violation.sentence, violation.events)
        for violation in violations
    ]
    return BrokenInvariants(rule=broken[0].rule, invariants=broken)
