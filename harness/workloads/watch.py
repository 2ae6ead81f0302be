"""The workloads `watch`, `scan` and `feed`: writes, range reads and change feeds of a store with revisions.

Streams must outlive faults, so a round has a single key. Half of the clients only watch it, with three streams each:

- A steady stream is reopened only if it has ended.
- A restless one is often reopened: in the past, where it was, or at the newest revision, which its node may not have.
- A slow one is not read for seconds, so that the server's buffers fill.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace as replace_result
from typing import ClassVar, NamedTuple

from msgspec import Struct, ValidationError, convert, to_builtins
from msgspec.structs import replace

from splitbrain.checkers import check
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import NEMESIS, Event, History, Key, Process
from splitbrain.checkers.models.properties import FINAL_WATCH, REDELIVERS, SESSION_SCANS
from splitbrain.checkers.properties.rows import list_rows
from splitbrain.checkers.properties.watch.operations import UNBOUNDED, WatchReply
from splitbrain.checkers.result import Result, Verdict
from splitbrain.harness.clients.base import ANSWERS, Client, Definite, HasOptionalMethods, is_answer
from splitbrain.harness.generator import (
    EXHAUSTED,
    PENDING,
    Context,
    Generator,
    Later,
    Step,
    Thread,
    TimeLimit,
    clients,
    phases,
    thread_of,
)
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.workloads.base import Workload
from splitbrain.harness.workloads.pace import Pace

_NAMES = "abcdef"
"""The entries of a directory."""
_POLLS = ("watch", FINAL_WATCH)
_FINAL_CALLS = ("put", "scan", "watch")

_STEADY = 0
_RESTLESS = 1
_SLOW = 2

_REOPEN_SHARE = 0.15
"""How often the poll of a restless stream reopens it."""
_SLEEP_SHARE = 0.2
"""How often a slow stream falls asleep after a poll."""
_MAX_SLEEP_NS = 4_000_000_000
_SKIP_SHARE = 0.3
"""How often an expired stream resumes at the newest revision, since the oldest may keep slipping away."""
_MAX_RECENT = 500
"""How many revisions before the newest are remembered as places to reopen a stream."""

_WRITER_WEIGHT = 20
"""How much likelier than a watcher another thread is to make a final call."""
_MIN_POLL_GAP_NS = 10_000_000
_RETRY_GAP_NS = 100_000_000
_MAX_FINAL_ERRORS = 3
_MIN_REFUSALS = 30
"""If a kind of write was refused this often and never succeeded, that is not chance."""


class _Slot(NamedTuple):
    """Identifies a stream. `number` is `_STEADY`, `_RESTLESS` or `_SLOW`."""

    thread: Thread
    number: int


class _Cursor(Struct, frozen=True):
    """A stream's position, when it was opened or last advanced, and when it may be polled again."""

    after: int = 0
    is_open: bool = False
    has_expired: bool = False
    moved_ns: int = 0
    wakes_ns: int = 0


