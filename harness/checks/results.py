"""The format of `results.json`, and the one function that builds it from the judgements of a run's clusters."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.checks.audit import Audit
from splitbrain.harness.checks.coverage import (
    ErrorShare,
)
from splitbrain.harness.checks.doubts import apply_doubts
from splitbrain.harness.checks.exercised import FAULT, PairRow, PointRow, Request, derive_request, sum_point_rows
from splitbrain.harness.checks.findings import merge_audits
from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.checks.node_exits import ExitRow
from splitbrain.harness.checks.observations import Round
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.checks.requests import list_layers
from splitbrain.harness.cluster.ledger import Downtime, Excuse
from splitbrain.harness.definition.builder import format_command
from splitbrain.harness.definition.spellings import Spellings
from splitbrain.harness.definition.test import Test
from splitbrain.harness.gaps import (
    Gap,
    WarningRow,
    derive_omissions,
    derive_skipped,
    derive_untried,
    derive_warning_rows,
    derive_warnings,
)
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.safety.variables import Occurrence
from splitbrain.harness.systems.program import Program


class EarlierCluster(msgspec.Struct, frozen=True):
    """The record of a cluster that passed before the run's last one. Its times count from its own start."""

    operations: Mapping[str, int]
    faults: Sequence[FaultRow]
    exits: Sequence[ExitRow]
    downtime: Sequence[Downtime]
    excuses: Sequence[Excuse]


class Results(msgspec.Struct, frozen=True):
    """The content of `results.json`.

    - `deciding_check` names the check that gave the `reason` and `is_out_of_memory`.
    - `names_dirty_reads` is false in the results of earlier releases, which gave these the signature of a loss.
    - `lists_wrong_clocks` is false in the results of earlier releases, whose `excuses` lack the clock faults.
    - `digest` is equal for two simulated runs that behaved identically, and None on real nodes.
    - `lines` has the line count of each checked file, so that a truncated copy is detected.
    - `began_ns` is the time in the history to which scheduled faults and operations are relative.
    - `exits` lists the exits of nodes that no fault explains.
    - `rounds` are the rounds of a scenario.
    - `ended_early` is the time in the history, in seconds, at which `--fail-fast` saw a violation.
    - `versions` has the versions of Python and of the libraries of a simulated program.
    - `is_repeatable` says whether a second run of a failed simulated program had the same digest.
    - `layers` lists the layers that the faults need and the environment has, even if this machine lacks them.
    - `points` are the crash points of a run with the disk layer, and `last_point` is the last hit before a failure.
    - `profile` is the profile of `explore` that the run really had.
    - `leader_changes` counts the elections in the logs, and `failovers` how often another node was seen to take over.
    - `images` has the id of the image of each Compose service, or of each image that the adapter names.
    - `requests` says what was asked and what happened.
    - `requests`, `skipped`, `warnings`, `omissions` and `untried` are derived from the run's gaps (`harness.gaps`).
    - `downtime` and `excuses` come from `cluster.ledger`, and `variables` from `stored_runs.occurrences`.
    - `settings` are the settings of the system that were given or drawn.
    - `audit` says what clients looked at after the last fault.
    - `earlier_clusters` are the other clusters of a run that crashes first starts.
    - `omissions` has advice for each of the `exercised.OMISSIONS` that applies.
    - `preloaded` counts the keys that were written before the first fault.
    - `warning_details` has each kind of warning with its parts, where `warnings` has one text for each topic.
    - `untried` says what an invalid run has not checked because of its failures.
    - `conditions` has each action under each condition, if the run sweeps them.
    """

    verdict: Verdict
    reason: str
    checks: Mapping[str, Check]
    operations: Mapping[str, int]
    faults: Sequence[FaultRow]
    skipped: Mapping[str, str]
    leader_changes: int | None
    seed: int
    version: str
    command: str
    digest: str | None = None
    origin: Origin | None = None
    system_version: str = ""
    programs: Mapping[str, Program] = {}
    lines: Mapping[str, int] = {}
    tested: str = ""
    errors: Sequence[ErrorShare] = ()
    began_ns: int | None = None
    spellings: Spellings = Spellings()
    is_out_of_memory: bool = False
    exits: Sequence[ExitRow] = ()
    layers: Sequence[str] = ()
    rounds: Sequence[Round] | UnsetType = UNSET
    ended_early: float | UnsetType = UNSET
    versions: Mapping[str, str] | UnsetType = UNSET
    is_repeatable: bool | UnsetType = UNSET
    points: Sequence[PointRow] | UnsetType = UNSET
    profile: str | UnsetType = UNSET
    failovers: int | UnsetType = UNSET
    expects_failover: bool = False
    warnings: Mapping[str, str] = {}
    images: Mapping[str, str] | UnsetType = UNSET
    requests: Sequence[Request] = ()
    downtime: Sequence[Downtime] = ()
    excuses: Sequence[Excuse] = ()
    settings: Mapping[str, str] | UnsetType = UNSET
    variables: Sequence[Occurrence] | UnsetType = UNSET
    deciding_check: str | UnsetType = UNSET
    last_point: str | UnsetType = UNSET
    audit: Audit | UnsetType = UNSET
    earlier_clusters: Sequence[EarlierCluster] | UnsetType = UNSET
    omissions: Mapping[str, str] | UnsetType = UNSET
    preloaded: int | UnsetType = UNSET
    names_dirty_reads: bool = False
    untried: Sequence[str] | UnsetType = UNSET
    warning_details: Sequence[WarningRow] = ()
    lists_wrong_clocks: bool = False
    conditions: Sequence[PairRow] | UnsetType = UNSET

    @property
    def failed_checks(self) -> dict[str, Check]:
        return {name: check for name, check in self.checks.items() if check.verdict == Verdict.INVALID}


