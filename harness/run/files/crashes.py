"""Keep the file operations and data of the crashes that preceded a run's failures, in the run's directory."""

from __future__ import annotations

from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.agent.crash_data import MAX_BYTES
from splitbrain.harness.checks.judge import Judgement, judge
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Programs
from splitbrain.harness.environments.crash_recorder import CrashRecorder
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.nodes.warnings import EVIDENCE, EVIDENCE_ADVICE
from splitbrain.harness.run.files.history import HistoryFile
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.crash_files import locate_archive, locate_record, read_crashes
from splitbrain.harness.stored_runs.run import SavedResults
from splitbrain.harness.timeline.crash_choice import ViolationTimes, choose_crashes, find_violation_times

_CHECK_LIMIT_S = 3.0
"""The early check can be short: if it runs out of time, the crashes are kept until the complete check has decided."""


async def keep_crashes(
    test: Test, cluster: Cluster, observations: RunObservations, history: HistoryFile, run: Path
) -> None:
    """Save the crashes if the run may have failed. The nodes are gone at the real check, so it is checked now too."""
    environment = cluster.environment
    if not isinstance(environment, Programs) or not (environment.crashes.crashes or observations.exits):
        return
    hasty = replace(test, check_limit_s=min(test.check_limit_s, _CHECK_LIMIT_S))
    judgement = judge(hasty, observations, history.events())
    if judgement.verdict is not Verdict.VALID:
        try:
            await _save_crashes(environment.crashes, judgement, cluster, run)
        except (EnvironmentFailure, OSError) as error:
            environment.warnings.add(EVIDENCE, f"the crashes of the nodes could not be saved: {error}", EVIDENCE_ADVICE)


async def _save_crashes(recorder: CrashRecorder, judgement: Judgement, cluster: Cluster, run: Path) -> None:
    environment = cluster.environment
    addresses = {node: environment.location(node).address for node in environment.nodes}
    violations = _list_violation_times(judgement, environment.origin)
    for node in sorted({row.node for row in judgement.exits}):
        await recorder.record(node)  # nothing may have started it again
    crashes = [crash for of_node in recorder.crashes.values() for crash in of_node]
    served_s = {node: time_ns / 1e9 for node, time_ns in cluster.served_ns.items()}

    total_bytes = 0
    for crash in choose_crashes(crashes, judgement.faults, violations, served_s):  # the suspects get the room first
        no_data = crash.no_data or None
        if no_data is None and total_bytes >= MAX_BYTES:
            no_data = f"the run's archives reached the limit of {MAX_BYTES >> 20} MiB"
        archive = locate_archive(run, crash)
        kept = await recorder.fetch(replace(crash, no_data=no_data, addresses=addresses), archive)
        if not kept.no_data:
            total_bytes += archive.stat().st_size
        save(locate_record(run, kept), kept)


def _list_violation_times(judgement: Judgement, origin: Origin | None) -> list[ViolationTimes]:
    """Return the times of each violation. An unknown verdict counts as a violation after the end of the run."""
    if not judgement.failed_checks:
        return [ViolationTimes()]
    # The timeline reads results only in their stored form.
    fields = {"verdict": judgement.verdict, "reason": judgement.reason, "checks": judgement.checks, "origin": origin}
    saved = msgspec.json.decode(msgspec.json.encode(fields), type=SavedResults)
    return [find_violation_times(saved.with_failure_first(each), each.checker) for each in saved.signatures]


def remove_unless_failed(run: Path, verdict: Verdict) -> None:
    """Remove the crashes of a run whose complete check has found no violation."""
    if verdict is Verdict.INVALID:
        return
    for crash in read_crashes(run):
        locate_archive(run, crash).unlink(missing_ok=True)
        locate_record(run, crash).unlink()
