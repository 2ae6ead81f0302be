"""Decide which exits of nodes fail a run, and report all of them with the last lines of their logs."""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.exit_policy import ExitPolicy, doubt_exit
from splitbrain.harness.checks.outcome import Check, CheckFailure, DescribedViolation, failed_check
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS, Excuse
from splitbrain.harness.failures.titles import begin_with_title, classify_exit, name_exit
from splitbrain.harness.safety.escape import short

_MAX_LINE_LENGTH = 500
_LINES_BEFORE_CAUSE = 2
_MAX_QUOTED_LINES = 10
_MAX_QUOTED_EXITS = 5
_COMPARED_LENGTH = 100
"""The line of a cause is recognized by its beginning, since either text may have been shortened."""


class ExitRow(msgspec.Struct, frozen=True, kw_only=True):
    """An exit of a node's process that no fault explains."""

    node: str
    """The node whose process exited."""
    role: str | None = None
    """The role of the process, if the node has several processes."""
    time: float
    """When the exit was noticed, in seconds since the start of the run. On real nodes, that is up to about a second
    late.
    """
    status: int
    """The exit status, or 128 plus the signal's number if a signal ended the process."""
    signal: str | None = None
    """The name of the signal that ended the process, if any."""
    is_failure: bool
    """Whether this exit makes the run invalid."""
    last_lines: Sequence[str] = ()
    """The last lines that the node had printed."""
    cause: str | None = None
    """The line of that output which best explains the exit, such as the message of a panic."""
    rule: str | None = None
    """The rule that a signature has for this exit, which is usually its title."""


def is_named_by(row: ExitRow, rule: str) -> bool:
    """Return whether a failure to recover with this rule is about the exit."""
    if row.rule is not None:
        return row.rule == rule
    # The rules of earlier releases name only the status.
    return f"{rule} ".startswith((f"a node exited with code {row.status} ", f"a node was ended by {row.signal} "))


def exit_rows(exits: Sequence[Exit], policy: ExitPolicy) -> list[ExitRow]:
    """Return a row for each exit."""
    return [
        ExitRow(
            node=node_exit.node,
            role=node_exit.ending.role,
            time=node_exit.latest_ns / 1e9,
            status=node_exit.ending.code,
            signal=node_exit.ending.signal or node_exit.crash_signal,
            is_failure=policy.is_failure(node_exit),
            last_lines=[short(line, _MAX_LINE_LENGTH) for line in node_exit.last_lines],
            cause=node_exit.cause and short(node_exit.cause, _MAX_LINE_LENGTH),
            rule=name_exit(node_exit.ending),
        )
        for node_exit in exits
    ]


def check_exits(
    exits: Sequence[Exit],
    policy: ExitPolicy,
    fatal_patterns: Sequence[str] = (),
    excuses: Sequence[Excuse] = (),
) -> Check:
    """Check that no node crashed, given the exits that no fault explains. The detail quotes their logs.

    The verdict is unknown if an exit has an uncertain excuse, or if an exit must have an outside cause.
    """
    failures_first = sorted(exits, key=lambda node_exit: not policy.is_failure(node_exit))
    detail = _quote_logs(failures_first, fatal_patterns)

    failures = []
    doubts = []
    for node_exit in failures_first:
        if doubt := doubt_exit(node_exit, policy, excuses):
            doubts.append(f"{_describe_exit(node_exit)}, but {doubt.reason}")
        elif policy.is_fatal(node_exit):
            failures.append(_build_failure(node_exit, _describe_crash(node_exit, fatal_patterns)))
        elif policy.is_failure(node_exit):
            failures.append(_build_failure(node_exit, str(node_exit)))

    if failures:
        is_complete = not doubts and not policy.find_external(exits)
        return msgspec.structs.replace(failed_check(failures, is_complete=is_complete), detail=detail)
    if doubts:
        return Check(Verdict.UNKNOWN, doubts[0], detail)
    if external := policy.find_external(exits):
        return Check(Verdict.UNKNOWN, str(external[0]), detail)
    if not exits:
        is_excused = any(EXITS in excuse.used_by for excuse in excuses)
        return Check(Verdict.VALID, "no node crashed" + (", except where a fault explains it" if is_excused else ""))
    more = f" (and {len(exits) - 1} more)" if len(exits) > 1 else ""
    why = "the adapter expects that" if policy.is_expected(exits[0]) else "that matters only if recovery fails"
    return Check(Verdict.VALID, f"{_describe_exit(exits[0])}{more}; {why}", detail)


