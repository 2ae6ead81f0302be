"""`splitbrain gate`: decide whether a campaign passes. `campaign --gate` shares its options and its reports.

The criteria for passing are in `harness.campaign.gate.decision`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from dataclasses import dataclass, fields
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import msgspec
from click.exceptions import Exit

from splitbrain.harness.commands.archive import ArchiveFlag, prepare_archive, save_archive
from splitbrain.harness.commands.console.flags import dataclass_parameters, with_parameters
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag, StoreFlag
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.errors import UsageError
from splitbrain.harness.outputs import find_kind, is_replaceable, open_output, require_replaceable
from splitbrain.harness.safety.escape import shell

if TYPE_CHECKING:
    from splitbrain.harness.campaign.directory import CampaignDirectory
    from splitbrain.harness.campaign.gate.baseline import Baseline
    from splitbrain.harness.campaign.gate.decision import GateDecision
    from splitbrain.harness.campaign.plan.schema import Gate
    from splitbrain.harness.stored_runs.row import Row

REPORTS = {
    "junit": "junit.xml",
    "json": "gate.json",
    "markdown": "gate.md",
    "images": "failure-1.png",
    "html": "campaign.html",
}

_RATE_OPTIONS = ("max_rate", "confidence", "max_unknown", "max_inconclusive")
_COVERAGE_OPTIONS = (
    *("faults", "operations", "leader_changes", "minority_leader_cuts", "majority_leader_cuts"),
    *("failovers", "points_hit", "renames_and_deletions"),
)


@dataclass(frozen=True, kw_only=True)
class GateOptions:
    """The options of the gate. Each field is a command-line flag."""

    baseline: Annotated[
        Path | None,
        Flag(
            metavar="FILE",
            group=Group.GATE,
            help="A file of accepted failures and warnings, so that the gate fails only on new failures.",
        ),
    ] = None
    write_baseline: Annotated[
        Path | None,
        Flag(
            metavar="FILE",
            group=Group.GATE,
            help="Add this campaign's failures and warnings to this baseline, or create it. The file keeps its "
            "entries and notes, and also gets those of --baseline. That does not change this decision.",
        ),
    ] = None
    fail_on_warnings: Annotated[
        str | None,
        Flag(
            metavar="WHICH",
            group=Group.GATE,
            help="Which warnings fail the gate unless the baseline accepts them: none, damage (the warnings that "
            "may mean damage), or all (also the notes on what was not tested). Without this option, a new warning "
            "that may mean damage leaves the gate undecided, with the exit code 2.",
        ),
    ] = None
    max_rate: Annotated[
        float | None,
        Flag(
            metavar="FRACTION",
            group=Group.GATE,
            help="Pass only if there are enough runs to show that at most this fraction of runs has a new failure; "
            "0.01 is 1 %. The gate uses the one-sided Clopper-Pearson bound.",
        ),
    ] = None
    confidence: Annotated[
        float | None,
        Flag(metavar="FRACTION", group=Group.GATE, help="The confidence level for --max-rate. The default is 0.95."),
    ] = None
    max_unknown: Annotated[
        float | None,
        Flag(
            metavar="FRACTION",
            group=Group.GATE,
            help="The largest fraction of runs that may be unknown or crashed. The default is 0.05.",
        ),
    ] = None
    max_inconclusive: Annotated[
        float | None,
        Flag(
            metavar="FRACTION",
            group=Group.GATE,
            help="The largest fraction of runs that may be inconclusive, because a fault did not occur or has no "
            "evidence. The default is 0.1.",
        ),
    ] = None
    faults: Annotated[
        int | None,
        Flag(
            group=Group.COVERAGE,
            help="In each combination of options, at least this many faults of each kind must have evidence that they "
            "took effect. The default is 1.",
        ),
    ] = None
    operations: Annotated[
        int | None,
        Flag(
            group=Group.COVERAGE,
            help="The minimum number of operations in the campaign that got a reply. The default is 1.",
        ),
    ] = None
    leader_changes: Annotated[
        int | None,
        Flag(
            group=Group.COVERAGE,
            help="The minimum number of elections won, including the first election of each run. For a system that "
            "does not log its elections, failovers count instead.",
        ),
    ] = None
    minority_leader_cuts: Annotated[
        int | None,
        Flag(group=Group.COVERAGE, help="The minimum number of partitions that cut the leader off from the majority."),
    ] = None
    majority_leader_cuts: Annotated[
        int | None,
        Flag(group=Group.COVERAGE, help="The minimum number of partitions that leave the leader with a majority."),
    ] = None
    failovers: Annotated[
        int | None,
        Flag(group=Group.COVERAGE, help="The minimum number of times that another node took over as the leader."),
    ] = None
    points_hit: Annotated[
        int | None,
        Flag(group=Group.COVERAGE, help="The minimum number of distinct crash points at which a fault hit a node."),
    ] = None
    renames_and_deletions: Annotated[
        int | None,
        Flag(
            group=Group.COVERAGE,
            help="The minimum number of distinct crash points, hit or not, that rename or delete a file.",
        ),
    ] = None
    threshold: Annotated[
        list[str] | None,
        Flag(
            metavar="LIMIT",
            group=Group.GATE,
            help="A limit that every valid or invalid run must meet, such as 'p99<500ms' or 'availability>99%'. "
            "Repeat the option for several limits. The figures p50, p95, p99 and max are latencies of answered "
            "operations: the operations that succeeded, and the compare-and-sets that found another value. The "
            "figure availability is the share of operations that were answered, and rate is the number of "
            "operations invoked per second. The figure recovery is the longest time from healing the last active "
            "fault to the first success of an operation invoked afterwards. A recovery that the next fault "
            "interrupts is not counted.",
        ),
    ] = None
    report: Annotated[
        str | None,
        Flag(
            metavar="KINDS",
            group=Group.REPORTS,
            help="The reports to write, separated by commas: junit (junit.xml), json (gate.json), markdown (gate.md), "
            "images (failure-1.png and so on) and html (campaign.html, for readers who lack the store).",
        ),
    ] = None
    to: Annotated[
        Path | None,
        Flag(
            metavar="DIR",
            group=Group.REPORTS,
            help="The directory for the reports. The default is the campaign's directory.",
        ),
    ] = None
    artefact: Annotated[
        str | None,
        Flag(
            metavar="NAME",
            group=Group.REPORTS,
            help="The name of the upload that holds the reports. In GitHub Actions, the gate writes a step summary, "
            "which refers readers to this upload.",
        ),
    ] = None

    @property
    def settings(self) -> dict[str, Any]:
        """The settings of `[gate]` in a plan that these options replace."""
        coverage = self._get_specified_values(_COVERAGE_OPTIONS)
        thresholds = {"thresholds": self.threshold} if self.threshold else {}
        return {
            **self._get_specified_values([*_RATE_OPTIONS, "fail_on_warnings"]),
            **thresholds,
            **({"coverage": coverage} if coverage else {}),
        }

    @property
    def flags(self) -> list[str]:
        """The flags that were given."""
        values = {field.name: getattr(self, field.name) for field in fields(self)}
        return [f"--{name.replace('_', '-')}" for name, value in values.items() if value not in (None, [])]

    def _get_specified_values(self, names: Sequence[str]) -> dict[str, Any]:
        """Return the values of the named options that are not None."""
        return {name: value for name in names if (value := getattr(self, name)) is not None}


class GateResult(NamedTuple):
    """The gate's decision on a campaign, and the rows that it is based on."""

    campaign: CampaignDirectory
    rows: Sequence[Row]
    decision: GateDecision


