"""`splitbrain runs`: list the stored runs."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag, StoreFlag
from splitbrain.harness.errors import UsageError
from splitbrain.harness.stored_runs.times import parse_time

if TYPE_CHECKING:  # otherwise imported inside functions, so that `--help` is fast
    from splitbrain.harness.stored_runs.row import Row


_VerdictFlag = Annotated[
    str | None,
    Flag(
        metavar="OUTCOMES",
        help="List only runs with these outcomes, separated by commas: valid, invalid, unknown, inconclusive, "
        "crash, interrupted or incomplete. The causes of a crash work too: 'out of time', 'out of memory' "
        "and refused.",
    ),
]
_CampaignFlag = Annotated[
    str | None, Flag(metavar="NAME", help="List only the runs of the campaign whose directory has this name.")
]
_CellFlag = Annotated[
    list[str] | None,
    Flag(
        metavar="TEXT",
        help="List only runs whose options contain this text, such as nemesis=kill. Repeat the option to require "
        "several texts.",
    ),
]
_SignatureFlag = Annotated[
    str | None, Flag(metavar="TEXT", help="List only runs with a failure whose signature contains this text.")
]
_VersionFlag = Annotated[
    str | None, Flag(metavar="VERSION", help="List only the runs that this version of splitbrain has made.")
]
_SinceFlag = Annotated[
    str | None,
    Flag(
        metavar="TIME",
        help="List only runs that started since this time: 2026-01-31, 2026-01-31T08:00, or an age such as 30min, "
        "12h, 3d or 2w.",
    ),
]
_UntilFlag = Annotated[
    str | None,
    Flag(metavar="TIME", help="List only runs that started before this time, which is written as for --since."),
]
_ReindexFlag = Annotated[
    bool, Flag("--reindex", help="Rebuild the store's index, catalogue.sqlite, from the directories of the runs.")
]


def runs_command(
    verdict: _VerdictFlag = None,
    campaign: _CampaignFlag = None,
    env: Annotated[str | None, Flag(metavar="ENV", help="List only the runs in this environment.")] = None,
    cell: _CellFlag = None,
    signature: _SignatureFlag = None,
    version: _VersionFlag = None,
    since: _SinceFlag = None,
    until: _UntilFlag = None,
    limit: Annotated[int, Flag(min=1, max=1_000_000_000, help="The maximum number of runs to list.")] = 50,
    reindex: _ReindexFlag = False,
    store: StoreFlag = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only a JSON object.")] = False,
) -> None:
    """List the stored runs, the newest first.

    splitbrain runs
    splitbrain runs --verdict invalid --since 12h
    """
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
