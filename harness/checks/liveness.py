"""Whether a cluster answered its clients, and the violations of one that did not recover or that stalled.

A stall is a period in which no fault was active, but client operations kept failing.

The final phase cannot detect a cluster that was stuck until the next fault freed it. Reads and updates are examined
separately, because a leader that commits nothing may still serve reads.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile

import msgspec

from splitbrain.checkers.history import NEMESIS, Event, Key
from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.checks.findings import FailedAudit, Findings, Lag, Unhealthy, Unserved
from splitbrain.harness.checks.outcome import MAX_STORED_KEYS, LivenessViolation
from splitbrain.harness.clients.base import is_answer, is_timeout_error
from splitbrain.harness.clients.cas_objects import CONTENDED
from splitbrain.harness.clients.refusals import is_refused_connection
from splitbrain.harness.cluster.load import LostTime
from splitbrain.harness.failures.titles import begin_with_title, classify_exit, name_exit
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.systems.base import Problem

_MAX_COUNTED_GAP_NS = 1_500_000_000
"""The most that a gap between two failures adds to a stall. Clients may have been idle, or the harness suspended."""

_NON_STALL_ERRORS = (CONTENDED, "session_expired", "unreachable")
"""Error codes that end a stall. The first two come from the state machine, so the log is advancing. The last comes from
nodes that are starting.
"""

_NOT_UP_YET_ERRORS = ("unreachable", "not_leader")
"""Error codes of the built-in Raft's client for a node that is starting, and for a cluster that is still electing."""

DEAF_NODE_RULE = "the clients of a node no longer succeed"
UNSERVED_UNDER = "keys are not served under"
STALL = "stall without a fault"

_RECOVERY_HINT = f"If it needs longer, raise {describe_setting('recovery_timeout')}."
_MAX_PRINTED_KEYS = 5

_DOWN_AFTER_NS = 1_500_000_000
"""How long after its last answer a cluster with failing operations counts as down."""
_MIN_FAILURES = 10
"""After this many failures before any fault, a type of operation that never succeeded counts as broken anyway."""


class Stall(msgspec.Struct, frozen=True):
    """A series of `count` failures of one kind of operation, "read" or "update". `error` is the last error.

    The stall `is_silent` unless its most frequent error is an explicit one.
    """

    kind: str
    begin_ns: int
    end_ns: int
    count: int
    error: str
    is_silent: bool


def find_first_stall(
    events: Sequence[Event], reads: Collection[str], limit_s: float, lost_time: LostTime
) -> Stall | None:
    """Return the first fault-free period of `limit_s` in which all updates or all reads failed, or None.

    The limit allows for a busy machine. The time before the first fault is not examined.
    """
    completions = [event for event in events if event.process != NEMESIS and event.type != "invoke"]
    times = [event.time for event in completions]
    for begin_ns, end_ns in _find_quiet_periods(events):
        quiet = completions[bisect_left(times, begin_ns) : bisect_left(times, end_ns)]
        by_kind = {
            "update": [event for event in quiet if event.f not in reads],
            "read": [event for event in quiet if event.f in reads],
        }
        for kind, same_kind in by_kind.items():
            if failed := _find_failure_streak(same_kind, limit_s, lost_time):
                typical_error, _ = Counter(str(event.error) for event in failed).most_common(1)[0]
                is_silent = _is_silence(typical_error)
                return Stall(kind, failed[0].time, failed[-1].time, len(failed), str(failed[-1].error), is_silent)
    return None


def _find_quiet_periods(events: Sequence[Event]) -> Iterator[tuple[float, float]]:
    """Yield the start and end of each period after the first fault in which no fault is active."""
    healed_ns: float | None = None
    for fault in recorded_faults(events):
        if healed_ns is not None and healed_ns < fault.start.invoked_ns:
            yield healed_ns, fault.start.invoked_ns
        ended_ns = math.inf if fault.ended is None else fault.ended.completed_ns
        healed_ns = max(healed_ns or 0, ended_ns)
    if healed_ns is not None:
        yield healed_ns, math.inf


def _find_failure_streak(completions: Sequence[Event], limit_s: float, lost_time: LostTime) -> list[Event]:
    """Return the first sequence of consecutive failures that spans `limit_s`, or an empty list."""
    failed: list[Event] = []
    streak_ns = 0
    for event in completions:
        if is_answer(event) or str(event.error).endswith(_NON_STALL_ERRORS):
            failed = []
            streak_ns = 0
            continue
        if failed:
            streak_ns += min(event.time - failed[-1].time, _MAX_COUNTED_GAP_NS)
        failed.append(event)
        extension_s = lost_time.find_extension_s(limit_s, failed[0].time, event.time)
        if streak_ns >= (limit_s + extension_s) * 1e9:
            return failed
    return []