class GateRunner:
    """An evaluator of the gate for a campaign, which reports the decision.

    The constructor raises `UsageError` for invalid options, so that they are rejected before the campaign runs.
    """

    def __init__(self, options: GateOptions, terminal: Terminal) -> None:
        """Read the baseline, and create the directory `--to`."""
        from splitbrain.harness.campaign.gate import baseline

        self._options = options
        self._terminal = terminal
        self._reports = _parse_reports(options.report)
        _require_valid_settings(options)
        _require_writable(options.write_baseline, options.to)
        if options.write_baseline is not None:
            baseline.read_if_present(options.write_baseline)
        self.accepted = (
            baseline.read_baseline(options.baseline) if options.baseline is not None else baseline.EMPTY_BASELINE
        )

    def remove_reports(self) -> None:
        """Remove old reports of the requested kinds from the directory `--to`. Does nothing without that option.

        They would be mistaken for new ones if the gate never ran. Raises `UsageError`, and removes nothing, if another
        file has the name of a report.
        """
        from splitbrain.harness.report.campaign.examples import MAX_EXAMPLES, name_image

        if (to := self._options.to) is None:
            return
        names = [REPORTS[kind] for kind in self._reports]
        for name in names:
            require_replaceable(to / name, _find_report_kind(name), "--to")
        if "images" in self._reports:
            names += map(name_image, range(2, MAX_EXAMPLES + 1))
        for name in names:
            path = to / name
            if path.is_file() and is_replaceable(path, _find_report_kind(name)):
                self._terminal.best_effort(str(path), path.unlink)

    def decide(self, campaign: CampaignDirectory, gate: Gate) -> GateResult:
        """Check that the campaign is complete, evaluate `gate` on its runs, print notices, and return the result."""
        from splitbrain.harness.campaign.completeness import check_completeness
        from splitbrain.harness.campaign.gate.decision import evaluate_gate

        records = check_completeness(campaign)
        decision = evaluate_gate(records.rows, gate, self.accepted, records.planned)
        notices = [*self._suggest_rewrite(campaign, records.rows), *decision.notices]
        for notice in notices:
            self._terminal.say(notice)
        return GateResult(campaign, records.rows, msgspec.structs.replace(decision, notices=notices))

    def _suggest_rewrite(self, campaign: CampaignDirectory, rows: Sequence[Row]) -> list[str]:
        """Return a notice with the command that rewrites the baseline, if a new failure resembles an old entry."""
        if self._options.write_baseline is not None or not self.accepted.find_successions(rows):
            return []
        path = self._options.baseline
        file = shell(str(path))
        command = f"splitbrain gate {shell(str(campaign.path))} --baseline {file} --write-baseline {file}"
        return [
            f"new failures resemble entries of {path} that lack their scope or faults, or that another version wrote. "
            f"To rewrite the file with all failures of this campaign, and keep your notes, run `{command}`. Then "
            "review the file, and delete the entries of bugs that are really new"
        ]

    def report(self, result: GateResult, archive: Path | None = None) -> None:
        """Write the requested files, the archive and the GitHub annotations. A failure does not change the decision."""
        options = self._options
        terminal = self._terminal
        terminal.best_effort(f"--write-baseline {options.write_baseline}", lambda: self._write_baseline(result))
        terminal.best_effort("--report", lambda: self._write_reports(result))
        saved_archive = save_archive(result.campaign, archive, terminal)
        self._annotate_on_github(result, saved_archive)

    def _write_baseline(self, result: GateResult) -> None:
        """With `--write-baseline`, write a baseline that accepts what the runs have, and print its new entries."""
        from splitbrain.checkers.history.display import pluralize
        from splitbrain.harness.campaign.gate.baseline import read_if_present, write_baseline
        from splitbrain.harness.campaign.gate.shrunk import keep_remaining_faults

        if (path := self._options.write_baseline) is not None:
            before = (self.accepted, read_if_present(path))
            earlier = {str(entry) for each in before for entry in (*each.failures, *each.warnings)}
            rows = [keep_remaining_faults(result.campaign.store, row) for row in result.rows]
            accepted = write_baseline(path, rows, self.accepted)
            for entry in (*accepted.failures, *accepted.warnings):
                if str(entry) not in earlier:
                    self._terminal.say(f"now accepted: {entry}")
            failures = sum(entry.scope is not None for entry in accepted.failures)
            warnings = len(accepted.warnings)
            kinds = f"{failures} {pluralize('kind', failures)} of failure"
            if warnings:
                kinds += f" and {warnings} {pluralize('kind', warnings)} of warning"
            self._terminal.say(f"wrote {path}, which accepts {kinds}")
            for entry in accepted.failures:
                if entry.scope and not entry.faults:
                    self._terminal.say(f"this entry lists no faults, and so accepts no new run: {entry}")

    def _write_reports(self, result: GateResult) -> None:
        """Write the reports of `--report` to `--to`, or else to the campaign's directory. Raises `UsageError`."""
        from splitbrain.harness.report.campaign.examples import save_images

        to = self._options.to or result.campaign.path
        for kind in self._reports:
            path = to / REPORTS[kind]
            try:
                to.mkdir(parents=True, exist_ok=True)
                if kind == "images":
                    for image in save_images(result.campaign.store, result.decision.listed_failures, to):
                        self._terminal.say(f"wrote {image}")
                    continue
                require_replaceable(path, _find_report_kind(path.name), "--report")
                with open_output(path) as file:
                    file.write(_render_report(kind, result, self.accepted).encode(errors="replace"))
            except OSError as error:
                raise UsageError(f"--to {to}: {error.strerror}; name a writable directory") from error
            self._terminal.say(f"wrote {path}")

    def _annotate_on_github(self, result: GateResult, archive: Path | None) -> None:
        """Write annotations and a step summary in GitHub Actions, which reads commands from stderr too."""
        from splitbrain.harness.report.campaign import examples, github, markdown

        path = github.find_summary_file(os.environ)
        if path is None:
            return
        self._terminal.runner_commands(github.render_annotations(result.decision))
        counterexamples = examples.explain_failures(result.campaign.store, result.decision.listed_failures)
        archive_name = None if archive is None else archive.name
        report = markdown.render_gate_report(
            result.campaign.name, result.decision, counterexamples, self._options.artefact, archive_name
        )
        try:
            with path.open("a", encoding="utf-8") as file:
                file.write(github.truncate_step_summary(report))
        except OSError as error:  # does not change the decision
            self._terminal.error(f"GITHUB_STEP_SUMMARY {path} cannot be written: {error.strerror}")


