"""The workloads `watch`, `scan` and `feed`: writes, range reads and change feeds of a store with revisions.

Streams must outlive faults, so a round has a single key. Half of the clients only watch it, with three streams each:

- A steady stream is reopened only if it has ended.
- A restless one is often reopened: in the past, where it was, or at the newest revision, which its node may not have.
- A slow one is not read for seconds, so that the server's buffers fill.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace as replace_result
from typing import ClassVar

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
_POLLS = ("watch", FINAL_WATCH)
_STEADY, _RESTLESS, _SLOW = _SLOTS = range(3)
_REOPEN_SHARE = 0.15
_SLEEP_SHARE = 0.2
_MAX_SLEEP_NS = 4_000_000_000
_SKIP_SHARE = 0.3
"""How often an expired stream resumes at the newest revision, since the oldest may keep slipping away."""
_MAX_RECENT = 500
_MIN_POLL_GAP_NS = 10_000_000
_RETRY_GAP_NS = 100_000_000
_MAX_FINAL_ERRORS = 3
_MIN_REFUSALS = 30
"""If a kind of write was refused this often and never succeeded, that is not chance."""

_Slot = tuple[Thread, int]


class _Cursor(Struct, frozen=True):
    """A stream's position, when it was opened or last advanced, and when it may be polled again."""

    after: int = 0
    is_open: bool = False
    has_expired: bool = False
    moved_ns: int = 0
    wakes_ns: int = 0


class _Streams(Struct, frozen=True):
    """What the events of one key say about its streams. `marker` is the value of the last put, at `marker_revision`."""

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
        """Return the invocation that continues the stream, or else opens it."""
        cursor = self.get(slot)
        skips = cursor.has_expired and context.random.random() < _SKIP_SHARE
        after = None if cursor.is_open else max(cursor.after, self.recent[-1]) if skips else cursor.after
        return context.invocation(slot[0], f, self.key, [slot[1], after])

    def update(self, thread: Thread, event: Event) -> _Streams:
        if event.type == "invoke":
            return replace(self, invocations={**self.invocations, thread: event})
        if event.f not in _POLLS and is_answer(event):
            revision = event.value if event.type == "ok" and type(event.value) is int else None
            streams = self._add_revision(revision or 0)
            if event.f != "put" or event.type != "ok":
                return streams
            return replace(streams, marker=self.invocations[thread].value[1], marker_revision=revision or UNBOUNDED)
        if (reply := _parse_reply(event)) is None:  # the client may have been replaced, with all its streams
            closed = {
                slot: replace(cursor, is_open=False) for slot, cursor in self.cursors.items() if slot[0] == thread
            }
            return replace(self, cursors={**self.cursors, **closed})
        number, after = self.invocations[thread].value
        cursor = self.get((thread, number))
        has_expired = reply.expired is not None
        position = max(cursor.after if after is None else after, reply.position, reply.expired or 0)
        moved_ns = cursor.moved_ns if after is None and position == cursor.after else event.time
        cursor = _Cursor(position, not has_expired, has_expired, moved_ns, cursor.wakes_ns)
        marked = next((revision for revision, _, value in reply.events if value == self.marker), UNBOUNDED)
        return replace(
            self._add_revision(reply.events[-1][0] if reply.events else 0),
            cursors={**self.cursors, (thread, number): cursor},
            marker_revision=min(marked, self.marker_revision),
        )

    def _add_revision(self, revision: int) -> _Streams:
        return replace(self, recent=(*self.recent[-_MAX_RECENT:], revision)) if revision > self.recent[-1] else self


def _parse_reply(event: Event) -> WatchReply | None:
    """Return the reply of a successful poll. The check reports a malformed one."""
    try:
        return convert(event.value, WatchReply) if event.type == "ok" else None
    except ValidationError:
        return None


