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
from splitbrain.harness.failures.preceding import PrecedingFaults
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
    """A cluster that passed its checks before the run's last cluster was started. Times count from its own start."""

    operations: Mapping[str, int]
    """The number of client operations, as for the last cluster."""
    faults: Sequence[FaultRow]
    """Every fault that was injected into this cluster."""
    exits: Sequence[ExitRow]
    """Every exit of a node that no fault explains."""
    downtime: Sequence[Downtime]
    """The periods in which nodes were down."""
    excuses: Sequence[Excuse]
    """The periods in which a failure was not held against the system."""


class Results(msgspec.Struct, frozen=True):
    """The results of a run. `splitbrain run --json` prints the same object."""

    verdict: Verdict
    """The worst verdict of all checks. `invalid` is worse than `unknown`, which is worse than `valid`."""
    reason: str
    """The reason that the deciding check gave for its verdict."""
    checks: Mapping[str, Check]
    """The result of each check, by the name of the check."""
    operations: Mapping[str, int]
    """The number of client operations: their `total`, and how many ended as `ok`, `fail` and `info`. An operation that
    never ended counts as `info`.
    """
    faults: Sequence[FaultRow]
    """Every fault with its evidence, in the order in which the faults began."""
    skipped: Mapping[str, str]
    """Each fault or profile that was not possible, with the reason."""
    leader_changes: int | None
    """The number of elections that were won, including the first election. None if the system does not log
    elections.
    """
    seed: int
    """The seed of the run's random choices."""
    version: str
    """The version of splitbrain."""
    command: str
    """The command that repeats the run."""
    digest: str | None = None
    """A hash that is equal for two runs in `sim` or `vm` in which everything happened identically. None in other
    environments.
    """
    origin: Origin | None = None
    """The readings of the machine's clocks at time 0 of the history."""
    system_version: str = ""
    """The version of the system under test. It is empty for the built-in Raft."""
    programs: Mapping[str, Program] = {}
    """For a built-in database, the program that each node ran."""
    lines: Mapping[str, int] = {}
    """The number of lines in each file that was checked, so that a truncated copy of the run is detected."""
    tested: str = ""
    """A description of the system under test, such as `the built-in Raft with bug Q1`."""
    errors: Sequence[ErrorShare] = ()
    """The three most frequent errors of clients, and one entry for all other errors."""
    began_ns: int | None = None
    """When the schedule of faults and operations began, on the history's clock. The times in that schedule count from
    this moment.
    """
    spellings: Spellings = Spellings()
    """Equivalent ways to write the run's options, by which a baseline matches the run."""
    is_out_of_memory: bool = False
    """Whether the verdict is unknown because the deciding check ran out of memory."""
    exits: Sequence[ExitRow] = ()
    """Every exit of a node that no fault explains."""
    layers: Sequence[str] = ()
    """The layers, such as `disk` and `clock`, that the faults need and that the environment offers. A layer is listed
    even if this machine could not provide it.
    """
    rounds: Sequence[Round] | UnsetType = UNSET
    """The rounds of a scenario, or the episodes of `--nemesis explore`."""
    ended_early: float | UnsetType = UNSET
    """When `--fail-fast` saw a violation and stopped the run, in seconds since the start of the history."""
    versions: Mapping[str, str] | UnsetType = UNSET
    """For a simulated program, the versions of Python and of the libraries that the program imported. For a run in
    `vm`, the hash of the guest's `image` and the version of `QEMU`.
    """
    is_repeatable: bool | UnsetType = UNSET
    """Only for a simulated program whose run failed: whether a second run had the same digest."""
    points: Sequence[PointRow] | UnsetType = UNSET
    """The crash points that nodes came to. Only a run with the disk layer or the link layer has this field."""
    profile: str | UnsetType = UNSET
    """With `--nemesis explore`, the profile that the run really had."""
    failovers: int | UnsetType = UNSET
    """How often another node was seen to take over as the leader. Only a system with `has_leader` has this field. The
    first election and re-elections do not count. The number is a lower bound, because `status` is called twice a second
    on real nodes, and only around faults in the simulator.
    """
    expects_failover: bool = False
    """Whether the system and its number of nodes allow another node to take over as the leader."""
    warnings: Mapping[str, str] = {}
    """What the run did not exercise or could not confirm, as one text for each topic. The topics are listed under
    "Warnings".
    """
    images: Mapping[str, str] | UnsetType = UNSET
    """The id of each image that a node or a helper ran in: by service for a Compose project, by node for attached
    containers, and otherwise by the name of the image.
    """
    requests: Sequence[Request] = ()
    """What the run was asked to test, and whether that happened."""
    downtime: Sequence[Downtime] = ()
    """The periods in which nodes were down."""
    excuses: Sequence[Excuse] = ()
    """The periods in which a failure was not held against the system."""
    settings: Mapping[str, str] | UnsetType = UNSET
    """The settings of the system that were given with `--tuning`, or that were chosen at random for this run."""
    variables: Sequence[Occurrence] | UnsetType = UNSET
    """The places in the run's raw files that have secrets, so that later reports can hide the secrets. The secrets
    themselves are not stored here. A run that ends without results has this list in `secret-places.json`.
    """
    deciding_check: str | UnsetType = UNSET
    """The name of the check that gave the `reason`. Without this field, splitbrain finds the check by
    comparing the reasons.
    """
    last_point: str | UnsetType = UNSET
    """In an invalid run, the last crash point that a fault hit before the violation, in the same round. The field is
    absent if there is no such point. If the file lacks `deciding_check`, splitbrain reads the point from the `reason`.
    """
    audit: Audit | UnsetType = UNSET
    """What clients read and wrote after the last fault."""
    earlier_clusters: Sequence[EarlierCluster] | UnsetType = UNSET
    """In a run that crashes first starts, each cluster before the last. The fields `warnings`, `requests`, `points` and
    `failovers` cover all clusters of such a run.
    """
    omissions: Mapping[str, str] | UnsetType = UNSET
    """What the run did not test, with advice on how to test it. The keys are `deletes`, `sizes` (large values) and
    `actions`. A campaign warns if all of its runs have the same key.
    """
    preloaded: int | UnsetType = UNSET
    """How many keys were written before the first fault."""
    untried: Sequence[str] | UnsetType = UNSET
    """In an invalid run, what the run could not check because of its failures."""
    warning_details: Sequence[WarningRow] = ()
    """One entry for each kind of warning, with its name, its message and its advice."""
    lists_wrong_clocks: bool = False
    """Always true. In a file without this field, `excuses` lacks the clock faults, so splitbrain tells from the names
    of the faults whether a wrong clock can have made a delete lose to an earlier write.
    """
    conditions: Sequence[PairRow] | UnsetType = UNSET
    """In a run of the profile `points-actions`, each action under each condition."""
    passed_variables: Sequence[str] | UnsetType = UNSET
    """The names of the shell's variables that nodes and helpers got, without their values. The field is absent if the
    nodes were not programs, as with the built-in Raft in the simulator.
    """
    stopped: str | UnsetType = UNSET
    """Only for a run that did not come to its end, and in whose files a violation was found later: how its process
    ended, such as `interrupted` or `out of time`.
    """
    preceding_faults: Sequence[PrecedingFaults] | UnsetType = UNSET
    """In an invalid run, the faults that had begun before each failure."""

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
    passed_variables: Sequence[str] | None = None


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
        lists_wrong_clocks=True,
        last_point=last.last_point or UNSET,
        preceding_faults=last.preceding_faults or UNSET,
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
        passed_variables=UNSET if provenance.passed_variables is None else provenance.passed_variables,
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
