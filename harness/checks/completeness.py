"""Keep a run that has tested less than it was meant to from being valid."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.findings import add_findings
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.cluster.ledger import NEMESIS_CHECK, RECOVERY
from splitbrain.harness.definition.test import Test
from splitbrain.harness.gaps import Effect, Gap, select_gaps


def apply_gaps(checks: Mapping[str, Check], gaps: Iterable[Gap]) -> dict[str, Check]:
    """Return the checks, of which each that a gap leaves untested is unknown, or incomplete if it has failed."""
    # The latest gap is the most basic, since the teardown finds out whether the layers have worked at all.
    latest = {gap.topic: gap for gap in select_gaps(gaps, Effect.RUN_UNKNOWN)}
    amended = dict(checks)
    for name, gap in latest.items():
        if name in checks and checks[name].verdict is Verdict.INVALID:
            amended[name] = replace(checks[name], is_complete=False)
        else:
            # Campaigns count a run as inconclusive only if its faults are what it lacks.
            amended[name] = Check(Verdict.UNKNOWN, f"inconclusive: {gap}" if name == NEMESIS_CHECK else str(gap))
    return amended


def is_untested(check: str, gaps: Iterable[Gap]) -> bool:
    """Return whether a gap keeps the check with this name from being valid."""
    return any(gap.topic == check for gap in select_gaps(gaps, Effect.RUN_UNKNOWN))


def find_closing_gap(test: Test, observations: RunObservations, checks: Mapping[str, Check]) -> Gap | None:
    """Return the most basic gap that shows only once the run is over, and that the checks do not reflect yet."""
    is_invalid = any(check.verdict is Verdict.INVALID for check in checks.values())
    if observations.ended_early_ns is not None and not is_invalid:
        cause = "the run ended early because of a violation that the complete history does not confirm"
        return Gap(Effect.RUN_UNKNOWN, "stats", cause, "run it again without --fail-fast")
    if observations.ended_early_ns is not None:
        seconds = (observations.ended_early_ns - (observations.began_ns or 0)) / 1e9
        return Gap(Effect.RUN_UNKNOWN, "stats", f"--fail-fast stopped the workload after {seconds:.1f} s")

    seems_recovered = not is_invalid and checks[RECOVERY].verdict is Verdict.VALID
    lag = add_findings(observations.after_healing).lag
    if seems_recovered and lag is not None:
        return Gap(Effect.RUN_UNKNOWN, RECOVERY, f"at the recovery timeout, {lag.message}")
    if observations.missing_update and checks["stats"].verdict is Verdict.VALID:
        return Gap(Effect.RUN_UNKNOWN, "stats", observations.missing_update, "see the nodes' logs")

    rounds = observations.rounds
    if test.scenario and rounds and all(played.problem for played in rounds) and observations.layer_failure is None:
        cause = f"no round carried out the whole scenario; in the last, {rounds[-1].problem}"
        return Gap(Effect.RUN_UNKNOWN, NEMESIS_CHECK, cause)
    unread = _describe_unread(observations) if observations.after_healing else None
    if unread and is_invalid:
        return Gap(Effect.UNTRIED, RECOVERY, unread)
    if unread and seems_recovered:
        return Gap(Effect.RUN_UNKNOWN, RECOVERY, unread)
    return None


def _describe_unread(observations: RunObservations) -> str | None:
    """Return what the last examination had to read, but did not. It repeats these reads of earlier examinations."""
    last = observations.after_healing[-1]
    preload = observations.preloaded
    if preload is not None and last.read_preloaded < len(preload.keys):
        return f"only {last.read_preloaded} of {len(preload.keys)} preloaded keys were read at the end"
    return None
