"""Sort the operations of a history into the writes, scans and streams of each directory."""

from collections import defaultdict
from operator import itemgetter
from typing import Annotated, TypeVar

from msgspec import Meta, Struct, ValidationError, convert

from splitbrain.checkers.history import NEVER, History, Key, Process
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.values import FALSE, Map
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.properties import FINAL_WATCH, WATCH_POLLS
from splitbrain.checkers.properties.rows import Row, list_rows
from splitbrain.checkers.properties.watch.revisions import normalize_reply, normalize_revision, normalize_revision_at

Name = str | int
Value = str | int
Revision = Annotated[int, Meta(ge=1)]
Position = Annotated[int, Meta(ge=0)]
"""A revision, or 0 for the state before the first write."""
Change = tuple[Revision, Name, Value | None]
"""The value of a delete is None."""

UNBOUNDED = 1 << 256
"""Higher than any revision. Some revisions have more than 64 bits, such as FoundationDB's versionstamps."""

_Reply = TypeVar("_Reply", bound=Struct)
_get_revision = itemgetter(0)


class ScanReply(Struct, forbid_unknown_fields=True, gc=False):
    revision: Position
    items: tuple[tuple[Name, Value, Revision], ...]


class WatchReply(Struct, forbid_unknown_fields=True, gc=False):
    events: tuple[Change, ...]
    through: Position | None = None
    """A promise that nothing up to this revision is still to come."""
    expired: Position | None = None
    """If compaction has ended the stream, the smallest `after` that the store can still serve."""

    @property
    def position(self) -> int:
        """The highest revision that the reply claims to have delivered."""
        return max(self.through or 0, self.newest)

    @property
    def newest(self) -> int:
        """The highest revision of the events, or 0 if there are none."""
        return max(map(_get_revision, self.events)) if self.events else 0


def convert_reply(reply: object, form: type[_Reply]) -> _Reply:
    """Return a `ScanReply` or a `WatchReply`. Raises ValidationError."""
    try:
        return convert(reply, form)
    except ValidationError:  # most replies have integers, and are spared the copy
        return convert(normalize_reply(reply), form)


class Call(Struct, gc=False, eq=False):
    """An operation, by its index and ranks in the history. Unless it succeeded, its `end` is NEVER."""

    index: int
    begin: int
    end: int
    revision: int = 0
    """The revision of a write or a scan, or the highest revision that a poll shows; 0 if it is not known."""
    session: object = None
    """A token that the calls of a process share until its client is replaced."""
    proof: "Call | None" = None
    """The read that showed the revision of a write that did not return one."""


class Write(Call, kw_only=True, gc=False):
    """A put, put-many or delete. Unless its revision is known, it lies in (floor, ceiling], as `Order` works out."""

    changes: dict[Name, Value | None]
    floor: int = 0
    ceiling: int = UNBOUNDED
    successor: Call | None = None
    """The later operation that sets the ceiling."""

    @property
    def deleted_name(self) -> Name | None:
        """The name that a delete removes, or None for a put."""
        if None not in self.changes.values():
            return None
        [name] = self.changes
        return name


class Scan(Call, kw_only=True, gc=False):
    items: tuple[tuple[Name, Value, Revision], ...]


class Poll(Call, kw_only=True, gc=False):
    """A successful call of `watch`."""

    reply: WatchReply
    is_final: bool
    """Whether the stream must have caught up by this poll."""


class Stream(Struct):
    """Polls that must deliver the changes in (after, position]."""

    process: Process
    after: int
    position: int
    polls: list[Poll] = []
    is_interrupted: bool = False
    """Whether a poll has failed, so that its reply may have been lost."""


class _PutManyArgument(Struct, array_like=True):
    items: Annotated[list[tuple[Name, Value]], Meta(min_length=1)]


class _PutArgument(Struct, array_like=True, forbid_unknown_fields=True):
    name: Name
    value: Value


class _WatchArgument(Struct, array_like=True, forbid_unknown_fields=True):
    slot: Name
    after: Position | None


_EXPECTED_ARGUMENTS = (
    "put takes [name, value], put-many takes a list of such pairs with distinct names, delete takes a name, "
    "and watch takes [slot, after]; names and values are strings or integers"
)


