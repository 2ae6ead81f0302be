"""`splitbrain show`: print one stored run, or the report of a campaign."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from splitbrain.harness.commands.console.names import locate_run
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag, StoreFlag
from splitbrain.harness.errors import UsageError
from splitbrain.harness.store import DEFINITION, RESULTS


def show_command(
    run: Annotated[
        str,
        Argument(
            help="A run or a campaign, by its path or its name in the store. A plan's name or file stands for the "
            "plan's newest campaign, and night/000-4 for the run of cell 0 with seed 4 in the newest campaign of "
            "the plan night."
        ),
    ],
    store: StoreFlag = Path("store"),
    timeline: Annotated[
        bool, Flag("--timeline", help="Print the run's faults, events and log lines, merged in the order of time.")
    ] = False,
    json: Annotated[bool, Flag("--json", help="Print only a JSON object.")] = False,
) -> None:
    """Show a run's verdict, faults and latency, with the command that repeats the run. For a campaign, show its report.

    splitbrain show store/latest
    splitbrain show store/latest --timeline
    """
    from splitbrain.harness.report.stored_runs import render_run_details
    from splitbrain.harness.stored_runs.run import read_results
    from splitbrain.harness.stored_runs.verification import read_run_row

    terminal = Terminal(json)
    located = locate_run(store, Path(run))
    path = located.resolve() if located.is_dir() else None
    if timeline:
        _show_timeline(run, path, terminal)
        return
    if path is not None and (row := read_run_row(path.parent.parent, path)) is not None:
        if json:
            terminal.document(row)
        else:
            terminal.lines(render_run_details(path.parent.parent, row, read_results(path)))
        return
    _show_campaign(run, path, store, terminal)


def _show_timeline(text: str, path: Path | None, terminal: Terminal) -> None:
    from splitbrain.harness.timeline.excerpt import merge_timeline

    if path is None or not any((path / name).exists() for name in (DEFINITION, RESULTS)):
        raise UsageError(f"{text}: --timeline needs the directory of one run; splitbrain runs lists them")
    if terminal.json:
        terminal.document({"run": str(path), "timeline": list(merge_timeline(path))})
    else:
        terminal.lines(map(str, merge_timeline(path)))


def _show_campaign(text: str, path: Path | None, store: Path, terminal: Terminal) -> None:
    """Print a campaign's stored report, or with `--json` its summary, followed by its missing runs.

    `path` is the directory that `text` names, if any. Raises `UsageError` if there is no such campaign, or if it has
    not ended or has no report.
    """
    from splitbrain.harness.campaign.completeness import check_completeness
    from splitbrain.harness.campaign.find import find_campaign, list_campaigns
    from splitbrain.harness.campaign.summary import Summary
    from splitbrain.harness.safety import untrusted
    from splitbrain.harness.safety.escape import lines, short

    is_path = (path is not None and (path / "campaign.json").exists()) or Path(text).is_file()
    if not is_path and not list_campaigns(store, text):
        raise UsageError(f"{text}: no such run or campaign; splitbrain runs lists them")
    campaign = find_campaign(store, text)
    completeness = check_completeness(campaign)
    if not (completeness.planned.finished and campaign.report.exists()):
        resume_command = campaign.definition().resume_command(campaign.path)
        raise UsageError(f"{campaign.path}: it has not ended yet; continue it with {resume_command}")
    if terminal.json:
        terminal.document(untrusted.load(campaign.summary, Summary))
    else:
        terminal.lines(lines(untrusted.read(campaign.report).decode(errors="replace")))
    for line in completeness.planned.missing:
        terminal.say(f"missing: {short(line)}")
