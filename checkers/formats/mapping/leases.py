"""Find the leases in a file, and convert them and the times to nanoseconds.

A lease can only be compared with times if the units of both are known. If they are not, the history gets no leases,
and `inference.leases` finds out whether the verdict depends on them.
"""

import re
from collections.abc import Iterator, Mapping
from math import isfinite
from typing import Final, NamedTuple

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from splitbrain.checkers.formats.batches import Batch
from splitbrain.checkers.formats.mapping.conventions import Conventions
from splitbrain.checkers.formats.mapping.fields import NATIVE_LEASE, UNITS, FieldMapper, parse_time_unit
from splitbrain.checkers.formats.mapping.names import matches_name
from splitbrain.checkers.history.columnar.events import Recording
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.leases import FOREVER, GRANTS, RENEW
from splitbrain.checkers.history.operation import MISSING, Event, HistoryError
from splitbrain.checkers.history.timestamps import MAX_TIME

TIME_UNITS: Final = {"ns": 1, "us": 10**3, "ms": 10**6, "s": 10**9}
LEASE_UNITS: Final = {**TIME_UNITS, "m": 60 * 10**9, "h": 3600 * 10**9}
UNKNOWN_UNIT: Final = "unknown"
"""The `lease_unit` with which the field only says which operations have a lease."""

_UNIT_NAMES = {**dict(zip(TIME_UNITS, UNITS, strict=True)), "m": "mins?|minutes", "h": "hours"}
# Names are compared in lower case and without punctuation, as in ttl_ms, leaseDurationSeconds or expires_in.
_LENGTH = r"(lock|key|lease)?(ttl|timetolive|lease(time|duration|length|timeout|period)?|expires?(in|after))(in)?"
# These may also hold a point in time, as in expires_at or expiry_ms.
_EXPIRY = r"(lock|key|lease)?(expir(y|es?|ation)(at|time)?|exptime|validuntil|maxage|px|ex)"
_ID = r"leaseid"
_POINT_IN_TIME = r".*(at|until)"
_ANY_UNIT = f"({'|'.join(_UNIT_NAMES.values())})?"
_MAX_LENGTH_NS = 10**18
"""A greater number in a field is more likely a point in time since 1970, or an ID."""
_RECENT_S = 1.4e9, 2.2e9
"""The years from 2014 to 2039, in seconds since 1970."""


class LeaseDoubt(NamedTuple):
    """Why the leases of a file could not be compared with its times.

    - `field` marks the operations that have a lease, if any field does, and `line` has its first unclear `value`.
    - `lacks_lengths` is true if their lengths are unknown. The field then `may_hold_lengths`, unless it holds IDs.
    - `time_units` are the possible units of the times, the smallest first; none if times are missing.
    """

    field: str | None
    line: int
    lacks_lengths: bool
    may_hold_lengths: bool
    time_units: tuple[str, ...]
    value: object = None


def parse_length(text: str) -> int | None:
    """Return a length such as `10s` or `1.5ms` in nanoseconds, or None if it is malformed. 0 needs no unit."""
    match = re.fullmatch(rf"(?a)(\d{{1,19}}(?:\.\d+)?) ?({'|'.join(LEASE_UNITS)})|0", text.strip())
    if match is None:
        return None
    return min(round(float(match[1]) * LEASE_UNITS[match[2]]), FOREVER) if match[1] else 0


def find_unit(name: str) -> str | None:
    """Return the unit that the name of a field ends with."""
    last_word = re.split(r"[\W_]+|(?<=[a-z])(?=[A-Z])", name.rstrip(" )]"))[-1]
    return next(
        (unit for unit, names in _UNIT_NAMES.items() if matches_name(last_word, f"({_LENGTH})?({names})")), None
    )


class _Candidate(NamedTuple):
    """An ignored field that is named like a lease, with its first value."""

    name: str
    line: int
    value: object

    @property
    def is_length(self) -> bool:
        return matches_name(self.name.rpartition(".")[2], _LENGTH + _ANY_UNIT)

    @property
    def has_unit(self) -> bool:
        return _has_own_unit(self.value) or (self.is_length and find_unit(self.name) is not None)

    @property
    def may_be_length(self) -> bool:
        is_number = _parse_number(self.value) is not None
        is_no_length = matches_name(self.name.rpartition(".")[2], f"{_ID}|{_POINT_IN_TIME}{_ANY_UNIT}")
        return _has_own_unit(self.value) or (is_number and not is_no_length)


