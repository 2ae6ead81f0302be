"""Read histories from files: detect the format, and translate its conventions to ours.

Each format has a module of its own that turns lines into events.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Literal

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.budget import Budget, Meter, interruptible_by
from splitbrain.checkers.formats import independent_keys, json_events, jsonl, packed_values, unmapped_fields
from splitbrain.checkers.formats.detect import Format, detect
from splitbrain.checkers.formats.fields import Fields
from splitbrain.checkers.formats.files import history_in, open_binary
from splitbrain.checkers.formats.independent_keys import Keyed, Numbered
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.events import Recording
from splitbrain.checkers.history.event_order import Disorder, TimeOrder, classify_disorder
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.operation import NEMESIS, Event
from splitbrain.checkers.models.multi_register import strip_null_read
from splitbrain.checkers.models.transactions import has_appends

FailedCas = Literal["auto", "observe", "ignore"]
NilRead = Literal["value", "unknown"]
Order = Literal["auto", "file", "time"]
OF_JEPSEN = frozenset({"edn", "history-txt", "jepsen-log"})
JOINED = "several logs seem to be joined, so events are ordered by time, as if of one clock; --order file goes by lines"
FAILED_CAS: dict[str, FailedCas] = {
    "jsonl": "auto",
    "json": "auto",
    "csv": "auto",
    "edn": "ignore",
    "history-txt": "ignore",
    "jepsen-log": "auto",
}


class Conventions(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How to read a file.

    `failed_cas`: "observe" takes every failed cas for one that found another value, "ignore" for one that says nothing.
    "auto" follows the format: JSON says it explicitly, Jepsen's formats ignore them, except for logs of 2015 without an
    error.

    `nil_read`: "unknown" takes a successful read of nil, also in a transaction, for one whose result was not recorded.

    `truncated_tail`: "drop" ignores an incomplete last line.

    `keyed`: whether each value is a [key value] of `jepsen.independent`. "auto" decides by the invocations, and raises
    HistoryError if they are ambiguous. "no" takes all values as they are.

    `order`: "file" goes by indexes or lines, "time" by times. "auto" goes by times if several logs were joined.

    `fields`: what fields are called in the file, by the roles in `fields.ROLES`.
    """

    form: Format = "auto"
    failed_cas: FailedCas = "auto"
    nil_read: NilRead = "value"
    truncated_tail: jsonl.TruncatedTail = "error"
    keyed: Keyed = "auto"
    order: Order = "auto"
    fields: dict[str, str] = {}


USUAL = Conventions()


class Reading(msgspec.Struct, frozen=True):
    """A history, the format it was in, and whether its values were [key value] pairs that were split.

    `fields` says which were renamed or ignored. `doubt` is a question to ask before the history is called invalid. If
    lines and times disagree and either may be right, `classify_disorder` says how, and `by_time` returns the other
    order. With `ties`, the history lacks the order of some processes, whose times are equal. `about_tokens` is a
    question to ask before a fenced lock is called valid.
    """

    history: History
    form: Format
    keyed: bool
    fields: str = ""
    doubt: str = ""
    disorder: Disorder = Disorder.NONE
    by_time: Callable[[], TimeOrder] | None = None
    ties: TimeOrder | None = None
    about_tokens: str = ""


def read(
    path: Path | str, *, limits: FileLimits = DEFAULT_LIMITS, meter: Meter | None = None, **conventions: str
) -> History:
    """Return the history in a file, plain or compressed, in a directory, or from standard input (-).

    The `conventions` are the fields of `Conventions`. `limits` bound what is read at all. `meter` is that of the
    following check: reading counts against it, and raises BudgetExceededError when its budget is spent. Raises
    HistoryError, which names file and line, or OSError.
    """
    return load(path, msgspec.convert(conventions, Conventions), limits=limits, meter=meter).history


def load(
    path: Path | str,
    conventions: Conventions = USUAL,
    *,
    limits: FileLimits = DEFAULT_LIMITS,
    meter: Meter | None = None,
) -> Reading:
    """Return the same with what was found out about the file. It is read only once, so that it may be a pipe."""
    form, path = conventions.form, history_in(path)
    recording, fields = Recording(str(path), meter, limits), Fields(str(path), conventions.fields)
    recording.by_index = conventions.order != "time"
    with open_binary(path, limits=limits, meter=meter) as file:
        begin: list[bytes] = []
        if form == "auto":
            form, begin = detect(file, recording.source)
        recording.replies_have_arguments = form in OF_JEPSEN
        if conventions.failed_cas == "auto":
            conventions = replace(conventions, failed_cas=FAILED_CAS[form])
        tail = conventions.truncated_tail
        if form == "jsonl":
            batches = jsonl.batches(chain([b"".join(begin)], file.blocks()), fields, tail, limits)
            keyed = _add_batches(recording, batches, conventions, fields)
        else:
            keyed = _add_events(recording, _events(form, chain(begin, file), fields, tail, limits), conventions)
    fields.require_complete(len(recording))
    with interruptible_by(meter or Meter(Budget())):
        reading = _ordered(recording, form, keyed, "time" if fields.are_operations else conventions.order)
    unmapped_fields.require_values(fields, reading.history)
    doubt, about_tokens = (
        unmapped_fields.doubt(fields, reading.history),
        unmapped_fields.about_tokens(fields, reading.history),
    )
    return replace(reading, fields=unmapped_fields.note(fields), doubt=doubt, about_tokens=about_tokens)


