"""`splitbrain report`: show a run, a history or a campaign as a web page, or a run as an image."""

from __future__ import annotations

import sys
import webbrowser
from pathlib import Path
from shlex import join
from typing import TYPE_CHECKING, Annotated

from splitbrain.checkers import ModelError, formats
from splitbrain.checkers.budget import Budget, BudgetExceededError, Meter
from splitbrain.checkers.inference.check import AUTO
from splitbrain.harness.commands.check.file import check_as_requested, choose_conventions, describe_outcome
from splitbrain.harness.commands.check.flags import (
    CheckFlags,
    CheckOptions,
    SystemFlag,
    WorkloadFlag,
    add_workload,
    parse_flags,
)
from splitbrain.harness.commands.console.names import locate_run
from splitbrain.harness.commands.console.output import Terminal, printable
from splitbrain.harness.commands.console.parameters import Argument, Flag, StoreFlag
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.errors import UsageError
from splitbrain.harness.outputs import require_replaceable
from splitbrain.harness.safety.escape import ci_log
from splitbrain.harness.store import PAGE

if TYPE_CHECKING:
    from splitbrain.checkers import Result
    from splitbrain.harness.commands.check.result import FileResult
    from splitbrain.harness.report.html import Table
    from splitbrain.harness.report.page.content import Report

STDOUT = Path("-")
MAX_TABLE_ROWS = 10_000


_OutputFlag = Annotated[
    Path | None,
    Flag(
        metavar="FILE",
        group=Group.COMMON,
        help="The file to write, or - for standard output. The default is report.html in the directory of the run "
        "or the campaign. For a history file, the report goes into the working directory. An earlier "
        "report is replaced, but no other file is.",
    ),
]
_PngFlag = Annotated[
    bool,
    Flag(
        "--png",
        group=Group.COMMON,
        help="Instead of a page, write a PNG image of the counterexample, the latency and the rate. This needs "
        "the extra splitbrain[report].",
    ),
]


_SubjectArgument = Annotated[
    str,
    Argument(
        metavar="RUN|FILE|CAMPAIGN",
        help="A run or a campaign, by its path or its name in the store, or a history file.",
    ),
]


def report_command(
    subject: _SubjectArgument,
    output: _OutputFlag = None,
    png: _PngFlag = False,
    svg: Annotated[bool, Flag("--svg", group=Group.COMMON, help="Write the same image as --png, but as SVG.")] = False,
    open_page: Annotated[bool, Flag("--open", group=Group.COMMON, help="Open the page in a browser.")] = False,
    store: StoreFlag = Path("store"),
    *,
    flags: CheckFlags,
    workload: WorkloadFlag = None,
    system: SystemFlag = None,
) -> None:
    """Write a self-contained HTML page about a run, a campaign or a history file.

        splitbrain report store/latest --open
        splitbrain report history.edn --model cas-register

    The page of a run shows the counterexample, all operations, latency, throughput, nodes and faults.

    The page of a campaign shows the failures, and what has changed since the previous campaign. If the campaign varies
    an option, such as the workload, the page also breaks down the verdicts by that option.

    For a history file, the command first checks the history, and so it accepts the options of `splitbrain check`. By
    default, that check is limited to two minutes.
    """
    from splitbrain.harness.report.page.content import find_history_file

    suffix = _choose_suffix(png, svg)
    file_flags = {"--png": png, "--svg": svg, "--open": open_page, "--json": flags.as_json}
    for flag, is_given in file_flags.items():
        if is_given and output == STDOUT:
            raise UsageError(f"{flag}: needs a file; omit --output -")
    located = locate_run(store, Path(subject))
    path = located if located.exists() else None
    try:
        options = add_workload(parse_flags(flags), workload, system)
    except ModelError as error:
        raise UsageError(str(error)) from error
    option = _find_history_option(flags, workload)
    if option and path is None:
        raise UsageError(f"{subject}: no such file, and {option} is only for a history file")
    if option and path is not None and find_history_file(path) is None:
        raise UsageError(f"{option}: only for a history file, which {subject} is not; omit it or name the file")
    if path is None or (path / "campaign.json").exists():
        if flags.invariants:
            raise UsageError(f"--invariants: only for a run, which {subject} is not; omit it")
        target = _write_campaign(store, subject, suffix, output)
        details = dict[str, object]()
    else:
        target, details = _write_run(path, flags, options, suffix, output)
    if flags.as_json:
        Terminal(True).document({"report": printable(str(target)), **details})
    elif target != STDOUT:
        Terminal().lines([str(target)])
    if open_page:
        webbrowser.open(target.resolve().as_uri())


def _choose_suffix(png: bool, svg: bool) -> str:
    if png and svg:
        raise UsageError("--png, --svg: use only one of them")
    if png:
        return ".png"
    return ".svg" if svg else ".html"


def _find_history_option(flags: CheckFlags, workload: str | None) -> str | None:
    """Return a given option that applies only to a history file, if there is one."""
    if workload:
        return "--workload"
    for words in flags.list_given():
        if words[0] not in ("--json", "--invariants"):
            return join(words)
    return None