class _Streams(Struct, frozen=True):
    """What the events of one key say about its streams.

    `invocations` has the last invocation of each thread, and `recent` the latest revisions in ascending order.
    `marker` is the value of the last put: a stream has caught up once it reaches `marker_revision`, which is unbounded
    until the put's reply or a stream shows it.
    """

    key: Key
    cursors: Mapping[_Slot, _Cursor] = {}
    invocations: Mapping[Thread, Event] = {}
    recent: tuple[int, ...] = (0,)
    marker: object = ""
    marker_revision: int = UNBOUNDED

    def get(self, slot: _Slot) -> _Cursor:
        return self.cursors.get(slot, _Cursor())

    def change(self, slot: _Slot, **fields: int) -> _Streams:
        return replace(self, cursors={**self.cursors, slot: replace(self.get(slot), **fields)})

    def poll(self, context: Context, slot: _Slot, f: str = "watch") -> Event:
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

    def update(self, thread: Thread, event: Event) -> _Streams:
        if event.type == "invoke":
            return replace(self, invocations={**self.invocations, thread: event})
        if event.f not in _POLLS and is_answer(event):
            return self._record_answer(thread, event)
        reply = _parse_reply(event)
        if reply is None:  # after an error, the client may have been replaced, with all its streams
            return self._close_all(thread)
        return self._move_cursor(thread, reply, event.time)._record_changes(reply)

    def _record_answer(self, thread: Thread, event: Event) -> _Streams:
        """Note the revision of a write, if the system returns it. A put becomes the new marker."""
        if event.type != "ok":
            return self
        revision = event.value if type(event.value) is int else 0  # `True` is no revision
        streams = self._add_revision(revision)
        if event.f != "put":
            return streams
        written = self.invocations[thread].value[1]
        return replace(streams, marker=written, marker_revision=revision or UNBOUNDED)

    def _close_all(self, thread: Thread) -> _Streams:
        closed = {
            slot: replace(cursor, is_open=False) for slot, cursor in self.cursors.items() if slot.thread == thread
        }
        return replace(self, cursors={**self.cursors, **closed})

    def _move_cursor(self, thread: Thread, reply: WatchReply, time_ns: int) -> _Streams:
        number, opened_after = self.invocations[thread].value
        slot = _Slot(thread, number)
        cursor = self.get(slot)
        was_opened = opened_after is not None
        start = opened_after if was_opened else cursor.after
        position = max(start, reply.position, reply.expired or 0)

        has_moved = was_opened or position != cursor.after
        moved_ns = time_ns if has_moved else cursor.moved_ns
        has_expired = reply.expired is not None
        return self.change(slot, after=position, is_open=not has_expired, has_expired=has_expired, moved_ns=moved_ns)

    def _record_changes(self, reply: WatchReply) -> _Streams:
        """Note the last revision that a poll has delivered, and the marker's revision if the poll shows it."""
        if not reply.events:
            return self
        last_revision, _, _ = reply.events[-1]
        streams = self._add_revision(last_revision)
        for revision, _, value in reply.events:
            if value == self.marker:
                return replace(streams, marker_revision=min(revision, self.marker_revision))
        return streams

    def _add_revision(self, revision: int) -> _Streams:
        if revision <= self.recent[-1]:
            return self
        return replace(self, recent=(*self.recent[-_MAX_RECENT:], revision))


def _rebuild_streams(pace: Pace) -> list[_Streams]:
    """Return the streams of each key as the history leaves them, in the order in which the keys were first used."""
    by_key: dict[Key, _Streams] = {}
    for event in pace.events:
        if event.process != NEMESIS:
            streams = by_key.get(event.key) or _Streams(event.key)
            by_key[event.key] = streams.update(thread_of(event, pace.workers), event)
    return list(by_key.values())


def _parse_reply(event: Event) -> WatchReply | None:
    """Return the reply of a successful poll. The check reports a malformed one."""
    try:
        return convert(event.value, WatchReply) if event.type == "ok" else None
    except ValidationError:
        return None


class _Traffic(Struct, frozen=True):
    """The endless generator of the main phase. The first `watchers` threads only watch."""

    workload: Watch
    watchers: int
    streams: _Streams

    def next(self, context: Context) -> Step | None:
        if not context.free:
            return PENDING, self
        thread = context.random.choice(context.free)
        if self._should_poll(context, thread):
            return self._poll(context, thread)
        return self._write_or_scan(context, thread), self

    def _should_poll(self, context: Context, thread: Thread) -> bool:
        if "watch" not in self.workload.calls:
            return False
        if self.watchers:
            return thread in range(self.watchers)
        return context.random.random() < 1 / 2  # without watchers, each thread has both jobs

    def _write_or_scan(self, context: Context, thread: Thread) -> Event:
        random = context.random
        calls = self.workload.calls
        choices = ["put", "put-many" if self.workload.has_put_many else "put", "delete", "delete"]
        if "scan" in calls:
            scan_weight = 1 if "watch" in calls else 3  # without watches, only scans observe the writes
            choices += ["scan"] * scan_weight
        f = random.choice(choices)

        names = random.sample(_NAMES, random.randint(2, 3))
        items = [[name, f"{name}{context.index}"] for name in names]  # the index makes each value unique
        values = {"put": items[0], "put-many": items, "delete": names[0], "scan": None}
        return context.invocation(thread, f, self.streams.key, values[f])

    def _poll(self, context: Context, thread: Thread) -> Step:
        random = context.random
        streams = self.streams
        slots = [_Slot(thread, number) for number in (_STEADY, _RESTLESS, _SLOW)]
        awake = [slot for slot in slots if streams.get(slot).wakes_ns <= context.time_ns]
        slot = random.choice(awake)
        if slot.number == _SLOW and random.random() < _SLEEP_SHARE:
            streams = streams.change(slot, wakes_ns=context.time_ns + random.randrange(_MAX_SLEEP_NS))
        elif slot.number == _RESTLESS and random.random() < _REOPEN_SHARE:
            age = round(len(streams.recent) ** random.random())  # log-uniform, so the near past is likelier
            past = streams.recent[-age]
            after = random.choice([streams.recent[0], past, streams.get(slot).after, streams.recent[-1]])
            streams = streams.change(slot, after=after, is_open=False)
        return streams.poll(context, slot), replace(self, streams=streams)

    def update(self, context: Context, event: Event) -> Generator:
        return replace(self, streams=self.streams.update(thread_of(event, context.workers), event))


