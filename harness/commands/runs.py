"""`splitbrain runs`: list the stored runs."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag
from splitbrain.harness.errors import UsageError
from splitbrain.harness.stored_runs.times import parse_time

if TYPE_CHECKING:  # otherwise imported inside functions, so that `--help` is fast
    from splitbrain.harness.stored_runs.row import Row


def runs_command(
    verdict: Annotated[
        str | None, Flag(help="Filter by verdict or crash cause, such as 'invalid,out of time'.")
    ] = None,
    campaign: Annotated[str | None, Flag(help="Filter by the name of the campaign's directory.")] = None,
    env: Annotated[str | None, Flag(help="Filter by environment.")] = None,
    cell: Annotated[list[str] | None, Flag(help="Filter by option, such as nemesis=kill; repeatable.")] = None,
    signature: Annotated[str | None, Flag(help="Filter by a substring of the failure's signature.")] = None,
    version: Annotated[str | None, Flag(help="Filter by splitbrain version.")] = None,
    since: Annotated[
        str | None, Flag(help="Only runs started since this time: 2026-01-31, 2026-01-31T08:00, or an age such as 12h.")
    ] = None,
    until: Annotated[str | None, Flag(help="Only runs started before this time; same format as --since.")] = None,
    limit: Annotated[int, Flag(min=1, max=1_000_000_000, help="The maximum number of runs to list.")] = 50,
    reindex: Annotated[bool, Flag("--reindex", help="Rebuild the catalogue from the directories.")] = False,
    store: Annotated[Path, Flag(help="The directory where runs are stored.")] = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only a JSON object.")] = False,
) -> None:
    """List runs, the newest first."""
    from splitbrain.harness.environments import ENVIRONMENTS
    from splitbrain.harness.stored_runs.catalogue import Filter, open_catalogue
    from splitbrain.harness.stored_runs.row import CRASH_ENDINGS, Outcome

    terminal = Terminal(json)
    verdicts = dict.fromkeys([*map(str, Outcome), *CRASH_ENDINGS])
    run_filter = Filter(
        verdict=None if verdict is None else _validate_choices("--verdict", verdict.split(","), verdicts),
        campaign=campaign,
        env=None if env is None else _validate_choices("--env", [env], ENVIRONMENTS)[0],
        cell=cell or (),
        signature=signature,
        version=version,
        since=None if since is None else parse_time("--since", since, time.time()),
        until=None if until is None else parse_time("--until", until, time.time()),
    )
    with open_catalogue(store, rebuild=reindex, say=terminal.say) as catalogue:
        catalogue.refresh(lambda count: terminal.say(f"read {count} runs"))
        rows = catalogue.rows(run_filter, limit)
        counts = catalogue.counts(run_filter)
    if json:
        terminal.document({"counts": counts, "runs": rows})
    else:
        _print_runs(rows, counts, terminal)


def _validate_choices(option: str, values: Iterable[str], allowed: Collection[str]) -> list[str]:
    """Return the words, stripped. Raises `UsageError` if one is not allowed."""
    words = [word.strip() for word in values]
    if unknown := [word for word in words if word not in allowed]:
        raise UsageError(f"{option} {', '.join(unknown)}: unknown; choose from {', '.join(allowed)}")
    return words


def _print_runs(rows: list[Row], counts: dict[str, int], terminal: Terminal) -> None:
    from splitbrain.harness.report.stored_runs import COLUMNS, format_counts, format_table_row

    terminal.table(COLUMNS, [format_table_row(row) for row in rows], whole=["run"])
    terminal.lines([format_counts(counts, len(rows))])