def _write_run(
    path: Path, flags: CheckFlags, options: CheckOptions, suffix: str, output: Path | None
) -> tuple[Path, dict[str, object]]:
    """Write the HTML report or image of a run or a history. Return its path, and what else `--json` prints.

    Without `output`, it goes into the run's directory or, for a file, into the working directory. Raises `UsageError`
    rather than overwrite the history, or any other file that is no report.
    """
    from splitbrain.harness.report.page.content import build_report, find_history_file

    target = output or (path / PAGE if path.is_dir() else Path(path.name)).with_suffix(suffix)
    if target.exists() and target.samefile(find_history_file(path) or path):
        raise UsageError(f"{target} is the history itself; name another file with --output")
    _require_replaceable(target, suffix)
    if (file := find_history_file(path)) is None:
        report = build_report(path)
        details: dict[str, object] = {"verdict": report.content.verdict, "reason": printable(report.content.sentence)}
    else:
        report, details = _check_file(file, flags, options)
    if flags.invariants:
        from splitbrain.harness.commands.check.traces import check_run

        check = check_run(path)
        notes = [*report.content.notes, f"Raft's invariants were checked again: {check.verdict}: {check.reason}"]
        report = report._replace(content=report.content._replace(notes=notes))
    if suffix == ".html":
        write_page(target, report.render_html())
    else:
        from splitbrain.harness.report.plot import save_image

        try:
            save_image(report.data, f"{report.content.verdict}: {report.content.sentence}", target, suffix)
        except OSError as error:
            raise UsageError(f"{target}: {error.strerror}; name another file with --output") from error
    return target, details


def _check_file(path: Path, flags: CheckFlags, options: CheckOptions) -> tuple[Report, dict[str, object]]:
    """Check a history as `check` does. Return its report, and the object that `check --json` prints for it.

    If the history is ambiguous or fits no model, the verdict is unknown. Raises `UsageError` instead if the options
    name a model or a promise.
    """
    from splitbrain.harness.report.page.content import build_file_report
    from splitbrain.harness.report.page.recheck import CHECK_LIMIT_S, build_refused_outcome
    from splitbrain.harness.stored_runs.secrets import read_secrets

    meter = Meter(Budget(seconds=options.budget.seconds or CHECK_LIMIT_S, bytes=options.budget.bytes))
    try:
        loaded = formats.load(path, choose_conventions(path, options), limits=options.limits, meter=meter)
    except BudgetExceededError as error:
        raise UsageError(f"{error}; raise --time-limit or --memory-limit") from error
    try:
        outcome = check_as_requested(path, loaded, options, meter)
    except ModelError as error:
        if flags.model != AUTO or flags.isolation or flags.consistency or flags.negative_balances or options.results:
            raise UsageError(str(error)) from error
        outcome = build_refused_outcome(loaded.history, error)
    described = describe_outcome(path, loaded, outcome, options, meter)
    if flags.graph and described.picture:
        write_page(flags.graph, described.picture)
    arguments = [word for words in flags.list_given() for word in words if words != ["--json"]]
    if options.workload:
        arguments += ["--workload", options.workload]
    report = build_file_report(path, loaded.history, outcome, arguments)
    content = report.content
    notes = [
        *content.notes,
        *(f"{topic.title()}: {note}" for topic, note in described.notes.items() if topic != "times"),
    ]
    tables = read_secrets(path.parent).hide_in(_build_tables(described, outcome.result, flags.all_keys))
    return report._replace(content=content._replace(notes=notes, tables=tables)), described.to_json()


def _build_tables(described: FileResult, result: Result, shows_all: bool) -> list[Table]:
    """Return the table of listed failures, and those that `--all`, `--explain` and `--linearization` ask for."""
    from splitbrain.harness.report.html import Table

    violations = [(part.violation.statement,) for part in result.keys if part.violation] if shows_all else []
    if shows_all and result.isolation:
        violations = [(f"{anomaly.title}: {anomaly.sentence}",) for anomaly in result.isolation.anomalies]
    unfinished = [(str(op.line), op.operation, op.fate) for op in described.unfinished or ()]
    order = [(str(op.line), op.text) for op in described.linearization or ()]
    tables = (
        Table("All violations", ("violation",), violations),
        Table(
            "Failures", ("failure", "evidence"), [(failure.reason, failure.detail) for failure in described.failures]
        ),
        Table("Unfinished operations", ("line", "operation", "took effect"), unfinished),
        Table("Linearization", ("line", "operation"), order),
    )
    return [
        table
        if len(table.rows) <= MAX_TABLE_ROWS
        else Table(f"{table.title}: the first {MAX_TABLE_ROWS:,} rows", table.columns, table.rows[:MAX_TABLE_ROWS])
        for table in tables
    ]


def _write_campaign(store: Path, name: str, suffix: str, output: Path | None) -> Path:
    """Write the HTML report of a campaign, by default into its directory, and return its path.

    Raises `UsageError` if there is no such campaign, or if `suffix` asks for an image.
    """
    from splitbrain.harness.campaign.find import find_campaign
    from splitbrain.harness.report.campaign.earlier import load_campaign_history
    from splitbrain.harness.report.campaign.page import render_campaign_page
    from splitbrain.harness.stored_runs import catalogue as catalogue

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
    _require_replaceable(target, suffix)
    write_page(target, page)
    return target


def _require_replaceable(target: Path, suffix: str) -> None:
    if target != STDOUT:
        require_replaceable(target, suffix, "--output")


def write_page(target: Path, page: str) -> None:
    """Write the page to a file, or to stdout. Raises `UsageError` if the file cannot be written."""
    if target == STDOUT:
        sys.stdout.buffer.write(ci_log(page).encode(errors="backslashreplace"))
        return
    try:
        target.write_bytes(page.encode(errors="backslashreplace"))
    except OSError as error:
        raise UsageError(f"{target}: {error.strerror}; name another file with --output") from error
