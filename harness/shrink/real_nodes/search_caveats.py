"""Say what is not known about the scenario that a search has found."""

from __future__ import annotations

from splitbrain.harness.shrink.real_nodes.fresh_clusters import FreshClusters
from splitbrain.harness.shrink.real_nodes.search import ScenarioSearch
from splitbrain.harness.test import Test
from splitbrain.harness.workloads import WORKLOADS


def list_notes(test: Test, search: ScenarioSearch, clusters: FreshClusters) -> list[str]:
    """Return the limits of what the search has shown."""
    notes, best = [], search.best
    if not (workload := WORKLOADS.find(test.workload)).is_repeatable:
        cause = f"the workload {workload.name} cannot run in rounds, because it does not set `is_repeatable`"
        notes.append(f"{cause}; each cluster ran a single round")
    score = search.scores[best] if best is not None and search.reliable is None else None
    if score is not None and score.failures < score.attempts:
        rate = f"this scenario failed in {score.failures} of {score.attempts} attempts, and none failed reliably"
        notes.append(f"the failure is too rare to shrink in this time: {rate}; try a larger --wall")
    elif best is not None and not search.is_finished:
        notes.append("the search ended before it had tried every simpler scenario; a larger --wall may find one")
    scores = [score for candidate, score in search.scores.items() if not candidate.faults]
    if best is not None and best.faults and (attempts := sum(score.attempts for score in scores)):
        failures = sum(score.failures for score in scores)
        notes.append(f"without faults, it failed in {failures} of {attempts} attempts; other faults may cause it too")
    notes += [
        f"a cluster of size {size} did not form, and was not tried again" for size in sorted(search.impossible_sizes)
    ]
    others = clusters.other_failures.most_common(3)
    return [*notes, *(f"{count} of the attempts failed differently: {signature}" for signature, count in others)]