def print_decision(result: GateResult, terminal: Terminal) -> None:
    """Print the failures, the findings, and last the decision in one line."""
    from splitbrain.harness.report.campaign.text import render_gate
    from splitbrain.harness.report.shrink import render_shrunk_runs

    *lines, last = render_gate(
        result.campaign.name, result.decision, render_shrunk_runs(result.campaign.store, result.rows)
    )
    terminal.lines(lines)
    terminal.verdict(result.decision.verdict, last)


def _find_report_kind(name: str) -> str:
    kind = find_kind(name)
    assert kind is not None, "every report can be recognised"
    return kind


def _parse_reports(text: str | None) -> list[str]:
    """Split the comma-separated value of `--report`. Raises `UsageError` for an unknown kind."""
    kinds = [kind.strip() for kind in text.split(",")] if text else []
    if unknown := [kind for kind in kinds if kind not in REPORTS]:
        raise UsageError(f"--report {', '.join(unknown)}: no such report; choose from {', '.join(REPORTS)}")
    return kinds


def _require_valid_settings(options: GateOptions) -> None:
    """Raise `UsageError` for a bad value. Once the value is merged into a plan, the error would blame the plan."""
    from pydantic import ValidationError

    from splitbrain.harness.campaign.plan.load import format_validation_error
    from splitbrain.harness.campaign.plan.schema import Gate

    try:
        Gate.model_validate(options.settings)
    except ValidationError as error:
        detail = error.errors()[0]
        *_, setting = (part for part in detail["loc"] if isinstance(part, str))
        flag = "--threshold" if setting == "thresholds" else f"--{setting.replace('_', '-')}"
        raise UsageError(format_validation_error([flag], detail["type"], detail["msg"], detail["input"])) from None


