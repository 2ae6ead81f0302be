"""Format the results of a run as plain text: in full for `report.txt`, and as one screen for the terminal."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import msgspec
from msgspec import UNSET

from splitbrain.checkers.formats.files import open_binary
from splitbrain.checkers.history import Event
from splitbrain.checkers.history.display import pluralize
from splitbrain.checkers.models import name_promise
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.coverage import ErrorShare, error_shares
from splitbrain.harness.checks.liveness import STALL, UNSERVED_UNDER
from splitbrain.harness.checks.observations import Round, measure_rounds
from splitbrain.harness.checks.outcome import DescribedViolation
from splitbrain.harness.checks.results import Results
from splitbrain.harness.cluster.ledger import EXITS, LOGS, RECOVERY
from splitbrain.harness.definition.command_lines import (
    bug_report_command,
    list_confirmations,
    replay_command,
    user_code_flags,
)
from splitbrain.harness.definition.options import hide_option
from splitbrain.harness.definition.test import Test
from splitbrain.harness.failures.signature import Signature, signature_of
from splitbrain.harness.nemesis.impact import FaultRow, omit_closing
from splitbrain.harness.nemesis.scenario import list_single_roles
from splitbrain.harness.nodes.variables import PASS_HINT, omit_basic
from splitbrain.harness.report.coverage import (
    describe_conditions,
    describe_coverage,
    describe_delays,
    describe_excuses,
    format_lines,
    list_excuses,
)
from splitbrain.harness.safety import escape
from splitbrain.harness.safety.untrusted import BadRecord, require_file
from splitbrain.harness.store import PAGE
from splitbrain.harness.stored_runs.run import SavedResults, SavedTest
from splitbrain.harness.systems import can_simulate
from splitbrain.harness.systems.program import describe_programs


class CheckLine(Protocol):
    """The fields of a check that are printed. Results of every version have them."""

    @property
    def verdict(self) -> Verdict: ...
    @property
    def reason(self) -> str: ...


_MEANING = {
    Verdict.VALID: "these answers could have come from one correct copy",
    Verdict.INVALID: "no single correct copy could have given these answers",
    Verdict.UNKNOWN: "nothing is proven",
}
_PROPERTY_MEANING = _MEANING | {
    Verdict.VALID: "these answers have the properties that were checked",
    Verdict.INVALID: "these answers violate a property that was promised",
}

_FAILURE_MEANING = {
    "exits": "a node crashed or panicked",
    "recovery": "the cluster did not recover",
    "log-patterns": "a node logged a fatal error",
}

_OUTAGE_MEANING = {
    STALL: "the cluster stalled",
    UNSERVED_UNDER: "the cluster did not serve under a persistent fault",
}
"""The failures of the check `recovery` after which the cluster may well have recovered, by words of their rules."""

SCREEN_LINES = 40
"""The length to which `render_screen` shortens a failing run."""

_MIN_TIMELINE_LINES = 6
_MIN_DETAIL_LINES = 8
_DETAIL_HEAD_LINES = 2
_MAX_FURTHER_FAILURES = 3
_TIMELINE_TITLE = "timeline, * marks the evidence"


def render(test: Test, results: Results, run: Path) -> str:
    """Return the full report: the summary, the timeline, the details of all checks, and last the verdict."""
    timeline = timeline_lines(run) if results.verdict == Verdict.INVALID else []
    # The detail of the invariants already lists all that are violated.
    further = [other.reason for name, check in results.checks.items() if name != "invariants" for other in check.others]
    *summary, last = _render_summary(test, results, run, further)
    return _join_lines([*summary, *timeline, *_list_details(results), last], results)


def render_screen(test: Test, results: Results, run: Path) -> str:
    """Return the report of an invalid run, shortened to about `SCREEN_LINES` and without raw trace records.

    The report page has the complete timeline and the evidence of every violation.
    """
    further = [other.reason for check in results.checks.values() for other in check.others]
    # The author of a custom check has chosen which failures matter, so none is left out.
    if len(further) > _MAX_FURTHER_FAILURES and not _has_further_custom_failures(results):
        shown = _MAX_FURTHER_FAILURES - 1
        further[shown:] = [f"{len(further) - shown} more violations; see the report page"]
    *summary, last = _render_summary(test, results, run, further)
    free_lines = SCREEN_LINES - len(summary) - 2
    details = _list_details(results, skipped="invariants")
    details = omit_middle(details, max(free_lines - _MIN_TIMELINE_LINES, _MIN_DETAIL_LINES))
    timeline = _render_short_timeline(run, max(free_lines - len(details), _MIN_TIMELINE_LINES))
    return _join_lines([*summary, *timeline, *details, last], results)


def _has_further_custom_failures(results: Results) -> bool:
    """Return whether a check has further failures that the user's own code has described."""
    checks = [check for name, check in results.checks.items() if name not in (EXITS, LOGS, RECOVERY)]
    return any(isinstance(other.violation, DescribedViolation) for check in checks for other in check.others)


