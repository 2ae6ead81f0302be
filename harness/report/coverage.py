"""Present what a run or a campaign exercised: as lines of text, as notes on a page, and as a table of crash points."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from splitbrain.harness.checks.exercised import PairRow, PointRow, rank_points
from splitbrain.harness.cluster.ledger import Excuse
from splitbrain.harness.report.html import Table
from splitbrain.harness.safety.escape import short

if TYPE_CHECKING:
    from splitbrain.harness.campaign.coverage import SystemCoverage
    from splitbrain.harness.checks.observations import Round
    from splitbrain.harness.checks.results import Results
    from splitbrain.harness.stored_runs.run import SavedResults

_MAX_TABLE_ROWS = 300
_MAX_PROFILES = 20
_MAX_EXCUSES = 10
_MAX_WARNINGS = 100
_MAX_TEXT_LENGTH = 300
_MAX_WARNING_LENGTH = 800

Fact = tuple[str, str]
"""A label and its text. Neither is escaped."""


def describe_coverage(
    profile: str | None, failovers: int | None, points: Sequence[PointRow] | None, warnings: Mapping[str, str]
) -> list[Fact]:
    """Return the facts that are known, and then the warnings."""
    facts = [] if profile is None else [("profile", short(profile, _MAX_TEXT_LENGTH))]
    if failovers is not None:
        facts.append(("leader changes", str(failovers)))
    if points is not None:
        hit = sum(row.hit > 0 for row in points)
        facts.append(("crash points", f"{len(points)} seen, {hit} hit, {len(points) - hit} left"))
    return facts + [("warning", short(text, _MAX_WARNING_LENGTH)) for text in list(warnings.values())[:_MAX_WARNINGS]]


def describe_conditions(pairs: Sequence[PairRow]) -> list[Fact]:
    """Return how many pairs of an action and a condition had an episode, and how many no run has done."""
    if not pairs:
        return []
    played = sum(row.episodes > 0 for row in pairs)
    left = sum(row.is_left for row in pairs)
    return [("conditions", f"{len(pairs)} combinations of an action and a condition, {played} played, {left} left")]


def describe_delays(rounds: Sequence[Round]) -> list[Fact]:
    """Return how many steps had to wait, and the longest wait."""
    delays = [(number, delay) for number, played in enumerate(rounds, start=1) for delay in played.delays]
    if not delays:
        return []
    number, longest = max(delays, key=lambda pair: pair[1].seconds)
    step = "the end" if longest.step is None else f"step {longest.step}"
    wait = f"{step} of round {number} waited {longest.seconds:.1f} s: {short(longest.reason, _MAX_TEXT_LENGTH)}"
    return [("delayed", wait if len(delays) == 1 else f"{len(delays)} steps; {wait}")]


def describe_campaign_coverage(systems: Mapping[str, SystemCoverage]) -> list[Fact]:
    """Return the facts of each system, without its warnings. They name the system if there are several."""
    facts = []
    for system, coverage in systems.items():
        profiles = ", ".join(f"{runs} {name}" for name, runs in list(coverage.profiles.items())[:_MAX_PROFILES])
        own = [("profiles", short(profiles, _MAX_TEXT_LENGTH))] if profiles else []
        own += describe_conditions(coverage.conditions)
        own += describe_coverage(None, coverage.failovers, coverage.points, {})
        facts += [(label, f"{system}: {text}" if len(systems) > 1 else text) for label, text in own]
    return facts


def format_lines(facts: Sequence[Fact]) -> list[str]:
    """Return the facts in the two columns of a summary for the terminal."""
    return [f"{label:<14} {text}" for label, text in facts]


def format_notes(facts: Sequence[Fact]) -> list[str]:
    """Return one sentence for all counts, and one for each warning."""
    counts = "; ".join(f"{label}: {text}" for label, text in facts if label != "warning")
    warnings = [f"Warning: {text}." for label, text in facts if label == "warning"]
    return [f"{counts[0].upper()}{counts[1:]}.", *warnings] if counts else warnings


def build_point_table(points: Sequence[PointRow] | None, title: str = "Crash points") -> Table:
    """Return the table of how often the nodes came to each point, and how often they were crashed there."""
    rows = [(short(row.point, _MAX_TEXT_LENGTH), f"{row.seen:,}", f"{row.hit:,}") for row in rank_points(points or ())]
    if len(rows) > _MAX_TABLE_ROWS:
        rows[_MAX_TABLE_ROWS:] = [(f"({len(rows) - _MAX_TABLE_ROWS:,} more points)", "", "")]
    return Table(title, ("point", "seen", "hit"), rows)


def build_condition_table(pairs: Sequence[PairRow], title: str = "Actions under conditions") -> Table:
    """Return the table of the episodes of each pair, and of the pairs that no run of the store has done."""
    rows = [
        (short(row.action), short(row.condition), f"{row.episodes:,}", "left" if row.is_left else "done")
        for row in pairs[:_MAX_TABLE_ROWS]
    ]
    return Table(title, ("action", "condition", "episodes", "in the store"), rows)


def build_coverage_tables(systems: Mapping[str, SystemCoverage]) -> list[Table]:
    """Return the tables of each system of a campaign: its actions under conditions, and its crash points."""
    tables = []
    for system, coverage in systems.items():
        tables.append(build_condition_table(coverage.conditions, f"Actions of {system} under conditions"))
        tables.append(build_point_table(coverage.points, f"Crash points of {system}"))
    return [table for table in tables if table.rows]


def list_excuses(results: Results | SavedResults) -> list[Excuse]:
    """Return the excuses of all clusters of a run."""
    earlier = [excuse for cluster in results.earlier_clusters or () for excuse in cluster.excuses]
    return [*results.excuses, *(replace(each, reason=f"in an earlier cluster, {each.reason}") for each in earlier)]


def describe_excuses(excuses: Sequence[Excuse]) -> list[Fact]:
    """Return a fact for each excuse without which a check would have failed."""
    return [
        ("excused", f"{node} from {checks} ({begin} to {end}): {reason}")
        for begin, end, node, checks, reason, _ in build_excuse_table(excuses).rows[:_MAX_EXCUSES]
    ]


def build_excuse_table(excuses: Sequence[Excuse]) -> Table:
    """Return the table of the excuses without which a check would have failed."""
    rows = [
        (f"{excuse.begin:.1f} s", f"{excuse.end:.1f} s", *(short(text, _MAX_TEXT_LENGTH) for text in texts))
        for excuse in excuses
        if excuse.used_by
        for texts in [(excuse.node or "the cluster", ", ".join(excuse.used_by), excuse.reason, excuse.until)]
    ]
    return Table("Excuses", ("from", "to", "node", "excused from", "because", "until"), rows[:_MAX_TABLE_ROWS])
