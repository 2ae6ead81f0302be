"""Examine a cluster whose lasting faults are still active. It need not be healthy, but must serve every key."""

from __future__ import annotations

from splitbrain.harness.checks.findings import Recovery
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.run.recovery.clients import describe_client_failure
from splitbrain.harness.run.recovery.clock import ONE_ATTEMPT, RecoveryClock
from splitbrain.harness.run.recovery.exits import ExitWatch
from splitbrain.harness.run.recovery.service import request_all_keys
from splitbrain.harness.run.recovery.subject import Subject


async def examine_under_lasting_faults(subject: Subject) -> Recovery:
    """Find out which keys the cluster does not serve, and note in its ledger why it may be right not to."""
    cluster = subject.cluster
    clock = RecoveryClock(subject)
    exits = ExitWatch(cluster, clock.timeout_s)
    await exits.poll()
    lost = await cluster.list_lost(cluster.list_required())
    findings = await request_all_keys(subject, exits, (lambda: ONE_ATTEMPT) if lost else clock.find_keys_deadline_ns)
    if findings.failures:
        cluster.ledger.doubt_recovery(await _find_doubt(subject), clock.began_ns)
    round_number = subject.keys.round_number
    return Recovery(findings=findings, began_ns=clock.began_ns, round_number=round_number, has_lasting_faults=True)


async def _find_doubt(subject: Subject) -> str | None:
    """Return why even a correct cluster might not serve under the lasting faults, if there is a reason."""
    cluster = subject.cluster
    lost = await cluster.list_lost(cluster.list_required())
    if 2 * subject.test.concurrency < len(subject.test.nodes):
        return "all clients may belong to nodes that the lasting fault has cut off; use --concurrency 1n or more"
    if not cluster.members.is_complete:
        return (
            "the lasting fault began during a membership change, and may have affected a majority of the members; "
            "use more nodes"
        )
    if cluster.ledger.list_excused(RECOVERY):
        return "the lasting fault and the damaged nodes may be a majority"
    if lost:
        return f"{', '.join(lost)} had exited, so the lasting fault may have left no majority"
    return describe_client_failure(subject)
