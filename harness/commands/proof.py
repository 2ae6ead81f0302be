"""`splitbrain replay --prove-fix` and `--bisect`: replay a run until it is known whether its bug is there."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from click.exceptions import Abort, Exit

from splitbrain.checkers.result import Verdict
from splitbrain.harness.commands.console.progress import format_duration
from splitbrain.harness.commands.replays import Replay
from splitbrain.harness.errors import INTERRUPTED, EnvironmentFailure, Interrupted, InterruptedElsewhere, UsageError
from splitbrain.harness.replay.plan import follows_seed
from splitbrain.harness.replay.proof import (
    NO_RATE,
    RECURRENCES,
    MeasuredRate,
    describe_proof,
    judge_fix,
    read_rate,
    save_rate,
)

# The exit codes that `git bisect run` understands.
GOOD = 0
BAD = 1
CANNOT_TELL = 125

MAX_MEASURING_REPLAYS = 200
"""Without `--times`, how many replays may try to measure the rate. A rarer failure is better shrunk first."""


class _Conclusion(NamedTuple):
    verdict: Verdict
    reason: str
    rate: MeasuredRate | None


@dataclass(frozen=True)
class Limits:
    """The options `--times` and `--wall`. A replay that has begun is never cut off: that would distort the rate."""

    times: int | None = None
    wall_s: int | None = None

    def repeat(self, replay: Replay, first_number: int, is_done: Callable[[], bool]) -> str:
        """Replay until `is_done`. If a limit comes first, return the end of a sentence that names it."""
        began_s = time.monotonic()
        while not is_done():
            if len(replay.runs) == self.times:
                return "; raise --times"
            if self.wall_s is not None and time.monotonic() - began_s >= self.wall_s:
                return "; raise --wall"
            replay.run_once(first_number + len(replay.runs))
            replay.say_outcome(f"replay {len(replay.runs)}")
        return ""


def prove_fix(replay: Replay, limits: Limits) -> Verdict:
    """Measure the rate of the failure or, if the run has one, test the fix. Print and return the verdict."""
    if replay.recorded_results is None:
        raise UsageError("--prove-fix: give the directory of a failed run, in which the rate of its failure is kept")
    replay.prepare()
    rate = _find_rate(replay)
    verdict, reason, rate = _measure(replay, limits) if rate is None else _test_fix(replay, rate, limits)
    if replay.terminal.json:
        proof = {"verdict": verdict, "reason": reason, "measured": rate, "required": rate and rate.required}
        replay.terminal.document({**proof, **replay.describe_runs()})
    else:
        replay.terminal.verdict(verdict, f"{verdict}: {reason}")
    return verdict


def _find_rate(replay: Replay) -> MeasuredRate | None:
    """Return the run's rate, if it was measured with the options of these replays."""
    rate = read_rate(replay.recorded, replay.artefact.failure) if replay.recorded_results else None
    if rate is None:
        return None
    if (rate.environment, rate.aim_anew, rate.fails_fast) == (replay.environment, replay.aim_anew, replay.fails_fast):
        return rate
    replay.terminal.say("the run's rate does not apply: it was measured with another --env, --aim-anew or --fail-fast")
    return None


