"""Map the named fields of JSON, CSV and EDN records to the standard fields, such as process, f and value.

In this package, the *role* of a file's field is the standard field to which it is mapped.

A record is an event, a whole operation with its start and end times, or an annotation that belongs to no process. The
first record of a client determines whether the file has events or whole operations. Fields that have no role are
remembered, so that they can be reported.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from shlex import quote
from typing import Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.formats.jepsen.independent import is_transaction
from splitbrain.checkers.formats.jepsen.kafka import add_seek
from splitbrain.checkers.formats.mapping.failures import (
    DoubtfulReturn,
    FamiliarFailures,
    OutcomeField,
    ValueCounts,
    advise_on_outcomes,
    flatten,
)
from splitbrain.checkers.formats.mapping.names import matches_name, strip_colon
from splitbrain.checkers.formats.mapping.outcomes import (
    HTTP_OUTCOMES,
    OUTCOMES,
    infer_outcome,
    is_error,
    is_not_found,
    parse_status,
)
from splitbrain.checkers.formats.mapping.paths import FieldPaths
from splitbrain.checkers.formats.mapping.returns import CallMatcher, translate_kind
from splitbrain.checkers.history.columnar.events import TYPES
from splitbrain.checkers.history.display import READ_OPERATIONS, format_value, format_values, one_line
from splitbrain.checkers.history.operation import (
    MISSING,
    NEMESIS,
    UNKNOWN_PROCESS,
    Event,
    HistoryError,
    Process,
    Status,
    is_mismatch,
)
from splitbrain.checkers.history.timestamps import parse_timestamp
from splitbrain.checkers.history.values import as_integer

Record = Mapping[str, Any]
NATIVE_FIELDS = frozenset(Event.__struct_fields__)
NATIVE_LEASE = "lease_ns"
"""The native field with the role `lease`. A field that is only called `lease` often holds an ID."""
ROLES = (
    *(name for name in Event.__struct_fields__ if name != NATIVE_LEASE),
    "status",
    "result",
    "start",
    "end",
    "cas",
    "id",
    "lease",
)
QUERIES = READ_OPERATIONS | {"drain", "generate"}
"""Operations that are called for their results."""

UNITS = ("ns|nanos(econds)?", "us|micros(econds)?", "ms|millis(econds)?", "s|secs?|seconds")
_START = "start|begin|call|invoke?|invocation"
_END = "end|finish|return|complete?|completion|stop"
# What follows the verb in a name such as started_at or end_time_ns.
_TIME = r"(ed)?(time|at|ts|timestamp)?(ns|us|ms|s)?"
RESULT_NAMES = r"result|res|output|out|response|resp|reply|answer|ret|returnvalue|retval"
EVENT_ALIASES = {
    "process": r"(process|client|thread|worker|session)(id)?|proc|pid|tid",  # such as client_id
    "f": r"op|operation|method|function|action|command|cmd",
    "time": r"t|ts|at|time(stamp)?(ns|us|ms|s)?",  # such as timestamp_ms
}
OPERATION_ALIASES = {
    "process": EVENT_ALIASES["process"],
    "f": EVENT_ALIASES["f"],
    "type": r"status|outcome|ok|success",
    "value": r"val|input|arg|argument",
    "result": RESULT_NAMES,
    "error": r"err",
    "start": rf"({_START}){_TIME}|t0|tstart",
    "end": rf"({_END}){_TIME}|t1|tend",
}
PORCUPINE_ALIASES = {"type": "kind", "id": "id"}
"""Patterns for other names of each role, in lower case and without punctuation."""

# For example wall_clock, monotonic_ts or event_time.
_CLOCK = r"(wall(clock)?|mono(tonic)?|unix|utc)(time(stamp)?|ts)?|(event|log|real|epoch)(time(stamp)?|ts)|date(time)?"
_UNIT = "|".join(UNITS)
FALLBACK_TIME_NAMES = rf"({_CLOCK}|(logged|recorded)at|when|now)({_UNIT})?|(epoch|clock|t|ts|time)({_UNIT})"
"""Names such as logged_at or epoch_ms, which give the time of an event only if it has none of the usual names."""

REQUIRED_FIELDS_HINT = (
    "an event needs type, process and f, and a whole operation needs f, start and end; "
    "use --field STANDARD=NAME if a field has another name, or a path such as --field f=Input.Op if it is nested"
)
RETURN_STATUS_HINT = "the type tells calls from returns; for the outcome of a return, use --field status=NAME"
MAX_IGNORED_FIELDS = 64
MAX_UNKNOWN_STATUSES = 8
FINAL = "final?"  # Maelstrom marks final reads with this field


class IgnoredField(NamedTuple):
    """The first non-null value of a field that has no role, with its line and its event."""

    line: int
    value: object
    event: Event


class FieldMapper:
    """A converter from the records of one file to events.

    `names` maps each role to its field name in the file. It starts with the `overrides` from `--field`, and grows as
    new fields are seen. `renames` translates the names of operations and outcomes. The `excluded` fields get no role.
    An operation that one of the `outcome_fields` marks gets the outcome of that field, instead of being successful.
    """

    def __init__(
        self,
        source: str,
        overrides: Mapping[str, str] | None = None,
        renames: Mapping[str, str] | None = None,
        excluded: Collection[str] = (),
        outcome_fields: Sequence[OutcomeField] = (),
    ) -> None:
        self.source = source
        self.overrides = overrides or {}
        self.renames = renames or {}
        self.excluded = excluded
        self._outcome_fields = outcome_fields
        self._failures = FamiliarFailures()
        self.value_counts = ValueCounts()
        self._unknown_statuses: dict[str, tuple[int, object]] = {}  # by text, the first line and the value
        self.paths = FieldPaths(self.overrides)
        self.calls = CallMatcher(source, has_key_parts="," in self.overrides.get("key", ""))
        self._has_returns = False
        self.names = dict(self.overrides)
        self.ignored: dict[str, IgnoredField] = {}
        self.seen: set[str] = set()
        self.dismissed: set[str] = set()  # ignored fields that look like an outcome, for which the user named another
        self.annotation_count = self.first_annotation = 0
        self.first_stated_ok = self.first_assumed_ok = 0  # line numbers: with a status, and without
        self.first_not_found = 0  # the line of a read whose error was treated as a result of null
        self.doubtful_return: DoubtfulReturn | None = None  # the first
        self.doubtful_refusal: DoubtfulReturn | None = None  # the first that may have failed for certain
        self.dropped_line = 0  # the last line, if it was cut off and therefore ignored
        self.unterminated_cas_line = 0  # the last line, if it is a failed cas whose error may be cut off
        self.final_events: set[tuple[int, Process]] = set()  # by line, those marked as FINAL
        self.are_operations: bool | None = None
        self.defaults: dict[str, str] = {}
        """The values of roles that a record may omit. As in Elle, transactions need no `f`, and may have no process."""
        self.raw_values = False
        """Whether the parser may return values as `Raw` JSON, for a `LazyJsonTable`."""

    @property
    def must_see_every_record(self) -> bool:
        """Whether even a field with a standard name may have another meaning, so that no fast path applies."""
        return bool(self.overrides or self.renames or self._has_returns or NATIVE_FIELDS.intersection(self.excluded))

    @property
    def has_porcupine_operations(self) -> bool:
        """Whether records are Porcupine's operations, in which the client is optional and orders nothing."""
        layout = {"process": "clientid", "start": "call(time)?", "end": "return(time)?"}
        return all(matches_name(self.names.get(role, ""), pattern) for role, pattern in layout.items())

    @property
    def assumes_success(self) -> bool:
        """Whether operations count as successful because no field is mapped to outcomes or to errors."""
        return bool(self.first_assumed_ok) and not {"type", "status", "error"} & self.names.keys()

    @property
    def unlisted(self) -> dict[str, IgnoredField]:
        """The ignored fields that the user has not excluded."""
        return {name: field for name, field in self.ignored.items() if name not in self.excluded}

    def learn_fields(self, record: Record) -> Record:
        """Update the layout and `names` from the record, and return it with the fields that `overrides` name."""
        record = self.paths.expand(record) if self.overrides else record
        if self.are_operations is None:
            self._infer_layout(record)
        elif not self.seen.issuperset(record):
            self._assign_roles(record, OPERATION_ALIASES if self.are_operations else {})
        return record

    def rename(self, f: object) -> Any:  # noqa: ANN401 - any value in a history
        """Return the name of an operation after `renames`, which also match a number or a boolean."""
        f = strip_colon(f)
        if self.renames and (renamed := self._look_up(f)) and renamed not in TYPES:
            f = renamed
        return f.lower() if type(f) is str and (self.are_operations or self._has_returns) else f

    def _look_up(self, name: object) -> str | None:
        text = str(strip_colon(name))
        return self.renames.get(text) or self.renames.get(text.lower())

    def _rename_type(self, by_role: dict[str, Any], may_be_empty: bool) -> None:
        """Apply `renames` to the type. An empty outcome is called `null`, unless an error gives the outcome."""
        renamed = self._look_up(by_role["type"]) if "type" in by_role else None
        if may_be_empty and by_role.get("type") is None and not is_error(by_role.get("error")):
            renamed = self.renames.get("null", renamed)
        if renamed in TYPES:
            by_role["type"] = renamed

    def _apply_status(self, by_role: dict[str, Any], f: str, is_return: bool, line: int) -> None:
        """Let the field with the role `status` give the outcome, if the type is absent, a success or just a return."""
        kind = by_role.get("type")
        if not (is_return or parse_status(kind) == "ok" or (kind is None and self.are_operations)):
            return
        status = by_role["type"] = by_role.get("status")
        self._rename_type(by_role, may_be_empty=True)
        if self.are_operations:
            return
        is_stated = by_role["type"] is not None
        by_role["type"] = self._parse_outcome(by_role, f, line)
        if is_mismatch(status):
            by_role["error"] = "mismatch"  # the models look only at the error
        if by_role["type"] == "ok" and is_stated:
            self.first_stated_ok = self.first_stated_ok or line
        elif by_role["type"] == "ok":
            self.first_assumed_ok = self.first_assumed_ok or line

    def to_events(self, record: Record, line: int) -> Sequence[Event]:
        """Return the events of a record: none, one, or a call and its completion. Raises HistoryError.

        An annotation has none, and is counted. Also updates the layout, `names` and `ignored` from the record.
        """
        record = self.learn_fields(record)
        by_role = {role: record[name] for role, name in self.names.items() if name in record}
        has_other_fields = len(by_role) < len(record)
        has_status = "status" in self.overrides
        # With a status, `--rename false=ok` is meant for that status, not for Porcupine's type of a call.
        keeps_type = has_status and translate_kind(by_role.get("type")) is not None
        if self.renames and not keeps_type:
            self._rename_type(by_role, may_be_empty=bool(self.are_operations) and not has_status)
        if self.defaults:
            self._fill_defaults(by_role)
        is_return = self._has_returns and translate_kind(by_role.get("type")) == "ok"
        if self.are_operations is False and self.must_see_every_record:
            self._match_with_call(by_role, line)
        process = strip_colon(as_integer(by_role.get("process")))
        f = self.rename(by_role.get("f"))
        if has_status and process != NEMESIS and type(f) is str:
            self._apply_status(by_role, f, is_return, line)
        kind = strip_colon(by_role.get("type"))
        if self.paths.parts:
            self._choose_among_fields(by_role, f)
        if process == NEMESIS:
            event_type = kind if _is_event_type(kind) else "info"
            fault = f if f and type(f) is str else NEMESIS
            return [_build_event(by_role, event_type, process, fault)]
        if record and process is None and (f is None if self.are_operations else _is_annotation(f, kind)):
            self.annotation_count += 1
            self.first_annotation = self.first_annotation or line
            return []
        for role in self._list_required_roles(has_type=bool(kind)):
            if by_role.get(role) is None:
                hint = RETURN_STATUS_HINT if role == "type" and role in self.overrides else REQUIRED_FIELDS_HINT
                raise HistoryError(f"{self.source}:{line}: not an event: it has no {role}; {hint}")
        if type(process) in (list, dict) or type(f) is not str:
            expected = "a process must be an integer or a string, and f must be the name of an operation"
            expected += f"; name it with --rename {format_value(f)}=NAME" if isinstance(f, int) else ""
            raise HistoryError(
                f"{self.source}:{line}: not an event: process {format_value(process)}, f {format_value(f)}; {expected}"
            )
        if self.are_operations:
            events = self._split_operation(by_role, f"of line {line}" if process is None else process, f, line)
        else:
            events = [_build_event(by_role, kind, process, f)]
        if events[-1].type == "ok" and (self.are_operations or (is_return and not has_status)):
            events[-1] = self._examine_success(events[-1], kind, record, line)
        if has_other_fields and f == "assign" and any(record[name] is True for name in filter(self._is_seek, record)):
            events = [add_seek(event, True) if event.value is not None else event for event in events]
        if has_other_fields or self.overrides:
            self._record_ignored(record, line, events[-1])
        return events

    def _is_seek(self, name: str) -> bool:
        """Return whether a field is Jepsen's `:seek-to-beginning?`, in any spelling."""
        return matches_name(name.rpartition(".")[2], "seektobeginning") and name not in self.excluded

    def _match_with_call(self, by_role: dict[str, Any], line: int) -> None:
        """Give a call or a return the type of an event, and a completion the fields that it omits."""
        kind = strip_colon(by_role.get("type"))
        error = by_role.get("error")
        if self._has_returns and (translated := translate_kind(kind)):
            kind = infer_outcome(error) if translated == "ok" else translated
            by_role["type"] = kind
        if _is_event_type(kind) and strip_colon(by_role.get("process")) != NEMESIS:
            self.calls.complete(by_role, kind, line)

    def _choose_among_fields(self, by_role: dict[str, Any], f: object) -> None:
        """Take the value and the result from those roles that have two fields.

        A cas has both of its fields as its value, and the second of two results. Without a field for values, other
        operations use the new value of a cas as theirs.
        """
        if "cas" in by_role and f == "cas":
            by_role["value"] = by_role["cas"]
        elif "value" not in self.names and isinstance(by_role.get("cas"), list):
            by_role["value"] = by_role["cas"][-1]
        if "result" in by_role and self.paths.is_group(self.names["result"]):
            by_role["result"] = by_role["result"][-1 if f == "cas" else 0]

    def _list_required_roles(self, has_type: bool) -> tuple[str, ...]:
        if self.are_operations:
            return "f", "start"
        return ("process", "f") if has_type else ("f", "type")

    def _infer_layout(self, record: Record) -> None:
        """Infer the field names and, if this is a client's record, whether records are whole operations or events."""
        self.names = dict(self.overrides)
        self.seen = set()
        self._assign_roles(record, OPERATION_ALIASES)
        kind = strip_colon(record.get(self.names.get("type", "")))
        are_operations = "start" in self.names and (self._look_up(kind) or kind) not in ("invoke", "call", "request")
        if not are_operations:
            self.names = dict(self.overrides)
            self.seen = set()
            self._assign_roles(record, EVENT_ALIASES)
            if "type" not in self.names and any(translate_kind(record.get(name)) for name in ("Kind", "kind")):
                self.seen = set()
                self._assign_roles(record, PORCUPINE_ALIASES)
            self._has_returns = translate_kind(record.get(self.names.get("type", ""))) is not None
        if not are_operations and "time" not in self.names:
            self.seen = set()
            self._assign_roles(record, {"time": FALLBACK_TIME_NAMES})
        process, f, value = (record.get(self.names.get(role, role)) for role in ("process", "f", "value"))
        if strip_colon(process) == NEMESIS:
            return
        if is_transaction(value):
            self.defaults["f"] = "txn"
            if process is None and not are_operations:
                self.defaults["process"] = UNKNOWN_PROCESS
        if self.defaults or (f is not None and (are_operations or process is not None or "id" in self.names)):
            self.are_operations = are_operations

    def _fill_defaults(self, by_role: dict[str, Any]) -> None:
        """Give a client's record the `defaults` that it omits. An annotation or an event of the nemesis gets none."""
        process = strip_colon(by_role.get("process"))
        kind = strip_colon(by_role.get("type"))
        is_event = _is_event_type(kind) and (kind != "info" or process is not None)
        if process != NEMESIS and (is_event or is_transaction(by_role.get("value"))):
            by_role.update({role: name for role, name in self.defaults.items() if by_role.get(role) is None})

    def _assign_roles(self, record: Record, aliases: Mapping[str, str]) -> None:
        """Assign roles to new fields. Native names come first; a role that several fields match stays unassigned."""
        new_names = [name for name in record if name not in self.seen]
        if len(self.seen) < MAX_IGNORED_FIELDS:
            self.seen.update(new_names)
        new_names = [name for name in new_names if name not in self.excluded]
        roles = [role for role in ROLES if role in NATIVE_FIELDS or role in aliases]
        assigned = {name for role, name in self.names.items() if role != "result"}
        self.names = {role: role for role in roles if role in new_names and role not in assigned} | self.names
        if NATIVE_LEASE in new_names and NATIVE_LEASE not in assigned:
            self.names.setdefault("lease", NATIVE_LEASE)
        if not aliases:
            return

        own_names = [(role, role) for role in roles]
        for role, pattern in (*own_names, *aliases.items()):
            matching = [name for name in new_names if name not in self.names.values() and matches_name(name, pattern)]
            if len(matching) == 1 and (role != "time" or parse_timestamp(record[matching[0]]) is not None):
                self.names.setdefault(role, matching[0])

    def _record_ignored(self, record: Record, line: int, event: Event) -> None:
        """Remember the first non-null occurrence of each field without a role, for up to MAX_IGNORED_FIELDS fields."""
        for name, value in record.items():
            if name in self.ignored or name in self.names.values() or name in self.paths.parts:
                continue
            if name == FINAL and name not in self.excluded:  # never listed as ignored, so that no fast path skips it
                self.final_events.update([(line, event.process)] if value is True else [])
            elif value is not None and len(self.ignored) < MAX_IGNORED_FIELDS and not self._is_seek(name):
                self.ignored[name] = IgnoredField(line, value, event)

    def _examine_success(self, completion: Event, kind: object, record: Record, line: int) -> Event:
        """Return the completion of a whole operation or a return, after looking for failures in its ignored fields.

        Raises HistoryError.
        """
        if self.are_operations and kind is not None:
            self.first_stated_ok = self.first_stated_ok or line
            if str(kind) not in HTTP_OUTCOMES:  # the body of a reply with the status 200 may still be a refusal
                return completion
        explained = {*self.names.values(), *self.paths.parts, *self.excluded}
        unlisted = {name: value for name, value in record.items() if name not in explained}
        if not self.are_operations:
            self._note_doubtful_return(unlisted, line)
        elif kind is None:
            self.first_assumed_ok = self.first_assumed_ok or line
            self._refuse_familiar_failure(unlisted, line)
            if "type" in self.names or "status" in self.names:  # the field of outcomes is known, and just empty here
                return completion
        fields = flatten(unlisted, self.excluded)
        self.value_counts.add(completion, fields)
        marking = next((field for field in self._outcome_fields if field.marks(completion.f, fields)), None)
        return completion if marking is None else replace(completion, type=marking.outcome)

    def _refuse_familiar_failure(self, unlisted: Record, line: int) -> None:
        """Raise HistoryError if an ignored field says that a whole operation did not succeed."""
        for name, value in unlisted.items():
            role = self._failures.guess_role(name, value)
            if role in self.overrides or (role == "type" and "status" in self.overrides):
                self.dismissed.add(name)
            elif role is not None:
                problem = f"the field {format_value(name)} says {format_value(value)}, but was ignored"
                raise HistoryError(one_line(f"{self.source}:{line}: {problem}; {advise_on_outcomes(name, role)}"))

    def _note_doubtful_return(self, unlisted: Record, line: int) -> None:
        """Remember the first ignored field which says that a return was no success. A boolean may be a result."""
        for name, value in unlisted.items():
            if value is not False and (role := self._failures.guess_role(name, value)):  # `false` may be a result
                doubt = DoubtfulReturn(line, name, value, "status" if role == "type" else role)
                self.doubtful_return = self.doubtful_return or doubt
                if doubt.may_be_refusal:
                    self.doubtful_refusal = self.doubtful_refusal or doubt

    def _split_operation(self, by_role: Record, process: Process, f: str, line: int) -> list[Event]:
        """Return the invocation and the completion of a whole operation.

        If the record has no result field, its value is the result of a query, or the argument of any other operation.
        """
        is_result = "result" not in by_role and f in QUERIES and f != "txn"
        value = None if is_result else by_role.get("value")
        key = by_role.get("key")
        call = Event(time=by_role["start"], type="invoke", process=process, f=f, key=key, value=value)
        end = _build_event(by_role, self._infer_status(by_role, f, line), process, f)
        if end.lease_ns is not UNSET:
            call = replace(call, lease_ns=end.lease_ns)
        if end.type == "fail" and any(is_mismatch(by_role.get(role)) for role in ("type", "result", "error")):
            end = replace(end, error="mismatch")  # the models look only at the error
        return [call, replace(end, index=MISSING, time=by_role.get("end"))]

    def _infer_status(self, by_role: Record, f: str, line: int) -> Status:
        """Return the status of a whole operation. Without an end, ok becomes info, and fail raises HistoryError."""
        status = self._parse_outcome(by_role, f, line)
        if parse_timestamp(by_role.get("end")) != MISSING:
            return status
        if status == "fail":
            raise HistoryError(f"{self.source}:{line}: it failed but has no end; add an end, or record it as info")
        return "info"

    def _parse_outcome(self, by_role: Record, f: str, line: int) -> Status:
        """Return the outcome that the type, the error and the result of an operation give.

        A read that found no key is ok, and is noted in `first_not_found`.
        """
        kind = by_role.get("type")
        error = by_role.get("error")
        result = by_role.get("result")
        if kind is None and f not in QUERIES and type(result) is str and OUTCOMES.get(result.lower(), "ok") != "ok":
            kind = result
        if f in ("read", "get") and (kind == 404 or (kind is None and is_not_found(error))):
            kind = "ok"
            self.first_not_found = self.first_not_found or line
        if kind is None:
            kind = infer_outcome(error)
        status = parse_status(kind)
        if status is None and len(self._unknown_statuses) < MAX_UNKNOWN_STATUSES:  # `require_complete` reports them
            self._unknown_statuses.setdefault(str(strip_colon(kind)), (line, kind))
        return status or "info"

    def require_complete(self, event_count: int) -> None:
        """Raise HistoryError, at the end of the file, for unknown statuses, missing fields or mixed units of time."""
        self._require_known_statuses()
        for role, name in self.overrides.items():
            if missing := [path for path in self.paths.list_missing(name) if path not in NATIVE_FIELDS]:
                which = "of that name" if missing == [name] else format_value(missing[0])
                raise HistoryError(f"{self.source}: --field {role}={name}: no operation has a field {which}")
        if self.annotation_count and not event_count:
            raise HistoryError(
                f"{self.source}:{self.first_annotation}: not an event, nor is any other line; {REQUIRED_FIELDS_HINT}"
            )
        if self.are_operations and "end" not in self.names:
            raise HistoryError(f"{self.source}: operations have a start but no end; add it, or use --field end=NAME")
        if self.are_operations:
            start = self.names["start"]
            end = self.names["end"]
            if len({parse_time_unit(start), parse_time_unit(end)} - {None}) > 1:
                problem = f"{format_value(start)} and {format_value(end)} are in different units"
                raise HistoryError(f"{self.source}: {problem}; record both times in one unit")

    def _require_known_statuses(self) -> None:
        if not self._unknown_statuses:
            return
        lines, statuses = zip(*self._unknown_statuses.values(), strict=True)
        field = self.names.get("status") or self.names["type"]
        problem = f"{field} {format_values(statuses, MAX_UNKNOWN_STATUSES)}"
        expected = "expected ok, fail (it certainly did not happen) or info (its outcome is unknown)"
        renames = quote(",".join(f"{text}=OUTCOME" for text in self._unknown_statuses))
        advice = f"say which with --rename {renames}"
        if any(re.search("[,=]", text) for text in self._unknown_statuses):  # --rename cannot name such a status
            advice = "record each outcome as one word"
        raise HistoryError(one_line(f"{self.source}:{lines[0]}: {problem}; {expected}; {advice}"))


