"""Present the grouped warnings of a campaign. A warning that may mean damage is set apart from a mere note."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.checkers.history.display import pluralize
from splitbrain.harness.campaign.warnings import WarningGroup
from splitbrain.harness.report.html import Table
from splitbrain.harness.safety.escape import short

_MAX_GROUPS = 50
_MAX_TEXT_LENGTH = 800


class ListedWarning(NamedTuple):
    """A group of warnings with its texts, which are shortened but not escaped."""

    group: WarningGroup
    message: str
    advice: str

    @property
    def label(self) -> str:
        return "warning, may mean damage" if self.group.may_be_damage else "note"

    @property
    def title(self) -> str:
        return f"{self.group.count} x {self.label} ({short(self.group.name)}): {self.message}"

    @property
    def details(self) -> list[str]:
        """What to do, and where to look unless the campaign is to be changed."""
        lines = [self.advice] if self.advice else []
        return [*lines, f"first in {self.group.run}"] if self.group.may_be_damage else lines


def list_new_warnings(groups: Sequence[WarningGroup]) -> list[ListedWarning]:
    """Return the warnings that no baseline accepts. They name their system if there are several."""
    has_several_systems = len({group.system for group in groups}) > 1
    listed = []
    for group in [group for group in groups if not group.known][:_MAX_GROUPS]:
        message = f"{group.system}: {group.message}" if has_several_systems else group.message
        listed.append(ListedWarning(group, short(message, _MAX_TEXT_LENGTH), short(group.advice, _MAX_TEXT_LENGTH)))
    return listed


def describe_other_warnings(groups: Sequence[WarningGroup]) -> list[str]:
    """Return a line each for the new warnings that were not listed, and for the accepted warnings."""
    lines = []
    if (omitted := sum(not group.known for group in groups) - _MAX_GROUPS) > 0:
        lines.append(f"{omitted} more kinds of warning are listed with --json")
    if known := [group for group in groups if group.known][:_MAX_GROUPS]:
        names = (f"{short(group.name)} ({group.count} {pluralize('run', group.count)})" for group in known)
        lines.append(f"accepted warnings: {', '.join(names)}")
    return lines


def render_warning_lines(groups: Sequence[WarningGroup]) -> list[str]:
    """Return the warnings as lines of text, in the layout of the failures."""
    lines = []
    for warning in list_new_warnings(groups):
        lines += [warning.title, *(f"    {line}" for line in warning.details)]
    return lines + describe_other_warnings(groups)


def build_warning_tables(groups: Sequence[WarningGroup]) -> list[Table]:
    """Return a table each for the new warnings that may mean damage and for the new notes, unless it is empty."""
    damage = []
    notes = []
    for group, message, advice in list_new_warnings(groups):
        if group.may_be_damage:
            damage.append((str(group.count), short(group.name), message, advice, group.run))
        else:
            notes.append((str(group.count), short(group.name), message, advice))
    tables = [
        Table("Warnings that may mean damage", ("runs", "name", "warning", "what to do", "first run"), damage),
        Table("Notes on what was not tested", ("runs", "name", "note", "what to do"), notes),
    ]
    return [table for table in tables if table.rows]