def _measure(replay: Replay, limits: Limits) -> _Conclusion:
    if not os.access(replay.recorded, os.W_OK):
        raise UsageError(f"{replay.recorded}: the rate cannot be saved there; copy the run to a writable directory")
    replay.terminal.say(f"no rate is known yet; if this is the build that failed, measuring {RECURRENCES} recurrences")
    began_s = time.monotonic()
    first_number = 1 if follows_seed(replay.environment) else 0  # the recorded seed was chosen because it fails
    limits = Limits(limits.times or MAX_MEASURING_REPLAYS, limits.wall_s)
    advice = limits.repeat(replay, first_number, lambda: replay.tally.failed >= RECURRENCES or replay.is_other_build)
    tally = replay.tally
    if replay.is_other_build:
        if tally.failed:
            return _Conclusion(Verdict.INVALID, describe_proof(tally, 1), None)
        reason = f"this is not the build that failed, and {NO_RATE}{tally.describe_uncounted()}"
        return _Conclusion(Verdict.UNKNOWN, f"{reason}; run this command on the build that failed first", None)
    if advice:
        return _Conclusion(Verdict.UNKNOWN, f"no rate was measured: {tally}{advice}, or shrink the run first", None)

    rate = MeasuredRate(
        tally=tally,
        seconds=round((time.monotonic() - began_s) / tally.total, 2),
        environment=replay.environment,
        aim_anew=replay.aim_anew,
        fails_fast=replay.fails_fast,
    )
    save_rate(replay.recorded, rate)
    next_step = f"fix the bug, and run this command again for {replay.recorded}; {_describe_effort(replay, rate)}"
    return _Conclusion(Verdict.UNKNOWN, f"{rate}{tally.describe_uncounted()}. Now {next_step}", rate)


def _test_fix(replay: Replay, rate: MeasuredRate, limits: Limits) -> _Conclusion:
    replay.terminal.say(f"{rate}; {_describe_effort(replay, rate)}")
    required = rate.required
    advice = limits.repeat(replay, 0, lambda: judge_fix(replay.tally, required) is not None)
    verdict = judge_fix(replay.tally, required) or Verdict.UNKNOWN
    reason = describe_proof(replay.tally, required) + advice
    if verdict is Verdict.VALID and replay.is_same_build:
        doubt = "the system's version is that of the failed run, so something other than a fix may be the reason"
        return _Conclusion(Verdict.UNKNOWN, f"{reason}; but {doubt}; if you have fixed it, set a new `version`", rate)
    return _Conclusion(verdict, reason, rate)


def _describe_effort(replay: Replay, rate: MeasuredRate) -> str:
    # A replay that fails may end early, but a valid one on real nodes takes its whole time limit.
    least_s = 0 if follows_seed(replay.environment) else replay.artefact.definition.time_limit_s
    duration = format_duration(rate.required * max(rate.seconds, least_s))
    return f"a proof needs {rate.required} valid replays, which take about {duration}"


def bisect(replay: Replay, times: int | None) -> int:
    """Replay as often as a proof needs, print the outcome, and return the exit code for `git bisect run`.

    That is 125 if this version or machine cannot run the test, or crashes.
    """
    try:
        replay.prepare()
        replay.warn_if_version_differs()
        rate = _find_rate(replay)
        required = times or (rate.required if rate else 1)
        Limits().repeat(replay, 0, lambda: judge_fix(replay.tally, required) is not None)
    except Exit as child_exit:  # raised for the child process that ran the replays; an interrupt ends the bisection
        return child_exit.exit_code if child_exit.exit_code in (GOOD, BAD, INTERRUPTED) else CANNOT_TELL
    except (Abort, Interrupted, InterruptedElsewhere):
        raise
    except (UsageError, EnvironmentFailure) as error:
        replay.terminal.say(f"this version cannot run the test here: {error}")
        return CANNOT_TELL
    except (Exception, SystemExit) as error:  # noqa: BLE001 - no verdict, and 255 would end the bisection
        replay.terminal.crash(error)
        return CANNOT_TELL

    code = {Verdict.VALID: GOOD, Verdict.INVALID: BAD}.get(judge_fix(replay.tally, required) or Verdict.UNKNOWN)
    if code == GOOD and replay.has_lost_seed:
        replay.terminal.say("this replay cannot clear a commit; find a failing seed again, and bisect with that run")
        code = None
    elif code == GOOD and rate is None:
        replay.terminal.say(f"{NO_RATE}; measure it first on a bad commit, with `splitbrain replay RUN --prove-fix`")
    elif code == GOOD and rate is not None and required < rate.required:
        replay.terminal.say(f"at the measured rate, a proof needs {rate.required} valid replays; leave out --times")
    code = CANNOT_TELL if code is None else code
    replay.terminal.lines([f"{code}: {describe_proof(replay.tally, required)}"])
    return code
