"""The judgement: from what was recorded of a run to a verdict, with its reason and its numbers.

A check that could not be made is `unknown`, so it can never come out as valid.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.history import NEMESIS, Event, Key, Process
from splitbrain.checkers.raft.invariants import check_invariants
from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.catalogue.option_aliases import Spellings
from splitbrain.harness.environments.base import Node, Origin
from splitbrain.harness.nemesis.fault_results import FaultRow, fault_rows
from splitbrain.harness.nemesis.record import recorded_faults, still_served, unseen
from splitbrain.harness.nemesis.specs import is_skipped
from splitbrain.harness.run.check_result import Check, Failure, crashed_check, failed_check
from splitbrain.harness.run.client_errors import ErrorShare, error_shares
from splitbrain.harness.run.history_check import check_history
from splitbrain.harness.run.monitor import never_served, served_before
from splitbrain.harness.run.node_exits import Exit, unexplained
from splitbrain.harness.run.stalls import first_stall
from splitbrain.harness.run.violation import (
    Standstill,
    broken_invariants,
    crashed,
    recovery_failures,
    stalled,
    unserved,
    unserved_meanwhile,
)
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.client import ANSWERS, Blocking
from splitbrain.harness.test import Test
from splitbrain.harness.workloads import WORKLOADS

_ENOUGH_UPDATES = 100
"""So many would have overlapped at least once if their clients had competed."""

_CAUSE_RECORDS = "No record came to strike at: add a fault that causes one, such as partition, kill or membership."


class Findings(msgspec.Struct):
    """What is known of a run besides its history.

    `failure` is what aborted it, `unrecovered` why the healed cluster was not healthy, `unserved` the keys that it did
    not serve (None if the run did not get so far), `unserved_meanwhile` those that it did not serve under lasting
    faults, `skipped` the faults that were not possible here, with the reason, `interference` what others did to nodes.
    `blocking` says which methods of clients blocked. `digest` identifies a simulated run, `origin` relates its times to
    those of logs and traces. `traces` is the directory of the Raft traces, None if the system keeps none.
    `exits` and `stall_limit_s` are None unless the system must neither exit by itself nor stall for that long.
    """

    failure: str | None = None
    unrecovered: str | None = None
    unserved: Sequence[Key] | None = None
    unserved_meanwhile: Sequence[Key] = ()
    skipped: Mapping[str, str] = {}
    interference: str | None = None
    blocking: Blocking = Blocking()
    digest: str | None = None
    origin: Origin | None = None
    traces: Path | None = None
    exits: Sequence[Exit] | None = None
    stall_limit_s: float | None = None
    began_ns: int | None = None


_ALL_SKIPPED = Check(Verdict.UNKNOWN, "inconclusive: every fault that was requested had to be skipped")


class Results(msgspec.Struct, frozen=True):
    """The content of `results.json`.

    `digest` is equal for two simulated runs in which everything happened alike; None on real nodes. `lines` has the
    length of each file that the run is judged by, so that a copy that broke off is recognised. `began_ns` is the time
    in the history from which scheduled faults and operations are counted.
    """

    verdict: Verdict
    reason: str
    checks: Mapping[str, Check]
    operations: Mapping[str, int]
    faults: Sequence[FaultRow]
    skipped: Mapping[str, str]
    leader_changes: int | None
    seed: int
    version: str
    command: str
    digest: str | None = None
    origin: Origin | None = None
    system_version: str = ""
    lines: Mapping[str, int] = {}
    tested: str = ""
    errors: Sequence[ErrorShare] = ()
    began_ns: int | None = None
    spellings: Spellings = Spellings()

    @property
    def failed_checks(self) -> dict[str, Check]:
        return {name: check for name, check in self.checks.items() if check.verdict == Verdict.INVALID}


def judge(
    test: Test,
    findings: Findings,
    events: Sequence[Event],
    leader_changes: int | None,
    run: str = "RUN",
    on_violation: Callable[[], None] = lambda: None,
) -> Results:
    """Return the results of the run that is kept in the directory `run`.

    Calls `on_violation` once the run is known to be invalid, before any further check that may take long.
    """
    faults = fault_rows(events)
    names = [spec.name for spec in test.nemesis if not is_skipped(spec.name, findings.skipped)]
    named = {spec.name for spec in test.nemesis if spec.named}
    exits = unexplained(findings.exits or (), recorded_faults(events))
    if findings.interference is None and (foreign := [one for one in exits if not one.is_crash]):
        findings = msgspec.structs.replace(findings, interference=str(foreign[0]))
    liveness = {
        "recovery": _recovery(test, findings, events),
        **({"exits": _exits(exits)} if findings.exits is not None else {}),
    }
    if any(check.verdict is Verdict.INVALID for check in liveness.values()):
        on_violation()
    checks = {
        "linearizable": check_history(test, events, findings.began_ns or 0, on_violation),
        **({"invariants": invariants(findings.traces, test.nodes)} if findings.traces is not None else {}),
        **liveness,
        "nemesis": _nemesis(names, faults, named) if names or not test.nemesis else _ALL_SKIPPED,
        "stats": _stats(test, events, findings.blocking),
    }
    if "reads=lease" in (test.tuning or "") and any(row.fault == "clock" for row in faults):
        checks |= {name: _with_lease_caveat(checks[name]) for name in ("linearizable", "invariants") if name in checks}
    verdict = merge(check.verdict for check in checks.values())
    if verdict is Verdict.INVALID:
        on_violation()
    # The reason is that of the first check with the merged verdict; but what aborted the run comes before everything.
    first = [checks["recovery"]] if findings.failure is not None else []
    reason = next(check.reason for check in (*first, *checks.values()) if check.verdict == verdict)
    operations = count_operations(events)
    return Results(
        verdict=verdict,
        reason=reason,
        checks=checks,
        operations=operations,
        errors=error_shares(events, operations["total"]),
        tested=test.tested,
        faults=faults,
        skipped=findings.skipped,
        leader_changes=leader_changes,
        seed=test.seed,
        version=test.version,
        command=test.command(run),
        digest=findings.digest,
        origin=findings.origin,
        began_ns=findings.began_ns,
        system_version=SYSTEMS.version_of(test.system),
    )


def count_operations(events: Sequence[Event]) -> dict[str, int]:
    """Return the number of client operations, in total and by completion."""
    types = Counter(event.type for event in events if event.process != NEMESIS)
    ended = types["ok"] + types["fail"]
    return {"total": types["invoke"], "ok": types["ok"], "fail": types["fail"], "info": types["invoke"] - ended}


def invariants(traces: Path, nodes: Sequence[Node]) -> Check:
    """Check Raft's invariants over the traces of the nodes."""
    try:
        outcome = check_invariants(traces, nodes)
    except Exception as error:  # noqa: BLE001 - as above
        return crashed_check(error)
    if not outcome.violations:
        return Check(outcome.verdict, outcome.reason, outcome.render())
    first = Failure(outcome.reason, outcome.render(), broken_invariants(outcome.violations))
    others = [Failure(f"{broken}.", "", broken_invariants([broken])) for broken in outcome.violations[1:]]
    return failed_check([first, *others])


