"""`splitbrain report`: show a run, a history or a campaign as a web page, or a run as an image."""

from __future__ import annotations

import sys
import webbrowser
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from splitbrain.harness.commands import history_format_flags as flags
from splitbrain.harness.commands.console.click_from_signature import Argument, Flag
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.errors import UsageError
from splitbrain.harness.store import PAGE

if TYPE_CHECKING:
    from splitbrain.harness.report.page.collect import CheckOptions

STDOUT = Path("-")


def report_command(
    subject: Annotated[
        str, Argument(metavar="RUN|FILE|CAMPAIGN", help="A run directory, a history file, or a campaign or plan name.")
    ],
    output: Annotated[
        Path | None, Flag(help="The file to write, or - for stdout; by default report.html in the run or campaign.")
    ] = None,
    png: Annotated[bool, Flag("--png", help="Write a PNG image instead (needs splitbrain[report]).")] = False,
    svg: Annotated[bool, Flag("--svg", help="Write an SVG image instead (needs splitbrain[report]).")] = False,
    open_page: Annotated[bool, Flag("--open", help="Open the page in a browser.")] = False,
    store: Annotated[Path, Flag(help="The directory where runs are stored.")] = Path("store"),
    model: flags.Model = "auto",
    isolation: flags.Isolation = None,
    form: flags.Format = "auto",
    init: flags.Init = "null",
    failed_cas: flags.FailedCas = "auto",
    nil_read: flags.NilRead = "value",
    keyed: flags.Keyed = "auto",
    order: flags.Order = "auto",
    fields: flags.Fields = None,
    truncated_tail: flags.TruncatedTail = "error",
) -> None:
    """Write an HTML report of a run: the counterexample, all operations, latency, throughput, nodes and faults.

    The report of a campaign shows its failures, the verdicts by option, and the changes since the previous campaign.
    """
    from splitbrain.harness.report.page.collect import CheckOptions, find_history_file

    if png and svg:
        raise UsageError("--png, --svg: use only one of them")
    if (open_page or png or svg) and output == STDOUT:
        raise UsageError(f"--{'png' if png else 'svg' if svg else 'open'}: needs a file; omit --output -")
    suffix = ".png" if png else ".svg" if svg else ".html"
    path = next((path for path in (Path(subject), store / subject) if path.exists()), None)
    conventions = flags.parse_conventions(form, failed_cas, nil_read, truncated_tail, keyed, order, fields or ())
    check_options = CheckOptions(conventions, model, init, isolation)
    flags.require_level(isolation)
    if check_options.flags and path is None:
        raise UsageError(f"{subject}: no such file, and {check_options.flags[0]} is only for a history file")
    if check_options.flags and path is not None and find_history_file(path) is None:
        raise UsageError(
            f"{check_options.flags[0]}: only for a history file, which {subject} is not; omit it or name the file"
        )
    if path is None or (path / "campaign.json").exists():
        target = _write_campaign(store, subject, suffix, output)
    else:
        target = _write_run(path, check_options, suffix, output)
    if target != STDOUT:
        Terminal().lines([str(target)])
    if open_page:
        webbrowser.open(target.resolve().as_uri())


def _write_run(path: Path, check_options: CheckOptions, suffix: str, output: Path | None) -> Path:
    """Write the HTML report or image of a run or a history, and return its path.

    Without `output`, it goes into the run's directory or, for a file, into the working directory. Raises `UsageError`
    rather than overwrite the history.
    """
    from splitbrain.checkers import ModelError
    from splitbrain.harness.report.page.collect import build_report, find_history_file

    target = output or (path / PAGE if path.is_dir() else Path(path.name)).with_suffix(suffix)
    if target.exists() and target.samefile(find_history_file(path) or path):
        raise UsageError(f"{target} is the history itself; name another file with --output")
    try:
        report = build_report(path, check_options)
    except ModelError as error:
        raise UsageError(str(error)) from error
    if suffix == ".html":
        write_page(target, report.render_html())
    else:
        from splitbrain.harness.report.image import save_image

        try:
            save_image(report.data, f"{report.content.verdict}: {report.content.sentence}", target)
        except OSError as error:
            raise UsageError(f"{target}: {error.strerror}; name another file with --output") from error
    return target


def _write_campaign(store: Path, name: str, suffix: str, output: Path | None) -> Path:
    """Write the HTML report of a campaign, by default into its directory, and return its path.

    Raises `UsageError` if there is no such campaign, or if `suffix` asks for an image.
    """
    from splitbrain.harness.campaign.find import find_campaign
    from splitbrain.harness.report.campaign_page import render_campaign_page
    from splitbrain.harness.report.earlier_campaigns import load_campaign_history
    from splitbrain.harness.stored_runs import sqlite_index as catalogue

    try:
        campaign = find_campaign(store, name)
    except UsageError:
        raise UsageError(f"{name}: no such run, file or campaign; `splitbrain runs` lists the runs") from None
    if suffix != ".html":
        raise UsageError(f"--{suffix[1:]}: only runs and histories have images; omit it for a campaign")
    with catalogue.open_catalogue(campaign.store) as index:
        index.refresh()
        page = render_campaign_page(load_campaign_history(campaign, index))
    target = output or campaign.page
    write_page(target, page)
    return target


def write_page(target: Path, page: str) -> None:
    """Write the page to a file, or to stdout. Raises `UsageError` if the file cannot be written."""
    content = page.encode(errors="backslashreplace")
    if target == STDOUT:
        sys.stdout.buffer.write(content)
        return
    try:
        target.write_bytes(content)
    except OSError as error:
        raise UsageError(f"{target}: {error.strerror}; name another file with --output") from error
