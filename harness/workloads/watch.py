"""The workloads `watch`, `scan` and `feed`: writes, range reads and change feeds of a store with revisions.

Streams must outlive faults, so a round has a single key. Half of the clients only watch it, with three streams each:

- A steady stream is reopened only if it has ended.
- A restless stream is often reopened: in the past, where it was, or at the newest revision, which its node may not
  have.
- A slow stream is not read for seconds, so that the server's buffers fill.

That key cannot be retired, so after a disruption the names that were written last rest for a while instead. `scan` has
no streams, and retires whole keys.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import ClassVar

from msgspec import Struct, ValidationError, to_builtins
from msgspec.structs import replace

from splitbrain.checkers import check
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import Event, History, Key, Process
from splitbrain.checkers.models.properties import FINAL_WATCH, REDELIVERS, SESSION_SCANS, WATCH_POLLS
from splitbrain.checkers.properties.rows import list_rows
from splitbrain.checkers.properties.watch.operations import ScanReply, convert_reply
from splitbrain.checkers.result import Result, Verdict, lack_operations
from splitbrain.harness.clients.base import ANSWERS, Client, Definite, HasOptionalMethods
from splitbrain.harness.generator import (
    EXHAUSTED,
    PENDING,
    Context,
    Generator,
    Step,
    Template,
    Thread,
    TimeLimit,
    clients,
    operations,
    phases,
    thread_of,
)
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.workloads.auditable import (
    Auditable,
    FindMissing,
    Missing,
    NoSuccess,
    Perform,
    Probe,
    sort_elements,
)
from splitbrain.harness.workloads.pace import Disruptions, Pace
from splitbrain.harness.workloads.retirement import KeyUse, retire_keys
from splitbrain.harness.workloads.streams import (
    POLLS,
    RESTLESS,
    SLOW,
    STEADY,
    CatchUp,
    Cursor,
    Slot,
    Streams,
    parse_reply,
    parse_revision,
    rebuild_streams,
)

_NAMES = "abcdef"
"""The entries of a directory. The first is that of the final put."""
_NAMES_DURING_REST = 2
_REST_NS = 2_000_000_000
_REPLACED = "the client was replaced"
_FINAL_CALLS = ("put", "scan", "watch")
_PRELOADED = "preloaded"
"""How the values of `--preload` begin."""

_REOPEN_SHARE = 0.15
"""How often the poll of a restless stream reopens it."""
_SLEEP_SHARE = 0.2
"""How often a slow stream falls asleep after a poll."""
_MAX_SLEEP_NS = 4_000_000_000

_WRITER_WEIGHT = 20
"""How much likelier than a watcher another thread is to make a final call."""
_MIN_REFUSALS = 30
"""If a kind of write was refused this often and never succeeded, that is not chance."""


class _Names(Struct, frozen=True):
    """The names that the main phase writes. With `disruptions`, they are in the order of their last writes."""

    names: tuple[str, ...] = tuple(_NAMES)
    disruptions: Disruptions | None = None
    change_count: int = 0
    resting: tuple[str, ...] = ()
    rest_ends_ns: int = 0

    @property
    def writable(self) -> list[str]:
        return [name for name in self.names if name not in self.resting]

    def follow_ledger(self, time_ns: int) -> _Names:
        if self.disruptions is None:
            return self
        change_count = self.disruptions.change_count
        if change_count != self.change_count:
            latest = self.names[_NAMES_DURING_REST:]
            return replace(self, change_count=change_count, resting=latest, rest_ends_ns=time_ns + _REST_NS)
        if self.resting and time_ns >= self.rest_ends_ns and not self.disruptions.is_unsettled:
            return replace(self, resting=())
        return self

    def note_success(self, invocation: Event) -> _Names:
        written = _list_written_names(invocation) if self.disruptions is not None else []
        if not written:
            return self
        others = [name for name in self.names if name not in written]
        return replace(self, names=(*others, *written))


def _list_written_names(invocation: Event) -> list[str]:
    match invocation.f:
        case "put":
            return [invocation.value[0]]
        case "put-many":
            return [name for name, _ in invocation.value]
        case "delete":
            return [invocation.value]
    return []


class _Traffic(Struct, frozen=True):
    """The endless generator of the main phase. The first `watchers` threads only watch."""

    workload: Watch
    watchers: int
    streams: Streams
    names: _Names = _Names()

    def next(self, context: Context) -> Step | None:
        if not context.free:
            return PENDING, self
        thread = context.random.choice(context.free)
        if self._should_poll(context, thread):
            return self._poll(context, thread)
        traffic = replace(self, names=self.names.follow_ledger(context.time_ns))
        return traffic._write_or_scan(context, thread), traffic

    def _should_poll(self, context: Context, thread: Thread) -> bool:
        if "watch" not in self.workload.calls:
            return False
        if self.watchers:
            return context.threads.index(thread) < self.watchers
        return context.random.random() < 1 / 2  # without watchers, each thread has both jobs

    def _write_or_scan(self, context: Context, thread: Thread) -> Event:
        random = context.random
        calls = self.workload.calls
        choices = ["put", "put-many" if self.workload.has_put_many else "put", "delete", "delete"]
        if "scan" in calls:
            # Without watches, only scans observe the writes. After a disruption, only they show what is left.
            needs_scans = "watch" not in calls or self.names.resting
            choices += ["scan"] * (3 if needs_scans else 1)
        f = random.choice(choices)

        writable = self.names.writable
        names = random.sample(writable, min(random.randint(2, 3), len(writable)))
        items = [[name, f"{name}{context.index}"] for name in names]  # the index makes each value unique
        values = {"put": items[0], "put-many": items, "delete": names[0], "scan": None}
        return context.invocation(thread, f, self.streams.key, values[f])

    def _poll(self, context: Context, thread: Thread) -> Step:
        random = context.random
        streams = self.streams
        slots = [Slot(thread, number) for number in (STEADY, RESTLESS, SLOW)]
        awake = [slot for slot in slots if streams.get(slot).wakes_ns <= context.time_ns]
        slot = random.choice(awake)
        if slot.number == SLOW and random.random() < _SLEEP_SHARE:
            streams = streams.change(slot, wakes_ns=context.time_ns + random.randrange(_MAX_SLEEP_NS))
        elif slot.number == RESTLESS and random.random() < _REOPEN_SHARE:
            age = round(len(streams.recent) ** random.random())  # log-uniform, so the near past is likelier
            past = streams.recent[-age]
            after = random.choice([streams.recent[0], past, streams.get(slot).after, streams.recent[-1]])
            streams = streams.change(slot, after=after, is_open=False)
        return streams.poll(context, slot), replace(self, streams=streams)

    def update(self, context: Context, event: Event) -> Generator:
        thread = thread_of(event, context.workers)
        names = self.names.note_success(self.streams.invocations[thread]) if event.type == "ok" else self.names
        return replace(self, streams=self.streams.update(thread, event), names=names)


class _FinalCall(Struct, frozen=True):
    """One operation of the final phase. It avoids the watchers, since an error would end a stream that has stalled."""

    f: str
    key: Key
    watchers: int

    def next(self, context: Context) -> Step | None:
        weights = [1 if thread in range(self.watchers) else _WRITER_WEIGHT for thread in context.threads]
        [thread] = context.random.choices(context.threads, weights)
        values = {"put": [_NAMES[0], f"final{context.index}"], "scan": None, "watch": [RESTLESS, 0]}
        return context.invocation(thread, self.f, self.key, values[self.f]), EXHAUSTED

    def update(self, context: Context, event: Event) -> Generator:
        return self


def _choose_pollers(by_key: Sequence[Streams], pace: Pace) -> list[int]:
    """Return one thread for each node that has served a stream."""
    polled = {slot.thread for streams in by_key for slot in streams.cursors}
    first_by_node = {thread % pace.nodes: thread for thread in reversed(range(pace.workers)) if thread in polled}
    return sorted(first_by_node.values())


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


async def _perform_on_any_client(perform: Perform, operation: Template) -> Event:
    """Perform the operation, and once more if it has failed only to record that the harness replaced its client."""
    try:
        return await perform(operation)
    except NoSuccess as failure:
        if failure.completion.error != _REPLACED:
            raise
    return await perform(operation)


async def _probe_watch(probe: Probe, perform: Perform) -> None:
    """Open a stream, put a value, and wait for its event. The stream comes first, since a store may keep no history."""
    after: int | None = 0
    value = None
    while True:
        poll = await perform(Template("watch", probe.key, [RESTLESS, after]))
        reply = parse_reply(poll)
        if reply is None:
            raise NoSuccess(poll, "the reply was malformed")
        if reply.events and reply.expired is None:
            return
        after = reply.expired
        if after is None and value is None:
            value = f"probe{probe.new_value()}"
            await perform(Template("put", probe.key, [_NAMES[1], value]))
        elif not await probe.wait():
            raise NoSuccess(poll, "the stream delivered no event" if after is None else "the stream expired")


async def _open_stream(key: Key, perform: Perform) -> None:
    """Open a stream at the oldest revision that the node still has. Raises `NoSuccess`."""
    after = 0
    for _ in range(2):
        poll = await _perform_on_any_client(perform, Template("watch", key, [RESTLESS, after]))
        reply = parse_reply(poll)
        if reply is None or reply.expired is None:
            return
        after = reply.expired
    raise NoSuccess(poll, "the stream expired")


def _parse_scan(state: object) -> ScanReply | None:
    try:
        return convert_reply(state, ScanReply)
    except ValidationError:
        return None


def _expect_writes(events: Sequence[Event]) -> FindMissing:
    """Return the expectation that a scan has the last known revision, and each name that was put but not deleted."""
    invocations: dict[Process, Event] = {}
    revisions = defaultdict[Key, int](int)
    put = defaultdict[Key, set[str]](set)
    deleted = defaultdict[Key, set[str]](set)
    for event in events:
        if event.type == "invoke":
            invocations[event.process] = event
            if event.f == "delete":
                deleted[event.key].add(event.value)
        elif event.type == "ok":
            put[event.key].update(_list_written_names(invocations[event.process]))
            revisions[event.key] = max(parse_revision(event), revisions[event.key])

    def find_missing(key: Key, state: object) -> Missing | None:
        scan = _parse_scan(state)
        if scan is None:
            return None
        if scan.revision < revisions[key]:
            return Missing(f"revision {revisions[key]}")
        absent = put[key] - deleted[key] - {name for name, _, _ in scan.items}
        return Missing(f"the name {min(absent)}") if absent else None

    return find_missing


class Watch(Auditable):
    """A workload that writes, scans and watches directories."""

    about = "writes, scans and watches directories; all must agree on one log of revisions"
    calls: ClassVar[Sequence[str]] = ("put", "delete", "scan", "watch")
    methods: ClassVar[Mapping[str, str]] = {"put-many": "put_many"}
    reads = ("scan", *POLLS)
    stream_reads = POLLS
    relaxations: ClassVar[Sequence[str]] = (REDELIVERS, SESSION_SCANS)
    unit = "directory"
    is_prefix_closed = True
    is_repeatable = True
    is_auditable = True
    read_kind: ClassVar[str | None] = "scan"
    new_key_count = sampled_key_count = 3  # each key is read by several streams

    def __init__(self) -> None:
        self.has_put_many: bool | None = None
        self._sessions: dict[Process, tuple[Client, dict[object, Key]]] = {}
        """Each process's client since its last error, and the key that each of its slots watches."""

    def generator(self, pace: Pace) -> Generator:
        names = _Names()
        if pace.disruptions is not None and "watch" not in self.calls:
            use = KeyUse(
                lambda key: _Traffic(self, 0, Streams(key)), single_update="put", read="scan", fears_doubt=True
            )
            return retire_keys(pace, use)
        if pace.disruptions is not None and "scan" in self.calls:
            names = _Names(tuple(_NAMES[1:]), pace.disruptions, pace.disruptions.change_count)
        traffic = _Traffic(self, self._count_watchers(pace), Streams(pace.first_key), names)
        return pace.staggered(pace.competing(traffic))

    def final_generator(self, unserved: Sequence[Key], pace: Pace) -> Generator:
        if pace.retires_keys and "watch" not in self.calls:  # a put could hide a loss, and no stream waits for one
            return clients(operations(Template("scan", key) for key in unserved))
        watchers = self._count_watchers(pace)
        names = [f for f in self.calls if f in _FINAL_CALLS]
        calls = [_FinalCall(f, key, watchers) for key in unserved if not self._is_only_scanned(key) for f in names]
        scans = operations(Template("scan", key) for key in unserved if self._is_only_scanned(key))
        return clients(phases(*calls, scans))

    def _is_only_scanned(self, key: Key) -> bool:
        """Return whether the key needs no stream. One for each preloaded key would take too long."""
        return key in self.preloaded_keys and "scan" in self.calls

    def unserved(self, keys: Sequence[Key], final: Sequence[Event]) -> list[Key]:
        served = {(event.f, event.key) for event in final if event.type == "ok"}
        required = {f for f in self.calls if f in _FINAL_CALLS}
        if "watch" not in self.calls and not any(event.f == "put" for event in final):
            required.discard("put")

        def is_served(key: Key) -> bool:
            names = ["scan"] if self._is_only_scanned(key) else required
            return all((f, key) in served for f in names)

        return [key for key in keys if not is_served(key)]

    def catch_up_generator(self, pace: Pace, limit_s: float) -> Generator:
        """Continue the streams of the last key. For every key, some restless streams read the whole log again."""
        generators: list[Generator] = []
        events = [event for event in pace.events if not self._is_only_scanned(event.key)]
        by_key = rebuild_streams(replace(pace, events=events))
        if pace.retires_keys:  # the keys of probes may be later than that of the main phase
            by_key.sort(key=lambda streams: any(slot.number != RESTLESS for slot in streams.cursors))
        pollers = _choose_pollers(by_key, pace)
        for streams in reversed(by_key):
            is_last_key = not generators
            cursors = dict(streams.cursors) if is_last_key else {}
            for thread, _ in streams.cursors:
                restless = Slot(thread, RESTLESS)
                reads_whole_log = thread in range(pace.nodes)  # one thread for each node
                cursors[restless] = Cursor(after=0 if reads_whole_log else streams.get(restless).after)
            if pace.retires_keys and "scan" not in self.calls:  # only streams can show each node's copy of the key
                cursors |= {Slot(thread, RESTLESS): Cursor() for thread in pollers}
            generators.append(CatchUp(replace(streams, cursors=cursors), int(limit_s * 1e9)))
        # The phase must outlast `limit_s`, after which a stream that has stalled gets its final watch.
        total_limit_s = 2 * limit_s + len(generators) * pace.catch_up_s_per_key
        return clients(TimeLimit(total_limit_s, phases(*generators)))

    def _count_watchers(self, pace: Pace) -> int:
        return pace.readers_among(pace.workers) if "watch" in self.calls else 0

    # -- audits

    def list_kinds(self) -> Sequence[str]:
        return [*self.calls, "put-many"] if self.has_put_many else self.calls

    def list_possible_kinds(self) -> Sequence[str]:
        return [*self.calls, "put-many"]

    def find_kind(self, event: Event | Template) -> str:
        return "watch" if event.f in POLLS else event.f

    def shows_success(self, completion: Event) -> bool:
        """A watch must deliver something, since a stream that only ever expires or is silent does not work."""
        if completion.f not in POLLS:
            return completion.type == "ok"
        reply = parse_reply(completion)
        return reply is not None and bool(reply.events) and reply.expired is None

    def notes_new_client(self, completion: Event) -> bool:
        return completion.error == _REPLACED

    def build_preload(self, key: int, value: int, thread: int) -> Template:
        return Template("put", key, [_NAMES[1], f"{_PRELOADED}{value}"])

    async def run_probe(self, probe: Probe) -> None:
        perform = partial(_perform_on_any_client, probe.perform)
        items = [[name, f"probe{probe.new_value()}"] for name in _NAMES[1:3]]
        if probe.kind == "watch":
            await _probe_watch(probe, perform)
            return
        if probe.kind == "delete":
            await perform(Template("put", probe.key, items[0]))
        values = {"put": items[0], "put-many": items, "delete": _NAMES[1]}
        await perform(Template(probe.kind, probe.key, values[probe.kind]))

    async def look(self, probe: Probe, earlier: object) -> object:
        """Also open a stream, which will be read up to the last write at a node that now serves it."""
        state = await self.read_state(probe.key, probe.perform, earlier)
        needs_stream = {"scan", "watch"}.issubset(self.calls) and not self._is_only_scanned(probe.key)
        if needs_stream and earlier is None:
            await _open_stream(probe.key, probe.perform)
        return state

    async def read_state(self, key: Key, perform: Perform, earlier: object) -> object:
        scan = await _perform_on_any_client(perform, Template("scan", key))
        return scan.value

    def extract_content(self, state: object) -> object:
        scan = _parse_scan(state)
        return state if scan is None else sort_elements([list(item) for item in scan.items])

    def expect_updates(self, events: Sequence[Event]) -> FindMissing | None:
        return _expect_writes(events) if SESSION_SCANS in (self.consistency or "").split(",") else None

    # -- calls and checks

    async def call(self, client: Client, operation: Event) -> Completion:
        """Call the client's method. Streams and sessions end with their client, which the history must show."""
        # The session is put back only if the call succeeds.
        owner, watched = self._sessions.pop(operation.process, (client, {}))
        if owner is not client:
            raise Definite(_REPLACED)
        if operation.f in POLLS and _continues_closed_stream(operation, watched):
            raise Definite("the stream is not open")
        if self.has_put_many is None:
            self.has_put_many = isinstance(client, HasOptionalMethods) and await client.has_method("put_many")

        if operation.f in POLLS:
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
            return lack_operations(result, gap)
        return result

    def drop_lagging_reads(self, history: History) -> History:
        """See `HasLaggingReads`. Whether a final poll shows a stall depends on the final polls of other processes.

        The polls that follow it go too, since they would seem to skip its events.
        """
        ended: set[tuple[Process, Key]] = set()
        indexes = []
        for index, op in enumerate(history):
            if op.f == FINAL_WATCH:
                ended.add((op.process, op.key))
            if op.f not in WATCH_POLLS or (op.process, op.key) not in ended:
                indexes.append(index)
        return history.part(indexes)

    def _find_coverage_gap(self, history: History) -> str:
        """Return why a history without violations is inconclusive, or an empty string."""
        successes = defaultdict[Key, set[str]](set)
        refusals: dict[str, int] = {}
        preloaded: set[Key] = set()
        for row in list_rows(history):
            if row.f == "put" and str(row.value[1]).startswith(_PRELOADED):
                preloaded.add(row.key)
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
                is_scanned_preload = key in preloaded and "scan" in names
                if FINAL_WATCH not in names and not is_scanned_preload:
                    return f"key {key}: no stream was read up to the last write, whose event may be lost"
        return ""


class Scan(Watch):
    """A workload that writes and scans directories."""

    about = "writes and scans directories; each scan is a current snapshot"
    calls = ("put", "delete", "scan")
    relaxations = (SESSION_SCANS,)
    is_auditable = True
    can_update_once = True


class Feed(Watch):
    """A workload that writes and watches directories."""

    about = "writes and watches directories; each stream delivers every change, once and in order"
    calls = ("put", "delete", "watch")
    relaxations = (REDELIVERS,)
    is_auditable = True
    read_kind = "watch"

    def build_read_before_reuse(self, key: Key) -> Template | None:
        return None  # the streams see every update

    async def read_state(self, key: Key, perform: Perform, earlier: object) -> object:
        """Only see that the node serves the key. Streams have read each node's whole log as they caught up."""
        await _open_stream(key, perform)
        return None
