"""Made-up observations of a run and its results, for tests of its checks."""

from splitbrain.harness.checks.findings import Findings, Recovery, report_problem, report_unserved
from splitbrain.harness.checks.judge import judge
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.results import Coverage, Provenance, build_results


def examined(*, unserved=(), unhealthy=None, end_ns=0, earlier=(), **observations):
    """Return the observations of a run whose last examination has found this, which by default is nothing."""
    findings = report_problem(unhealthy) + report_unserved(unserved) + Findings(end_ns=end_ns)
    return RunObservations(recoveries=[*earlier, Recovery(findings=findings)], **observations)


def judge_run(test, observations, events):
    """Return the results of a run with one cluster."""
    return build_results(test, [judge(test, observations, events)], Coverage(), Provenance())