class Directory:
    """The operations of one key, in the order of their calls. Failed operations are left out."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.calls: list[Call] = []
        self.writes: list[Write] = []
        self.scans: list[Scan] = []
        self.streams: list[Stream] = []
        self.puts: dict[tuple[Name, Value], Write] = {}
        self.failed_puts: dict[tuple[Name, Value], Write] = {}
        self.problem = ""
        """Describes the first reply that could not be checked."""
        self._open_streams: dict[tuple[Process, Name], Stream] = {}
        """The streams that a poll can continue, by process and slot."""

    def add(self, row: Row, session: object) -> None:
        """Add the next operation. Raises ModelError for a malformed argument."""
        try:
            if row.f in WATCH_POLLS:
                self._add_poll(row, session)
            elif row.f == "scan":
                self._add_scan(row, session)
            else:
                self._add_write(row, session)
        except ValidationError:
            problem = f"has the argument {format_value(row.value)}"
            raise ModelError(f"{self._locate(row)} {problem}; {_EXPECTED_ARGUMENTS}") from None

    def _add_write(self, row: Row, session: object) -> None:
        write = Write(row.index, row.call, NEVER, session=session, changes=_parse_changes(row))
        has_failed = row.status == "fail"
        if row.status == "ok":
            result = row.result
            if result != row.value:  # a delete of the name "3" may only repeat it
                result = normalize_revision(result)
            if type(result) is int and result > 0:
                write.end = row.end
                write.revision = result
            elif result is None or result == row.value:  # some formats repeat the argument if there is no result
                write.end = row.end
            elif result == FALSE:
                has_failed = True
            else:
                expected = "a revision of at least 1, null or false"
                self._note_problem(row, f"returned {format_value(result)}; expected {expected}")

        for name, value in write.changes.items():
            if value is None:
                continue
            if has_failed:
                self.failed_puts.setdefault((name, value), write)
            elif (name, value) in self.puts:
                raise ModelError(f"{self._locate(row)} writes {format_value(value)} again; values must be unique")
            else:
                self.puts[name, value] = write

        if not has_failed:
            self.writes.append(write)
            self.calls.append(write)

    def _add_scan(self, row: Row, session: object) -> None:
        reply = self._parse_reply(row, ScanReply)
        if reply is not None:
            scan = Scan(row.index, row.call, row.end, reply.revision, session, items=reply.items)
            self.scans.append(scan)
            self.calls.append(scan)

    def _add_poll(self, row: Row, session: object) -> None:
        request = convert(normalize_revision_at(row.value, 1), _WatchArgument)
        reply = self._parse_reply(row, WatchReply)
        slot = (row.process, request.slot)
        stream = self._open_streams.pop(slot, None)
        if reply is None:
            if stream is not None and request.after is None:
                stream.is_interrupted = True
                self._open_streams[slot] = stream
            return

        position = reply.position
        if request.after is not None:
            stream = self._begin_stream(row.process, request.after)
        elif stream is None:
            self._note_problem(row, "continues a stream that is not open; an integer `after` opens a stream")
            return
        elif stream.is_interrupted and position > stream.position:
            # The poll that failed may have taken events with it, so the rest counts as a new stream.
            resumed_after = _get_revision(reply.events[0]) - 1 if reply.events else position
            stream = self._begin_stream(row.process, max(stream.position, resumed_after))

        if position > stream.position:
            stream.position = position
            shown_revision = position
        else:
            # `through` may only repeat `after`, which the store need not have reached.
            shown_revision = reply.newest

        is_final = row.f == FINAL_WATCH and not stream.is_interrupted
        poll = Poll(row.index, row.call, row.end, shown_revision, session, reply=reply, is_final=is_final)
        stream.polls.append(poll)
        self.calls.append(poll)
        if reply.expired is None:
            self._open_streams[slot] = stream

    def _begin_stream(self, process: Process, after: int) -> Stream:
        stream = Stream(process, after, position=after)
        self.streams.append(stream)
        return stream

    def _parse_reply(self, row: Row, form: type[_Reply]) -> _Reply | None:
        """Return the reply, or None if the operation did not succeed or its reply is malformed."""
        if row.status != "ok":
            return None
        reply = row.result
        if type(reply) is Map:  # in EDN, its keys are keywords
            reply = {str(field).removeprefix(":"): value for field, value in reply.items()}
        try:
            return convert_reply(reply, form)
        except ValidationError as error:
            problem = f"returned {format_value(row.result)}: {error}"
            self._note_problem(row, f"{problem}; docs/watches.md describes the reply")
            return None

    def _note_problem(self, row: Row, problem: str) -> None:
        if not self.problem:
            self.problem = f"{self._locate(row)} {problem}"

    def _locate(self, row: Row) -> str:
        return f"{self.history.where(self.history.operations[row.index])}: {row.f}"


def _parse_changes(row: Row) -> dict[Name, Value | None]:
    """Return the new value of each name that a write changes. Raises ValidationError."""
    if row.f == "put":
        put = convert(row.value, _PutArgument)
        return {put.name: put.value}
    if row.f == "delete":
        name = row.value if type(row.value) is str else convert(row.value, int)
        return {name: None}
    items = convert([row.value], _PutManyArgument).items
    changes: dict[Name, Value | None] = dict(items)
    if len(changes) < len(items):  # a name occurs twice
        raise ValidationError
    return changes


def list_directories(history: History) -> dict[Key, Directory]:
    """Return the directory of each key. Raises ModelError for a malformed argument."""
    directories = defaultdict[Key, Directory](lambda: Directory(history))
    sessions = defaultdict[Process, object](object)
    for row in list_rows(history):
        directories[row.key].add(row, sessions[row.process])
        if row.status != "ok" and row.error != "refused":  # its client is replaced, even if the process is not
            del sessions[row.process]
    return directories