class _FinalCall(Struct, frozen=True):
    """One operation of the final phase. It avoids the watchers, since an error would end a stream that has stalled."""

    f: str
    key: Key
    watchers: int

    def next(self, context: Context) -> Step | None:
        weights = [1 if thread in range(self.watchers) else _WRITER_WEIGHT for thread in context.threads]
        [thread] = context.random.choices(context.threads, weights)
        values = {"put": [_NAMES[0], f"final{context.index}"], "scan": None, "watch": [_RESTLESS, 0]}
        return context.invocation(thread, self.f, self.key, values[self.f]), EXHAUSTED

    def update(self, context: Context, event: Event) -> Generator:
        return self


class _CatchUp(Struct, frozen=True):
    """Polls each stream until it has the last put or has not moved for `limit_ns`, and ends it with a final watch."""

    streams: _Streams
    limit_ns: int
    began_ns: int | None = None
    finished: frozenset[_Slot] = frozenset()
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

    def _list_unfinished(self, context: Context) -> list[_Slot]:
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
        slot = _Slot(thread, number)
        if event.type != "ok":
            errors = {**self.errors, thread: self.errors.get(thread, 0) + 1}
            return replace(self, streams=streams.change(slot, wakes_ns=event.time + _RETRY_GAP_NS), errors=errors)

        reply = _parse_reply(event)
        if reply is None or (event.f == FINAL_WATCH and reply.expired is None):
            return replace(self, streams=streams, finished=self.finished | {slot})

        # The longer a stream has been silent, the less often it is polled.
        idle_ns = event.time - max(streams.get(slot).moved_ns, self.began_ns or 0)
        gap_ns = 0 if reply.events else max(_MIN_POLL_GAP_NS, idle_ns // 10)
        return replace(self, streams=streams.change(slot, wakes_ns=event.time + gap_ns))


def _continues_closed_stream(poll: Event, watched: Mapping[object, Key]) -> bool:
    """Return whether the poll gives no revision to start after, although its slot does not watch its key."""
    number, after = poll.value[:2]
    return after is None and (number not in watched or watched[number] != poll.key)


async def _call_watch(client: Client, poll: Event, watched: dict[object, Key]) -> object:
    """Return the reply to a poll, and note in `watched` whether its stream is still open."""
    reply = await client.call("watch", poll.key, *poll.value)
    number = poll.value[0]
    if isinstance(reply, Mapping) and reply.get("expired") is not None:
        watched.pop(number, None)
    else:
        watched[number] = poll.key
    return reply


def _list_arguments(operation: Event) -> list[object]:
    """Return the arguments of a write or a scan that follow the key."""
    if operation.f == "scan":
        return []
    if operation.f in ("delete", "put-many"):
        return [operation.value]
    return list(operation.value)


class Watch(Workload):
    about = "writes, scans and watches directories; all must agree on one log of revisions"
    calls: ClassVar[Sequence[str]] = ("put", "delete", "scan", "watch")
    methods: ClassVar[Mapping[str, str]] = {"put-many": "put_many"}
    reads = ("scan", *_POLLS)
    stream_reads = _POLLS
    relaxations: ClassVar[Sequence[str]] = (REDELIVERS, SESSION_SCANS)
    unit = "directory"
    is_prefix_closed = True
    is_repeatable = True

    def __init__(self) -> None:
        self.has_put_many: bool | None = None
        self._sessions: dict[Process, tuple[Client, dict[object, Key]]] = {}
        """Each process's client since its last error, and the key that each of its slots watches."""

    def generator(self, pace: Pace) -> Generator:
        return pace.staggered(_Traffic(self, self._count_watchers(pace), _Streams(pace.first_key)))

    def final_generator(self, unserved: Sequence[Key], pace: Pace) -> Generator:
        watchers = self._count_watchers(pace)
        names = [f for f in self.calls if f in _FINAL_CALLS]
        return clients(phases(*(_FinalCall(f, key, watchers) for key in unserved for f in names)))

    def unserved(self, keys: Sequence[Key], final: Sequence[Event]) -> list[Key]:
        served = {(event.f, event.key) for event in final if event.type == "ok"}
        required = [f for f in self.calls if f in _FINAL_CALLS]
        return [key for key in keys if any((f, key) not in served for f in required)]

    def catch_up_generator(self, pace: Pace, limit_s: float) -> Generator:
        """Continue the streams of the last key. For every key, some restless streams read the whole log again."""
        generators: list[Generator] = []
        for streams in reversed(_rebuild_streams(pace)):
            is_last_key = not generators
            cursors = dict(streams.cursors) if is_last_key else {}
            for thread, _ in streams.cursors:
                restless = _Slot(thread, _RESTLESS)
                reads_whole_log = thread in range(pace.nodes)  # one thread for each node
                cursors[restless] = _Cursor(after=0 if reads_whole_log else streams.get(restless).after)
            generators.append(_CatchUp(replace(streams, cursors=cursors), int(limit_s * 1e9)))
        # The phase must outlast `limit_s`, after which a stream that has stalled gets its final watch.
        total_limit_s = 2 * limit_s + len(generators)
        return clients(TimeLimit(total_limit_s, phases(*generators)))

    def _count_watchers(self, pace: Pace) -> int:
        return pace.readers_among(pace.workers) if "watch" in self.calls else 0

    async def call(self, client: Client, operation: Event) -> Completion:
        """Call the client's method. Streams and sessions end with their client, which the history must show."""
        # The session is put back only if the call succeeds.
        owner, watched = self._sessions.pop(operation.process, (client, {}))
        if owner is not client:
            raise Definite("the client was replaced")
        if operation.f in _POLLS and _continues_closed_stream(operation, watched):
            raise Definite("the stream is not open")
        if self.has_put_many is None:
            self.has_put_many = isinstance(client, HasOptionalMethods) and await client.has_method("put_many")

        if operation.f in _POLLS:
            result = await _call_watch(client, operation, watched)
        else:
            method = self.methods.get(operation.f, operation.f)
            result = await client.call(method, operation.key, *_list_arguments(operation))
        self._sessions[operation.process] = client, watched

        if result is False and operation.f not in self.reads:
            return Completion("fail", error="refused")
        recorded = to_builtins(result)  # a copy, which the client cannot change any more
        if recorded != to_builtins(result, builtin_types=(bytes,)):  # as base64, they would look invented
            return Completion("ok", value="a reply with bytes in place of strings")
        return Completion("ok", value=recorded)

    def check(self, history: History, budget: Budget) -> Result:
        result = check(history, "watch", budget=budget, consistency=self.consistency)
        if result.verdict is Verdict.VALID and (gap := self._find_coverage_gap(history)):
            return replace_result(result, verdict=Verdict.UNKNOWN, reason=gap)
        return result

    def _find_coverage_gap(self, history: History) -> str:
        """Return why a history without violations is inconclusive, or an empty string."""
        successes = defaultdict[Key, set[str]](set)
        refusals: dict[str, int] = {}
        for row in list_rows(history):
            refusals.setdefault(row.f, 0)
            if row.error in ANSWERS:
                refusals[row.f] += 1
            if row.status == "ok":
                successes[row.key].add(row.f)
                if row.f not in self.reads:  # only a final watch after the last write counts
                    successes[row.key].discard(FINAL_WATCH)

        for f, count in refusals.items():
            if count >= _MIN_REFUSALS and not any(f in names for names in successes.values()):
                return f"all {count} answers to {f} were false; return the revision if it took effect"
        if "watch" in self.calls:
            for key, names in successes.items():
                if FINAL_WATCH not in names:
                    return f"key {key}: no stream was read up to the last write, whose event may be lost"
        return ""


class Scan(Watch):
    about = "writes and scans directories; each scan is a current snapshot"
    calls = ("put", "delete", "scan")
    relaxations = (SESSION_SCANS,)


class Feed(Watch):
    about = "writes and watches directories; each stream delivers every change, once and in order"
    calls = ("put", "delete", "watch")
    relaxations = (REDELIVERS,)