def _recovery(test: Test, findings: Findings, events: Sequence[Event]) -> Check:
    """Check liveness: whether the healed cluster became healthy and served every key."""
    if findings.failure is not None:
        return Check(Verdict.UNKNOWN, f"the run was aborted: {findings.failure}")
    for fault in recorded_faults(events):
        if fault.not_undone is not None:
            return Check(Verdict.UNKNOWN, f"recovery was not tested: {fault.name} was not healed: {fault.not_undone}")
    if findings.interference is not None:
        return Check(Verdict.UNKNOWN, f"recovery was not tested: {findings.interference}")
    if (findings.unrecovered or findings.unserved) and not served_before(events):
        problem = findings.unrecovered or f"{len(findings.unserved or ())} keys were not served"
        return Check(Verdict.UNKNOWN, f"the cluster never served a client before the first fault: {problem}")
    if findings.unserved and not findings.unrecovered and (failed := never_served(events)):
        return Check(Verdict.UNKNOWN, f"no {failed.f} succeeded, not even before any fault; last error: {failed.error}")
    limit_s = test.recovery_limit_s
    if findings.unserved_meanwhile and 2 * test.concurrency < len(test.nodes):
        why = "all clients may belong to nodes that the lasting fault has cut off"
        return Check(Verdict.UNKNOWN, f"recovery was not tested: {why}; use --concurrency 1n or more")
    if findings.unserved_meanwhile:
        lasting = [spec.name for spec in test.nemesis if spec.lasting]
        return _standstill(unserved_meanwhile(findings.unserved_meanwhile, limit_s, lasting))
    if findings.unserved is None:
        return Check(Verdict.UNKNOWN, "the run ended before its final phase")
    last = "fault was healed" if test.nemesis else "operation"
    if findings.unrecovered is not None:
        return _standstill(*recovery_failures(findings.unrecovered, findings.unserved, limit_s, last))
    if findings.unserved:
        return _standstill(unserved(findings.unserved, limit_s, last))
    workload, stall_limit_s = WORKLOADS.find(test.workload), findings.stall_limit_s
    if stall_limit_s is not None and (stall := first_stall(events, workload.reads, stall_limit_s)):
        return _standstill(stalled(stall, stall_limit_s))
    return Check(Verdict.VALID, f"the healed cluster served every {workload.unit}")


def _exits(exits: Sequence[Exit]) -> Check:
    """Check that no node crashed, given the exits that no fault explains."""
    if crashes := [Failure(str(crash), "", crashed(crash)) for crash in exits if crash.is_crash]:
        return failed_check(crashes)
    return Check(Verdict.UNKNOWN, str(exits[0])) if exits else Check(Verdict.VALID, "no node crashed")


def _with_lease_caveat(check: Check) -> Check:
    caveat = "Leases and clock faults do not go together: even correct nodes may serve stale reads. Try reads=quorum."
    is_invalid = check.verdict is Verdict.INVALID
    return msgspec.structs.replace(check, reason=f"{check.reason.rstrip('.')}. {caveat}") if is_invalid else check


