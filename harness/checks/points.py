"""What the crash points of a run add to its results: their coverage, and what led to a failure."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import filterfalse
from typing import NamedTuple

from msgspec import Struct, convert
from msgspec.structs import replace

from splitbrain.checkers.history import Event
from splitbrain.checkers.violation import Counterexample
from splitbrain.harness.agent.link_layer.names import AFTER, parse_point
from splitbrain.harness.checks.exercised import PointRow
from splitbrain.harness.checks.observations import Round, RunObservations
from splitbrain.harness.checks.onset import Onsets
from splitbrain.harness.checks.outcome import (
    Check,
    CheckFailure,
    DescribedViolation,
    LivenessViolation,
    explain_failure,
)
from splitbrain.harness.cluster.ledger import EXITS, RECOVERY
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.points import Point
from splitbrain.harness.nemesis.fault import AT
from splitbrain.harness.nemesis.history import HELPER_KILLED
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.safety.escape import short


def list_point_rows(seen: Mapping[str, int], faults: Sequence[FaultRow]) -> list[PointRow]:
    """Return a row for each point. Several faults during one hold are one hit."""
    hits = Counter(point.name for point in {row.point for row in faults if row.point})
    names = {*filterfalse(_is_reply_to_read, seen), *hits}
    return [PointRow(name, max(seen.get(name, 0), hits[name]), hits[name]) for name in sorted(names)]


def _is_reply_to_read(point: str) -> bool:
    """Return whether no profile aims at the point, since to lose this reply is the same as to lose the request."""
    request = parse_point(point)
    return request is not None and request.is_read and request.moment == AFTER


def describe_missed_point(test: Test, faults: Sequence[FaultRow]) -> str | None:
    """Return a message if the fault with the option `at=` was never injected at a point."""
    for spec in test.nemesis:
        if AT in spec.given and not any(row.fault == spec.name and row.point for row in faults):
            missing = f"no node was stopped at a point that matches `{short(str(spec.given[AT]))}`"
            return f"no {spec.name} took place; {missing}; `points` in results.json lists the points that were seen"
    return None


class PointHit(NamedTuple):
    """A crash point, and the fault that was injected there, as `--nemesis` names it but without the option `at=`."""

    point: Point
    fault: str


def find_last_hit(
    faults: Sequence[FaultRow], rounds: Sequence[Round], onset_s: float = math.inf, suspects: Collection[Point] = ()
) -> PointHit | None:
    """Return the last point that a fault hit before a violation at that time, and in the same round.

    If some of these points are `suspects`, return the last suspect.
    """
    earlier = list_earlier_faults(faults, onset_s)
    if any(row.reads_copies for row in earlier):
        return None  # every round has passed, so the last round is no more suspect than the others
    begin_s = max((played.end for played in rounds[:-1] if played.end < onset_s), default=0)
    hits = [
        PointHit(row.point, row.asked.partition(f":{AT}=")[0]) for row in earlier if row.point and row.begin >= begin_s
    ]
    suspected = [hit for hit in hits if hit.point in suspects]
    return next(reversed(suspected or hits), None)


def list_suspect_requests(check: Check, faults: Sequence[FaultRow], events: Sequence[Event]) -> list[Point]:
    """Return the requests that faults hit during an operation on the key of the check's counterexample.

    A disturbed request mostly harms only the operation that it serves. Faults may hit many other requests before a read
    shows the harm.
    """
    requests = [(row, row.point) for row in faults if row.point and row.point.is_request]
    if not requests or not isinstance(check.violation, Counterexample):
        return []
    on_key = [event for event in events if event.key == check.violation.key]

    def is_key_in_use(begin_ns: int, end_ns: float) -> bool:
        at_begin = {event.process: event for event in on_key if event.time <= begin_ns}
        later = (event for event in on_key if begin_ns < event.time <= end_ns)
        return any(event.type == "invoke" for event in (*at_begin.values(), *later))

    return [point for row, point in requests if is_key_in_use(point.time_ns, _find_latest_hit_ns(row, point))]


def _find_latest_hit_ns(row: FaultRow, point: Point) -> float:
    """Return by when the fault had met its request. Without a held request, it had to wait for the next write."""
    if f":{AT}=" in row.asked:
        return point.time_ns
    return math.inf if row.end is None else row.end * 1e9


def list_earlier_faults(faults: Sequence[FaultRow], onset_s: float) -> list[FaultRow]:
    """Return the faults that had begun by that time. A fault at a point begins when its node is held."""
    return [row for row in faults if row.begin <= onset_s or (row.point and row.point.time_ns / 1e9 <= onset_s)]


def add_points_to_signatures(
    checks: Mapping[str, Check], faults: Sequence[FaultRow], rounds: Sequence[Round], onsets: Onsets
) -> dict[str, Check]:
    """Return the checks, with the preceding crash point as the shape of each exit and each failure to recover.

    Without a title in a known format, a node that cannot restart has little else to tell its bug from others.
    """

    def fill_in(name: str, failure: CheckFailure) -> CheckFailure:
        violation = failure.violation
        if not isinstance(violation, LivenessViolation | DescribedViolation) or violation.shape or violation.title:
            return failure
        hit = find_last_hit(faults, rounds, onsets.date(name, failure))
        if hit is None:
            return failure
        return replace(failure, violation=replace(violation, shape=hit.point.name))

    amended = dict(checks)
    for name in (RECOVERY, EXITS):
        check = checks.get(name)
        if check is not None and check.violation is not None:
            first = fill_in(name, CheckFailure(check.reason, check.detail, check.violation))
            others = [fill_in(name, other) for other in check.others]
            amended[name] = replace(check, violation=first.violation, others=others)
    return amended


def name_point(check: Check, hit: PointHit | None) -> Check:
    """Return a failed check with the crash point in its reason, if there is one."""
    if hit is None:
        return check
    path = short(hit.point.path)
    if hit.point.is_request:
        return explain_failure(check, f"Before that, {hit.fault} hit the request {hit.point} ({path}).")
    return explain_failure(check, f"The last crash point was {hit.point} (file {path}), with {hit.fault}.")


def name_killed_helpers(check: Check, faults: Sequence[FaultRow]) -> Check:
    """Return a failed check with a reminder that a helper, and not a node, may have lost the data."""
    evidence = [row.evidence for row in faults if row.evidence]
    killed = sorted({short(str(each[HELPER_KILLED])) for each in evidence if HELPER_KILLED in each})
    if not killed or not isinstance(check.violation, Counterexample):
        return check
    return explain_failure(check, f"The run had killed the helper {', '.join(killed)}; check that it is durable.")


def name_condition(check: Check, observations: RunObservations, onset_s: float) -> Check:
    """Return a failed check with the condition of its episode in its reason, if that had one.

    The steps after the last round may show the damage of the round that failed once more.
    """
    rounds = (played for played in observations.rounds if played.begin <= onset_s <= played.end)
    episode = next(rounds, observations.failed_round)
    if episode is None or episode.condition is None:
        return check
    return explain_failure(check, f"The episode that failed had this condition: {episode.condition}.")


class _Loss(Struct, frozen=True):
    """The parts of the disk layer's report on a power failure that name files."""

    files: Mapping[str, int] = {}
    never_synced: Sequence[str] = ()
    names: Sequence[str] = ()


def name_unsynced_files(check: Check, faults: Sequence[FaultRow]) -> Check:
    """Return a failed check with the losses of the first power failure in its reason."""
    reports = [row.evidence["lost"] for row in faults if row.evidence and row.evidence.get("lost")]
    if not reports:
        return check
    losses = convert(reports[0], dict[str, _Loss]).values()
    never_synced = {path for loss in losses for path in loss.never_synced}
    groups = {
        "files that were never synced": never_synced,
        "unsynced writes to": {path for loss in losses for path in loss.files} - never_synced,
        "unsynced changes of directories": {name for loss in losses for name in loss.names},
    }
    parts = [f"{label}: {short(', '.join(sorted(names)), 300)}" for label, names in groups.items() if names]
    if not parts:
        return check
    return explain_failure(check, f"The power failure lost {'; '.join(parts)}.")
