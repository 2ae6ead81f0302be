"""Tell the conflicts of concurrent calls from errors.

A correct store with optimistic concurrency, or with locks that do not wait, may refuse most of the calls that compete.
A call has *conflicted* if it definitely failed while another call was in progress. That call may be on another key,
since some stores have a single lock.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from splitbrain.checkers.history import Event, Process
from splitbrain.harness.checks import coverage
from splitbrain.harness.clients.base import is_answer, is_timeout_error
from splitbrain.harness.clients.refusals import is_refused_connection


def list_completions(events: Sequence[Event]) -> list[Event]:
    """Return the completions of the calls that have not conflicted."""
    conflicts = _find_conflicts(events)
    return [event for index, event in enumerate(events) if event.type != "invoke" and index not in conflicts]


def count_overlaps(events: Sequence[Event], reads: Collection[str]) -> tuple[int, int]:
    """Do what `coverage.count_overlaps` does, but count a conflict as an answer: that update has competed too."""
    conflicts = _find_conflicts(events)
    answered = [replace(event, error="refused") if index in conflicts else event for index, event in enumerate(events)]
    return coverage.count_overlaps(answered, reads)


def _find_conflicts(events: Sequence[Event]) -> set[int]:
    """Return the indexes of the completions of the calls that have conflicted."""
    pending: set[Process] = set()
    overlapping: set[Process] = set()
    conflicts = set()
    for index, event in enumerate(events):
        if event.type == "invoke":
            pending.add(event.process)
            if len(pending) > 1:
                overlapping |= pending
            continue
        if event.process in overlapping and _is_refusal(event):
            conflicts.add(index)
        pending.discard(event.process)
        overlapping.discard(event.process)
    return conflicts


def _is_refusal(completion: Event) -> bool:
    """Return whether the system has refused the call. A call also ends as `fail` if it never got a reply."""
    is_unanswered = is_timeout_error(completion.error) or is_refused_connection(completion.error)
    return completion.type == "fail" and not is_answer(completion) and not is_unanswered
