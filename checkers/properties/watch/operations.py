"""Sort the operations of a history into the writes, scans and streams of each directory."""

from collections import defaultdict
from operator import itemgetter
from typing import Annotated, Any

from msgspec import Meta, Struct, ValidationError, convert

from splitbrain.checkers.history import NEVER, History, Key, Process
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.values import FALSE, Map
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.properties import FINAL_WATCH
from splitbrain.checkers.properties.rows import Row, list_rows

Name = str | int
Value = str | int
Revision = Annotated[int, Meta(ge=1)]
Position = Annotated[int, Meta(ge=0)]
Change = tuple[Revision, Name, Value | None]
"""The value of a delete is None."""

UNBOUNDED = 1 << 256
"""Higher than any revision. Some have more than 64 bits, such as FoundationDB's versionstamps."""

_get_revision = itemgetter(0)


class ScanReply(Struct, forbid_unknown_fields=True, gc=False):
    revision: Position
    items: tuple[tuple[Name, Value, Revision], ...]


class WatchReply(Struct, forbid_unknown_fields=True, gc=False):
    events: tuple[Change, ...]
    through: Position | None = None
    expired: Position | None = None

    @property
    def position(self) -> int:
        """The highest revision that the reply claims to have delivered."""
        return max(self.through or 0, self.newest)

    @property
    def newest(self) -> int:
        return max(map(_get_revision, self.events)) if self.events else 0


class Call(Struct, gc=False, eq=False):
    """An operation, by its index and ranks in the history. Unless it succeeded, its `end` is NEVER."""

    index: int
    begin: int
    end: int
    revision: int = 0
    """That of a write or a scan, or the highest of a poll; 0 if it is not known."""
    session: object = None
    proof: "Call | None" = None
    """The read that showed the revision of a write that did not return one."""


class Write(Call, kw_only=True, gc=False):
    """Unless its revision is known, it lies in (floor, ceiling]. `successor` is the operation that sets the ceiling."""

    changes: dict[Name, Value | None]
    floor: int = 0
    ceiling: int = UNBOUNDED
    successor: Call | None = None

    @property
    def deleted_name(self) -> Name | None:
        return next(iter(self.changes)) if None in self.changes.values() else None


class Scan(Call, kw_only=True, gc=False):
    items: tuple[tuple[Name, Value, Revision], ...]


class Poll(Call, kw_only=True, gc=False):
    reply: WatchReply
    is_final: bool


class Stream(Struct):
    """Polls that must deliver the changes in (after, position]. `is_interrupted` if a reply may have been lost."""

    process: Process
    after: int
    position: int
    polls: list[Poll] = []
    is_interrupted: bool = False


class _Items(Struct, array_like=True):
    items: Annotated[list[tuple[Name, Value]], Meta(min_length=1)]


class _Put(Struct, array_like=True, forbid_unknown_fields=True):
    name: Name
    value: Value


class _Request(Struct, array_like=True, forbid_unknown_fields=True):
    slot: Name
    after: Position | None


_ARGUMENTS = (
    "put takes [name, value], put-many a list of these with distinct names, delete a name, and watch [slot, after]; "
    "names and values are strings or integers"
)


class Directory:
    """The operations of one key, in the order of their calls. Failed ones are left out."""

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
        self._open: dict[tuple[Process, Name], Stream] = {}

    def add(self, row: Row, session: object) -> None:
        """Raises ModelError for a malformed argument."""
        try:
            if row.f in ("watch", FINAL_WATCH):
                self._add_poll(row, session)
            elif row.f != "scan":
                self._add_write(row, session)
            elif reply := self._parse_reply(row, ScanReply):
                self.scans.append(Scan(row.index, row.call, row.end, reply.revision, session, items=reply.items))
                self.calls.append(self.scans[-1])
        except ValidationError:
            raise ModelError(f"{self._locate(row)} has the argument {format_value(row.value)}; {_ARGUMENTS}") from None

    def _add_write(self, row: Row, session: object) -> None:
        write, result = Write(row.index, row.call, NEVER, 0, session, changes=_parse_changes(row)), row.result
        has_failed = row.status == "fail"
        if row.status == "ok":
            if type(result) is int and result > 0:
                write.end, write.revision = row.end, result
            elif result is None or result == row.value:  # some formats repeat the argument if there is no result
                write.end = row.end
            elif not (has_failed := result == FALSE):
                self._note(row, f"returned {format_value(result)}; expected a revision of at least 1, null or false")
        puts = self.failed_puts if has_failed else self.puts
        for name, value in write.changes.items():
            if value is not None and puts.setdefault((name, value), write) is not write and not has_failed:
                raise ModelError(f"{self._locate(row)} writes {format_value(value)} again; values must be unique")
        if not has_failed:
            self.writes.append(write)
            self.calls.append(write)

    def _add_poll(self, row: Row, session: object) -> None:
        request, reply = convert(row.value, _Request), self._parse_reply(row, WatchReply)
        slot, after = (row.process, request.slot), request.after
        stream = self._open.pop(slot, None)
        if reply is None:
            if stream is not None and after is None:
                self._open[slot], stream.is_interrupted = stream, True
            return
        position = reply.position
        if after is None and stream is not None and stream.is_interrupted and position > stream.position:
            # The poll that failed may have taken events with it.
            after = max(stream.position, reply.events[0][0] - 1 if reply.events else position)
        if after is not None:
            self.streams.append(stream := Stream(row.process, after, after))
        if stream is None:
            self._note(row, "continues a stream that is not open; an integer `after` opens one")
            return
        if position > stream.position:
            stream.position = position
        else:  # it may only repeat `after`, which the store need not have reached
            position = reply.newest
        is_final = row.f == FINAL_WATCH and not stream.is_interrupted
        stream.polls.append(Poll(row.index, row.call, row.end, position, session, reply=reply, is_final=is_final))
        self.calls.append(stream.polls[-1])
        if reply.expired is None:
            self._open[slot] = stream

    def _parse_reply(self, row: Row, form: type[Struct]) -> Any:  # noqa: ANN401 - a `form`, or None
        reply = row.result
        if type(reply) is Map:  # in EDN, its keys are keywords
            reply = {str(field).removeprefix(":"): value for field, value in reply.items()}
        try:
            return convert(reply, form) if row.status == "ok" else None
        except ValidationError as error:
            self._note(row, f"returned {format_value(row.result)}: {error}; docs/watches.md describes the reply")
            return None

    def _note(self, row: Row, problem: str) -> None:
        self.problem = self.problem or f"{self._locate(row)} {problem}"

    def _locate(self, row: Row) -> str:
        return f"{self.history.where(self.history.operations[row.index])}: {row.f}"


def _parse_changes(row: Row) -> dict[Name, Value | None]:
    if row.f == "put":
        put = convert(row.value, _Put)
        return {put.name: put.value}
    if row.f == "delete":
        return {row.value if type(row.value) is str else convert(row.value, int): None}
    items = convert([row.value], _Items).items
    if len(dict(items)) < len(items):
        raise ValidationError
    return dict(items)


def list_directories(history: History) -> dict[Key, Directory]:
    """Return the directory of each key. Raises ModelError for a malformed argument."""
    directories = defaultdict[Key, Directory](lambda: Directory(history))
    sessions = defaultdict[Process, object](object)
    for row in list_rows(history):
        directories[row.key].add(row, sessions[row.process])
        if row.status != "ok" and row.error != "refused":  # its client is replaced, even if the process is not
            del sessions[row.process]
    return directories
