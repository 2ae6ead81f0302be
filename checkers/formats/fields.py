"""Records with named fields, as JSON, CSV and EDN have them: which field says what.

A record is an event, a whole operation with its start and end, or a remark on the test. The first record of an
operation shows which of the two a file has. What is not understood is remembered, so that it can be named.
"""

import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.formats.edn_atoms import Word
from splitbrain.checkers.history.columnar.events import TYPES
from splitbrain.checkers.history.display import READ_OPERATIONS, format_value, one_line
from splitbrain.checkers.history.operation import MISSING, NEMESIS, Event, HistoryError, Process, Status
from splitbrain.checkers.history.timestamps import parse_timestamp

Record = Mapping[str, Any]
OURS = frozenset(Event.__struct_fields__)
ROLES = (*Event.__struct_fields__, "result", "start", "end")
QUERIES = READ_OPERATIONS | {"drain", "generate"}
"""Operations that are called for their results."""

UNITS = ("ns|nanos(econds)?", "us|micros(econds)?", "ms|millis(econds)?", "s|secs?|seconds")
_START, _END = "start|begin|call|invoke?|invocation", "end|finish|return|complete?|completion|stop"
_TIME = r"(ed)?(time|at|ts|timestamp)?(ns|us|ms|s)?"
RESULT = r"result|res|output|out|response|resp|reply|answer|ret|returnvalue|retval"
OF_EVENTS = {
    "process": r"(process|client|thread|worker|session)(id)?|proc|pid|tid",
    "f": r"op|operation|method|function|action|command|cmd",
    "time": r"t|ts|at|time(stamp)?(ns|us|ms|s)?",
}
OF_OPERATIONS = {
    "process": OF_EVENTS["process"],
    "f": OF_EVENTS["f"],
    "type": r"status|outcome|ok|success",
    "value": r"val|input|arg|argument",
    "result": RESULT,
    "error": r"err",
    "start": rf"({_START}){_TIME}|t0|tstart",
    "end": rf"({_END}){_TIME}|t1|tend",
}
"""Other names of our fields, in lower case and without punctuation."""

_CLOCK = r"(wall(clock)?|mono(tonic)?|unix|utc)(time(stamp)?|ts)?|(event|log|real|epoch)(time(stamp)?|ts)|date(time)?"
_UNIT = "|".join(UNITS)
LIKE_A_TIME = rf"({_CLOCK}|(logged|recorded)at|when|now)({_UNIT})?|(epoch|clock|t|ts|time)({_UNIT})"
"""Names of the time of an event that count only if it has none of the usual ones."""

OUTCOMES: dict[str, Status] = {
    **dict.fromkeys(("ok", "success", "true"), "ok"),
    **dict.fromkeys(("fail", "mismatch"), "fail"),
    # Only Jepsen's word promises that nothing happened. To other programs, a timeout is a failure too.
    **dict.fromkeys(("info", "unknown", "timeout", "error", "failed", "failure", "false"), "info"),
}
HTTP: dict[str, Status] = {
    **dict.fromkeys(("200", "201", "204"), "ok"),
    **dict.fromkeys(("408", "500", "502", "503", "504"), "info"),
}
NO_ERROR = r"nil|null|none|ok|success|false|0"
NOT_FOUND = r".*(key(not?found|doesnotexist)|nosuchkey|nonode).*|(err)?notfound(error|exception)?|redisnil"
"""Errors that are none, and those by which clients say that a key is missing."""
HTTP_CODE = r"(http)?status(code)?|(http|response)?code"
OUTCOME = r"status|outcome|state|ok|success|succeeded|committed"
ERROR = r"exception|timedout|aborted|failed|err(or)?(message|msg|code)"
"""Names of fields that may say that an operation did not succeed."""
FORMS = (
    "an event needs type, process and f, a whole operation f, start and end; "
    "--field f=NAME says what one of them is called"
)
MOST_IGNORED = 64


class Ignored(NamedTuple):
    """The first value of a field that is not read, and the event that had it."""

    line: int
    value: object
    event: Event