def _list_details(results: Results, skipped: str = "") -> list[str]:
    """Return the details of the checks. Those of failed checks come last, and the counterexample last of all."""
    checks = [
        (check.verdict is Verdict.INVALID, name == "linearizable", name) for name, check in results.checks.items()
    ]
    details = (results.checks[name].detail for *_, name in sorted(checks, key=lambda key: key[:2]) if name != skipped)
    return [line for detail in details if detail for line in detail.split("\n")]


def timeline_lines(run: Path, signature: Signature | None = None) -> list[str]:
    """Return the timeline of a failed run under a title, or nothing if the run did not fail."""
    from splitbrain.harness.timeline.build import timeline  # imported late, since valid runs do not need it

    entries = timeline(run, signature)
    return [_TIMELINE_TITLE, *map(str, entries)] if entries else []


def _render_short_timeline(run: Path, max_lines: int) -> list[str]:
    """Return the timeline in at most `max_lines`, title included.

    Operations are dropped first, since the counterexample lists them too, and then the earliest entries.
    """
    from splitbrain.harness.timeline.build import shorten, timeline

    entries = timeline(run)
    if len(entries) < max_lines:
        return [_TIMELINE_TITLE, *map(str, entries)] if entries else []
    shown = shorten(entries, max_lines - 1)
    return [f"{_TIMELINE_TITLE} (shortened; see the report page)", *map(str, shown)]


def omit_middle(lines: list[str], max_lines: int, source: str = "the report page") -> list[str]:
    """Shorten the lines to `max_lines`. Most of those kept are from the end, where a counterexample fails."""
    if len(lines) <= max_lines:
        return lines
    tail = max_lines - _DETAIL_HEAD_LINES - 1
    notice = f"    ... {len(lines) - max_lines + 1} more lines; see {source}"
    return [*lines[:_DETAIL_HEAD_LINES], notice, *lines[-tail:]]


def _join_lines(lines: Sequence[str], results: Results) -> str:
    """Escape the lines for a terminal, and join them with the verdict as the last line."""
    return "\n".join([*map(escape.terminal, lines), verdict_line(results)])


def _render_summary(test: Test, results: Results, run: Path, further_failures: Sequence[str]) -> list[str]:
    """Return what was tested, the counts, the verdict of each check and the run's files. The last is the next step."""
    level = next((check.isolation.level for check in results.checks.values() if check.isolation), None)
    lines = [
        f"tested         {test.tested}, workload {test.workload}, "
        f"{len(test.nodes)} {test.environment} {pluralize('node', len(test.nodes))}",
        *(f"{label:<14} {text}" for label, text in describe_subject(results, test) if label != "version"),
        *_render_counts(test, results),
    ]
    if results.verdict != Verdict.VALID:
        lines += _summarize_errors(results.errors)
    lines += [
        *check_lines(results.checks, results.reason, name_promise(test.workload, test.consistency or None, level)),
        *(f"also found     {reason}" for reason in further_failures),
        f"run directory  {run}",
        f"to run again   {results.command}",
    ]
    if results.verdict != Verdict.VALID:
        lines += [f"report page    {run / PAGE}"]
    if results.verdict == Verdict.INVALID:
        lines += _render_likeliest_crash(run)
        lines.append(f"to read logs   splitbrain show {escape.shell(str(run))} --timeline")
        lines.append(f"to report      {bug_report_command(str(run), test, test.environment)}")
        lines.append(f"to replay      {replay_command(str(run), test)}")
        uses_simulator = test.environment == "sim" or (can_simulate(test.system) and not test.client)
        if test.operations is None and (uses_simulator or (test.hosts is None and not test.scenario)):
            flags = user_code_flags(test.system, test.workload) if uses_simulator else list_confirmations(test)
            lines.append(f"to shrink      {' '.join(['splitbrain shrink', escape.shell(str(run)), *flags])}")
    return lines


