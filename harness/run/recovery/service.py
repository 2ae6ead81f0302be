"""Find out whether some node serves each key, in a cluster that gets no audit or is not fit for one."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from splitbrain.checkers.history import Key
from splitbrain.harness.checks.findings import Findings, report_unserved
from splitbrain.harness.checks.obligations import EVERY_KEY
from splitbrain.harness.clients.base import ANSWERS
from splitbrain.harness.run.recovery import updates
from splitbrain.harness.run.recovery.asking import ONE_TRY, Asker, Patience
from splitbrain.harness.run.recovery.clock import LAST_TRIES_S, ONE_ATTEMPT
from splitbrain.harness.run.recovery.duties import Action, Duty
from splitbrain.harness.run.recovery.evidence import gather_for_key, list_refusals
from splitbrain.harness.run.recovery.exits import ExitWatch
from splitbrain.harness.run.recovery.keys import FinalOperations
from splitbrain.harness.run.recovery.planning import split_into_batches
from splitbrain.harness.run.recovery.subject import Subject


async def request_all_keys(subject: Subject, exits: ExitWatch, find_deadline_ns: Callable[[], int]) -> Findings:
    """Report the keys that no node has served by the deadline, or by the time that a node exits."""
    exit_count = len(subject.cluster.exits.seen)

    async def has_exit() -> bool:
        return bool(await exits.poll(exit_count))

    first_index = len(subject.recorder)
    if subject.audited_workload is None:
        unserved = await FinalOperations(subject).request_all_keys(find_deadline_ns, has_exit)
    else:
        with subject.avoid_overload(), subject.recorder.probing():
            unserved = await _ask_for_keys(subject, find_deadline_ns, has_exit)
    findings = Findings(end_ns=subject.now_ns())
    if not unserved:
        return findings
    evidence = gather_for_key(subject, unserved[0], list_refusals(subject, unserved[0], first_index))
    return findings + report_unserved(unserved, evidence)


async def _ask_for_keys(
    subject: Subject, find_deadline_ns: Callable[[], int], has_exit: Callable[[], Awaitable[bool]]
) -> Sequence[Key]:
    """Return the keys that are not served. The first batch goes to every node, which shows who answers, and what."""
    workload = subject.audited
    nodes = tuple(subject.test.client_nodes)
    keys = workload.keys(subject.keys.list_events())
    asker = Asker(subject, nodes, has_exit)
    await updates.warm_up(subject, asker, nodes)

    is_patient = find_deadline_ns() != ONE_ATTEMPT
    patience = Patience(lambda duty, first_try_s: find_deadline_ns() / 1e9, LAST_TRIES_S) if is_patient else ONE_TRY
    for number, batch in enumerate(split_into_batches(keys)):
        asks_all = number == 0 and workload.read_kind is not None
        duties = [Duty(EVERY_KEY, Action.PEEK, workload.look_kind, (key,), nodes, asks_all=asks_all) for key in batch]
        await asker.ask(duties, patience)

    # Without the time to wait for its lease, a lock may rightly be refused.
    good_errors = (None,) if is_patient else (None, *ANSWERS)
    served = {answer.key for own in asker.answers.values() for answer in own if answer.error in good_errors}
    return [key for key in keys if key not in served]