class Fields:
    """The fields of one file. `names` maps roles to what they are called there, beginning with those that are given."""

    def __init__(self, source: str, given: Mapping[str, str] | None = None) -> None:
        self.source, self.given = source, given or {}
        self.names = dict(self.given)
        self.ignored: dict[str, Ignored] = {}
        self.seen: set[str] = set()
        self.remarks = self.first_remark = 0
        self.first_stated_ok = self.first_assumed_ok = 0  # lines of whole operations with a status, and without
        self.first_not_found = 0  # the line of a read whose error was taken for a result of null
        self.are_operations: bool | None = None
        self.raw_values = False
        """Whether JSON lines may leave their values undecoded, for a `TextTable`."""

    def events(self, record: Record, line: int) -> Sequence[Event]:
        """Return the events of a record: none, one, or a call and its completion. Raises HistoryError."""
        if self.are_operations is None:
            self._begin(record)
        elif not self.seen.issuperset(record):
            self._learn(record, OF_OPERATIONS if self.are_operations else {})
        found = {role: record[name] for role, name in self.names.items() if name in record}
        process, f, kind = _plain(found.get("process")), _plain(found.get("f")), _plain(found.get("type"))
        if process == NEMESIS:
            return [_event(found, kind if _is_type(kind) else "info", process, f if f and type(f) is str else NEMESIS)]
        if record and process is None and (f is None if self.are_operations else _is_remark(f, kind)):
            self.remarks, self.first_remark = self.remarks + 1, self.first_remark or line
            return []
        for role in ("f", "start") if self.are_operations else ("process", "f") if kind else ("f", "type"):
            if found.get(role) is None:
                raise HistoryError(f"{self.source}:{line}: not an event: it has no {role}; {FORMS}")
        if type(process) in (list, dict) or type(f) is not str:
            expected = "a process must be an integer or a string, and f must be the name of an operation"
            raise HistoryError(
                f"{self.source}:{line}: not an event: process {format_value(process)}, f {format_value(f)}; {expected}"
            )
        if self.are_operations:
            events = self._operation(found, f"of line {line}" if process is None else process, f.lower(), line)
            if events[-1].type == "ok" and kind is None:
                self._assume_ok(record, line)
            elif events[-1].type == "ok":
                self.first_stated_ok = self.first_stated_ok or line
        else:
            events = [_event(found, kind, process, f)]
        if len(found) < len(record) or self.given:
            self._ignore(record, line, events[-1])
        return events

    def _begin(self, record: Record) -> None:
        """Learn from the first record of a client whether records are whole operations, and what fields are called."""
        self.names, self.seen = dict(self.given), set()
        self._learn(record, OF_OPERATIONS)
        are_operations = "start" in self.names and _plain(record.get(self.names.get("type", ""))) != "invoke"
        if not are_operations:
            self.names, self.seen = dict(self.given), set()
            self._learn(record, OF_EVENTS)
        if not are_operations and "time" not in self.names:
            self.seen = set()
            self._learn(record, {"time": LIKE_A_TIME})
        process, f = (_plain(record.get(self.names.get(role, role))) for role in ("process", "f"))
        if f is not None and process != NEMESIS and (are_operations or process is not None):
            self.are_operations = are_operations

    def _learn(self, record: Record, aliases: Mapping[str, str]) -> None:
        """Give roles to new fields. Our own names come first, and a role that several fields fit is given to none."""
        new = [name for name in record if name not in self.seen]
        self.seen.update(new if len(self.seen) < MOST_IGNORED else set(self.given.values()).intersection(new))
        roles = [role for role in ROLES if role in OURS or role in aliases]
        taken = {name for role, name in self.names.items() if role != "result"}
        self.names = {role: role for role in roles if role in new and role not in taken} | self.names
        for role, pattern in (*zip(roles, roles, strict=True), *aliases.items()) if aliases else ():
            fitting = [name for name in new if name not in self.names.values() and is_called(name, pattern)]
            if len(fitting) == 1 and (role != "time" or parse_timestamp(record[fitting[0]]) is not None):
                self.names.setdefault(role, fitting[0])

    def _ignore(self, record: Record, line: int, event: Event) -> None:
        for name, value in record.items():
            is_new = name not in self.ignored and name not in self.names.values()
            if is_new and value is not None and len(self.ignored) < MOST_IGNORED:
                self.ignored[name] = Ignored(line, value, event)

    def _assume_ok(self, record: Record, line: int) -> None:
        """Take an operation without a status for a success. Raises HistoryError if an ignored field says otherwise."""
        self.first_assumed_ok = self.first_assumed_ok or line
        for name, value in record.items():
            role = None if name in self.names.values() else _role_in_failure(name, value)
            if role is not None and role not in self.given:
                usual = self.names.get(role, role)
                raise HistoryError(
                    one_line(
                        f"{self.source}:{line}: the field {format_value(name)} says {format_value(value)}, but was ignored; "
                        f"use --field {role}={name} if the operation did not succeed, or else --field {role}={usual}"
                    )
                )

    def _operation(self, found: Record, process: Process, f: str, line: int) -> list[Event]:
        """Return the events of a whole operation. Without a result, its value is the argument or what a query found."""
        is_result = "result" not in found and f in QUERIES and f != "txn"
        value, key = None if is_result else found.get("value"), found.get("key")
        call = Event(time=found["start"], type="invoke", process=process, f=f, key=key, value=value)
        end = _event(found, self._status(found, f, line), process, f)
        return [call, replace(end, index=MISSING, time=found.get("end"))]

    def _status(self, found: Record, f: str, line: int) -> Status:
        kind, error, result = found.get("type"), found.get("error"), found.get("result")
        if kind is None and f not in QUERIES and type(result) is str and OUTCOMES.get(result.lower(), "ok") != "ok":
            kind = result
        if f in ("read", "get") and (kind == 404 or (kind is None and _is_not_found(error))):
            kind, self.first_not_found = "ok", self.first_not_found or line
        if kind is None:
            kind = "ok" if not _is_error(error) else "fail" if error == "mismatch" else "info"
        status = OUTCOMES.get(str(_plain(kind)).lower()) or HTTP.get(str(kind))
        if status is None:
            expected = "expected ok, fail (it certainly did not happen) or info (nobody knows)"
            raise HistoryError(f"{self.source}:{line}: {self.names['type']} {format_value(kind)}; {expected}")
        if parse_timestamp(found.get("end")) != MISSING:
            return status
        if status == "fail":
            raise HistoryError(f"{self.source}:{line}: it failed but has no end; add one, or record it as info")
        return "info"

    def require_complete(self, events: int) -> None:
        """Raise HistoryError, at the end of the file, if something was in none of its records."""
        for role, name in self.given.items():
            if name not in self.seen and name not in OURS:
                raise HistoryError(f"{self.source}: --field {role}={name}: no operation has a field of that name")
        if self.remarks and not events:
            raise HistoryError(f"{self.source}:{self.first_remark}: not an event, nor is any other line; {FORMS}")
        if self.are_operations and "end" not in self.names:
            raise HistoryError(f"{self.source}: operations have a start but no end; add it, or use --field end=NAME")
        if self.are_operations:
            start, end = self.names["start"], self.names["end"]
            if len({_unit(start), _unit(end)} - {None}) > 1:
                problem = f"{format_value(start)} and {format_value(end)} are in different units"
                raise HistoryError(f"{self.source}: {problem}; record both times in one unit")


