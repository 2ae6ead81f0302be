"""What the commands `gate` and `campaign --gate` share: their options, the decision on a campaign, and its reports.

Not responsible for what passes (`harness.campaign.gate`).
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, fields
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import msgspec

from splitbrain.harness.commands.console.arguments import Flag
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import shell
from splitbrain.harness.store import replace_file

if TYPE_CHECKING:  # imported when needed, since every run of a campaign loads this file
    from splitbrain.harness.campaign.baseline import Baseline
    from splitbrain.harness.campaign.directory import CampaignDirectory
    from splitbrain.harness.campaign.gate import GateDecision
    from splitbrain.harness.campaign.plan import Gate
    from splitbrain.harness.catalogue.row import Row

REPORTS = {"junit": "junit.xml", "json": "gate.json", "markdown": "gate.md", "images": "failure-1.png"}

_RATES = ("max_rate", "confidence", "max_unknown", "max_inconclusive")
_COVERAGE = ("faults", "operations", "leader_changes", "minority_leader_cuts", "majority_leader_cuts")


@dataclass(frozen=True, kw_only=True)
class GateOptions:
    """The options by which a campaign is judged. Each field is a flag of the command line."""

    baseline: Annotated[Path | None, Flag(help="A file of accepted failures.")] = None
    write_baseline: Annotated[
        Path | None, Flag(help="Write a file that accepts its failures, and those of the baseline.")
    ] = None
    max_rate: Annotated[float | None, Flag(help="The failure rate must be below this; 0.01 is 1 %.")] = None
    confidence: Annotated[float | None, Flag(help="The confidence level for --max-rate; 0.95 is 95 %.")] = None
    max_unknown: Annotated[float | None, Flag(help="The share of runs that may be unknown or crash.")] = None
    max_inconclusive: Annotated[float | None, Flag(help="The share of runs that may be inconclusive.")] = None
    faults: Annotated[int | None, Flag(help="How many proven faults of each kind a cell must have.")] = None
    operations: Annotated[int | None, Flag(help="The minimum number of answered operations.")] = None
    leader_changes: Annotated[int | None, Flag(help="The minimum number of leader changes.")] = None
    minority_leader_cuts: Annotated[int | None, Flag(help="How often a leader must be cut off from the majority.")] = (
        None
    )
    majority_leader_cuts: Annotated[int | None, Flag(help="How often a leader must stay with the majority.")] = None
    threshold: Annotated[list[str] | None, Flag(help="Such as p99<500ms; repeatable.")] = None
    report: Annotated[str | None, Flag(help="junit, json, markdown, images; comma-separated.")] = None
    to: Annotated[Path | None, Flag(help="The directory for reports; by default that of the campaign.")] = None
    artefact: Annotated[
        str | None, Flag(help="The name under which CI keeps the reports, for the summary of the step.")
    ] = None

    @property
    def settings(self) -> dict[str, Any]:
        """The settings of `[gate]` in a plan that these options replace."""
        coverage = self._given(_COVERAGE)
        thresholds = {"thresholds": self.threshold} if self.threshold else {}
        return {**self._given(_RATES), **thresholds, **({"coverage": coverage} if coverage else {})}

    @property
    def flags(self) -> list[str]:
        """The flags that were given."""
        values = {field.name: getattr(self, field.name) for field in fields(self)}
        return [f"--{name.replace('_', '-')}" for name, value in values.items() if value not in (None, [])]

    def _given(self, names: Sequence[str]) -> dict[str, Any]:
        return {name: value for name in names if (value := getattr(self, name)) is not None}


class Judgement(NamedTuple):
    """The decision on a campaign, and the rows that it follows from."""

    campaign: CampaignDirectory
    rows: Sequence[Row]
    decision: GateDecision


class Judge:
    """Judges a campaign, and reports the decision.

    Raises `UsageError` for wrong options when it is made, which is before a campaign that it is to judge.
    """

    def __init__(self, options: GateOptions, terminal: Terminal) -> None:
        from splitbrain.harness.campaign import baseline

        self._options = options
        self._terminal = terminal
        self._reports = _parse_reports(options.report)
        _require_writable(options.write_baseline, options.to)
        self.accepted = (
            baseline.read_baseline(options.baseline) if options.baseline is not None else baseline.EMPTY_BASELINE
        )

    def remove_reports(self) -> None:
        """Remove earlier reports of the kinds that it is to write. If it never decides, they would pass for its own."""
        if (to := self._options.to) is not None:
            for kind in self._reports:
                pattern = re.escape(REPORTS[kind]).replace("1", r"\d+")
                for path in (path for path in to.glob("*") if re.fullmatch(pattern, path.name)):
                    self._terminal.best_effort(str(path), path.unlink)

    def decide(self, campaign: CampaignDirectory, gate: Gate) -> Judgement:
        """Return the decision on the campaign by these settings."""
        from splitbrain.harness.campaign.audit import audit_campaign
        from splitbrain.harness.campaign.gate import evaluate_gate

        records = audit_campaign(campaign)
        decision = evaluate_gate(records.rows, gate, self.accepted, records.planned)
        notices = [*self._notices(campaign), *decision.notices]
        for notice in notices:
            self._terminal.say(notice)
        return Judgement(campaign, records.rows, msgspec.structs.replace(decision, notices=notices))

    def _notices(self, campaign: CampaignDirectory) -> list[str]:
        """Return how the baseline may excuse new failures, and how to rewrite it."""
        path, entries = self._options.baseline, self.accepted.failures
        unscoped, legacy = sum(entry.scope is None for entry in entries), sum(entry.legacy for entry in entries)
        problems = []
        if not self.accepted.every_check:
            problems.append("accepts whatever else fails in a run beside a failure that it lists")
        if unscoped:
            problems.append(f"has unscoped entries ({unscoped} of {len(entries)}), which apply to whatever is tested")
        if legacy:
            problems.append(f"has entries from runs of an earlier release ({legacy} of {len(entries)})")
        if not problems:
            return []
        file = shell(str(path))
        command = f"splitbrain gate {shell(str(campaign.path))} --baseline {file} --write-baseline {file}"
        return [
            f"{path} {' and '.join(problems)}, so it may excuse new failures. Rewrite it from a campaign of this "
            f"release with `{command}`, review it, and delete the entries that are still unscoped or legacy"
        ]

    def report(self, made: Judgement) -> None:
        """Write the files that were asked for, and tell GitHub. If that fails, the decision stands all the same."""
        options, terminal = self._options, self._terminal
        terminal.best_effort(f"--write-baseline {options.write_baseline}", lambda: self._write_baseline(made.rows))
        terminal.best_effort("--report", lambda: self._write_reports(made))
        self._annotate_on_github(made)

    def _write_baseline(self, rows: Sequence[Row]) -> None:
        from splitbrain.harness.campaign import baseline

        if (path := self._options.write_baseline) is not None:
            accepted = baseline.write_baseline(path, rows, self.accepted)
            for entry in accepted.failures:
                if entry not in self.accepted.failures:
                    self._terminal.say(f"now accepted: {entry}")
            self._terminal.say(f"wrote {path}, which accepts {len(accepted.failures)} kinds of failure")

    def _write_reports(self, made: Judgement) -> None:
        from splitbrain.harness.report.failure_examples import save_images

        to = self._options.to or made.campaign.path
        for kind in self._reports:
            path = to / REPORTS[kind]
            try:
                to.mkdir(parents=True, exist_ok=True)
                if kind == "images":
                    for image in save_images(made.campaign.store, made.decision.failures, to):
                        self._terminal.say(f"wrote {image}")
                    continue
                replace_file(path, _render(kind, made, self.accepted).encode(errors="replace"))
            except OSError as error:
                raise UsageError(f"--to {to}: {error.strerror}; name a writable directory") from error
            self._terminal.say(f"wrote {path}")

    def _annotate_on_github(self, made: Judgement) -> None:
        """Write annotations and a step summary in GitHub Actions, which reads commands from stderr too."""
        from splitbrain.harness.report import failure_examples, github, markdown

        path = github.find_summary_file(os.environ)
        if path is None:
            return
        self._terminal.runner_commands(github.render_annotations(made.decision))
        windows = failure_examples.explain_failures(made.campaign.store, made.decision.failures)
        report = markdown.render_gate_report(made.campaign.name, made.decision, windows, self._options.artefact)
        try:
            with path.open("a", encoding="utf-8") as file:
                file.write(github.truncate_step_summary(report))
        except OSError as error:  # the decision stands all the same
            self._terminal.error(f"GITHUB_STEP_SUMMARY {path} cannot be written: {error.strerror}")


def print_decision(made: Judgement, terminal: Terminal) -> None:
    """Print the failures, the findings, and last the decision in one line."""
    from splitbrain.harness.report.campaign_text import render_gate
    from splitbrain.harness.report.shrink_text import render_shrunk_runs

    *lines, last = render_gate(made.campaign.name, made.decision, render_shrunk_runs(made.campaign.store, made.rows))
    terminal.lines(lines)
    terminal.verdict(made.decision.verdict, last)


def _parse_reports(text: str | None) -> list[str]:
    kinds = [kind.strip() for kind in text.split(",")] if text else []
    if unknown := [kind for kind in kinds if kind not in REPORTS]:
        raise UsageError(f"--report {', '.join(unknown)}: no such report; choose from {', '.join(REPORTS)}")
    return kinds


def _require_writable(baseline: Path | None, to: Path | None) -> None:
    """Raise `UsageError` before anything is decided if a file could not be written."""
    if baseline is not None and (baseline.is_dir() or not baseline.parent.is_dir()):
        raise UsageError(f"--write-baseline {baseline}: no such directory; name a writable file")
    if to is not None:
        try:
            to.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise UsageError(f"--to {to}: {error.strerror}; name a writable directory") from error


def _render(kind: str, made: Judgement, accepted: Baseline) -> str:
    from splitbrain.harness.report import failure_examples, junit, markdown, shrink_text

    name, decision = made.campaign.name, made.decision
    if kind == "junit":
        return junit.render_junit(
            name, made.rows, decision, shrink_text.render_shrunk_runs(made.campaign.store, made.rows), accepted
        )
    if kind == "markdown":
        return markdown.render_gate_report(
            name, decision, failure_examples.explain_failures(made.campaign.store, decision.failures)
        )
    document = {"campaign": name, **msgspec.to_builtins(decision)}
    return msgspec.json.format(msgspec.json.encode(document), indent=2).decode() + "\n"
