"""What a campaign's run leaves behind for the case that it is stopped, killed or timed out before it has results.

A history alone cannot be judged. Its check also needs the system's promises, and the ledger's excuses, such as a wrong
clock. So the run keeps these in `checkpoint.json`, which `checks.stopped` uses later, without the adapter's code.

The checkpoint also says which exits and log lines came before the stop. A service manager sends SIGTERM to every
process, and a correct node may then print a fatal line or crash, because its helper has gone. If the stop has reached
only this process, all that was seen counts. If it has reached the nodes too, nothing tells when each node got its
signal, so the exits, log lines and failed checks of the last half second do not count. A doubt that arises after that
moment, for example because a helper has exited, says nothing against a violation before it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import UNSET, Struct
from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.exit_policy import find_unexplained_exits
from splitbrain.harness.checks.fetched_logs import FetchedLogs
from splitbrain.harness.checks.logs import check_log_patterns
from splitbrain.harness.checks.node_exits import check_exits, exit_rows
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.checks.sightings import find_first_panic
from splitbrain.harness.checks.stopped import NEVER_S, Checkpoint, begin_checkpoint, measure_logs
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS, LOGS, RECOVERY, Excuse
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.store import CHECKPOINT, save

if TYPE_CHECKING:
    from splitbrain.harness.run.secrets import RunSecrets

_SAMPLE_S = 0.25
_KEPT_SAMPLES = 3
"""The oldest of these samples is at least half a second old."""


class _Sample(Struct, frozen=True):
    """The logs, the failed exits and checks, and the reasons of the excuses that the run has seen until some moment."""

    log_sizes: Mapping[str, int] = {}
    exits: Sequence[Exit] = ()
    reasons: Collection[str] = ()
    time_s: float = 0.0
    failed_checks: Sequence[str] = ()
    fetched_logs: FetchedLogs | None = None
    """The run's own search of its logs, which leaves no bytes to be searched later."""


class CheckpointWriter:
    """The writer of a cluster's `checkpoint.json`, which lacks the run's `secrets`."""

    def __init__(
        self, test: Test, cluster: Cluster, observations: RunObservations, run: Path, secrets: RunSecrets | None
    ) -> None:
        self._cluster = cluster
        self._observations = observations
        self._run = run
        self._secrets = secrets
        self._first = begin_checkpoint(test, cluster.system, run)
        self._samples = deque([_Sample()], maxlen=_KEPT_SAMPLES)
        self._is_ending = False
        cluster.ledger.on_excuse = self._save
        self._save()

    async def sample_forever(self) -> None:
        """Sample the logs and the crashes, and save the checkpoint when a failure is new or an excuse has ended."""
        saved = None
        while not self._is_ending:
            logs = self._measure_logs()
            # A node may answer SIGTERM with any exit status, and take its time. So only a crash says something.
            crashes = [*filter(self._observations.exit_policy.is_fatal, self._cluster.exits.seen)]
            reasons = {excuse.reason for excuse in self._observations.excuses}
            time_s = self._cluster.environment.now_ns() / 1e9
            self._samples.append(_Sample(logs, crashes, reasons, time_s, self._list_failed_checks()))
            ends = [excuse.end for excuse in self._observations.excuses]
            state = len(self._samples[0].exits), self._samples[-1].failed_checks, ends
            if state != saved:
                saved = state
                self._save()
            await self._cluster.environment.sleep(_SAMPLE_S)

    def note_start(self) -> None:
        """Note that the nodes have started, so that their secrets are known."""
        self._save()

    def note_teardown(self) -> None:
        """Note that whatever the nodes do from now on may be due to their end."""
        self._is_ending = True
        self._save()

    def note_fetched_logs(self) -> None:
        """Let the fetched logs and all exits count, unless the nodes have been told to stop."""
        if not self._cluster.environment.has_stop_reached_nodes:
            failures = [*filter(self._observations.exit_policy.is_failure, self._observations.exits or ())]
            exits = failures or self._samples[-1].exits
            sample = _Sample(
                exits=exits, failed_checks=self._list_failed_checks(), fetched_logs=self._observations.logs
            )
            has_panic = sample.fetched_logs is not None and find_first_panic(sample.fetched_logs) is not None
            if has_panic or self._check_logs(sample, self._copy_excuses(sample)).verdict is Verdict.UNKNOWN:
                # The stored logs must then stand in for the run's own search.
                sample = replace(sample, log_sizes=self._measure_logs())
            self._samples = deque([sample])
        self._save()

    def _measure_logs(self) -> dict[str, int]:
        return measure_logs(self._run, self._cluster.environment.nodes, self._first.logs)

    def _list_failed_checks(self) -> list[str]:
        """Return the names of the checks of the live cluster that have failed so far."""
        custom = self._observations.custom_checks
        failed = [name for name, check in custom.items() if check.verdict is Verdict.INVALID]
        has_recovery_failed = any(recovery.findings.failures for recovery in self._observations.recoveries)
        return [RECOVERY, *failed] if has_recovery_failed else failed

    def _save(self) -> None:
        # A full disk also stops the history, and the run then reports that.
        with suppress(EnvironmentFailure):
            save(self._run / CHECKPOINT, self._build())

    def _copy_excuses(self, settled: _Sample) -> list[Excuse]:
        """Return copies, so that the run's own checks do not find the excuses used. JSON has no infinity."""
        excuses = [replace(excuse, end=min(excuse.end, NEVER_S)) for excuse in self._observations.excuses]
        if self._cluster.environment.has_stop_reached_nodes:
            for excuse in excuses:
                if excuse.node is None and excuse.reason not in settled.reasons:
                    excuse.begin = max(excuse.begin, settled.time_s)
        return excuses

    def _check_logs(self, settled: _Sample, excuses: Sequence[Excuse]) -> Check:
        return check_log_patterns(self._observations.fatal_log_patterns, settled.fetched_logs, excuses)

    def _build(self) -> Checkpoint:
        observations = self._observations
        settled = self._samples[0]
        excuses = self._copy_excuses(settled)
        exits = find_unexplained_exits(settled.exits, excuses)
        checks = {
            EXITS: check_exits(exits, observations.exit_policy, observations.fatal_log_patterns, excuses),
            LOGS: self._check_logs(settled, excuses),
        }
        passed = self._cluster.environment.passed_variables
        results = replace(
            self._first.results,
            checks={name: check for name, check in checks.items() if check.verdict is Verdict.INVALID},
            exits=exit_rows(exits, observations.exit_policy),
            excuses=excuses,
            lists_wrong_clocks=True,
            origin=self._cluster.environment.origin,
            began_ns=observations.began_ns,
            system_version=observations.system_version,
            images=self._cluster.environment.images or UNSET,
            passed_variables=UNSET if passed is None else passed,
        )
        secrets = self._secrets
        has_stop_reached_nodes = self._cluster.environment.has_stop_reached_nodes
        return replace(
            self._first,
            results=results if secrets is None else secrets.hide_in_checkpoint(results),
            log_sizes=settled.log_sizes if self._is_ending else None,
            unconfirmed=settled.failed_checks if has_stop_reached_nodes else self._list_failed_checks(),
            has_adapter_secrets=secrets is not None and secrets.has_any_from_adapter(),
        )
