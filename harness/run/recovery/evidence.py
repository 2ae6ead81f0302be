"""Gather the evidence of a failure to recover: its key or node, the last update there, and the typical error."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.checkers.history import NEMESIS, Event, Key, Process
from splitbrain.checkers.history.display import format_key, format_value
from splitbrain.harness.checks.obligations import Evidence
from splitbrain.harness.checks.successes import blur_error
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.recovery.duties import Answer
from splitbrain.harness.run.recovery.subject import Subject
from splitbrain.harness.safety.escape import short


class Refusal(NamedTuple):
    """An operation that has not succeeded at a node."""

    node: Node
    error: str


def name_key(subject: Subject, key: Key) -> str:
    """Return `key 17`, or a name such as `the bank` if the workload has no keys."""
    return f"the {subject.workload.unit}" if key is None else f"key {format_key(key)}"


def gather_for_key(subject: Subject, key: Key, refusals: Sequence[Refusal]) -> Evidence:
    """Return the evidence that nodes have refused this key."""
    updates = [update for update in _list_updates(subject) if key in _find_keys(subject, update)]
    return _build_evidence(subject, key, updates, refusals)


def gather_for_answers(subject: Subject, key: Key, answers: Sequence[Answer]) -> Evidence:
    """Return the evidence that these answers refuse the key or, without a key, that their nodes do not serve."""
    refusals = [Refusal(answer.node, str(answer.error)) for answer in answers]
    if not refusals:
        return gather_for_key(subject, key, refusals)
    # The audit continues after a failure, but a later update does not explain it.
    last_s = max(answer.asked_s for answer in answers)
    earlier = (update for update in _list_updates(subject) if update.time / 1e9 <= last_s)
    if key is None:
        nodes = {refusal.node for refusal in refusals}
        updates = [update for update in earlier if subject.test.find_node(update.process) in nodes]
    else:
        updates = [update for update in earlier if key in _find_keys(subject, update)]
    return _build_evidence(subject, key, updates, refusals)


def list_refusals(subject: Subject, key: Key, first_index: int) -> list[Refusal]:
    """Return the errors that operations on the key have had since that event."""
    failed = (event for event in subject.recorder.peek(first_index) if event.error and event.process != NEMESIS)
    own = (event for event in failed if key in _find_keys(subject, event))
    return [Refusal(subject.test.find_node(event.process), str(event.error)) for event in own]


def _build_evidence(subject: Subject, key: Key, updates: Sequence[Event], refusals: Sequence[Refusal]) -> Evidence:
    last_update = _describe_update(subject, updates[-1], names_key=key is None) if updates else ""
    if not refusals:
        return Evidence(key=key, last_update=last_update)
    last_server = subject.test.find_node(updates[-1].process) if updates else None
    typical = _choose_typical(subject, refusals, last_server)
    return Evidence(key=key, last_update=last_update, node=typical.node, error=short(typical.error))


def _choose_typical(subject: Subject, refusals: Sequence[Refusal], last_server: Node | None) -> Refusal:
    """Return a refusal with the most frequent unusual error. The last error may only say that a node does not lead."""
    counts = Counter(blur_error(refusal.error) for refusal in refusals)
    usual = () if subject.success_table is None else subject.successes.usual_errors

    # The owner of a key is one node among all that refuse it. An error that is much rarer still is an accident.
    min_count = max(counts.values()) / (2 * len(subject.test.nodes))

    def rank(refusal: Refusal) -> tuple[bool, bool, int, bool]:
        count = counts[blur_error(refusal.error)]
        is_unusual = blur_error(refusal.error) not in usual
        return count >= min_count, is_unusual, count, refusal.node == last_server

    return max(refusals, key=rank)


def _list_updates(subject: Subject) -> list[Event]:
    """Return the invocations of all acknowledged updates, in the order of their completions."""
    invocations: dict[Process, Event] = {}
    updates = []
    for event in subject.recorder.peek():
        if event.type == "invoke":
            invocations[event.process] = event
        elif event.type == "ok" and event.process in invocations:
            updates.append(invocations[event.process])
    return [update for update in updates if subject.workload.is_update(update)]


def _find_keys(subject: Subject, event: Event) -> Sequence[Key]:
    workload = subject.audited_workload
    return [event.key] if workload is None else workload.find_keys(event)


def _describe_update(subject: Subject, update: Event, names_key: bool) -> str:
    """Return a text such as `write 17003 through n1 at 2.4 s`."""
    words = [update.f]
    if update.value is not None:
        words.append(format_value(update.value))
    if names_key and update.key is not None:
        words.append(f"on {name_key(subject, update.key)}")
    return short(f"{' '.join(words)} through {subject.test.find_node(update.process)} at {update.time / 1e9:.1f} s")
