"""The stages that ask the adapter, and not the clients, whether the cluster works."""

from __future__ import annotations

from splitbrain.harness.checks.findings import Findings, Recovery, report_doubt, report_problem
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.definition.test import Test
from splitbrain.harness.run.recovery.attempts import Attempt
from splitbrain.harness.run.recovery.clock import choose_forming_limit_s
from splitbrain.harness.run.recovery.exits import report_exits
from splitbrain.harness.run.recovery.lagging_logs import CatchUpUpdates
from splitbrain.harness.run.recovery.subject import Subject
from splitbrain.harness.systems.base import Problem


async def wait_until_healthy(subject: Subject, attempt: Attempt) -> Findings:
    """Wait until the nodes say that the cluster is healthy. A node that interrupted the last attempt must run again."""
    cluster = subject.cluster
    updates = CatchUpUpdates(subject)
    clock = attempt.clock
    problem = await cluster.wait_healthy(clock.limit_s, updates.send_if_due, since_ns=clock.counts_from_ns)
    if updates.were_due:
        attempt.exits.note_lagging_logs()
    if problem is not None:
        findings = report_problem(updates.explain(problem)) + report_doubt(await _find_status_doubt(cluster))
    else:
        still_down = [node for node in attempt.exited if not await cluster.environment.is_running(node)]
        findings = await report_exits(cluster, still_down)
    return findings + Findings(damaged=frozenset(cluster.damaged.absent))


async def _find_status_doubt(cluster: Cluster) -> str | None:
    """Return why the cluster may only seem unhealthy: all nodes run, but no client could be started to ask a node."""
    pool = cluster.system.client_process_pool
    required = cluster.list_required()
    unasked = [node for node in required if pool is not None and node in pool.unasked]
    if not unasked:
        return None
    running = await cluster.on_all(required, cluster.environment.is_running)
    if not all(running.values()):
        return None
    return f"no client process became ready to ask {unasked[0]} for its `status`; see {unasked[0]}/client.log"


async def run_adapter_probe(subject: Subject, limit_s: float) -> Findings:
    """Call the adapter's `probe_after_recovery`, unless a damaged node is absent."""
    cluster = subject.cluster
    if cluster.damaged.absent:
        return Findings()
    connections = cluster.environment.admin_connections
    problem = await connections.call_adapter(cluster.system.probe_after_recovery, connections, limit_s)
    return report_problem(problem)


async def examine_forming(test: Test, cluster: Cluster) -> Recovery | None:
    """Wait for a cluster to form after a crash in its first start. Return the failure if it does not form."""
    problem = await cluster.form(choose_forming_limit_s(test))
    if not problem:
        return None
    cause = await cluster.wait_healthy(0) or Problem(problem, "the cluster did not form")
    return Recovery(findings=report_problem(cause))
