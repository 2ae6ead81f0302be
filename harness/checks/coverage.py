"""Check that a run tested anything: its operations were answered and overlapped, and its faults took effect.

If not, the verdict is `unknown`, never valid.

The most frequent client errors are always shown, since a run can be valid although most calls failed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from splitbrain.checkers.history import NEMESIS, Event, Key, Process
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.observations import Round
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.clients.base import ANSWERS, Blocking, is_timeout_error
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.history import describe_missed_processes, find_skip_reasons, unproved_nodes
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.safety.escape import short
from splitbrain.harness.workloads import WORKLOADS

_MIN_UPDATES_TO_EXPECT_OVERLAP = 100
"""With this many updates, at least two should overlap if the clients really run concurrently."""
_MIN_UPDATES_OF_BUSY_OBJECT = 10
"""A key that is retired early has fewer updates, which follow each other by design (`workloads.retirement`)."""

_NO_TRIGGER_HINT = "No trigger event occurred: add a fault that causes one, such as partition, kill or membership."

_MAX_LISTED_ERRORS = 3


def check_stats(
    test: Test,
    events: Sequence[Event],
    blocking: Blocking,
    load_end_ns: int,
    single_update_rounds: Sequence[Round] = (),
) -> Check:
    """Check that each kind of operation was answered at least once, like Jepsen's `stats` checker.

    Otherwise the verdict is unknown, as it is if a client blocked all others or many updates never overlapped. In each
    case the system was not really tested, so broken clients cannot produce a valid run. A test with scripted operations
    needs only one answer. The final operations, which follow `load_end_ns`, need not overlap. Neither need
    the updates of the `single_update_rounds`, in which the harness itself has kept the writers apart.
    """
    attempts = Counter(event.f for event in events if event.type == "invoke")
    answered = {event.f for event in events if event.type == "ok" or event.error in ANSWERS}
    if not attempts or test.operations == ():  # the audit has operations of its own
        return Check(Verdict.UNKNOWN, "no operation was attempted")
    if test.operations is not None and answered:
        # The only write of a scripted test may go to a partitioned leader, which correctly never answers it.
        unanswered_note = "".join(f"; no {f} was answered" for f in attempts if f not in answered)
        return Check(Verdict.VALID, f"clients issued the operations that the test lists{unanswered_note}")
    for f, count in attempts.items():
        if f not in answered:
            errors = (event.error for event in reversed(events) if event.f == f and isinstance(event.error, str))
            last_error = describe_last_error(next(errors, "none"), test.operation_timeout_s)
            return Check(Verdict.UNKNOWN, f"no {f} succeeded in {count} attempts; {last_error}")

    blocking_text = " and ".join(f"`{name}` for {seconds * 1e3:.0f} ms" for name, seconds in blocking.methods.items())
    if blocking_text and not blocking.apart:
        cause = f"a method of the client blocks the event loop that all clients share: {blocking_text}"
        return Check(Verdict.UNKNOWN, f"clients took turns, so nothing was concurrent: {cause}")
    reads = WORKLOADS.find(test.workload).reads
    _, pairs = count_overlaps(events, reads)
    if test.concurrency > 1 and not pairs:
        load = [event for event in events if event.time <= load_end_ns]
        updates, _ = count_overlaps(_omit_rounds(load, single_update_rounds), reads)
        if updates >= _MIN_UPDATES_TO_EXPECT_OVERLAP:
            problem = f"no two of {updates} updates overlapped on the same object: nothing competed"
            return Check(Verdict.UNKNOWN, problem)

    kinds = ", ".join(sorted(attempts))
    reason = f"every kind of operation was answered: {kinds}; {pairs} pairs of updates overlapped"
    if blocking_text:
        reason += f"; each client has had an event loop of its own, since a method blocks it: {blocking_text}"
    return Check(Verdict.VALID, reason)


def _omit_rounds(events: Sequence[Event], rounds: Sequence[Round]) -> list[Event]:
    """Return the events that are in none of the rounds. No operation crosses the beginning or the end of a round."""
    return [event for event in events if not any(each.begin <= event.time / 1e9 <= each.end for each in rounds)]


def count_overlaps(events: Sequence[Event], reads: Collection[str]) -> tuple[int, int]:
    """Return how many updates of busy objects were answered, and how many pairs of updates overlapped on any object."""
    invoked: dict[Process, int] = {}
    answered: set[int] = set()  # two indexes for each update: its invocation and its completion
    for index, event in enumerate(events):
        if event.type == "invoke":
            invoked[event.process] = index
        elif event.f not in reads and (event.type == "ok" or event.error in ANSWERS) and event.process in invoked:
            answered |= {invoked[event.process], index}

    pending: Counter[Key] = Counter()
    pairs = 0
    for index in sorted(answered):
        event = events[index]
        if event.type == "invoke":
            pairs += pending[event.key]
            pending[event.key] += 1
        else:
            pending[event.key] -= 1
    by_key = Counter(events[index].key for index in answered if events[index].type == "invoke")
    return sum(count for count in by_key.values() if count >= _MIN_UPDATES_OF_BUSY_OBJECT), pairs


def check_nemesis(
    names: Sequence[str],
    faults: Sequence[FaultRow],
    named: Collection[str],
    patterns: Mapping[str, object] | None = None,
    events: Sequence[Event] = (),
) -> Check:
    """Check that each kind of fault occurred, and that there is evidence for every injected fault.

    Otherwise the run is inconclusive, and the verdict is unknown. A fault does not count if no operation was answered
    around it. The run is also inconclusive if no fault counts at all, or none of a kind that the user `named`. Other
    kinds are exempt, because under `all` one fault may well fall into the outage caused by another. `patterns` has
    the regular expression of each fault that log lines trigger.
    """
    counts = Counter(row.fault for row in faults)
    if missing := [name for name in names if not counts[name]]:
        return _explain_missing_faults(missing, patterns or {}, events)
    if unproved := [f"inconclusive: {_describe_unproved_fault(row)}" for row in faults if not row.proved]:
        return Check(Verdict.UNKNOWN, unproved[0], "\n".join(unproved[1:]))
    if not names:
        return Check(Verdict.VALID, "no faults were requested")

    unanswered = Counter(row.fault for row in faults if row.unanswered)
    counts -= unanswered
    required = named if counts else names
    if missing := [name for name in names if name in required and not counts[name]]:
        kinds = " or ".join(missing)
        return Check(Verdict.UNKNOWN, f"inconclusive: nothing was answered during or around any {kinds}")
    summary = ", ".join(f"{counts[name]} x {name}" for name in names)
    if unanswered:
        summary += f", not counting {unanswered.total()} around which nothing was answered"
    return Check(Verdict.VALID, f"there is evidence of every fault: {summary}")


def _explain_missing_faults(missing: Sequence[str], patterns: Mapping[str, object], events: Sequence[Event]) -> Check:
    """Return the unknown check for faults that never took place, with the causes that are known."""
    parts = [f"inconclusive: no {' and no '.join(missing)} took place"]
    for name, pattern in patterns.items():
        if name in missing:
            parts.append(f"no node that could be targeted logged a line that matches `{short(str(pattern))}`")
    parts += [f"{name}: {why}" for name, why in find_skip_reasons(events).items() if name in missing]
    advice = _NO_TRIGGER_HINT if any(fault_type(name).is_triggered for name in missing) else ""
    return Check(Verdict.UNKNOWN, "; ".join(parts), advice)


def _describe_unproved_fault(row: FaultRow) -> str:
    """Return why there is no proof that the fault took effect."""
    fault = f"{row.fault} at {row.begin:.1f} s"
    if row.trouble is not None:
        return f"{fault} could not be applied: {row.trouble}"
    if row.lost is not None:
        return f"{fault} is not known to have lasted until its end: {row.lost}"
    request = f"{row.asked}, resolved to {row.resolved}"
    if row.evidence:
        partly = f"was only partly effective: {describe_missed_processes(row.evidence)}no evidence at"
        return f"{fault} {partly} {', '.join(unproved_nodes(row.evidence))} ({request})"
    hint = fault_type(row.fault).about.unproved_hint
    problem = f"{fault} had no effect: no evidence of {request}"
    return f"{problem}; {hint}" if hint else problem


class ErrorShare(msgspec.Struct, frozen=True):
    """An error that clients got, and how often they got it."""

    error: str
    """The name of the operation and the error message, or `other errors`."""
    count: int
    """How many operations had this error."""
    share: float
    """That count as a fraction of all operations."""


def error_shares(events: Iterable[Event], operations: int) -> list[ErrorShare]:
    """Return the most frequent errors and one entry for all others, each as a share of `operations`."""
    failed = (event for event in events if event.error and event.error not in ANSWERS and event.process != NEMESIS)
    counts = Counter(f"{event.f}: {event.error}" for event in failed)
    most_frequent = counts.most_common(_MAX_LISTED_ERRORS)
    if rest := counts.total() - sum(count for _, count in most_frequent):
        most_frequent.append(("other errors", rest))
    return [ErrorShare(short(error), count, count / max(operations, count)) for error, count in most_frequent]


def find_last_error(events: Sequence[Event]) -> object:
    """Return the error of the last client operation that got no regular reply; None if there is none."""
    errors = (event.error for event in reversed(events) if event.process != NEMESIS and event.error)
    return next((error for error in errors if error not in ANSWERS), None)


def describe_last_error(error: object, operation_timeout_s: float) -> str:
    """Return `last error: ...`, with the setting to change if the error is a timeout."""
    return f"last error: {error}{advise_on_timeout(error, operation_timeout_s)}"


def advise_on_timeout(error: object, operation_timeout_s: float) -> str:
    """Return a clause, with its semicolon, that names the setting to change. Only a timeout has such a clause."""
    if not is_timeout_error(error):
        return ""
    return f"; if operations need more than {operation_timeout_s:g} s, raise {describe_setting('operation_timeout')}"
