"""Group the warnings of a campaign's runs. This needs only their rows, which survive pruning."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

import msgspec

from splitbrain.harness.campaign.coverage import group_by_system, list_common_gaps
from splitbrain.harness.checks.exercised import COMPACTION, FAILOVER, may_compact
from splitbrain.harness.gaps import WarningRow, derive_warning_rows
from splitbrain.harness.safety.untrusted import Count
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Row


class WarningGroup(WarningRow, frozen=True, kw_only=True):
    """The runs of one system that have a warning with the same name. The texts come from the earliest run."""

    system: str
    """The system that the runs tested."""
    count: Count
    """The number of runs that have the warning."""
    run: str
    """The earliest of these runs."""
    known: bool = False
    """True if the baseline accepts the warning."""


def list_warnings(rows: Iterable[Row]) -> Iterator[tuple[Row, WarningRow]]:
    """Yield each run with each of its warnings, including the warnings about what all runs of its system lack."""
    for own_rows in group_by_system(rows).values():
        common = derive_warning_rows(list_common_gaps(own_rows))
        tested = set(_list_tested(own_rows))
        for row in own_rows:
            own = [warning for warning in row.list_warnings() if (row.cell, warning.name) not in tested]
            names = {warning.name for warning in own}
            yield from ((row, warning) for warning in own)
            yield from ((row, warning) for warning in common if warning.name not in names)


def _list_tested(rows: Sequence[Row]) -> Iterator[tuple[Cell, str]]:
    """Yield the cells with the names of the warnings that one of their runs has made pointless for the other runs."""
    for row in rows:
        if row.failovers:
            yield row.cell, FAILOVER
        if any(map(may_compact, row.points or ())):
            yield row.cell, COMPACTION


def group_warnings(
    rows: Iterable[Row], is_known: Callable[[Row, WarningRow], bool] = lambda row, warning: False
) -> list[WarningGroup]:
    """Return the groups, most urgent first: new before known, and possible damage before notes about coverage."""
    groups: dict[tuple[str, str, bool, bool], list[tuple[Row, WarningRow]]] = {}
    for row, warning in list_warnings(rows):
        key = row.cell.system, warning.name, warning.may_be_damage, is_known(row, warning)
        groups.setdefault(key, []).append((row, warning))

    grouped = []
    for (system, _, _, known), members in groups.items():
        first, warning = min(members, key=lambda member: (member[0].began, member[0].run))
        fields = msgspec.structs.asdict(warning)
        grouped.append(WarningGroup(**fields, system=system, count=len(members), run=first.run, known=known))
    return sorted(grouped, key=lambda group: (group.known, not group.may_be_damage, -group.count, group.name))