class _Traffic(Struct, frozen=True):
    """The endless generator of the main phase. The first `watchers` threads only watch. If there are none, all do."""

    workload: Watch
    watchers: int
    streams: _Streams

    def next(self, context: Context) -> Step | None:
        if not context.free:
            return PENDING, self
        random = context.random
        calls = self.workload.calls
        thread = random.choice(context.free)
        if "watch" in calls and (thread in range(self.watchers) if self.watchers else random.random() < 1 / 2):
            return self._poll(context, thread)
        scans = ["scan"] * ("scan" in calls) * (1 if "watch" in calls else 3)
        f = random.choice(["put", "put-many" if self.workload.has_put_many else "put", "delete", "delete", *scans])
        items = [[name, f"{name}{context.index}"] for name in random.sample(_NAMES, random.randint(2, 3))]
        value = {"put": items[0], "put-many": items, "delete": items[0][0], "scan": None}[f]
        return context.invocation(thread, f, self.streams.key, value), self

    def _poll(self, context: Context, thread: Thread) -> Step:
        random = context.random
        streams = self.streams
        slots = [(thread, number) for number in _SLOTS]
        slot = random.choice([slot for slot in slots if streams.get(slot).wakes_ns <= context.time_ns])
        if slot[1] == _SLOW and random.random() < _SLEEP_SHARE:
            streams = streams.change(slot, wakes_ns=context.time_ns + random.randrange(_MAX_SLEEP_NS))
        elif slot[1] == _RESTLESS and random.random() < _REOPEN_SHARE:
            past = streams.recent[-round(len(streams.recent) ** random.random())]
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
        weights = [1 if thread in range(self.watchers) else 20 for thread in context.threads]
        value = {"put": [_NAMES[0], f"final{context.index}"], "scan": None, "watch": [_RESTLESS, 0]}[self.f]
        return context.invocation(
            context.random.choices(context.threads, weights)[0], self.f, self.key, value
        ), EXHAUSTED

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
        now_ns = context.time_ns
        streams = self.streams
        began_ns = now_ns if self.began_ns is None else self.began_ns
        # Perhaps only the leader serves watches. So once it has, the clients of other nodes need not succeed.
        failing = {thread for thread, count in self.errors.items() if count >= _MAX_FINAL_ERRORS and self.finished}
        threads = {*context.free} - failing
        if not (slots := [slot for slot in streams.cursors if slot[0] in threads and slot not in self.finished]):
            return (PENDING, self) if context.busy else None
        slot = min(slots, key=lambda slot: streams.get(slot).wakes_ns)
        if (cursor := streams.get(slot)).wakes_ns > now_ns:
            return Later(cursor.wakes_ns), self
        is_overdue = now_ns - max(cursor.moved_ns, began_ns) >= self.limit_ns
        is_final = cursor.is_open and (is_overdue or cursor.after >= streams.marker_revision)
        return streams.poll(context, slot, FINAL_WATCH if is_final else "watch"), replace(self, began_ns=began_ns)

    def update(self, context: Context, event: Event) -> Generator:
        streams = self.streams.update(thread := thread_of(event, context.workers), event)
        if event.type == "invoke":
            return replace(self, streams=streams)
        slot = thread, streams.invocations[thread].value[0]
        if event.type != "ok":
            errors = {**self.errors, thread: self.errors.get(thread, 0) + 1}
            return replace(self, streams=streams.change(slot, wakes_ns=event.time + _RETRY_GAP_NS), errors=errors)
        if (reply := _parse_reply(event)) is None or (event.f == FINAL_WATCH and reply.expired is None):
            return replace(self, streams=streams, finished=self.finished | {slot})
        idle_ns = event.time - max(streams.get(slot).moved_ns, self.began_ns or 0)
        gap_ns = 0 if reply.events else max(_MIN_POLL_GAP_NS, idle_ns // 10)
        return replace(self, streams=streams.change(slot, wakes_ns=event.time + gap_ns))


class Watch(Workload):
    about = "writes, scans and watches directories; all must agree on one log of revisions"
    calls: ClassVar[Sequence[str]] = ("put", "delete", "scan", "watch")
    methods: ClassVar[Mapping[str, str]] = {"put-many": "put_many"}
    reads = ("scan", *_POLLS)
    stream_reads = _POLLS
    relaxations: ClassVar[Sequence[str]] = (REDELIVERS, SESSION_SCANS)
    unit = "directory"
    is_prefix_closed = is_repeatable = True

    def __init__(self) -> None:
        self.has_put_many: bool | None = None
        self._sessions: dict[Process, tuple[Client, dict[object, Key]]] = {}
        """Each process's client since its last error, and the key that each of its slots watches."""

    def generator(self, pace: Pace) -> Generator:
        return pace.staggered(_Traffic(self, self._count_watchers(pace), _Streams(pace.first_key)))

    def final_generator(self, unserved: Sequence[Key], pace: Pace) -> Generator:
        watchers = self._count_watchers(pace)
        names = [f for f in self.calls if f in ("put", "scan", "watch")]
        return clients(phases(*(_FinalCall(f, key, watchers) for key in unserved for f in names)))

    def unserved(self, keys: Sequence[Key], final: Sequence[Event]) -> list[Key]:
        served = {(event.f, event.key) for event in final if event.type == "ok"}
        return [key for key in keys if any((f, key) not in served for f in {"put", "scan", "watch"} & {*self.calls})]

    def catch_up_generator(self, pace: Pace, limit_s: float) -> Generator:
        """Continue the streams of the last key. For every key, some restless streams read the whole log again."""
        by_key: dict[Key, _Streams] = {}
        for event in pace.events:
            if event.process != NEMESIS:
                streams = by_key.get(event.key) or _Streams(event.key)
                by_key[event.key] = streams.update(thread_of(event, pace.workers), event)
        generators: list[Generator] = []
        for streams in reversed(by_key.values()):
            cursors = {} if generators else dict(streams.cursors)
            for thread, _ in streams.cursors:
                after = 0 if thread in range(pace.nodes) else streams.get((thread, _RESTLESS)).after
                cursors[thread, _RESTLESS] = _Cursor(after)
            generators.append(_CatchUp(replace(streams, cursors=cursors), int(limit_s * 1e9)))
        return clients(TimeLimit(2 * limit_s + len(generators), phases(*generators)))

    def _count_watchers(self, pace: Pace) -> int:
        return pace.readers_among(pace.workers) if "watch" in self.calls else 0

    async def call(self, client: Client, operation: Event) -> Completion:
        """Call the client's method. Streams and sessions end with their client, which the history must show."""
        f = operation.f
        key = operation.key
        value = operation.value
        owner, watched = self._sessions.pop(operation.process, (client, {}))
        if owner is not client or (f in _POLLS and value[1] is None and watched.get(value[0], ...) != key):
            raise Definite("the stream is not open" if owner is client else "the client was replaced")
        if self.has_put_many is None:
            self.has_put_many = isinstance(client, HasOptionalMethods) and await client.has_method("put_many")
        arguments = [] if f == "scan" else [value] if f in ("delete", "put-many") else value
        result = await client.call("watch" if f in _POLLS else self.methods.get(f, f), key, *arguments)
        if f in _POLLS:
            watched[value[0]] = key
            if isinstance(result, Mapping) and result.get("expired") is not None:
                del watched[value[0]]
        self._sessions[operation.process] = client, watched
        if result is False and f not in self.reads:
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
        refusals = Counter[str]()
        for row in list_rows(history):
            refusals[row.f] += row.error in ANSWERS
            if row.status == "ok":
                successes[row.key].add(row.f)
                if row.f not in self.reads:
                    successes[row.key].discard(FINAL_WATCH)
        for f, count in refusals.items():
            if count >= _MIN_REFUSALS and not any(f in names for names in successes.values()):
                return f"all {count} answers to {f} were false; return the revision if it took effect"
        behind = [key for key, names in successes.items() if "watch" in self.calls and FINAL_WATCH not in names]
        return f"key {behind[0]}: no stream was read up to the last write, whose event may be lost" if behind else ""


class Scan(Watch):
    about = "writes and scans directories; each scan is a current snapshot"
    calls = ("put", "delete", "scan")
    relaxations = (SESSION_SCANS,)


class Feed(Watch):
    about = "writes and watches directories; each stream delivers every change, once and in order"
    calls = ("put", "delete", "watch")
    relaxations = (REDELIVERS,)
