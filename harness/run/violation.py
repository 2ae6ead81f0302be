"""What made a check fail, as data: the `violation` of a check in `results.json`.

Each kind has a `rule` and perhaps a `shape`, of which signatures consist. Baselines keep these, so they never change;
sentences may. A `legacy_rule` is the rule that earlier releases gave the same violation.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

from splitbrain.checkers.history import Key
from splitbrain.checkers.raft.invariants import InvariantViolation
from splitbrain.checkers.result import Counterexample, IsolationAnomaly
from splitbrain.harness.agent.measurements import Ending
from splitbrain.harness.run.node_exits import Exit
from splitbrain.harness.run.stalls import Stall
from splitbrain.harness.signature import Identity, without_details
from splitbrain.harness.systems.base import Problem

MOST_KEYS = 100
_KEYS_NAMED = 5
_UNCAUGHT_EXCEPTION = 1
"""The exit code of Python after an exception that nothing caught."""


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


class Standstill(Identity, frozen=True, kw_only=True, tag="standstill", tag_field="kind"):
    """A cluster that did not serve everybody within `limit_s`, with at most `MOST_KEYS` of the unserved keys.

    `problem` is why it was not healthy, `lasting` names faults that were still in force. A stall has a `time_ns`.
    """

    sentence: str
    limit_s: float
    problem: str | None = None
    unserved: Sequence[Key] = ()
    unserved_count: int = 0
    lasting: Sequence[str] = ()
    time_ns: int | None = None
    legacy_rule: str | None = None


class Told(Identity, frozen=True, kw_only=True, tag="told", tag_field="kind"):
    """A violation that only a sentence explains: a crash, or one from a workload of the user's own."""

    time_ns: int | None = None
    legacy_rule: str | None = None


AnyViolation = Counterexample | IsolationAnomaly | BrokenInvariants | Standstill | Told


def broken_invariants(found: Sequence[InvariantViolation]) -> BrokenInvariants:
    """Return the invariants that were violated, of which there is at least one."""
    broken = [BrokenInvariant(*one.property.value, one.rule, one.sentence, one.events) for one in found]
    return BrokenInvariants(rule=broken[0].rule, invariants=broken)


def unhealthy(problem: str, keys: Sequence[Key], limit_s: float, last: str) -> Standstill:
    """Return that the cluster was not healthy in time. `last` is what came before: a fault that was healed, say."""
    rule, joined = f"liveness the cluster was not healthy s after the last {last}", Problem.joined([problem])
    return _standstill(
        f"{rule} {joined.rule}",
        f"the cluster did not recover. {limit_s:g} s after the last {last} it was not healthy: {problem}.",
        keys,
        limit_s,
        problem=str(problem),  # a `Problem` cannot be encoded
        legacy_rule=f"{rule} {joined.legacy_rule}".strip(),
    )


def recovery_failures(problem: str, keys: Sequence[Key], limit_s: float, last: str) -> list[Standstill]:
    """Return `unhealthy` once for each way in which nodes ended, or as it is if none did.

    The rule then leaves out what else is wrong with the cluster, since that depends on which and how many nodes ended.
    """
    failure = unhealthy(problem, keys, limit_s, last)
    rules = {_exit_rule(ending) for ending in Problem.joined([problem]).endings}
    return [msgspec.structs.replace(failure, rule=rule) for rule in sorted(rules)] or [failure]


def _exit_rule(ending: Ending) -> str:
    how = f"was ended by {ending.signal}" if ending.signal else f"exited with code {ending.code}"
    return f"a node {how}{_exception(ending)}"


def _exception(ending: Ending) -> str:
    """Return the class of the exception that a node's last log line names, after a space; empty if it names none."""
    match = re.search(r"(?<![\w/-])[A-Z][A-Za-z]*(?:Error|Exception)(?![\w/-])", ending.words or "")
    return f" {match[0]}" if match else ""


def unserved(keys: Sequence[Key], limit_s: float, last: str) -> Standstill:
    """Return that a healthy cluster did not serve these keys in time."""
    names = ", ".join(map(str, keys[:_KEYS_NAMED]))
    more = f" (and {len(keys) - _KEYS_NAMED} more)" if len(keys) > _KEYS_NAMED else ""
    rule = f"liveness keys were not served s after the last {last}"
    return _standstill(
        rule,
        f"the cluster did not recover. {limit_s:g} s after the last {last} {_count(keys)} not served: {names}{more}.",
        keys,
        limit_s,
        legacy_rule=f"{rule} {without_details(names)}".strip(),
    )


def unserved_meanwhile(keys: Sequence[Key], limit_s: float, lasting: Sequence[str]) -> Standstill:
    """Return that keys were not served while only lasting faults were in force."""
    names = " and ".join(lasting)
    return _standstill(
        f"liveness keys were not served within s while only {names} was in force",
        f"the cluster did not serve everybody. While only {names} was in force, {_count(keys)} not served for "
        f"{limit_s:g} s.",
        keys,
        limit_s,
        lasting=lasting,
    )


def stalled(stall: Stall, limit_s: float) -> Standstill:
    """Return that clients failed for too long between two faults, or after the last."""
    found = _standstill(
        f"liveness no {stall.kind} succeeded while no fault was in force",
        f"the cluster stalled. No fault was in force from {stall.begin_ns / 1e9:.1f} s to {stall.end_ns / 1e9:.1f} s, "
        f"but none of {stall.count} {stall.kind}s succeeded; last error: {stall.error}.",
        (),
        limit_s,
    )
    return msgspec.structs.replace(found, time_ns=stall.end_ns)


def crashed(crash: Exit) -> Told:
    """Return that a node of the built-in Raft exited by itself.

    The rule has the exit code, unless that is the usual one, and of the last log line only the class of an exception.
    """
    rule, ending = "a node exited by itself", crash.ending
    code = "" if ending.code == _UNCAUGHT_EXCEPTION else f" with code {ending.code}"
    legacy_rule = f"{rule} {without_details(ending.words or '')}".strip()
    return Told(f"{rule}{code}{_exception(ending)}", time_ns=crash.latest_ns, legacy_rule=legacy_rule)


def _count(keys: Sequence[Key]) -> str:
    return "1 key was" if len(keys) == 1 else f"{len(keys)} keys were"


def _standstill(
    rule: str,
    sentence: str,
    keys: Sequence[Key],
    limit_s: float,
    problem: str | None = None,
    lasting: Sequence[str] = (),
    legacy_rule: str | None = None,
) -> Standstill:
    return Standstill(
        rule=rule.strip(),
        sentence=sentence,
        limit_s=limit_s,
        problem=problem,
        unserved=keys[:MOST_KEYS],
        unserved_count=len(keys),
        lasting=lasting,
        legacy_rule=legacy_rule,
    )