def unhealthy_violation(problem: str, keys: Sequence[Key], limit_s: float, last_event: str) -> LivenessViolation:
    """Return the violation for a cluster that did not become healthy. `last_event` completes "after the last ..."."""
    joined = Problem.combine([problem])
    # Waiting longer does not help a node that has exited, and the runner may not have waited for the whole limit.
    has_exits = bool(joined.endings)
    when = "After" if has_exits else f"{limit_s:g} s after"
    return _build_liveness_violation(
        joined.rule or "the cluster is not healthy",
        f"the cluster did not recover. {when} the last {last_event} it was not healthy: {problem}.",
        keys,
        limit_s,
        problem=str(problem),  # a `Problem` cannot be encoded
        hint=None if has_exits else _RECOVERY_HINT,
    )


def recovery_failures(problem: str, keys: Sequence[Key], limit_s: float, last_event: str) -> list[LivenessViolation]:
    """Return one `unhealthy_violation` for each distinct way in which nodes exited, or a single one if none did.

    If nodes exited, the rule omits the cluster's other problems, since they depend on which and how many nodes exited.
    """
    failure = unhealthy_violation(problem, keys, limit_s, last_event)
    by_rule = {name_exit(ending): ending for ending in Problem.combine([problem]).endings}
    return [_name_by_exit(failure, by_rule[rule]) for rule in sorted(by_rule)] or [failure]


def _name_by_exit(violation: LivenessViolation, ending: ProcessExit) -> LivenessViolation:
    rule = name_exit(ending)
    sentence = begin_with_title(rule, violation.sentence) if ending.report else violation.sentence
    return msgspec.structs.replace(violation, rule=rule, sentence=sentence, title=classify_exit(ending))


def unserved_violation(keys: Sequence[Key], limit_s: float, last_event: str, evidence: str = "") -> LivenessViolation:
    """Return the violation for a healthy cluster that did not serve these keys in time."""
    names = ", ".join(map(str, keys[:_MAX_PRINTED_KEYS]))
    more = f" (and {len(keys) - _MAX_PRINTED_KEYS} more)" if len(keys) > _MAX_PRINTED_KEYS else ""
    noun = "key" if len(keys) == 1 else "keys"
    return _build_liveness_violation(
        "keys are not served",
        f"the cluster did not recover. {limit_s:g} s after the last {last_event}, "
        f"{_format_key_count(keys)} not served: {noun} {names}{more}{evidence}.",
        keys,
        limit_s,
        hint=_RECOVERY_HINT,
    )


def audit_violation(failure: FailedAudit, limit_s: float, last_event: str, time_ns: int) -> LivenessViolation:
    """Return the violation for an audit that gave up at that time."""
    violation = _build_liveness_violation(
        failure.rule,
        f"the cluster did not recover. {limit_s:g} s after the last {last_event}, {failure.problem}.",
        (),
        limit_s,
        problem=failure.problem,
        hint=_RECOVERY_HINT,
    )
    return msgspec.structs.replace(violation, time_ns=time_ns)


def lasting_fault_violation(
    keys: Sequence[Key], limit_s: float, lasting: Sequence[str], evidence: str = ""
) -> LivenessViolation:
    """Return the violation for keys that were not served while only lasting faults were active."""
    names = " and ".join(lasting)
    return _build_liveness_violation(
        f"{UNSERVED_UNDER} {names}",
        f"the cluster did not serve every key. While only {names} was active, {_format_key_count(keys)} not served for "
        f"{limit_s:g} s{evidence}.",
        keys,
        limit_s,
        lasting=lasting,
        hint=_RECOVERY_HINT,
    )


def add_advice(violation: LivenessViolation, advice: str) -> LivenessViolation:
    """Return the violation with the advice, if there is any, ahead of its more general hint."""
    if not advice:
        return violation
    return _replace_hint(violation, f"{advice[0].upper()}{advice[1:]}. {violation.hint or ''}".strip())


def drop_advice_to_wait(violation: LivenessViolation) -> LivenessViolation:
    """Return the violation of a node that says why it is broken, and that a longer timeout will not help."""
    return _replace_hint(violation, (violation.hint or "").removesuffix(_RECOVERY_HINT).strip())


def add_sentence(violation: LivenessViolation, sentence: str) -> LivenessViolation:
    """Return the violation with a further sentence ahead of its hint."""
    bare = _replace_hint(violation, "")
    return _replace_hint(msgspec.structs.replace(bare, sentence=f"{bare.sentence} {sentence}"), violation.hint or "")