def _standstill(*failures: Standstill) -> Check:
    return failed_check([Failure(failure.sentence, "", failure) for failure in failures])


def _stats(test: Test, events: Sequence[Event], blocking: Blocking) -> Check:
    """Check that each kind of operation was answered at least once, much as Jepsen's `stats`: else it was not tested.

    Nor were updates that never competed. So clients that are broken cannot make a run valid.
    """
    attempts = Counter(event.f for event in events if event.type == "invoke")
    answered = {event.f for event in events if event.type == "ok" or event.error in ANSWERS}
    if not attempts:
        return Check(Verdict.UNKNOWN, "no operation was attempted")
    if test.operations is not None and answered:
        # The only write of such a test may go to a leader that is cut off, and a correct one never answers it.
        silent = "".join(f"; no {f} was answered" for f in attempts if f not in answered)
        return Check(Verdict.VALID, f"clients issued the operations that the test lists{silent}")
    for f, count in attempts.items():
        if f not in answered:
            errors = (event.error for event in reversed(events) if event.f == f and isinstance(event.error, str))
            return Check(Verdict.UNKNOWN, f"no {f} succeeded in {count} attempts; last error: {next(errors, 'none')}")
    blocks = " and ".join(f"`{name}` for {seconds * 1e3:.0f} ms" for name, seconds in blocking.methods.items())
    if blocks and not blocking.apart:
        why = f"a method of the client blocks the event loop that all clients share: {blocks}"
        return Check(Verdict.UNKNOWN, f"clients took turns, so nothing was concurrent: {why}")
    updates, pairs = competition(events, WORKLOADS.find(test.workload).reads)
    if test.concurrency > 1 and updates >= _ENOUGH_UPDATES and not pairs:
        return Check(Verdict.UNKNOWN, f"no two of {updates} updates overlapped on the same object: nothing competed")
    note = f"; each client has had an event loop of its own, since a method blocks it: {blocks}" if blocks else ""
    kinds = ", ".join(sorted(attempts))
    return Check(
        Verdict.VALID, f"every kind of operation was answered: {kinds}; {pairs} pairs of updates overlapped{note}"
    )


def competition(events: Sequence[Event], reads: Collection[str]) -> tuple[int, int]:
    """Return how many updates were answered, and how many pairs of them overlapped on the same object."""
    invoked: dict[Process, int] = {}
    answered: set[int] = set()
    for place, event in enumerate(events):
        if event.type == "invoke":
            invoked[event.process] = place
        elif event.f not in reads and (event.type == "ok" or event.error in ANSWERS) and event.process in invoked:
            answered |= {invoked[event.process], place}
    under_way: Counter[Key] = Counter()
    pairs = 0
    for place in sorted(answered):
        event = events[place]
        if event.type == "invoke":
            pairs += under_way[event.key]
        under_way[event.key] += 1 if event.type == "invoke" else -1
    return len(answered) // 2, pairs


def _nemesis(names: Sequence[str], faults: Sequence[FaultRow], named: Collection[str]) -> Check:
    """Check that each kind of fault took place, and that there is evidence of every single one.

    Otherwise the run is inconclusive, which is `unknown`. So it is if no fault counts, or none of a kind that was
    `named`. With `all`, kinds come so close together that one may well fall into the outage of another.
    """
    counts = Counter(row.fault for row in faults)
    if missing := [name for name in names if not counts[name]]:
        advice = _CAUSE_RECORDS if "events" in missing else ""
        return Check(Verdict.UNKNOWN, f"inconclusive: no {' and no '.join(missing)} took place", advice)
    if unproved := [f"inconclusive: {_problem(row)}" for row in faults if not row.proved]:
        return Check(Verdict.UNKNOWN, unproved[0], "\n".join(unproved[1:]))
    if not names:
        return Check(Verdict.VALID, "no faults were requested")
    unanswered = Counter(row.fault for row in faults if row.unanswered)
    counts -= unanswered
    if missing := [name for name in names if not counts[name] and (name in named or not counts)]:
        kinds = " or ".join(missing)
        return Check(Verdict.UNKNOWN, f"inconclusive: nothing was answered during or around any {kinds}")
    took_place = ", ".join(f"{counts[name]} x {name}" for name in names)
    if unanswered:
        took_place += f", not counting {unanswered.total()} around which nothing was answered"
    return Check(Verdict.VALID, f"there is evidence of every fault: {took_place}")


def _problem(row: FaultRow) -> str:
    """Return why a fault is not proved."""
    what = f"{row.fault} at {row.begin:.1f} s"
    if row.trouble is not None:
        return f"{what} could not be applied: {row.trouble}"
    if row.lost is not None:
        return f"{what} is not known to have lasted until its end: {row.lost}"
    of = f"{row.asked}, resolved to {row.resolved}"
    if row.evidence:
        partly = f"was only partly effective: {still_served(row.evidence)}no evidence at"
        return f"{what} {partly} {', '.join(unseen(row.evidence))} ({of})"
    return f"{what} had no effect: no evidence of {of}"