def is_named_like_lease(name: str) -> bool:
    return matches_name(name.rpartition(".")[2], f"({_LENGTH}|{_EXPIRY}){_ANY_UNIT}|{_ID}")


def _find_candidate(fields: FieldMapper) -> _Candidate | None:
    """Return the ignored field that is most likely to hold the lengths of leases, or else to mark leases at all."""

    def rank(candidate: _Candidate) -> tuple[bool, ...]:
        is_often_an_id = matches_name(candidate.name.rpartition(".")[2], "lease")
        return candidate.has_unit, candidate.may_be_length, candidate.is_length and not is_often_an_id

    named = (each for each in _list_ignored(fields) if is_named_like_lease(each.name))
    return None if "lease" in fields.names else max(named, key=rank, default=None)


def _list_ignored(fields: FieldMapper) -> Iterator[_Candidate]:
    """Yield the ignored fields, and the members of ignored objects such as `options`."""
    for name, (line, value, _) in fields.unlisted.items():
        yield _Candidate(name, line, value)
        if isinstance(value, Mapping):
            members = ((f"{name}.{str(key).removeprefix(':')}", item) for key, item in value.items())
            yield from (_Candidate(path, line, item) for path, item in members if path not in fields.excluded)


def find_lease_field(fields: FieldMapper, conventions: Conventions) -> str | None:
    """Return an ignored field with which the file should be read again, because the lengths of its leases are known."""
    candidate = _find_candidate(fields)
    if candidate is None:
        return None
    is_explained = conventions.lease is not None or (conventions.lease_unit is not None and candidate.may_be_length)
    return candidate.name if candidate.has_unit or is_explained else None


def _has_own_unit(value: object) -> bool:
    return isinstance(value, str) and bool(parse_length(value))


def _parse_number(value: object) -> float | None:
    """Return a number, also one in a string as JSON has it for 64-bit integers; None for any other value."""
    if isinstance(value, str) and re.fullmatch(r"(?a)[1-9]\d{0,2},\d{3}", value):
        return None  # the comma in 1,500 may separate thousands or decimals
    if isinstance(value, str) and re.fullmatch(r"(?a)-?\d{1,19}([.,]\d+)?", value):
        return float(value.replace(",", "."))
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    return value if is_number and abs(value) < 1e30 and isfinite(value) else None  # type: ignore[return-value, arg-type]


class LeaseConverter:
    """A converter of the values that the `FieldMapper` has put into `Event.lease_ns`."""

    def __init__(self, fields: FieldMapper, conventions: Conventions) -> None:
        self._fields = fields
        self._unit = conventions.lease_unit
        self._default = None if conventions.lease is None else parse_length(conventions.lease)
        if conventions.lease is not None and self._default is None:
            raise HistoryError(f"lease {conventions.lease!r}: expected a length with a unit, such as 10s or 500ms")
        self.first_unclear: _Candidate | None = None
        """The first value that stands for a lease of unknown length."""

    @property
    def is_needed(self) -> bool:
        """Whether events may need more than what the native format has."""
        return self._default is not None or "lease" in self._fields.overrides

    def convert(self, batch: Batch) -> Batch:
        lines, events = batch
        name = self._fields.names.get("lease")
        unit = self._choose_unit(name)
        lengths = [self._find_length(event, line, name, unit) for line, event in zip(lines, events, strict=True)]
        return lines, [replace(event, lease_ns=length) for event, length in zip(events, lengths, strict=True)]

    def _choose_unit(self, name: str | None) -> str | None:
        """Raises HistoryError if the option contradicts the name of the field."""
        named = find_unit(name) if name else None
        if named and self._unit not in (None, named, UNKNOWN_UNIT):
            problem = f"--lease-unit {self._unit} contradicts the name of the field {format_value(name)}"
            raise HistoryError(f"{self._fields.source}: {problem}; omit the option, or rename the field")
        return self._unit or named

    def _find_length(self, event: Event, line: int, name: str | None, unit: str | None) -> int | UnsetType:
        value: object = event.lease_ns
        number = _parse_number(value)
        # Servers and their libraries say 0 or -1 for a key that never expires.
        if value is UNSET or not value or (number is not None and number <= 0):
            # If a field marks the writes that have a lease, the other writes are permanent.
            takes_default = event.f in (GRANTS if name is None else ("acquire",)) and event.type == "invoke"
            return self._default if takes_default and self._default is not None else UNSET
        if unit != UNKNOWN_UNIT and isinstance(value, str) and (length := parse_length(value)):
            return length
        if unit in LEASE_UNITS and number is not None and number * LEASE_UNITS[unit] < _MAX_LENGTH_NS:
            return round(number * LEASE_UNITS[unit])
        if self._default is None and self.first_unclear is None:
            self.first_unclear = _Candidate(str(name), line, value)
        return self._default or 0