def _render_likeliest_crash(run: Path) -> list[str]:
    """Return a line on the crash, which the shortened timeline may lack."""
    from splitbrain.harness.report.crash_text import describe_likeliest_crash  # valid runs do not need it

    crash = describe_likeliest_crash(run)
    return [f"disk at crash  {crash}"] if crash else []


def describe_subject(results: Results | SavedResults, test: Test | SavedTest) -> list[tuple[str, str]]:
    """Return the system's programs or else its version, its settings and its variables, each with a label."""
    facts = [("program", escape.short(program)) for program in describe_programs(results.programs)]
    is_told = any(results.system_version == program.version for program in results.programs.values())
    if results.system_version and not is_told:
        facts.append(("version", escape.short(results.system_version)))
    settings = ", ".join(f"{name}={value}" for name, value in (results.settings or {}).items()) or hide_option(
        "tuning", test.tuning
    )
    if settings:
        facts.append(("settings", escape.short(settings, 1000)))
    if variables := _describe_variables(results):
        facts.append(("variables", variables))
    return facts


def _describe_variables(results: Results | SavedResults) -> str:
    """Name the variables that the user has passed, or all of them if the lack of one may be why nothing worked."""
    names = results.passed_variables
    if names is UNSET or names is None:
        return ""
    if results.operations.get("ok"):
        return escape.short(", ".join(omit_basic(names)), 1000)
    listed = escape.short(", ".join(names), 1000) or "none"
    return f"{listed}; {PASS_HINT}"


def _summarize_errors(errors: Sequence[ErrorShare]) -> list[str]:
    """Return one line, if clients had errors. Faults cause them, so they are seldom of interest."""
    if not errors:
        return []
    count = sum(entry.count for entry in errors)
    share = sum(entry.share for entry in errors)
    most = f"{errors[0].count} x {escape.short(errors[0].error, 100)}"
    return [f"errors         {count} ({share:.1%} of operations); most often {most}"]


def verdict_line(results: Results) -> str:
    """Return the verdict and its reason in one line."""
    return escape.terminal(f"{results.verdict}: {results.reason}")


def meaning(
    verdict: Verdict,
    failed_checks: Collection[str],
    isolation: str | None = None,
    is_about_order: bool = True,
    outage: str | None = None,
) -> str:
    """Return what a verdict says about the system, given the names of the checks that failed, in order.

    `is_about_order` is false if the history was checked for something weaker than linearizability. `outage` is the
    result of `name_outage`.
    """
    if next(iter(failed_checks), None) == "exits":
        return _FAILURE_MEANING["exits"]
    if not failed_checks or "linearizable" in failed_checks:
        if isolation is not None and verdict is not Verdict.UNKNOWN:
            return f"these transactions {'satisfy' if verdict is Verdict.VALID else 'violate'} {isolation}"
        return (_MEANING if is_about_order else _PROPERTY_MEANING)[verdict]
    if "invariants" in failed_checks:
        return "the nodes violated Raft's guarantees"
    meanings = _FAILURE_MEANING if outage is None else _FAILURE_MEANING | {"recovery": outage}
    return next((text for name, text in meanings.items() if name in failed_checks), "a custom check failed")


def name_outage(results: SavedResults) -> str | None:
    """Return what the check `recovery` has found, if that is an outage during the run, and no failure to recover."""
    check = results.checks.get("recovery")
    if check is None or check.verdict is not Verdict.INVALID:
        return None
    rule = str(signature_of("recovery", check))
    return next((text for words, text in _OUTAGE_MEANING.items() if words in rule), None)