def parse_time_unit(name: str) -> str | None:
    """Return the pattern in `UNITS` for the unit of time that a name ends with, or None."""
    word = re.split(r"[\W_]+|(?<=[a-z])(?=[A-Z])", name.rstrip(" )]"))[-1]
    stem = f"({_START}|{_END})?(ed)?(time(stamp)?|at|ts)?"
    return next((unit for unit in UNITS if matches_name(word, f"{stem}({unit})")), None)


def _is_event_type(kind: object) -> bool:
    """Return whether `kind` is a string in `TYPES`."""
    return isinstance(kind, str) and kind in TYPES


def _is_annotation(f: object, kind: object) -> bool:
    """Return whether a record without a process is an annotation, rather than an event that lacks its process."""
    return kind == "info" or (f is None and not _is_event_type(kind))


def _build_event(by_role: Record, kind: object, process: Process, f: str) -> Event:
    """Return an event of type `kind` from a record's fields by role. A completion's result becomes its value."""
    error = by_role.get("error")
    lease = by_role.get("lease")  # as it was recorded; `mapping.leases` converts it
    index: Any = as_integer(by_role.get("index", MISSING))
    version: Any = as_integer(by_role.get("version", UNSET))
    return Event(
        index=index,
        time=by_role.get("time", MISSING),
        type=str(kind),  # type: ignore[arg-type]
        process=process,
        f=f,
        key=by_role.get("key"),
        value=by_role["result"] if kind != "invoke" and _has_result(by_role, f) else by_role.get("value"),
        error=UNSET if error is None else str(error),
        version=int(version) if type(version) is str and re.fullmatch("[0-9]{1,18}", version) else version,
        actual=by_role.get("actual", UNSET),
        replied=by_role.get("replied", UNSET),
        lease_ns=UNSET if lease is None else as_integer(lease),  # type: ignore[arg-type]
    )


def _has_result(by_role: Record, f: str) -> bool:
    """Return whether a completion has a separate result. Next to the value of a read, `true` only means success."""
    is_flag = (
        by_role.get("result") is True and f in QUERIES - {"contains"} and "value" in by_role and "start" not in by_role
    )
    return "result" in by_role and not is_flag
