"""Build the test for a replay, and count how often a failure reproduces.

The simulator repeats a run exactly from its definition, so the digests must be equal. Timing on real nodes is never the
same twice, so there the recorded fault schedule is injected again, as many times as requested.

`harness.commands.replay` runs the tests and prints the output.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness import options
from splitbrain.harness.environments import AUTO
from splitbrain.harness.environments.hosts_option import EXISTING_HOST_ENVIRONMENTS
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import shell
from splitbrain.harness.failure_rate_bound import upper_bound
from splitbrain.harness.failure_signature import Signature, all_signatures, legacy_signature, signature_of
from splitbrain.harness.options import OPTIONS
from splitbrain.harness.replay_command_line import sensitive_settings, user_code_flags
from splitbrain.harness.run.failure_artefact import Artefact, first_signature
from splitbrain.harness.run.judge import Results
from splitbrain.harness.test import Test, with_schedule
from splitbrain.harness.version import VERSION

GOOD, BAD, CANNOT_TELL = 0, 1, 125
"""The exit codes that `git bisect run` understands."""

_CONFIDENCE = 0.95


def is_exact_replay(artefact: Artefact, environment: str) -> bool:
    """Return whether a replay in that environment repeats the run exactly, not just its faults."""
    return environment == artefact.definition.environment == SimEnvironment.name


def build_replay_test(artefact: Artefact, environment: str, number: int, aim_anew: bool = False) -> Test:
    """Return the test for replay `number`, counted from 0.

    In the simulator, replay `number` uses the recorded seed plus `number`. Unless `is_exact_replay` holds, faults
    follow the recorded schedule, and with `aim_anew` a fault that targeted the leader hits the current leader instead
    of the recorded node. In another environment, the options that only some environments have are reset.
    """
    seed = artefact.seed + (number if environment == SimEnvironment.name else 0)
    test = msgspec.structs.replace(artefact.definition, seed=seed, version=VERSION)
    if is_exact_replay(artefact, environment):
        return test
    schedule = tuple(
        msgspec.structs.replace(window, resolved=None if aim_anew else window.resolved) for window in artefact.schedule
    )
    if environment != test.environment:
        defaults = {name: option.default for name, option in OPTIONS.items() if option.environments}
        test = msgspec.structs.replace(test, environment=environment, **defaults)
    return with_schedule(test, schedule)


# -- how often ---------------------------------------------------------------------------------------------------------


class Tally(msgspec.Struct, frozen=True):
    """How many conclusive replays failed with the signature `failure`, and the resulting failure rate.

    `other` counts replays that failed differently. If `failure` is None, every failure matches. `low` and `high` bound
    the exact 95 % confidence interval (Clopper and Pearson, 1934). Inconclusive replays are counted only in `unknown`.
    """

    failure: Signature | None
    failed: int
    other: int
    conclusive: int
    unknown: int
    low: float
    high: float

    def __str__(self) -> str:
        if not self.conclusive:
            return f"inconclusive: none of {self.unknown} replays reached a verdict"
        how = f" as recorded ({self.failure})" if self.failure else ""
        others = f", {self.other} differently" if self.other else ""
        unknown = f"; {self.unknown} more were inconclusive" if self.unknown else ""
        rate = f"the failure rate is {self.low:.1%} to {self.high:.1%} with 95 % confidence"
        return f"{self.failed} of {self.conclusive} replays failed{how}{others}{unknown}: {rate}"


def tally_replays(failure: Signature | None, outcomes: Sequence[Results]) -> Tally:
    """Count the outcomes of the replays of a run whose signature was `failure`."""
    invalid = [results for results in outcomes if results.verdict == Verdict.INVALID]
    same = [find_recurrence(failure, results) is not None for results in invalid]
    conclusive = sum(results.verdict != Verdict.UNKNOWN for results in outcomes)
    low, high = confidence_interval(sum(same), conclusive)
    return Tally(failure, sum(same), len(same) - sum(same), conclusive, len(outcomes) - conclusive, low, high)


def find_recurrence(
    recorded: Signature | None, results: Results, same_shape: bool = False, may_be_legacy: bool = True
) -> Signature | None:
    """Return the signature of a violation of the recorded rule, or None. Without a recorded one, any violation matches.

    With `may_be_legacy`, the recorded signature also matches if it equals the legacy signature of its check.
    """
    if recorded is None:
        return first_signature(results)
    name = recorded.checker
    if (check := results.failed_checks.get(name)) is None:
        return None

    def is_same(signature: Signature) -> bool:
        return signature == recorded if same_shape else signature.rule == recorded.rule

    first = signature_of(name, check) if may_be_legacy and is_same(legacy_signature(name, check)) else None
    return next(filter(is_same, all_signatures(name, check)), first)


def confidence_interval(failed: int, runs: int, confidence: float = _CONFIDENCE) -> tuple[float, float]:
    """Return the exact two-sided confidence interval of the failure rate, given `failed` of `runs`."""
    if runs == 0:
        return 0.0, 1.0
    one_sided = (1 + confidence) / 2
    return 1 - upper_bound(runs - failed, runs, one_sided), upper_bound(failed, runs, one_sided)


def bisect_code(failure: Signature | None, outcomes: Sequence[Results]) -> int:
    """Return the exit code for `git bisect run`: 1 if the recorded check fails, 0 if all is valid, else 125.

    Comparing the check is enough: one bug may look different from version to version.
    """
    if any(failure is None or name == failure.checker for results in outcomes for name in results.failed_checks):
        return BAD
    valid = bool(outcomes) and all(results.verdict == Verdict.VALID for results in outcomes)
    return GOOD if valid else CANNOT_TELL


def with_code(test: Test, system: str | None = None, workload: str | None = None) -> Test:
    """Return the test with its system and workload replaced by those given.

    Raises `UsageError` if the recorded test names code outside the installed packages that is not replaced. Records are
    untrusted, so such code runs only if the user names it.
    """
    if missing := user_code_flags("" if system else test.system, "" if workload else test.workload):
        raise UsageError(f"the recorded test runs custom code; if you trust that, add {' '.join(missing)}")
    return msgspec.structs.replace(test, system=system or test.system, workload=workload or test.workload)


def with_hosts(test: Test, env: str | None, hosts: str | None) -> Test:
    """Return the test with these hosts, if its environment uses existing machines.

    Raises `UsageError` if `hosts` is None. Records are untrusted, and faults would hit the machines that they name.
    """
    if (env or test.environment) not in EXISTING_HOST_ENVIRONMENTS:
        return test
    if hosts is None:
        recorded_hosts = shell(test.hosts or "FILE")
        raise UsageError(
            f"the recorded test injects faults into existing machines; if they are yours, add --hosts {recorded_hosts}"
        )
    return msgspec.structs.replace(test, hosts=hosts)


def with_sensitive_settings(test: Test, env: str | None, values: Mapping[str, object]) -> Test:
    """Return the test with the user's `SENSITIVE_SETTINGS`. Raises `UsageError` if a recorded one is missing."""
    settings = {name: value for name, value in values.items() if value != options.OPTIONS[name].default}
    recorded = sensitive_settings(test) if env in (None, AUTO, test.environment) else {}
    if missing := {name: value for name, value in recorded.items() if name not in settings}:
        flags = shlex.join(options.to_arguments(missing))
        raise UsageError(f"the recorded test has security-sensitive settings; if you trust them, add {flags}")
    return msgspec.structs.replace(test, **settings)