def _unit(name: str) -> str | None:
    """Return the unit of time that a name ends with."""
    word = re.split(r"[\W_]+|(?<=[a-z])(?=[A-Z])", name.rstrip(" )]"))[-1]
    stem = f"({_START}|{_END})?(ed)?(time(stamp)?|at|ts)?"
    return next((unit for unit in UNITS if is_called(word, f"{stem}({unit})")), None)


@lru_cache(maxsize=256)
def is_called(name: str, pattern: str) -> bool:
    """Return whether the name fits the pattern, whatever its case and punctuation."""
    return re.fullmatch(pattern, re.sub(r"[\W_]", "", name).lower()) is not None


def _role_in_failure(name: str, value: object) -> str | None:
    """Return the role of a field that seems to say that its operation did not succeed."""
    if is_called(name, OUTCOME) and OUTCOMES.get(str(_plain(value)).lower(), "ok") != "ok":
        return "type"
    if is_called(name, HTTP_CODE) and re.fullmatch("(?!404)[45][0-9][0-9]", str(value)):
        return "type"
    is_timeout = value is True and is_called(name, "timeout")  # a number would be its limit
    return "error" if is_timeout or (is_called(name, ERROR) and _is_error(value)) else None


def _is_error(error: object) -> bool:
    """Return false also for what programs print if there is no error, such as `<nil>` and `None`."""
    return bool(error) and error != "-" and not (isinstance(error, str) and is_called(error, NO_ERROR))


def _is_not_found(error: object) -> bool:
    return isinstance(error, str | Word) and is_called(str(error)[:200], NOT_FOUND)


def _is_type(kind: object) -> bool:
    return isinstance(kind, str) and kind in TYPES


def _is_remark(f: object, kind: object) -> bool:
    """Return whether a record without a process is about the test, rather than an event that lacks one."""
    return kind == "info" or (f is None and not _is_type(kind))


def _event(found: Record, kind: object, process: Process, f: str) -> Event:
    error, version = found.get("error"), found.get("version", UNSET)
    return Event(
        index=found.get("index", MISSING),
        time=found.get("time", MISSING),
        type=str(kind),  # type: ignore[arg-type]
        process=process,
        f=f,
        key=found.get("key"),
        value=found["result"] if kind != "invoke" and _has_result(found, f) else found.get("value"),
        error=UNSET if error is None else str(error),
        version=int(version) if type(version) is str and re.fullmatch("[0-9]{1,18}", version) else version,
        actual=found.get("actual", UNSET),
        replied=found.get("replied", UNSET),
    )


def _has_result(found: Record, f: str) -> bool:
    """Return whether a completion has its result apart. Beside the value of a read, `true` only says that it worked."""
    is_flag = found.get("result") is True and f in QUERIES - {"contains"} and "value" in found and "start" not in found
    return "result" in found and not is_flag


def _plain(value: Any) -> Any:  # noqa: ANN401 - the history says what it may be
    """Return a keyword without its colon, and anything else as it is."""
    return str(value).removeprefix(":") if type(value) in (str, Word) else value