class Coverage(msgspec.Struct, frozen=True, kw_only=True):
    """What a whole run has exercised and missed, beyond what the judgement of each cluster says."""

    gaps: Sequence[Gap] = ()
    retries: Sequence[Request | Gap] = ()
    """The requests to retry crash points that have failed before."""
    conditions: Sequence[PairRow] = ()
    failovers: int | None = None
    expects_failover: bool = False


class Provenance(msgspec.Struct, frozen=True, kw_only=True):
    """What a run's files and its machine say about the run. No verdict depends on it."""

    directory: str = "RUN"
    leader_changes: int | None = None
    lines: Mapping[str, int] = {}
    spellings: Spellings = Spellings()
    versions: Mapping[str, str] = {}


def build_results(test: Test, clusters: Sequence[Judgement], coverage: Coverage, provenance: Provenance) -> Results:
    """Return the results of a run. The last of its clusters decides the verdict."""
    *earlier, last = clusters
    observations = last.observations
    points = sum_points(clusters)
    return Results(
        verdict=last.verdict,
        reason=last.reason,
        checks=last.checks,
        deciding_check=last.deciding_check,
        is_out_of_memory=last.checks[last.deciding_check].is_out_of_memory,
        names_dirty_reads=True,
        lists_wrong_clocks=True,
        last_point=last.last_point or UNSET,
        # What has happened.
        operations=last.operations,
        errors=last.errors,
        faults=last.faults,
        exits=last.exits,
        downtime=observations.downtime,
        excuses=observations.excuses,
        rounds=observations.rounds or UNSET,
        earlier_clusters=[*map(_summarize_cluster, earlier)] or UNSET,
        began_ns=observations.began_ns,
        ended_early=UNSET if observations.ended_early_ns is None else observations.ended_early_ns / 1e9,
        leader_changes=provenance.leader_changes,
        # What was tested, and what was not.
        requests=[*_combine_requests(clusters), *map(derive_request, coverage.retries)],
        skipped=derive_skipped(last.gaps),
        warnings=derive_warnings(coverage.gaps),
        warning_details=derive_warning_rows(coverage.gaps),
        omissions=derive_omissions(coverage.gaps) if last.has_formed else UNSET,
        untried=(derive_untried(last.gaps) or UNSET) if last.failed_checks else UNSET,
        audit=merge_audits(observations.after_healing) or UNSET,
        profile=last.profile or UNSET,
        layers=list_layers(test),
        points=UNSET if points is None else points,
        conditions=coverage.conditions or UNSET,
        preloaded=UNSET if observations.preloaded is None else len(observations.preloaded.keys),
        failovers=UNSET if coverage.failovers is None else coverage.failovers,
        expects_failover=coverage.expects_failover,
        # What is needed to repeat the run.
        tested=test.tested,
        seed=test.seed,
        version=test.version,
        command=format_command(test, provenance.directory),
        settings={name: str(value) for name, value in test.settings().items()} or UNSET,
        digest=observations.digest,
        origin=observations.origin,
        system_version=observations.system_version,
        programs=observations.programs,
        images=observations.images or UNSET,
        lines=provenance.lines,
        spellings=provenance.spellings,
        versions=provenance.versions or UNSET,
    )


def sum_points(clusters: Sequence[Judgement]) -> Sequence[PointRow] | None:
    """Return the crash points of all clusters. None without the disk layer."""
    return sum_point_rows(row for cluster in clusters for row in cluster.points or ()) or clusters[-1].points


def _summarize_cluster(cluster: Judgement) -> EarlierCluster:
    observations = cluster.observations
    return EarlierCluster(
        cluster.operations, cluster.faults, cluster.exits, observations.downtime, observations.excuses
    )


def _combine_requests(clusters: Sequence[Judgement]) -> list[Request]:
    """Return each request once. It has happened if it did in any cluster, and the faults of all clusters count."""
    if len(clusters) == 1:  # a test may list the same fault twice
        return [*map(derive_request, clusters[0].requests)]
    combined: dict[tuple[str, str], Request] = {}
    for cluster in clusters:
        for request in map(derive_request, cluster.requests):
            key = request.kind, request.name
            earlier = combined.get(key)
            if earlier is None or not earlier.count:
                combined[key] = request
            elif request.kind == FAULT:
                combined[key] = msgspec.structs.replace(earlier, count=earlier.count + request.count)
            elif request.count:  # the evidence of a profile already includes the earlier clusters
                combined[key] = request
    return list(combined.values())


# -- for a wrapper, which learns of its own shortcomings only when the results exist


def add_doubts(results: Results, doubts: Sequence[Excuse]) -> Results:
    """Return the results with further doubts in their ledger, and with the verdict that then remains."""
    checks = apply_doubts(results.checks, doubts)
    verdict = merge(check.verdict for check in checks.values())
    preferred = [results.deciding_check] if results.deciding_check else []
    deciding = next(name for name in (*preferred, *checks) if checks[name].verdict is verdict)
    return msgspec.structs.replace(
        results,
        checks=checks,
        verdict=verdict,
        deciding_check=deciding,
        reason=checks[deciding].reason,
        last_point=results.last_point if verdict is Verdict.INVALID else UNSET,
        excuses=[*results.excuses, *doubts],
    )


def add_warning(results: Results, warning: Gap) -> Results:
    """Return the results with a warning on a topic that they do not have yet."""
    return msgspec.structs.replace(
        results,
        warnings={**results.warnings, **derive_warnings([warning])},
        warning_details=[*results.warning_details, *derive_warning_rows([warning])],
    )
