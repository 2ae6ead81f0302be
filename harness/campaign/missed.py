"""Name the profiles and the actions that a campaign has missed. This needs only its rows, which survive pruning."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from splitbrain.checkers.history.display import pluralize
from splitbrain.harness.definition.profiles import ACTIONS, COMMON_PROFILES, PROFILES, REQUESTS
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.stored_runs.jobs import Cell, Rotation
from splitbrain.harness.stored_runs.row import Outcome, Row

MISSED_PROFILES: Final = "profiles"
"""The name of the warning. It is the same whatever was missed, so that one entry of a baseline accepts it."""

_COMPLETE = (Outcome.VALID, Outcome.INCONCLUSIVE)
"""A run with another outcome may have ended before it had called every action."""


def list_missed_gaps(rows: Sequence[Row]) -> list[Gap]:
    """Return a warning if a cell of these runs of one system lacks a profile, or has left actions uncalled."""
    rotations = _collect_rotations(rows)
    begun = {(row.cell, _get_profile(row)) for row in rows}
    late = [(cell, name) for cell, rotation in rotations for name in rotation.planned if (cell, name) not in begun]
    unseeded = [(cell, name) for cell, rotation in rotations for name in rotation.unseeded if (cell, name) not in begun]
    uncalled = _list_uncalled_actions(rotations, rows)

    problems = []
    if missed := [*late, *unseeded]:
        problems.append(_describe_profiles(missed, len({cell for cell, _ in rotations})))
    if uncalled:
        problems.append(f"no run called the {pluralize('action', len(uncalled))} {', '.join(uncalled)}")
    if not problems:
        return []

    advice = []
    if late:
        advice.append("raise --wall, --runs or --jobs, or continue with --resume")
    if unseeded:
        has_helpers = any(REQUESTS in (*rotation.planned, *rotation.unseeded) for _, rotation in rotations)
        advice.append(f"use more seeds: {len(PROFILES if has_helpers else COMMON_PROFILES)} cover all profiles")
    if uncalled and any(_get_profile(row) == ACTIONS and row.verdict not in _COMPLETE for row in rows):
        advice.append(f"see why the run of {ACTIONS} ended early")
    return [Gap(Effect.WARN, MISSED_PROFILES, ", and ".join(problems), "; ".join(advice))]


def _collect_rotations(rows: Iterable[Row]) -> list[tuple[Cell, Rotation]]:
    """Return what was expected of each cell. A merged campaign has a rotation from each shard."""
    return list(dict.fromkeys((row.cell, row.turn.rotation) for row in rows if row.turn and row.turn.rotation))


def _get_profile(row: Row) -> str | None:
    """Return the profile of the run's seed. Its results have another if that was impossible, and none after a crash."""
    return row.turn.profile if row.turn else row.profile


def _list_uncalled_actions(rotations: Iterable[tuple[Cell, Rotation]], rows: Sequence[Row]) -> list[str]:
    """Return the actions that no run has had, of the cells in which no run of their profile came to its end."""
    finished = {row.cell for row in rows if _get_profile(row) == ACTIONS and row.verdict in _COMPLETE}
    owed = [
        action
        for cell, rotation in rotations
        if cell not in finished and ACTIONS in (*rotation.planned, *rotation.unseeded)
        for action in rotation.actions
    ]
    called = {name for row in rows for name in row.faults}
    return [action for action in dict.fromkeys(owed) if action not in called]


def _describe_profiles(missed: Sequence[tuple[Cell, str]], cell_count: int) -> str:
    names = list(dict.fromkeys(name for _, name in missed))
    listed = f"the {pluralize('profile', len(names))} {', '.join(names)}"
    if cell_count == 1:
        return f"no run had {listed}"
    return f"{len({cell for cell, _ in missed})} of {cell_count} cells did not have all of {listed}"
