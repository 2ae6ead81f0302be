"""Add to the results of a run what it exercised, and what it missed."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.harness.checks.exercised import ACTIONS, DAMAGE_WARNING, PROFILE, SILENT, list_warnings
from splitbrain.harness.checks.findings import add_findings, merge_recovery_gaps, report_left_out
from splitbrain.harness.checks.judge import Results, add_warnings
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.definition.profiles import ELECTIONS, MIX
from splitbrain.harness.definition.test import Test
from splitbrain.harness.gaps import derive_warnings
from splitbrain.harness.nemesis.faults.data import REPLACED
from splitbrain.harness.nemesis.faults.membership import MembershipFault
from splitbrain.harness.nemesis.faults.transfer import TransferFault
from splitbrain.harness.nemesis.faults.upgrade import UpgradeFault
from splitbrain.harness.nemesis.substitution import describe_substitutions
from splitbrain.harness.run.operations.data import list_data_omissions
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.faults import list_custom_faults

_MIN_NODES_FOR_FAILOVER = 3


def add_coverage(results: Results, test: Test, system: System, observations: RunObservations) -> Results:
    """Add the number of failovers, and warnings of what the whole run did not exercise, if its cluster has formed."""
    if observations.leadership is None:
        return results
    failovers = observations.leadership.failovers
    has_failover = system.has_leader and system.has_failover_with(test.settings())
    expects_failover = has_failover and len(test.nodes) >= _MIN_NODES_FOR_FAILOVER
    is_aimed = bool(test.nemesis) and results.profile in (UNSET, ELECTIONS, MIX)
    warnings = list_warnings(
        lacks_failover=expects_failover and is_aimed and not failovers,
        has_explored=results.profile is not UNSET,
        points=None if results.points is UNSET else results.points,
    )
    if reason := results.skipped.get(f"{PROFILE} {test.profile}"):
        warnings[f"{PROFILE} {test.profile}"] = f"the profile {test.profile} was not tested: {reason}"
    if observations.substitutions:
        warnings["context"] = describe_substitutions(observations.substitutions)
    results = replace(results, failovers=failovers if system.has_leader else UNSET, expects_failover=expects_failover)
    results = replace(results, omissions=_list_omissions(results, test, system, observations))
    return results if _is_cut_short(observations) else add_warnings(results, warnings)


def _list_omissions(results: Results, test: Test, system: System, observations: RunObservations) -> dict[str, str]:
    kinds = observations.successes.kinds if observations.successes else system.workload_calls
    omissions = list_data_omissions(test, system, kinds)
    # A graceful stop is left out: every system has one, so it would keep anyone from getting this advice.
    actions = {MembershipFault.name, TransferFault.name, UpgradeFault.name, *list_custom_faults(system)}
    if any(row.proved and row.fault in actions for row in results.faults):
        return omissions
    if skipped := [name for name in list_custom_faults(system) if any(spec.name == name for spec in test.nemesis)]:
        omissions[ACTIONS] = f"run with --nemesis {skipped[0]} to see why that fault did not happen"
    else:
        omissions[ACTIONS] = (
            "use --nemesis explore:points-actions on real nodes, with an adapter that has its own `faults`, "
            "`add_member` and `remove_member`, `transfer` or `upgrade_command`"
        )
    return omissions


def list_cluster_warnings(results: Results, observations: RunObservations) -> dict[str, str]:
    """Return what could not be confirmed of one cluster, by topic. No other cluster of the run makes up for that."""
    if _is_cut_short(observations):
        return {}
    warnings = {}
    recoveries = observations.after_healing
    findings = add_findings(recoveries)
    replaced = _list_nodes(results, REPLACED)
    if refused := sorted({*findings.damaged, *replaced}):
        nodes = ", ".join(f"{node} (replaced)" if node in replaced else node for node in refused)
        warnings[DAMAGE_WARNING] = f"{nodes} did not recover from a loss of data; see {refused[0]}/node.log"
    gaps = [gap for gap in merge_recovery_gaps(recoveries) if results.faults or gap.topic != SILENT]
    warnings |= derive_warnings([*report_left_out(recoveries), *gaps])
    if observations.has_unconfirmed_members:
        warnings["members"] = "no change of membership was confirmed; let the leader's `status` report `members`"
    return warnings


def _is_cut_short(observations: RunObservations) -> bool:
    """Return whether the run ended early. It is then not valid, and a list of all that it missed would not help."""
    return observations.failure is not None or observations.ended_early_ns is not None


def _list_nodes(results: Results, key: str) -> list[str]:
    """Return the nodes that the evidence of any fault has under this key."""
    values = [(row.evidence or {}).get(key) for row in results.faults]
    return sorted({node for nodes in values if isinstance(nodes, dict) for node in nodes})
