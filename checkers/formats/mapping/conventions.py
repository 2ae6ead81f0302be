"""The conventions of a history file, such as what a failed `cas` means, and their translation to native events."""

from collections.abc import Sequence
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.formats import (
    jsonl,
)
from splitbrain.checkers.formats.detect import Format
from splitbrain.checkers.formats.jepsen.independent import Keyed
from splitbrain.checkers.history.operation import Event
from splitbrain.checkers.models.multi_register import strip_null_read
from splitbrain.checkers.models.properties import FINAL_READ

FailedCas = Literal["auto", "observe", "ignore"]
NilRead = Literal["value", "unknown"]
Order = Literal["auto", "file", "time"]
Numbers = Literal["auto", "numeric", "text"]
# For example Z, +02 or -05:30.
TIME_ZONE = r"Z|UTC|[+-](?:[01][0-9]|2[0-3])(?::?[0-5][0-9])?"
FAILED_CAS_BY_FORMAT: dict[str, FailedCas] = {
    "jsonl": "auto",
    "json": "auto",
    "csv": "auto",
    "edn": "ignore",
    "history-txt": "ignore",
    "jepsen-log": "auto",
}


class Conventions(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Options for reading a file.

    - `failed_cas`: "observe" treats every failed cas as having found another value, and "ignore" as revealing nothing.
      "auto" depends on the format: JSON states it explicitly, and Jepsen's formats ignore failed cas, except for a cas
      without an error in logs of 2015.
    - `nil_read`: "unknown" treats a successful read of nil, also in a transaction, as a read whose result was not
      recorded.
    - `truncated_tail`: "drop" ignores an incomplete last line.
    - `keyed`: whether each value is a [key value] of `jepsen.independent`. "auto" decides by the invocations, and
      raises HistoryError if they are ambiguous. "no" leaves all values unchanged.
    - `order`: "file" orders events by index or line, and "time" by timestamp. "auto" uses timestamps if several logs
      were concatenated.
    - `fields`: the field name in the file for any of the standard fields in `fields.ROLES`. A name with dots is a path
      to a nested field. The standard fields `key`, `cas` and `result` take several names, separated by commas.
    - `renames`: the name that the models know for each name of an operation, or of an outcome, in the file.
    - `ignore`: fields that are not mapped to a standard field. With `strict`, any other unmapped field raises
      HistoryError.
    - `empty`: the text of the value that stands for an empty queue or a missing key, and is read as null.
    - `numbers`: whether numbers among the keys and values of a CSV file are "numeric" or "text". "auto" means text if
      strings are appended, and otherwise numeric.
    - `time_zone`: the zone of dates that have none, such as "UTC" or "+02:00".
    - `lease`: the length of each lease or time to live that the file does not state, such as "10s".
    - `lease_unit`: the unit of the standard field `lease`, such as "ms", if its name does not say.
    - `time_unit`: the unit of times that are plain numbers: "s", "ms", "us" or "ns". Only leases need it.
    """

    form: Format = "auto"
    failed_cas: FailedCas = "auto"
    nil_read: NilRead = "value"
    truncated_tail: jsonl.TruncatedTail = "error"
    keyed: Keyed = "auto"
    order: Order = "auto"
    fields: dict[str, str] = {}
    renames: dict[str, str] = {}
    ignore: tuple[str, ...] = ()
    strict: bool = False
    empty: str | None = None
    numbers: Numbers = "auto"
    time_zone: Annotated[str, msgspec.Meta(pattern=f"^({TIME_ZONE})?$")] = ""
    lease: str | None = None
    lease_unit: Annotated[str, msgspec.Meta(pattern="^([num]?s|m|h)$")] | None = None
    time_unit: Annotated[str, msgspec.Meta(pattern="^[num]?s$")] | None = None


DEFAULT_CONVENTIONS = Conventions()


def is_native(conventions: Conventions) -> bool:
    """Return whether failed cas and nil reads mean what they do in the native format."""
    return conventions.failed_cas == "auto" and conventions.nil_read == "value"


def apply_conventions(events: Sequence[Event], conventions: Conventions) -> list[Event]:
    """Return the events with failed cas and nil reads translated to the native format."""
    failed_cas = conventions.failed_cas
    nil_read = conventions.nil_read
    names = ("cas",) if nil_read == "value" else ("cas", "read", FINAL_READ, "txn")
    return [_translate(e, failed_cas, nil_read) if e.f in names and e.type != "invoke" else e for e in events]


def _translate(event: Event, failed_cas: FailedCas, nil_read: NilRead) -> Event:
    """Return a completion as it would be written in the native format."""
    if event.type == "fail" and event.f == "cas" and failed_cas == "observe":
        return replace(event, error="mismatch")
    if event.f == "cas" and failed_cas == "ignore" and _is_refusal(event):
        return replace(event, type="fail", error="ignored", actual=UNSET)
    if event.type == "ok" and nil_read == "unknown":
        if event.f in ("read", FINAL_READ) and event.value is None:
            return replace(event, type="info")
        if event.f == "txn" and isinstance(event.value, list):
            return replace(event, value=[strip_null_read(step) for step in event.value])
    return event


def _is_refusal(event: Event) -> bool:
    """Return whether a completion says that the operation definitely had no effect."""
    return event.type == "fail" or (event.type == "ok" and event.value is False)
