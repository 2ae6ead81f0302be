"""What runs exercised: their requests, changes of leader and crash points. Warnings never change a verdict."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

import msgspec

from splitbrain.harness.agent.link_layer.names import RequestPoint, parse_point
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.safety.untrusted import MAX_INTEGER, Count

FAULT = "fault"
PROFILE = "profile"
LAYER = "layer"
POINT = "point"
PAIR = "action"

DELETES = "deletes"
SIZES = "sizes"
ACTIONS = "actions"
OMISSIONS = {
    DELETES: "there were no deletes",
    SIZES: "there were only small values",
    ACTIONS: "there were no operators' actions, such as a compaction or a change of members",
}
"""What one run may well omit. A campaign warns if all of its runs do."""

SILENT = "silent"
"""The topic of nodes that have answered no client after the faults."""

DAMAGE_WARNING = "damage"
"""The topic of nodes that did not recover from a loss of data."""

FAILOVER = "leader"
COMPACTION = "files"
"""The topics of a run in which the leader never changed, or no file was replaced."""

PROTOCOL = "protocol"
"""The topic of requests to helpers that are encrypted, or in a protocol that is not known."""


class Request(msgspec.Struct, frozen=True):
    """Something that a run was asked to test. Either it has a `count` and `evidence`, or it was `skipped`."""

    kind: str
    """`fault`, `profile` or `layer`; `point` for another attempt at a crash point that has failed before; or `action`
    for another attempt at an action under a condition that has failed before.
    """
    name: str
    """The name of the fault, the profile, the layer, the crash point or the action."""
    is_required: bool = False
    """If true, a campaign passes its gate only if this happened in some run. That holds for everything that you name,
    and for the faults of `all` that only this machine cannot inject.
    """
    count: Count = 0
    """How often it happened."""
    evidence: str = ""
    """What shows that it happened."""
    skipped: str = ""
    """Why it did not happen."""


class PointRow(msgspec.Struct, frozen=True):
    """A crash point, and how well it was tested."""

    point: str
    """The name of the crash point."""
    seen: Count
    """How often the nodes came to the point."""
    hit: Count = 0
    """How often a fault was injected while a node waited at the point."""


class PairRow(msgspec.Struct, frozen=True):
    """An action under a condition, and how well it was tested."""

    action: str
    """The name of the action."""
    condition: str
    """The name of the condition."""
    episodes: Count = 0
    """How many episodes had this action under this condition."""
    is_left: bool = True
    """True if no run of the store has done this action under this condition."""


def report_unmet(kind: str, name: str, reason: str, is_required: bool = False) -> Gap:
    """Return the gap for a request that did not happen."""
    return Gap(Effect.GATE_UNKNOWN if is_required else Effect.NOTE, name, reason, request=kind)


def derive_request(outcome: Request | Gap) -> Request:
    """Return the stored form of a request, whether it was met or not."""
    if isinstance(outcome, Request):
        return outcome
    return Request(outcome.request, outcome.topic, outcome.effect is Effect.GATE_UNKNOWN, skipped=str(outcome))


def report_omission(topic: str, advice: str) -> Gap:
    return Gap(Effect.WARN_IF_ALL_RUNS, topic, OMISSIONS[topic], advice)


def list_coverage_gaps(
    lacks_failover: bool, has_explored: bool, points: Sequence[PointRow] | None, lacks_stress_settings: bool = False
) -> list[Gap]:
    """Return the gaps with the topics `leader`, `files` and `protocol`. `points` is None if no layer has any."""
    gaps = []
    if lacks_failover:
        if has_explored:
            advice = "raise --time-limit, or set `has_failover = False` in the adapter if no other node can take over"
        else:
            advice = "use --nemesis explore, or a longer --interval"
        gaps.append(Gap(Effect.WARN, FAILOVER, "the leader never changed, so failover was not tested", advice))
    requests = [request for row in points or () if (request := parse_point(row.point))]
    has_only_requests = requests and len(requests) == len(points or ())  # the nodes' state is in their helpers
    if points is not None and not has_only_requests and not any(may_compact(row.point) for row in points):
        means = "--tuning or the adapter's `stress_settings`" if lacks_stress_settings else "--tuning"
        advice = f"make them frequent with {means}, or raise --time-limit"
        problem = "no file was renamed, deleted or truncated, so snapshots and compaction may be untested"
        gaps.append(Gap(Effect.WARN, COMPACTION, problem, advice))
    return gaps + _warn_of_protocols(requests)


def _warn_of_protocols(requests: Iterable[RequestPoint]) -> list[Gap]:
    """Return a warning if the link layer could name the requests to a helper only by their sizes."""
    helpers = sorted({request.helper for request in requests if request.is_named_by_size})
    if not helpers:
        return []
    message = f"the requests to {', '.join(helpers)} were named only by their sizes, so some kinds may be untested"
    return [Gap(Effect.WARN, PROTOCOL, message, "if they use HTTP/1, RESP or PostgreSQL's protocol, turn TLS off")]


def may_compact(point: str) -> bool:
    return is_rename_or_deletion(point) or point.startswith("after truncate ")


def is_rename_or_deletion(point: str) -> bool:
    """Return whether the point, such as `after rename wal.tmp -> wal (sync)`, renames or deletes a file."""
    words = point.split(" ")
    return len(words) > 1 and words[1] in ("rename", "unlink")


def sum_point_rows(rows: Iterable[PointRow]) -> list[PointRow]:
    """Return one row for each point, with the totals of its rows."""
    seen = Counter[str]()
    hit = Counter[str]()
    for row in rows:
        seen[row.point] += row.seen
        hit[row.point] += row.hit
    return [PointRow(point, min(seen[point], MAX_INTEGER), min(hit[point], MAX_INTEGER)) for point in sorted(seen)]


def sum_pair_rows(rows: Iterable[PairRow]) -> list[PairRow]:
    """Return one row for each pair. It is left only if all of its rows say so."""
    totals: dict[tuple[str, str], PairRow] = {}
    for row in rows:
        earlier = totals.get((row.action, row.condition), PairRow(row.action, row.condition))
        episodes = min(earlier.episodes + row.episodes, MAX_INTEGER)
        totals[row.action, row.condition] = PairRow(
            row.action, row.condition, episodes, earlier.is_left and row.is_left
        )
    return [totals[key] for key in sorted(totals)]


def rank_points(points: Iterable[PointRow]) -> list[PointRow]:
    """Return the points that were hit, then renames and deletions, then the others. A bounded list keeps the first."""
    return sorted(points, key=lambda row: (not row.hit, not is_rename_or_deletion(row.point), row.point))