def label_check(name: str, promise: str) -> str:
    """Return the name of a check for people. That of the history is stored as `linearizable`, whatever its promise."""
    return promise if name == "linearizable" else name


def check_lines(checks: Mapping[str, CheckLine], reason: str, promise: str) -> list[str]:
    """Return a line for each check. The `reason` of the whole verdict is not repeated."""
    return [
        f"{label_check(name, promise):<14} {check.verdict}" + (f": {check.reason}" if check.reason != reason else "")
        for name, check in checks.items()
    ]


def _render_rounds(rounds: Sequence[Round]) -> list[str]:
    """Return how many rounds of a scenario ran, the roles in the last one, and how many were incomplete."""
    if not rounds:
        return []
    nodes = rounds[-1].nodes
    problems = [played.problem for played in rounds if played.problem]
    roles = ", ".join(f"{role} {node}" for role, node in zip(list_single_roles(len(nodes)), nodes, strict=False))
    last_round = f"; in the last: {roles}" if roles else ""
    lines = [f"rounds         {len(rounds)} in {measure_rounds(rounds):.1f} s{last_round}"]
    if problems:
        lines.append(f"incomplete     {len(problems)} of the rounds; {problems[-1]}")
    return lines + format_lines(describe_delays(rounds))


def _count_faults(rows: Iterable[FaultRow]) -> str:
    return ", ".join(f"{count} {name}" for name, count in Counter(row.fault for row in rows).items())


def _render_counts(test: Test, results: Results) -> list[str]:
    """Return the numbers of operations, faults and elections, the faults that were skipped, and the coverage."""
    operations = "{total}: {ok} ok, {fail} fail, {info} info".format(**results.operations)
    if test.operations is not None:
        operations = f"{len(test.operations)} listed; with the audit {operations}"
    faults = _count_faults(omit_closing(results.faults)) or "none"
    if closing := _count_faults(row for row in results.faults if row.reads_copies):
        faults += f"; then {closing} to read every node's copy"
    skipped: dict[tuple[str, str], list[str]] = {}  # the kinds of one fault share a line if they share the reason
    for name, reason in results.skipped.items():
        skipped.setdefault((name.partition(":")[0], reason), []).append(name)
    coverage = describe_coverage(
        results.profile or None,
        None if results.failovers is msgspec.UNSET else results.failovers,
        None if results.points is msgspec.UNSET else results.points,
        results.warnings,
    )
    lines = [
        f"operations     {operations}",
        f"faults         {faults}",
        *_render_rounds(results.rounds or ()),
        *(f"skipped        {', '.join(names)}: {reason}" for (_, reason), names in skipped.items()),
    ]
    if results.preloaded is not msgspec.UNSET:
        lines.append(f"preloaded      {results.preloaded} keys")
    if results.leader_changes is not None:
        lines.append(f"elections won  {results.leader_changes}")
    conditions = describe_conditions(results.conditions or ())
    lines += format_lines([*describe_excuses(list_excuses(results)), *conditions, *coverage])
    return lines


def render_error_lines(history: Path) -> list[str]:
    """Return the most frequent errors, each with its share of all operations; none if there is no history."""
    try:
        require_file(history)
        with open_binary(history) as lines:
            operations = sum(b'"type":"invoke"' in line for line in lines)
        with open_binary(history) as lines:
            shares = error_shares(_decode_error_events(lines), operations)
    except (OSError, ValueError, BadRecord):
        return []
    from splitbrain.harness.stored_runs.secrets import read_secrets  # a run that has just ended does not need it

    shares = read_secrets(history.parent).hide_in(shares)
    return [f"errors         {entry.count} x {entry.error} ({entry.share:.1%} of operations)" for entry in shares]


def _decode_error_events(lines: Iterable[bytes]) -> Iterator[Event]:
    for line in lines:
        if b'"error":' in line:  # most lines have no error and need not be decoded
            with suppress(msgspec.DecodeError):  # the last line of a run that was killed
                yield msgspec.json.decode(line, type=Event)