def _add_batches(
    recording: Recording, batches: Iterator[jsonl.Batch], conventions: Conventions, fields: Fields
) -> bool:
    """Do what `_add_events` does, but much faster if the events need no translation."""
    source, keyed = recording.source, conventions.keyed
    is_plain = _are_ours(conventions) and keyed != "yes"
    if is_plain and keyed == "auto":
        taken: list[jsonl.Batch] = []
        first, _ = independent_keys.peek(_numbered(_kept(batches, taken)))
        batches = chain(taken, batches)
        is_plain = not packed_values.unpacker(first, source) and not independent_keys.is_keyed(first, source)
        if is_plain and len(first) > independent_keys.LOOK and has_appends(event.value for _, event in first):
            from splitbrain.checkers.history.columnar.lazy_json import LazyJsonTable

            recording.table, fields.raw_values, keyed = LazyJsonTable(source, recording.table.limits), True, "no"
    if not is_plain:
        return _add_events(recording, _numbered(batches), conventions)
    for numbers, found in batches if keyed == "no" else independent_keys.whole_batches(batches, source):
        recording.add(numbers, found)
    return False


def _kept(batches: Iterator[jsonl.Batch], taken: list[jsonl.Batch]) -> Iterator[jsonl.Batch]:
    for batch in batches:
        taken.append(batch)
        yield batch


def _numbered(batches: Iterable[jsonl.Batch]) -> Numbered:
    return (pair for numbers, found in batches for pair in zip(numbers, found, strict=True))


def _add_events(recording: Recording, events: Numbered, conventions: Conventions) -> bool:
    """Record the events in our terms, and return whether their values were [key value]."""
    source, keyed, is_split = recording.source, conventions.keyed, False
    first, events = independent_keys.peek(events)
    unpack = packed_values.unpacker(first, source) if keyed == "auto" else None
    if unpack is None:
        is_split, events = independent_keys.split(events, source, keyed)
    if is_split:
        first, events = independent_keys.peek(events)
        unpack = packed_values.unpacker(first, source)
    if unpack is not None:
        events = unpack(pair for pair in events if pair[1].process != NEMESIS)
    recording.extend(
        events if _are_ours(conventions) else _as_ours(events, conventions.failed_cas, conventions.nil_read)
    )
    return is_split


def _are_ours(conventions: Conventions) -> bool:
    return conventions.failed_cas == "auto" and conventions.nil_read == "value"


def _ordered(recording: Recording, form: Format, keyed: bool, order: Order) -> Reading:
    pairs = recording.pair()
    found = classify_disorder(recording, pairs) if order == "auto" and not recording.by_index else Disorder.NONE
    if order == "time" or found is Disorder.JOINED:
        times = TimeOrder(recording, pairs)
        history = times.relaxed_history()
        history.note = "" if order == "time" else JOINED
        return Reading(history, form, keyed, ties=None if times.is_exact else times)
    other = None if found is Disorder.NONE else partial(TimeOrder, recording, pairs)
    return Reading(History.of_recording(recording, pairs), form, keyed, disorder=found, by_time=other)


def _events(
    form: Format, lines: Iterable[bytes], fields: Fields, tail: jsonl.TruncatedTail, limits: FileLimits
) -> Numbered:
    """Yield the events of a format that is read line by line. Its reader is loaded only now."""
    if form == "json":
        return json_events.events(lines, fields, limits)
    if form == "csv":
        from splitbrain.checkers.formats import csv_rows

        return csv_rows.events(lines, fields, limits)
    from splitbrain.checkers.formats import history_txt, jepsen_edn, jepsen_log

    if form == "edn":
        return jepsen_edn.events(lines, fields.source, limits, fields)
    events = history_txt.events if form == "history-txt" else jepsen_log.events
    return events(lines, fields.source, tail, limits)


def _as_ours(
    events: Iterable[tuple[int, Event]], failed_cas: FailedCas, nil_read: NilRead
) -> Iterator[tuple[int, Event]]:
    """Yield the events with failed cas and nil reads in terms of our own format."""
    for line, event in events:
        if event.type == "fail" and event.f == "cas" and failed_cas == "observe":
            event = replace(event, error="mismatch")
        elif event.f == "cas" and failed_cas == "ignore" and _says_no(event):
            event = replace(event, type="fail", error="ignored", actual=UNSET)
        elif event.type == "ok" and nil_read == "unknown":
            if event.f == "read" and event.value is None:
                event = replace(event, type="info")
            elif event.f == "txn" and isinstance(event.value, list):
                event = replace(event, value=[strip_null_read(step) for step in event.value])
        yield line, event


def _says_no(event: Event) -> bool:
    """Return whether the event says that nothing was done, unlike one of unknown outcome."""
    return event.type == "fail" or (event.type == "ok" and event.value is False)
