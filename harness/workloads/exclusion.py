"""Find out whether a run of the workload `lock` has tested mutual exclusion.

With fencing tokens and no declared lease, any owner may take the lock at any time. So the history of a server that
grants every `acquire` is valid, and only an `acquire` that was held back shows that the lock excludes anyone.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

from splitbrain.checkers.history import NEMESIS, Event, Key, Process
from splitbrain.harness.clients.base import is_answer, is_timeout_error

Outcome = Literal["refused", "waited", "granted"]
"""How an `acquire` ended that was called while another owner held the lock."""


class _Call(NamedTuple):
    owner: object
    rival: Event | None
    """The completion by which another owner held the lock at the time of the call."""


class _Lock:
    """What the events so far show about one lock."""

    def __init__(self) -> None:
        self.grant: Event | None = None
        """The last successful `acquire`, until its owner calls `release`."""
        self.holder: object = None
        self.possible_holders: set[object] = set()


def explain_untested_exclusion(events: Iterable[Event], has_lease: bool) -> str | None:
    """Return why the events do not show that a held lock excludes other owners, or None if they do."""
    outcomes = Counter(_list_outcomes(events))
    # An `acquire` that overlaps a release by chance looks like a wait, so waiting counts only if it is the rule.
    if outcomes["refused"] or outcomes["waited"] > outcomes["granted"]:
        return None
    problem = "exclusion was not tested: no acquire was refused or kept waiting while another owner held the lock"
    if not outcomes["granted"]:
        return f"{problem}; raise --concurrency, --rate or --time-limit"
    granted = f"{problem}, and {outcomes['granted']} were granted without a release"
    if has_lease:
        return f"{granted}; make the lease longer, or raise --rate"
    return f"{granted}; if the locks have a lease, declare its length with `lease_s` in the adapter or Compose section"


def _list_outcomes(events: Iterable[Event]) -> Iterator[Outcome]:
    locks = defaultdict[Key, _Lock](_Lock)
    calls: dict[Process, _Call] = {}
    for event in events:
        if event.process == NEMESIS:
            continue
        lock = locks[event.key]
        if event.type == "invoke":
            calls[event.process] = _note_call(lock, event)
            continue
        call = calls.pop(event.process)
        if call.rival is not None and (outcome := _classify(lock, call.rival, event)):
            yield outcome
        _note_completion(lock, call.owner, event)


def _note_call(lock: _Lock, invocation: Event) -> _Call:
    owner = invocation.value
    if invocation.f == "release" and owner == lock.holder:
        lock.grant = None
    # A server may refuse an owner only because that owner holds the lock already.
    is_contender = invocation.f == "acquire" and owner not in lock.possible_holders
    return _Call(owner, lock.grant if is_contender else None)


def _classify(lock: _Lock, rival: Event, completion: Event) -> Outcome | None:
    if completion.type == "ok":
        return "granted" if lock.grant is not None else "waited"
    if lock.grant is not rival:
        return None
    if is_answer(completion):
        return "refused"
    return "waited" if is_timeout_error(completion.error) else None


def _note_completion(lock: _Lock, owner: object, completion: Event) -> None:
    if completion.f == "acquire" and completion.type != "fail":
        lock.possible_holders.add(owner)
    if completion.f == "acquire" and completion.type == "ok":
        lock.grant, lock.holder = completion, owner
    if completion.f == "release" and is_answer(completion):
        lock.possible_holders.discard(owner)
