"""Judge the panics, failed assertions and reports of sanitizers in the nodes' logs, whether or not a process has ended.

They are failures of the check `exits`. A report that has ended its process is also the title of that exit, so the two
have one signature.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence

from msgspec import UNSET

from splitbrain.checkers.result import Verdict
from splitbrain.harness.agent.reports.report import PROOF
from splitbrain.harness.checks.exit_policy import ExitPolicy, excuse_exit
from splitbrain.harness.checks.fetched_logs import FetchedLogs
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.outcome import Check, CheckFailure, DescribedViolation, failed_check
from splitbrain.harness.checks.sightings import Sighting, drop_echoes, list_sightings, quote_sighting
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import DELIBERATE_SIGNALS, EXITS, Excuse, use_excuse
from splitbrain.harness.failures.titles import PANIC, begin_with_title, name_exit
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.safety.escape import short


def add_panics(check: Check, observations: RunObservations) -> Check:
    """Return the check of the exits, with a failure for each distinct panic that no fault explains."""
    logs = observations.logs
    if logs is None:
        return check
    excuses = observations.excuses
    allowed_exits = [each for each in observations.exits or () if _is_allowed(each, observations.exit_policy, excuses)]
    allowed = {(each.node, name_exit(each.ending)) for each in allowed_exits}
    unexcused: dict[str, Sighting] = {}
    doubts = []
    for sighting in drop_echoes(list_sightings(logs), observations.downtime):
        if sighting.report.weight != PROOF or (sighting.node, sighting.title) in allowed:
            continue
        excuse = _find_excuse(sighting, excuses)
        if excuse is None:
            unexcused.setdefault(sighting.title, sighting)
        elif not (excuse.is_certain and sighting.has_position):
            doubts.append(f"{sighting.node} logged `{sighting.title}`, but {excuse.reason}")

    if not unexcused and not doubts:
        return check
    # An exit says more than its report.
    of_exits = {failure.violation.rule for failure in check.failures}
    failures = [
        *check.failures,
        *(_build_failure(logs, each) for each in unexcused.values() if each.title not in of_exits),
    ]
    if not failures:
        return Check(Verdict.UNKNOWN, doubts[0], check.detail) if check.verdict is Verdict.VALID else check
    failures.sort(
        key=lambda failure: failure.period.end_s if failure.period else math.inf
    )  # the first may be the cause
    is_complete = check.is_complete and check.verdict is not Verdict.UNKNOWN and not doubts
    return failed_check(failures, is_complete and not any(_list_omissions(logs)))


def has_panic(checks: Mapping[str, Check]) -> bool:
    """Return whether a panic has made the check of the exits fail."""
    violations = [failure.violation for failure in checks[EXITS].failures] if EXITS in checks else []
    return any(isinstance(violation, DescribedViolation) and violation.title == PANIC for violation in violations)


def _is_allowed(node_exit: Exit, policy: ExitPolicy, excuses: Sequence[Excuse]) -> bool:
    """Return whether the check of the exits has already decided that this exit, and so its report, is no failure."""
    is_excused = any(excuse_exit(node_exit, excuses, is_certain) for is_certain in (True, False))
    return is_excused or policy.is_expected(node_exit)


def _find_excuse(sighting: Sighting, excuses: Sequence[Excuse]) -> Excuse | None:
    """Return an excuse under which the node might as well have aborted at that moment, if possible a certain one."""
    own = [excuse for excuse in excuses if excuse.node == sighting.node]
    allowing = [excuse for excuse in own if excuse.signals is UNSET or {*DELIBERATE_SIGNALS} <= {*excuse.signals}]
    covering = [excuse for excuse in allowing if _may_cover(excuse, sighting)]
    return use_excuse(sorted(covering, key=lambda excuse: not excuse.is_certain), EXITS)


def _may_cover(excuse: Excuse, sighting: Sighting) -> bool:
    if sighting.output_offset is not None and excuse.covers_output(sighting.output_offset):
        return True
    if sighting.time_ns is not None:
        return excuse.overlaps(sighting.time_ns, sighting.time_ns)
    return not sighting.has_position


def _build_failure(logs: FetchedLogs, sighting: Sighting) -> CheckFailure:
    quotation = quote_sighting(logs, sighting)
    violation = DescribedViolation(sighting.title, time_ns=sighting.time_ns, line=quotation.line, title=PANIC)
    return CheckFailure(begin_with_title(sighting.title, quotation.sentence), quotation.detail, violation)


def _list_omissions(logs: FetchedLogs) -> Iterator[str]:
    for node, searched_logs in logs.searched.items():
        yield from (f"{node}/{log}: {each.omissions[0]}" for log, each in searched_logs.items() if each.omissions)


def warn_if_unsearched(observations: RunObservations) -> list[Gap]:
    """Return a warning if a panic that no exit followed may have gone unseen."""
    logs = observations.logs
    # With fatal patterns, an omission already makes the verdict unknown.
    omission = None if logs is None or observations.fatal_log_patterns else next(_list_omissions(logs), None)
    if omission is None:
        return []
    message = f"not every log was searched completely for panics: {short(omission, 300)}"
    return [Gap(Effect.WARN, "logs", message, "look at that log yourself")]