def _build_failure(node_exit: Exit, reason: str) -> CheckFailure:
    """Return the failure for an exit. Only without a title does its role have to tell it from other exits."""
    ending = node_exit.ending
    rule = name_exit(ending)
    title = classify_exit(ending)
    shape = "" if title else ending.role or ""
    violation = DescribedViolation(rule, shape, time_ns=node_exit.latest_ns, title=title)
    return CheckFailure(begin_with_title(rule, reason) if ending.report else reason, "", violation)


def _describe_crash(crash: Exit, patterns: Sequence[str]) -> str:
    panic = crash.ending.panic
    cause = _choose_cause(crash, patterns) if panic is None else panic.message
    return _describe_exit(crash) + (f": {short(cause, _MAX_LINE_LENGTH)}" if cause else "; it printed nothing")


def _describe_exit(node_exit: Exit) -> str:
    """Return which process exited, how and when."""
    ending = node_exit.ending
    who = node_exit.node if ending.role is None else f"{node_exit.node} ({ending.role})"
    if node_exit.crash_signal is not None:
        how = f"crashed with {node_exit.crash_signal} (status {ending.code})"
    elif ending.panic is not None:
        how = f"crashed with {ending.panic.kind} (status {ending.code})"
    elif ending.is_out_of_memory:
        how = f"ran out of memory (status {ending.code})"
    elif ending.signal is not None:
        how = f"was ended by {ending.signal} (status {ending.code})"
    else:
        how = f"exited with status {ending.code}"
    return f"{who} {how} at about {node_exit.latest_ns / 1e9:.1f} s"


def _choose_cause(node_exit: Exit, fatal_patterns: Sequence[str]) -> str | None:
    """Return the line that explains the exit. The adapter knows best which lines are fatal."""
    matches = (line for pattern in fatal_patterns for line in node_exit.last_lines if re.search(pattern, line))
    return next(matches, node_exit.cause)


def _quote_logs(exits: Sequence[Exit], patterns: Sequence[str]) -> str:
    """Return the first few exits, each with the end of its log, or the part of that around the likely cause."""
    text = []
    for node_exit in exits[:_MAX_QUOTED_EXITS]:
        if lines := node_exit.ending.last_lines:
            cause = _choose_cause(node_exit, patterns) or ""
            text.append(f"{_describe_exit(node_exit)}; the end of its log:")
            text += [f"    {line}" for line in _quote_around(cause, lines)]
    if text and len(exits) > _MAX_QUOTED_EXITS:
        text.append(f"{len(exits) - _MAX_QUOTED_EXITS} more exits are listed in results.json")
    return "\n".join(text)


def _quote_around(cause: str, lines: Sequence[str]) -> list[str]:
    """Return the last of the lines, or earlier ones if the cause would otherwise be left out."""
    quoted = []
    start = len(lines) - _MAX_QUOTED_LINES
    cause_indexes = [index for index, line in enumerate(lines) if cause.startswith(line[:_COMPARED_LENGTH])]
    if cause_indexes:
        start = min(start, cause_indexes[-1] - _LINES_BEFORE_CAUSE)
    else:
        quoted += [short(cause, _MAX_LINE_LENGTH), "..."]

    start = max(start, 0)
    end = start + _MAX_QUOTED_LINES
    quoted += [short(line, _MAX_LINE_LENGTH) for line in lines[start:end]]
    if end < len(lines):
        quoted.append(f"... {len(lines) - end} more lines in results.json")
    return quoted
