"""Measure the machine's load during a run, and say so if a timeout expired while the machine was overloaded.

The load never changes a verdict. A broken system may cause the load itself, and is no less broken on a busy machine.
"""

from __future__ import annotations

from statistics import fmean

from splitbrain.harness.agent.deadline import read_load
from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.checks.liveness import rests_on_timeout
from splitbrain.harness.checks.outcome import LivenessViolation
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.definition.test import Test
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.nodes.runtime import Runtime
from splitbrain.harness.nodes.timeouts import describe_setting

LOAD = "load"
"""The topic of the warning."""

_OVERLOAD = 2.0
"""From this many threads for each processor, everything takes at least twice as long as on an idle machine."""

_PERIOD_S = 1.0


class LoadRecord:
    """Samples of how many threads compete for each processor of this machine, by their time in the history."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._loads: dict[int, float] = {}

    async def sample_forever(self) -> None:
        while True:
            self._loads[self._runtime.now_ns()] = read_load()
            await self._runtime.sleep(_PERIOD_S)

    def average(self, seconds: float, end_ns: int | None = None) -> float:
        """Return the mean load in the seconds before `end_ns`, or before the last sample; 1 if nothing is known."""
        if end_ns is None:
            end_ns = max(self._loads, default=0)
        begin_ns = end_ns - max(seconds, _PERIOD_S) * 1e9
        loads = [load for time_ns, load in self._loads.items() if begin_ns <= time_ns <= end_ns]
        return fmean(loads) if loads else 1.0


def report_overload(test: Test, cluster: Judgement, record: LoadRecord) -> list[Gap]:
    """Return a warning if the cluster did not start or serve in time while the machine was overloaded."""
    loads = [record.average(each.limit_s, _find_end_ns(cluster, each)) for each in _list_timeouts(cluster)]
    if blames_timeout(cluster.observations.failure or ""):
        loads.append(record.average(test.timeouts.startup_timeout))
    return report_load(max(loads, default=1.0))


def report_load(load: float) -> list[Gap]:
    """Return the warning for a timeout that expired under this load; none if the load was normal."""
    if load < _OVERLOAD:
        return []
    message = f"the failure rests on a timeout, and this machine was overloaded: {load:.1f} threads for each processor"
    return [Gap(Effect.WARN, LOAD, message, "repeat the test on an idle machine, or with longer timeouts")]


def blames_timeout(message: str) -> bool:
    """Return whether an error is that of an expired startup or recovery timeout. Each advises raising its timeout."""
    return any(describe_setting(name) in message for name in ("startup_timeout", "recovery_timeout"))


def _list_timeouts(cluster: Judgement) -> list[LivenessViolation]:
    """Return the stalls and the failures to recover that rest only on a timeout."""
    violations = [failure.violation for failure in cluster.checks[RECOVERY].failures]
    return [each for each in violations if isinstance(each, LivenessViolation) and rests_on_timeout(each)]


def _find_end_ns(cluster: Judgement, violation: LivenessViolation) -> int | None:
    """Return when the violation's time ran out. Unless it has a time, that is the end of the failed examination."""
    if violation.time_ns is not None:
        return violation.time_ns
    examinations = (recovery.findings for recovery in cluster.observations.recoveries)
    return next((findings.end_ns or None for findings in examinations if findings.failures), None)