def _require_writable(baseline: Path | None, to: Path | None) -> None:
    """Create the directory `to`. Raises `UsageError` if that fails, or if `baseline` is no file in a directory.

    This rejects bad paths before anything is decided.
    """
    if baseline is not None and (baseline.is_dir() or not baseline.parent.is_dir()):
        raise UsageError(f"--write-baseline {baseline}: no such directory; name a writable file")
    if to is not None:
        try:
            to.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise UsageError(f"--to {to}: {error.strerror}; name a writable directory") from error


def _render_report(kind: str, result: GateResult, accepted: Baseline) -> str:
    """Return the gate's report as JUnit XML, Markdown or JSON, or the campaign's page, depending on `kind`."""
    from splitbrain.harness.report import shrink
    from splitbrain.harness.report.campaign import examples, files, junit, markdown
    from splitbrain.harness.safety.hiding import hide_options_in_json

    name = result.campaign.name
    decision = result.decision
    if kind == "junit":
        return junit.render_junit(
            name, result.rows, decision, shrink.render_shrunk_runs(result.campaign.store, result.rows), accepted
        )
    if kind == "html":
        return files.render_standalone_page(result.campaign)
    if kind == "markdown":
        return markdown.render_gate_report(
            name, decision, examples.explain_failures(result.campaign.store, decision.listed_failures)
        )
    document = {"campaign": name, **msgspec.to_builtins(decision)}
    return msgspec.json.format(hide_options_in_json(msgspec.json.encode(document)), indent=2).decode() + "\n"


@with_parameters(dataclass_parameters(GateOptions))
def gate_command(
    flag_values: dict[str, Any],
    *,
    campaign: Annotated[
        str,
        Argument(help="A campaign's directory or name. A plan's name or file stands for the plan's newest campaign."),
    ],
    archive: ArchiveFlag = None,
    store: StoreFlag = Path("store"),
    json: Annotated[
        bool, Flag("--json", group=Group.OUTPUT, help="Print only the decision, as a JSON object.")
    ] = False,
) -> None:
    """Decide whether a campaign passes, for use in CI.

        splitbrain gate kv_campaign.toml
        splitbrain gate kv_campaign.toml --report junit,html --to reports

    Exits with 0 if the campaign passes, with 1 if it has a new failure or violates a limit that you set, and with 2 if
    its runs prove too little to decide.

    If CAMPAIGN is a plan's file, the settings under [gate] come from that file as it is now, and the options override
    them. The command rejects the file if the campaign ran with other options or seeds.

    To apply the gate as soon as a campaign ends, use `splitbrain campaign --gate`.
    """
    from splitbrain.harness.campaign.find import find_campaign_for_gate

    options = GateOptions(**flag_values)
    terminal = Terminal(json)
    gate_runner = GateRunner(options, terminal)
    gate_runner.remove_reports()
    prepare_archive(archive, options.to)
    directory, gate = find_campaign_for_gate(store, campaign, options.settings, time.time())
    result = gate_runner.decide(directory, gate)
    if json:
        terminal.document({"campaign": str(directory.path), **msgspec.to_builtins(result.decision)})
    else:
        print_decision(result, terminal)
    gate_runner.report(result, archive)
    raise Exit(result.decision.verdict.exit_code)
