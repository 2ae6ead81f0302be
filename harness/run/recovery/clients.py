"""Tell when the clients, and not the cluster, limit what an examination shows."""

from __future__ import annotations

from collections.abc import Collection

from splitbrain.harness.checks.exercised import SILENT
from splitbrain.harness.checks.findings import Findings
from splitbrain.harness.environments.base import Node
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.run.recovery.subject import Subject


def describe_client_failure(subject: Subject) -> str | None:
    """Return how a client process has failed, if that is why the latest operation did."""
    pool = subject.cluster.system.client_process_pool
    if pool is None or pool.last_failure is None:
        return None
    return f"the client {pool.last_failure}, but it should have replied, with `info` if the node did not"


def report_silent_nodes(subject: Subject, since_ns: int, absent: Collection[Node], has_audit: bool) -> Findings:
    """Report the nodes that have answered no client since then, and of which only an open port says that they work.

    If an audit has asked such a node, it owes nothing, and its silence is no sign of damage.
    """
    cluster = subject.cluster
    if cluster.has_status or not cluster.environment.policy.watches_exits:
        return Findings()
    client_nodes = subject.test.client_nodes
    asked = [node for node in client_nodes if not cluster.ledger.is_down(node)]
    unanswered = {node for node in asked if cluster.served_ns.get(node, -1) < since_ns}
    never_asked = {down.node for down in cluster.ledger.downtime}.difference(client_nodes)
    silent = sorted((unanswered | never_asked).difference(absent))
    if not silent:
        return Findings()
    is_audited = has_audit and never_asked.isdisjoint(silent)
    consequence = "and none had to, so only an open port was tested" if is_audited else "so recovery is not confirmed"
    message = f"no client of {', '.join(silent)} succeeded after the faults, {consequence}"
    advice = "define `status` to tell a follower from a broken node"
    return Findings(gaps=(Gap(Effect.WARN, SILENT, message, advice, may_be_damage=not is_audited),))