def _replace_hint(violation: LivenessViolation, hint: str) -> LivenessViolation:
    sentence = f"{violation.sentence.removesuffix(violation.hint or '').rstrip()} {hint}".rstrip()
    return msgspec.structs.replace(violation, sentence=sentence, hint=hint or msgspec.UNSET)


def stall_violation(stall: Stall, limit_s: float) -> LivenessViolation:
    """Return the violation for a stall between two faults, or after the last fault."""
    violation = _build_liveness_violation(
        f"{stall.kind}s {STALL}",
        f"the cluster stalled. No fault was active from {stall.begin_ns / 1e9:.1f} s to {stall.end_ns / 1e9:.1f} s, "
        f"but none of {stall.count} {stall.kind}s succeeded; last error: {stall.error}.",
        (),
        limit_s,
    )
    return msgspec.structs.replace(violation, time_ns=stall.end_ns)


def rests_on_silence(findings: Findings) -> bool:
    """Return whether a cluster that was merely slow could have had all failures that an examination reports.

    That excludes exits, explicit errors and wrong data. An unhealthy cluster explains the other failures.
    """
    if isinstance(findings.main_failure, Unhealthy):
        return _is_not_up_yet(findings.main_failure.problem)
    failures = [each for each in findings.failures if not isinstance(each, Unhealthy)]
    lags = [findings.lag] if findings.lag is not None and findings.lag.is_certain else []
    return all(map(_has_only_silence, [*failures, *lags]))


def _is_not_up_yet(problem: str) -> bool:
    """Return whether the cluster lacks only what may still come, such as an answer or a leader."""
    if isinstance(problem, Problem) and problem.rule != DEAF_NODE_RULE:
        return not problem.endings
    return _is_silence(problem)  # the text quotes the error of a client, or of the adapter's probe


def _has_only_silence(failure: Unserved | FailedAudit | Lag) -> bool:
    if failure.evidence is not None and failure.evidence.error:
        return _is_silence(failure.evidence.error)
    # A key without an error has had no answer. Any other failure without an error is about what a node has answered.
    return isinstance(failure, Unserved)


def _is_silence(error: object) -> bool:
    """Return whether the error says only that a node has not answered in time, or is not up yet."""
    return is_timeout_error(error) or is_refused_connection(error) or str(error).endswith(_NOT_UP_YET_ERRORS)


def _format_key_count(keys: Sequence[Key]) -> str:
    """Return `1 key was` or `N keys were`."""
    return "1 key was" if len(keys) == 1 else f"{len(keys)} keys were"


def _build_liveness_violation(
    rule: str,
    sentence: str,
    keys: Sequence[Key],
    limit_s: float,
    problem: str | None = None,
    lasting: Sequence[str] = (),
    hint: str | None = None,
) -> LivenessViolation:
    return LivenessViolation(
        rule=rule.strip(),
        sentence=f"{sentence} {hint}" if hint else sentence,
        limit_s=limit_s,
        problem=problem,
        unserved=keys[:MAX_STORED_KEYS],
        unserved_count=len(keys),
        lasting=lasting,
        hint=hint or msgspec.UNSET,
    )


def is_down(events: Sequence[Event], now_ns: int, ignored: Collection[str] = ()) -> bool:
    """Return whether the cluster has answered before, but recent operations have only failed.

    Operations whose names are in `ignored` do not count.
    """
    has_failed = False
    for event in reversed(events):
        if event.f in ignored:
            continue
        if is_answer(event):
            return has_failed and now_ns - event.time > _DOWN_AFTER_NS
        if event.process != NEMESIS and event.type != "invoke":
            has_failed = True
    return False


def has_served_before_faults(events: Sequence[Event]) -> bool:
    """Return whether any client got an answer before the first fault."""
    first_fault_ns = next((event.time for event in events if event.process == NEMESIS), None)
    return any(is_answer(event) and (first_fault_ns is None or event.time < first_fault_ns) for event in events)


def find_never_answered(events: Sequence[Event]) -> Event | None:
    """Return a failed completion of an operation type that never succeeded and often failed before the first fault."""
    answered = {event.f for event in events if is_answer(event)}
    before_faults = takewhile(lambda event: event.process != NEMESIS, events)
    failed = [event for event in before_faults if event.type != "invoke" and event.f not in answered]
    counts = Counter(event.f for event in failed)
    return next((event for event in reversed(failed) if counts[event.f] >= _MIN_FAILURES), None)
