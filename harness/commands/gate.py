"""`splitbrain gate`: decide whether a campaign passes. `campaign --gate` shares its options and its reports.

The criteria for passing are in `harness.campaign.gate.decision`.
"""

from __future__ import annotations

import os
import re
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
from splitbrain.harness.commands.console.parameters import Argument, Flag
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import shell
from splitbrain.harness.store import replace_file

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

    baseline: Annotated[Path | None, Flag(help="A file of accepted failures and warnings.")] = None
    write_baseline: Annotated[
        Path | None,
        Flag(help="Write a baseline that accepts this campaign's failures and warnings, and those in --baseline."),
    ] = None
    fail_on_warnings: Annotated[
        str | None, Flag(help="Which warnings fail the gate unless the baseline accepts them: none, damage or all.")
    ] = None
    max_rate: Annotated[float | None, Flag(help="The failure rate must be below this; 0.01 is 1 %.")] = None
    confidence: Annotated[float | None, Flag(help="The confidence level for --max-rate; 0.95 is 95 %.")] = None
    max_unknown: Annotated[float | None, Flag(help="The maximum fraction of unknown or crashed runs.")] = None
    max_inconclusive: Annotated[float | None, Flag(help="The maximum fraction of inconclusive runs.")] = None
    faults: Annotated[
        int | None,
        Flag(
            help="In each combination of options, at least this many faults of each type "
            "must have evidence that they took effect."
        ),
    ] = None
    operations: Annotated[int | None, Flag(help="The minimum number of operations that got a reply.")] = None
    leader_changes: Annotated[
        int | None, Flag(help="The minimum number of elections won, including the first of each run.")
    ] = None
    minority_leader_cuts: Annotated[
        int | None, Flag(help="The minimum number of partitions that cut the leader off from the majority.")
    ] = None
    majority_leader_cuts: Annotated[
        int | None, Flag(help="The minimum number of partitions that leave the leader with a majority.")
    ] = None
    failovers: Annotated[int | None, Flag(help="How often another node must have taken over as the leader.")] = None
    points_hit: Annotated[int | None, Flag(help="The minimum number of distinct crash points that were hit.")] = None
    renames_and_deletions: Annotated[
        int | None, Flag(help="The minimum number of distinct crash points seen that rename or delete a file.")
    ] = None
    threshold: Annotated[
        list[str] | None, Flag(help="A performance limit to meet, such as p99<500ms for latency; repeatable.")
    ] = None
    report: Annotated[
        str | None, Flag(help="Reports to write, separated by commas: junit, json, markdown, images, html.")
    ] = None
    to: Annotated[Path | None, Flag(help="The directory for reports; by default the campaign's directory.")] = None
    artefact: Annotated[
        str | None, Flag(help="The name of the CI artifact that holds the reports, for the GitHub step summary.")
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
        self.accepted = (
            baseline.read_baseline(options.baseline) if options.baseline is not None else baseline.EMPTY_BASELINE
        )

    def remove_reports(self) -> None:
        """Remove old reports of the requested kinds from the directory `--to`. Does nothing without that option.

        They would be mistaken for new ones if the gate never ran.
        """
        if (to := self._options.to) is not None:
            for kind in self._reports:
                pattern = re.escape(REPORTS[kind]).replace("1", r"\d+")
                for path in (path for path in to.glob("*") if re.fullmatch(pattern, path.name)):
                    self._terminal.best_effort(str(path), path.unlink)

    def decide(self, campaign: CampaignDirectory, gate: Gate) -> GateResult:
        """Check that the campaign is complete, evaluate `gate` on its runs, print notices, and return the result."""
        from splitbrain.harness.campaign.completeness import check_completeness
        from splitbrain.harness.campaign.gate.decision import evaluate_gate

        records = check_completeness(campaign)
        decision = evaluate_gate(records.rows, gate, self.accepted, records.planned)
        notices = [*self._list_baseline_warnings(campaign, records.rows), *decision.notices]
        for notice in notices:
            self._terminal.say(notice)
        return GateResult(campaign, records.rows, msgspec.structs.replace(decision, notices=notices))

    def _list_baseline_warnings(self, campaign: CampaignDirectory, rows: Sequence[Row]) -> list[str]:
        """Return a warning if the baseline could hide new failures, with the command that rewrites it."""
        path = self._options.baseline
        entries = self.accepted.failures
        unscoped = sum(entry.scope is None for entry in entries)
        legacy = sum(entry.legacy for entry in entries)
        problems = []
        if not self.accepted.every_check:
            problems.append("accepts every other failure in a run that has a listed failure")
        if unscoped:
            problems.append(f"has unscoped entries ({unscoped} of {len(entries)}), which apply to every test")
        if legacy:
            problems.append(f"has entries from runs of an earlier release ({legacy} of {len(entries)})")
        if self._relies_on_former_signatures(rows):
            problems.append("accepts failures by the less exact signatures of an earlier release")
        if not problems:
            return []
        file = shell(str(path))
        command = f"splitbrain gate {shell(str(campaign.path))} --baseline {file} --write-baseline {file}"
        return [
            f"{path} {' and '.join(problems)}, so it may excuse new failures. Rewrite it from a campaign of this "
            f"release with `{command}`, review it, and delete the entries that are still unscoped or legacy"
        ]

    def _relies_on_former_signatures(self, rows: Sequence[Row]) -> bool:
        current = msgspec.structs.replace(self.accepted, exact_signatures=True)
        accepted = ((row, failure) for row in rows for failure in row.failures if self.accepted.accepts(row, failure))
        return not all(current.accepts(row, failure) for row, failure in accepted)

    def report(self, result: GateResult, archive: Path | None = None) -> None:
        """Write the requested files, the archive and the GitHub annotations. A failure does not change the decision."""
        options = self._options
        terminal = self._terminal
        terminal.best_effort(f"--write-baseline {options.write_baseline}", lambda: self._write_baseline(result.rows))
        terminal.best_effort("--report", lambda: self._write_reports(result))
        saved_archive = save_archive(result.campaign, archive, terminal)
        self._annotate_on_github(result, saved_archive)

    def _write_baseline(self, rows: Sequence[Row]) -> None:
        """With `--write-baseline`, write a baseline that accepts what `rows` have, and print its new entries."""
        from splitbrain.checkers.history.display import pluralize
        from splitbrain.harness.campaign.gate.baseline import write_baseline

        if (path := self._options.write_baseline) is not None:
            accepted = write_baseline(path, rows, self.accepted)
            for entry in (*accepted.failures, *accepted.warnings):
                if entry not in (*self.accepted.failures, *self.accepted.warnings):
                    self._terminal.say(f"now accepted: {entry}")
            failures = len(accepted.failures)
            warnings = len(accepted.warnings)
            kinds = f"{failures} {pluralize('kind', failures)} of failure"
            if warnings:
                kinds += f" and {warnings} {pluralize('kind', warnings)} of warning"
            self._terminal.say(f"wrote {path}, which accepts {kinds}")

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
                replace_file(path, _render_report(kind, result, self.accepted).encode(errors="replace"))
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
    campaign: Annotated[str, Argument(help="A campaign or a plan, by name or path.")],
    archive: ArchiveFlag = None,
    store: Annotated[Path, Flag(help="The directory where runs are stored.")] = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only the decision, as a JSON object.")] = False,
) -> None:
    """Decide whether a campaign passes, for use in CI.

    Exits with 0 if the campaign passes, 1 if it fails a condition of the gate, 2 if its runs prove too little to
    decide.

    To select a plan's newest campaign, give the plan's name or its file as CAMPAIGN. The command rejects a plan file
    whose options or seeds differ from those that the campaign ran with. The settings under [gate] come from that file
    as it is now.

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
