"""Build the violations of a cluster that did not recover, stalled or crashed.

Their rules are part of signatures, and must never change; see `violation_records`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

from splitbrain.checkers.history import Key
from splitbrain.harness.agent.measurement_types import ProcessExit
from splitbrain.harness.legacy_failure_signatures import without_details
from splitbrain.harness.run.cluster_stalls import Stall
from splitbrain.harness.run.exit_monitor import Exit
from splitbrain.harness.run.violation_records import MAX_STORED_KEYS, DescribedViolation, LivenessViolation
from splitbrain.harness.systems.base import Problem
from splitbrain.harness.systems.timeouts import describe_setting

_RECOVERY_HINT = f"If it needs longer, raise {describe_setting('recovery_timeout')}."
_MAX_PRINTED_KEYS = 5
_UNCAUGHT_EXCEPTION = 1
"""The exit code of Python after an exception that nothing caught."""


def unhealthy_violation(problem: str, keys: Sequence[Key], limit_s: float, last_event: str) -> LivenessViolation:
    """Return the violation for a cluster that did not become healthy. `last_event` completes "after the last ..."."""
    rule, joined = f"liveness the cluster was not healthy s after the last {last_event}", Problem.combine([problem])
    # Waiting longer does not help a node that has exited, and the runner may not have waited for the whole limit.
    when, hint = ("After", "") if joined.endings else (f"{limit_s:g} s after", f" {_RECOVERY_HINT}")
    return _build_liveness_violation(
        f"{rule} {joined.rule}",
        f"the cluster did not recover. {when} the last {last_event} it was not healthy: {problem}.{hint}",
        keys,
        limit_s,
        problem=str(problem),  # a `Problem` cannot be encoded
        legacy_rule=f"{rule} {joined.legacy_rule}".strip(),
    )


def recovery_failures(problem: str, keys: Sequence[Key], limit_s: float, last_event: str) -> list[LivenessViolation]:
    """Return one `unhealthy_violation` for each distinct way in which nodes exited, or a single one if none did.

    If nodes exited, the rule omits the cluster's other problems, since they depend on which and how many nodes exited.
    """
    failure = unhealthy_violation(problem, keys, limit_s, last_event)
    rules = {_format_exit_rule(ending) for ending in Problem.combine([problem]).endings}
    return [msgspec.structs.replace(failure, rule=rule) for rule in sorted(rules)] or [failure]


def _format_exit_rule(ending: ProcessExit) -> str:
    """Return the signature's rule for a node's exit, such as `a node exited with code 1`, with any exception class."""
    how = f"was ended by {ending.signal}" if ending.signal else f"exited with code {ending.code}"
    return f"a node {how}{_format_exception_suffix(ending)}"


def _format_exception_suffix(ending: ProcessExit) -> str:
    """Return a space and the exception class named in the node's last log line, or an empty string."""
    match = re.search(r"(?<![\w/-])[A-Z][A-Za-z]*(?:Error|Exception)(?![\w/-])", ending.words or "")
    return f" {match[0]}" if match else ""


def unserved_violation(keys: Sequence[Key], limit_s: float, last_event: str) -> LivenessViolation:
    """Return the violation for a healthy cluster that did not serve these keys in time."""
    names = ", ".join(map(str, keys[:_MAX_PRINTED_KEYS]))
    more = f" (and {len(keys) - _MAX_PRINTED_KEYS} more)" if len(keys) > _MAX_PRINTED_KEYS else ""
    rule = f"liveness keys were not served s after the last {last_event}"
    return _build_liveness_violation(
        rule,
        f"the cluster did not recover. {limit_s:g} s after the last {last_event} "
        f"{_format_key_count(keys)} not served: {names}{more}. {_RECOVERY_HINT}",
        keys,
        limit_s,
        legacy_rule=f"{rule} {without_details(names)}".strip(),
    )


def lasting_fault_violation(keys: Sequence[Key], limit_s: float, lasting: Sequence[str]) -> LivenessViolation:
    """Return the violation for keys that were not served while only lasting faults were active."""
    names = " and ".join(lasting)
    return _build_liveness_violation(
        f"liveness keys were not served within s while only {names} was in force",
        f"the cluster did not serve every key. While only {names} was active, {_format_key_count(keys)} not served for "
        f"{limit_s:g} s. {_RECOVERY_HINT}",
        keys,
        limit_s,
        lasting=lasting,
    )


def stall_violation(stall: Stall, limit_s: float) -> LivenessViolation:
    """Return the violation for a stall between two faults, or after the last fault."""
    violation = _build_liveness_violation(
        f"liveness no {stall.kind} succeeded while no fault was in force",
        f"the cluster stalled. No fault was active from {stall.begin_ns / 1e9:.1f} s to {stall.end_ns / 1e9:.1f} s, "
        f"but none of {stall.count} {stall.kind}s succeeded; last error: {stall.error}.",
        (),
        limit_s,
    )
    return msgspec.structs.replace(violation, time_ns=stall.end_ns)


def crash_violation(crash: Exit) -> DescribedViolation:
    """Return the violation for a node that exited on its own.

    The rule includes the exit code, unless it is that of an uncaught exception. From the last log line it includes only
    the exception class.
    """
    rule, ending = "a node exited by itself", crash.ending
    code = "" if ending.code == _UNCAUGHT_EXCEPTION else f" with code {ending.code}"
    legacy_rule = f"{rule} {without_details(ending.words or '')}".strip()
    return DescribedViolation(
        f"{rule}{code}{_format_exception_suffix(ending)}", time_ns=crash.latest_ns, legacy_rule=legacy_rule
    )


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
    legacy_rule: str | None = None,
) -> LivenessViolation:
    return LivenessViolation(
        rule=rule.strip(),
        sentence=sentence,
        limit_s=limit_s,
        problem=problem,
        unserved=keys[:MAX_STORED_KEYS],
        unserved_count=len(keys),
        lasting=lasting,
        legacy_rule=legacy_rule,
    )
