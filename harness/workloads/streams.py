"""The streams of the workloads with watches: where each stream stands, and how they catch up in the final phase."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct, ValidationError
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event, Key
from splitbrain.checkers.models.properties import FINAL_WATCH
from splitbrain.checkers.properties.watch.operations import UNBOUNDED, WatchReply, convert_reply
from splitbrain.checkers.properties.watch.revisions import normalize_revision
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.generator import (
    PENDING,
    Context,
    Generator,
    Later,
    Step,
    Thread,
    thread_of,
)
from splitbrain.harness.workloads.pace import Pace

POLLS = ("watch", FINAL_WATCH)

STEADY = 0
RESTLESS = 1
SLOW = 2

_SKIP_SHARE = 0.3
"""How often an expired stream resumes at the newest revision, since the oldest may keep slipping away."""
_MAX_RECENT = 500
"""How many revisions before the newest are remembered as places to reopen a stream."""

_MIN_POLL_GAP_NS = 10_000_000
_RETRY_GAP_NS = 100_000_000
_MAX_FINAL_ERRORS = 3


class Slot(NamedTuple):
    """The identity of a stream. `number` is `STEADY`, `RESTLESS` or `SLOW`."""

    thread: Thread
    number: int


class Cursor(Struct, frozen=True):
    """A stream's position, when it was opened or last advanced, and when it may be polled again."""

    after: int = 0
    is_open: bool = False
    has_expired: bool = False
    moved_ns: int = 0
    wakes_ns: int = 0


class Streams(Struct, frozen=True):
    """What the events of one key say about its streams.

    `invocations` has the last invocation of each thread, and `recent` the latest revisions in ascending order.
    `marker` is the value of the last put: a stream has caught up once it reaches `marker_revision`, which is unbounded
    until the put's reply or a stream shows it.
    """

    key: Key
    cursors: Mapping[Slot, Cursor] = {}
    invocations: Mapping[Thread, Event] = {}
    recent: tuple[int, ...] = (0,)
    marker: object = ""
    marker_revision: int = UNBOUNDED

    def get(self, slot: Slot) -> Cursor:
        return self.cursors.get(slot, Cursor())

    def change(self, slot: Slot, **fields: int) -> Streams:
        return replace(self, cursors={**self.cursors, slot: replace(self.get(slot), **fields)})

    def poll(self, context: Context, slot: Slot, f: str = "watch") -> Event:
        """Return the invocation that continues the stream, or else opens it after some revision."""
        cursor = self.get(slot)
        skips = cursor.has_expired and context.random.random() < _SKIP_SHARE
        if cursor.is_open:
            after = None
        elif skips:
            after = max(cursor.after, self.recent[-1])
        else:
            after = cursor.after
        return context.invocation(slot.thread, f, self.key, [slot.number, after])

    def update(self, thread: Thread, event: Event) -> Streams:
        if event.type == "invoke":
            return replace(self, invocations={**self.invocations, thread: event})
        if event.f not in POLLS and is_answer(event):
            return self._record_answer(thread, event)
        reply = parse_reply(event)
        if reply is None:  # after an error, the client may have been replaced, with all its streams
            return self._close_all(thread)
        return self._move_cursor(thread, reply, event.time)._record_changes(reply)

    def _record_answer(self, thread: Thread, event: Event) -> Streams:
        """Note the revision of a write, if the system returns it. A put becomes the new marker."""
        if event.type != "ok":
            return self
        revision = parse_revision(event)
        streams = self._add_revision(revision)
        if event.f != "put":
            return streams
        written = self.invocations[thread].value[1]
        return replace(streams, marker=written, marker_revision=revision or UNBOUNDED)

    def _close_all(self, thread: Thread) -> Streams:
        closed = {
            slot: replace(cursor, is_open=False) for slot, cursor in self.cursors.items() if slot.thread == thread
        }
        return replace(self, cursors={**self.cursors, **closed})

    def _move_cursor(self, thread: Thread, reply: WatchReply, time_ns: int) -> Streams:
        number, opened_after = self.invocations[thread].value
        slot = Slot(thread, number)
        cursor = self.get(slot)
        was_opened = opened_after is not None
        start = opened_after if was_opened else cursor.after
        position = max(start, reply.position, reply.expired or 0)

        has_moved = was_opened or position != cursor.after
        moved_ns = time_ns if has_moved else cursor.moved_ns
        has_expired = reply.expired is not None
        return self.change(slot, after=position, is_open=not has_expired, has_expired=has_expired, moved_ns=moved_ns)

    def _record_changes(self, reply: WatchReply) -> Streams:
        """Note the last revision that a poll has delivered, and the marker's revision if the poll shows it."""
        if not reply.events:
            return self
        last_revision, _, _ = reply.events[-1]
        streams = self._add_revision(last_revision)
        for revision, _, value in reply.events:
            if value == self.marker:
                return replace(streams, marker_revision=min(revision, self.marker_revision))
        return streams

    def _add_revision(self, revision: int) -> Streams:
        if revision <= self.recent[-1]:
            return self
        return replace(self, recent=(*self.recent[-_MAX_RECENT:], revision))