def settle_leases(
    recording: Recording, converter: LeaseConverter, fields: FieldMapper, conventions: Conventions, is_jepsen: bool
) -> LeaseDoubt | None:
    """Convert the times of a recording with leases to nanoseconds, or else remove its leases and return why.

    Raises HistoryError if the times cannot have the unit that the user has given.
    """
    unclear = converter.first_unclear or _find_candidate(fields)
    lacks_lengths = unclear is not None or (RENEW in recording.names and recording.lease is None)
    has_timed_leases = any(length not in (MISSING, 0, FOREVER) for length in recording.lease or ())
    if not (lacks_lengths or has_timed_leases or conventions.time_unit):
        return None

    units = _list_time_units(recording, fields, conventions, is_jepsen)
    if len(units) == 1:
        recording.convert_times(TIME_UNITS[units[0]])
    if not lacks_lengths and (len(units) == 1 or not has_timed_leases):
        return None
    recording.lease = None
    if unclear is None:
        return LeaseDoubt(fields.names.get("lease"), 0, lacks_lengths, False, units)
    return LeaseDoubt(unclear.name, unclear.line, True, unclear.may_be_length, units, unclear.value)


def _list_time_units(
    recording: Recording, fields: FieldMapper, conventions: Conventions, is_jepsen: bool
) -> tuple[str, ...]:
    """Return the units that the times may have, the smallest first. Raises HistoryError."""
    largest = recording.find_largest_time()
    if largest is None:
        return ()
    possible = tuple(unit for unit, size in TIME_UNITS.items() if largest * size < MAX_TIME)
    names = [fields.names[role] for role in ("start", "end", "time") if role in fields.names]
    named = next((unit for unit in possible if _UNIT_NAMES[unit] in map(parse_time_unit, names)), None)
    has_units = recording.time_formats.have_units  # the parser has converted such times to nanoseconds
    if (given := conventions.time_unit) is not None:
        if has_units or named not in (None, given):
            raise HistoryError(f"{fields.source}: the times state a unit, which --time-unit cannot change; omit it")
        if given not in possible:
            problem = f"the time {largest:.0f} is too large for --time-unit {given}"
            raise HistoryError(f"{fields.source}: {problem}; expected one of {', '.join(possible)}")
        return (given,)

    if has_units:
        return ("ns",)
    if named is not None:
        return (named,)
    if recording.has_fractional_times:  # no clock has fractions of a nanosecond
        return possible[1:] or possible
    # Any program may call a field `time`. Only Jepsen's formats and our own say what it holds.
    is_defined = names in ([], ["time"]) and (is_jepsen or fields.names.get("lease") == NATIVE_LEASE)
    return ("ns",) if is_defined and not (is_jepsen and _are_dates(recording, largest)) else possible


def _are_dates(recording: Recording, largest: float) -> bool:
    """Return whether all times look like recent dates since 1970, unlike Jepsen's, which count from the start."""
    smallest = min(time for time in recording.time if time != MISSING)
    first, last = _RECENT_S
    return any(first * scale < smallest and largest < last * scale for scale in (1, 10**3, 10**6))
