"""Find the gaps of a finished run that need its adapter: what its clusters did not confirm, and what it did not try."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.checks.exercised import (
    ACTIONS,
    DAMAGE_WARNING,
    PROFILE,
    SILENT,
    list_coverage_gaps,
    report_omission,
)
from splitbrain.harness.checks.findings import add_findings, advise_on_log, report_left_out
from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.checks.results import sum_points
from splitbrain.harness.checks.wanted import has_wanted
from splitbrain.harness.definition.leases import choose_long_outage_s, read_lease_s
from splitbrain.harness.definition.profiles import ELECTIONS, HOLDING_FAULTS, MIX
from splitbrain.harness.definition.test import Test
from splitbrain.harness.gaps import Effect, Gap, derive_skipped, merge_gaps, select_gaps
from splitbrain.harness.nemesis.faults.data import REPLACED
from splitbrain.harness.nemesis.faults.membership import MembershipFault
from splitbrain.harness.nemesis.faults.transfer import TransferFault
from splitbrain.harness.nemesis.faults.upgrade import UpgradeFault
from splitbrain.harness.nemesis.impact import omit_closing
from splitbrain.harness.nemesis.substitution import CONTEXT_ADVICE, describe_substitutions
from splitbrain.harness.run.operations.data import list_data_omissions
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.faults import list_custom_faults
from splitbrain.harness.systems.support import declares, find_lacking

_MIN_NODES_FOR_FAILOVER = 3


def list_run_gaps(test: Test, system: System, clusters: Sequence[Judgement]) -> list[Gap]:
    """Return the warnings and the omissions of a run with these clusters."""
    *earlier, last = clusters
    # No other cluster makes up for what one cluster could not confirm.
    of_earlier = (("in an earlier cluster", gap) for cluster in earlier for gap in _list_unconfirmed(cluster))
    gaps = merge_gaps(_list_unconfirmed(last), of_earlier)
    if last.has_formed and not _is_cut_short(last):
        gaps += _list_unexercised(test, system, clusters)
    if last.has_formed:
        gaps += _list_omissions(test, system, last)
        gaps += select_gaps(last.gaps, Effect.WARN_IF_ALL_RUNS)
    if test.look_for and last.failed_checks and not has_wanted(test.look_for, last.checks):
        message = f"the run failed, but not with `{short(test.look_for)}`"
        gaps.append(Gap(Effect.WARN, "look-for", message, "try more seeds"))
    return gaps


def expects_failover(test: Test, system: System) -> bool:
    """Return whether another node could have taken over from the leader."""
    has_failover = system.has_leader and system.has_failover_with(test.settings())
    return has_failover and len(test.nodes) >= _MIN_NODES_FOR_FAILOVER


def count_failovers(clusters: Sequence[Judgement]) -> int:
    leaderships = [cluster.observations.leadership for cluster in clusters]
    return sum(leadership.failovers for leadership in leaderships if leadership is not None)


def _is_cut_short(cluster: Judgement) -> bool:
    """Return whether the run ended early. It is then not valid, and a list of all that it missed would not help."""
    return cluster.observations.failure is not None or cluster.observations.ended_early_ns is not None


def _list_unconfirmed(cluster: Judgement) -> list[Gap]:
    """Return what could not be confirmed of one cluster, in any of its examinations."""
    if _is_cut_short(cluster):
        return []
    # Without faults, a node that answers no client has nothing to recover from.
    warnings = [gap for gap in select_gaps(cluster.gaps, Effect.WARN) if cluster.faults or gap.topic != SILENT]
    return [*_report_damage(cluster), *report_left_out(cluster.observations.after_healing), *warnings]


def _report_damage(cluster: Judgement) -> list[Gap]:
    by_fault = [(row.evidence or {}).get(REPLACED) for row in cluster.faults]
    replaced = {node for nodes in by_fault if isinstance(nodes, dict) for node in nodes}
    refused = sorted(add_findings(cluster.observations.after_healing).damaged | replaced)
    if not refused:
        return []
    nodes = ", ".join(f"{node} (replaced)" if node in replaced else node for node in refused)
    message = f"{nodes} did not recover from a loss of data"
    return [Gap(Effect.WARN, DAMAGE_WARNING, message, advise_on_log(refused[0]), may_be_damage=True)]


def _list_unexercised(test: Test, system: System, clusters: Sequence[Judgement]) -> list[Gap]:
    last = clusters[-1]
    is_aimed = bool(test.nemesis) and last.profile in (None, ELECTIONS, MIX)
    gaps = list_coverage_gaps(
        lacks_failover=is_aimed and expects_failover(test, system) and not count_failovers(clusters),
        has_explored=last.profile is not None,
        points=sum_points(clusters),
        lacks_stress_settings=not system.stress_settings,
    )
    own_profile = f"{PROFILE} {test.profile}"
    if reason := derive_skipped(last.gaps).get(own_profile):
        message = f"the profile {test.profile} was not tested: {reason}"
        gaps.append(Gap(Effect.WARN, own_profile, message, "provide what it lacks, or name the profiles to explore"))
    if substitutions := last.observations.substitutions:
        gaps.append(Gap(Effect.WARN, "context", describe_substitutions(substitutions), CONTEXT_ADVICE))
    return gaps + _warn_if_lease_outlasts_faults(test, system, last)


def _warn_if_lease_outlasts_faults(test: Test, system: System, cluster: Judgement) -> list[Gap]:
    lease_s = read_lease_s(system, test.workload)
    has_outages = not test.is_scripted and any(row.fault in HOLDING_FAULTS for row in cluster.faults)
    if lease_s is None or not has_outages or choose_long_outage_s(test, system) is not None:
        return []
    message = "pauses and partitions were not made to outlast the lease"
    return [Gap(Effect.WARN, "lease", message, f"shorten the lease, or raise --time-limit above {2 * lease_s:g}")]


def _list_omissions(test: Test, system: System, cluster: Judgement) -> list[Gap]:
    successes = cluster.observations.successes
    gaps = list_data_omissions(test, system, successes.kinds if successes else system.workload_calls)
    # A graceful stop is left out: every system has one, so it would keep anyone from getting this advice.
    actions = {MembershipFault.name, TransferFault.name, UpgradeFault.name, *list_custom_faults(system)}
    if any(row.proved and row.fault in actions for row in omit_closing(cluster.faults)):
        return gaps
    return [*gaps, report_omission(ACTIONS, _advise_on_actions(test, system))]


def _advise_on_actions(test: Test, system: System) -> str:
    if skipped := [name for name in list_custom_faults(system) if any(spec.name == name for spec in test.nemesis)]:
        return f"run with --nemesis {skipped[0]} to see why that fault did not happen"
    lacking = find_lacking(system)
    built_in = [fault.name for fault in (MembershipFault, TransferFault) if fault.capability not in lacking]
    if system.upgrade_image or declares(type(system), "upgrade_command"):
        built_in.append(UpgradeFault.name)
    if offered := [*list_custom_faults(system), *built_in]:
        return f"add a test with --nemesis {','.join(offered)}"
    return "give the adapter its own `faults`, `add_member` and `remove_member`, `transfer` or `upgrade_command`"