def rebuild_streams(pace: Pace) -> list[Streams]:
    """Return the streams of each key as the history leaves them, in the order in which the keys were first used."""
    by_key: dict[Key, Streams] = {}
    for event in pace.events:
        if event.process != NEMESIS:
            streams = by_key.get(event.key) or Streams(event.key)
            by_key[event.key] = streams.update(thread_of(event, pace.workers), event)
    return list(by_key.values())


def parse_revision(event: Event) -> int:
    """Return the revision that a successful write has returned, or 0 if there is none."""
    revision = normalize_revision(event.value)
    return revision if type(revision) is int else 0  # `True` is no revision


def parse_reply(event: Event) -> WatchReply | None:
    """Return the reply of a successful poll. The check reports a malformed one."""
    try:
        return convert_reply(event.value, WatchReply) if event.type == "ok" else None
    except ValidationError:
        return None


class CatchUp(Struct, frozen=True):
    """A generator that polls each stream until it has the last put, and ends it with a final watch.

    It also ends a stream that has not moved for `limit_ns`.
    """

    streams: Streams
    limit_ns: int
    began_ns: int | None = None
    finished: frozenset[Slot] = frozenset()
    errors: Mapping[Thread, int] = {}

    def next(self, context: Context) -> Step | None:
        slots = self._list_unfinished(context)
        if not slots:
            return (PENDING, self) if context.busy else None
        slot = min(slots, key=lambda slot: self.streams.get(slot).wakes_ns)
        cursor = self.streams.get(slot)
        if cursor.wakes_ns > context.time_ns:
            return Later(cursor.wakes_ns), self

        began_ns = context.time_ns if self.began_ns is None else self.began_ns
        is_overdue = context.time_ns - max(cursor.moved_ns, began_ns) >= self.limit_ns
        has_caught_up = cursor.after >= self.streams.marker_revision
        is_final = cursor.is_open and (is_overdue or has_caught_up)
        invocation = self.streams.poll(context, slot, FINAL_WATCH if is_final else "watch")
        return invocation, replace(self, began_ns=began_ns)

    def _list_unfinished(self, context: Context) -> list[Slot]:
        """Return the streams of free threads that still have to be polled."""
        threads = set(context.free)
        if self.finished:
            # Perhaps only the leader serves watches. So once it has, the clients of other nodes need not succeed.
            threads -= {thread for thread, count in self.errors.items() if count >= _MAX_FINAL_ERRORS}
        return [slot for slot in self.streams.cursors if slot.thread in threads and slot not in self.finished]

    def update(self, context: Context, event: Event) -> Generator:
        thread = thread_of(event, context.workers)
        streams = self.streams.update(thread, event)
        if event.type == "invoke":
            return replace(self, streams=streams)

        number, _ = streams.invocations[thread].value
        slot = Slot(thread, number)
        if event.type != "ok":
            errors = {**self.errors, thread: self.errors.get(thread, 0) + 1}
            return replace(self, streams=streams.change(slot, wakes_ns=event.time + _RETRY_GAP_NS), errors=errors)

        reply = parse_reply(event)
        if reply is None or (event.f == FINAL_WATCH and reply.expired is None):
            return replace(self, streams=streams, finished=self.finished | {slot})

        # The longer a stream has been silent, the less often it is polled.
        idle_ns = event.time - max(streams.get(slot).moved_ns, self.began_ns or 0)
        gap_ns = 0 if reply.events else max(_MIN_POLL_GAP_NS, idle_ns // 10)
        return replace(self, streams=streams.change(slot, wakes_ns=event.time + gap_ns))
