"""What the workload `lock` does if the adapter declares the length of leases.

Faults retire the locks that are held (`retirement`), and most locks are in use for less time than a lease lasts. So
some operations go back to locks that were granted earlier, and try to take them or to renew them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import Event, Key, Process
from splitbrain.checkers.history.leases import RENEW
from splitbrain.harness.generator import PENDING, Context, Generator, Step, Thread, thread_of
from splitbrain.harness.workloads.retirement import choose_recent

CHALLENGE_SHARE = 1 / 4
"""The share of all operations that go to locks which were granted earlier."""

_RENEWAL_SHARE = 1 / 3


class HasLeases:
    """A workload whose `acquire` and `renew` grant leases, if the adapter declares their length."""

    lease_s: float | None = None
    """Set by the harness; see `System.lease_s`."""
    lease_margin_s: float | None = None
    """Set by the harness; see `System.lease_margin_s`."""
    awaits_expiry: bool = False
    """Set by the harness: whether the final operations wait for leases to end, instead of releasing the locks."""
    skewing_operations: frozenset[str] = frozenset()
    """Set by the harness: the operations of the nemesis that may make a clock wrong."""

    def may_await_expiry(self, events: Iterable[Event]) -> bool:
        """Return whether leases must end in time after these events. A wrong clock may have prolonged any lease."""
        return self.awaits_expiry and not any(event.f in self.skewing_operations for event in events)

    def record_lease(self, invocation: Event) -> Event:
        """Return the invocation with the length of its lease, so that the history can be checked by itself."""
        if self.lease_s is None or invocation.f not in ("acquire", RENEW):
            return invocation
        return replace(invocation, lease_ns=round(self.lease_s * 1e9))


def find_awaited_lease_s(workload: object) -> float:
    """Return how long the final operations may have to wait for a lease to end."""
    return (workload.lease_s or 0) if isinstance(workload, HasLeases) and workload.awaits_expiry else 0


def has_seen_expiry(events: Iterable[Event]) -> bool:
    """Return whether a lock has passed to another owner, although its holder cannot have released it."""
    calls: dict[Process, tuple[int, object]] = {}
    """The position and the owner of each pending call."""
    grants: dict[Key, tuple[object, int, int]] = {}
    """The owner, the call and the return of each lock's latest grant."""
    unsettled_releases = Counter[tuple[Key, object]]()
    released_at: dict[tuple[Key, object], int] = {}
    for position, event in enumerate(events):
        if event.f not in ("acquire", "release"):
            continue
        if event.type == "invoke":
            calls[event.process] = position, event.value
            if event.f == "release":
                unsettled_releases[event.key, event.value] += 1
            continue
        call, owner = calls.pop(event.process)
        if event.f == "release" and event.type != "info":
            unsettled_releases[event.key, owner] -= 1
        if event.f == "release" and event.type == "ok":
            released_at[event.key, owner] = position
        if event.f == "acquire" and event.type == "ok":
            holder, holder_call, holder_return = grants.get(event.key, (owner, call, position))
            hold = event.key, holder
            may_have_released = unsettled_releases[hold] or released_at.get(hold, -1) > holder_call
            if holder != owner and holder_return < call and not may_have_released:
                return True
            grants[event.key] = owner, call, position
    return False


class _Grant(NamedTuple):
    key: Key
    thread: Thread


class Challenges:
    """An endless generator of operations on locks that were granted earlier. It follows the history, so it has state.

    The age of the grant varies widely, so that some challenges come early in a lease, some late, and some after it.
    """

    def __init__(self, name_owner: Callable[[Thread], str], can_renew: Callable[[], bool]) -> None:
        self._name_owner = name_owner
        self._can_renew = can_renew
        self._grants: list[_Grant] = []

    def next(self, context: Context) -> Step | None:
        free = context.free
        if not free or not self._grants:
            return PENDING, self
        key, holder = self._grants[choose_recent(range(len(self._grants)), context.random)]
        if self._can_renew() and holder in free and context.random.random() < _RENEWAL_SHARE:
            return context.invocation(holder, RENEW, key, self._name_owner(holder)), self
        thread = context.random.choice([other for other in free if other != holder] or free)
        return context.invocation(thread, "acquire", key, self._name_owner(thread)), self

    def update(self, context: Context, event: Event) -> Generator:
        if event.type == "ok" and event.f in ("acquire", RENEW):
            if self._grants and self._grants[-1].key == event.key:  # or a busy lock would get most challenges
                self._grants.pop()
            self._grants.append(_Grant(event.key, thread_of(event, context.workers)))
        return self
