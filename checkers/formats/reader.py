"""Read histories from files: detect the format, parse the events, and put them in order.

Each format has its own module that turns lines into events.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain, compress, islice, pairwise
from pathlib import Path
from typing import Protocol

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.budget import Budget, Meter, interruptible, interruptible_by
from splitbrain.checkers.formats import json, jsonl
from splitbrain.checkers.formats.batches import Batch, NumberedEvents, flatten, merge_small, singly
from splitbrain.checkers.formats.csv import NumberCells
from splitbrain.checkers.formats.detect import Format, detect_format
from splitbrain.checkers.formats.files import LineReader, PipeCopy, find_history_txt, open_binary, resolve_history_path
from splitbrain.checkers.formats.jepsen import independent, kafka
from splitbrain.checkers.formats.jepsen.independent import Keyed
from splitbrain.checkers.formats.jepsen.values import add_invocations, choose_unpacker, completes_transaction
from splitbrain.checkers.formats.mapping import ambiguity
from splitbrain.checkers.formats.mapping.conventions import (
    DEFAULT_CONVENTIONS,
    FAILED_CAS_BY_FORMAT,
    Conventions,
    Order,
    apply_conventions,
    is_native,
)
from splitbrain.checkers.formats.mapping.failures import OutcomeField
from splitbrain.checkers.formats.mapping.fields import FieldMapper
from splitbrain.checkers.formats.mapping.leases import LeaseConverter, LeaseDoubt, find_lease_field, settle_leases
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.events import Recording
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.operation import NEMESIS, Event, HistoryError, Process
from splitbrain.checkers.history.sorting import Disorder, TimeOrder, classify_disorder, has_collapsed_times
from splitbrain.checkers.history.steps import has_log_steps
from splitbrain.checkers.history.timestamps import add_time_zone
from splitbrain.checkers.models.properties import has_self_parsed_replies
from splitbrain.checkers.models.transactions import has_appends

MAX_EVENTS_BEFORE_CALL = 2000  # if these are all completions, the file is taken to have no invocations
TEXT_FORMATS = ("history-txt", "jepsen-log")
JEPSEN_FORMATS = frozenset({"edn", "history-txt", "jepsen-log"})
JOINED_LOGS_NOTE = (
    "several logs seem to be joined, so events are ordered by time, assuming one clock; --order file keeps line order"
)


class Reloader(Protocol):
    """A function that reads a file again, with other outcomes for operations that `outcome_fields` mark."""

    def __call__(
        self, conventions: Conventions, meter: Meter | None, outcome_fields: Sequence[OutcomeField] = ()
    ) -> "LoadedHistory": ...


class LoadedHistory(msgspec.Struct, frozen=True):
    """A history, and what was learned about its file.

    - `form` is the format, and `keyed` says whether [key value] pairs were split.
    - `fields` is a note on the fields that were renamed or ignored.
    - `ambiguity_if_invalid`, if set, is the error to report instead of an invalid verdict, which would depend on a
      guess.
    - `ambiguity_if_valid` is the same for a valid verdict, and `token_ambiguity` for a verdict on a fenced lock.
    - If line order and timestamps disagree and either may be right, `disorder` says how, and `order_by_time` returns
      the order of the timestamps.
    - `final_events` has the line and the process of each event that Maelstrom marked with `:final? true`.
    - `ties` is set if equal timestamps leave the order within some processes out of `history`.
    - `has_collapsed_times` means that the history is ordered by times that order nothing.
    - `ignored` names the fields that are not mapped to a standard field. `possible_keys` names the fields that may be
      part of the key, and `possible_result` a field that may hold results. `field_names` has the file's name for each
      standard field.
    - `possible_outcomes` are the ways in which an ignored field may say that some operations did not succeed.
    - `ambiguous_number` is the line and the text of a CSV cell that may equal another cell only as a number.
    - `unterminated_cas_line` is the last line, if it counts as a cas mismatch although its error may be cut off.
    - `lease_doubt` is set if the file has leases that `history` lacks, because their lengths or units are unknown.
    - `reload` reads the file again with other `conventions`, charging a meter.
    """

    history: History
    form: Format
    keyed: bool
    fields: str = ""
    ambiguity_if_invalid: str = ""
    disorder: Disorder = Disorder.NONE
    order_by_time: Callable[[], TimeOrder] | None = None
    ties: TimeOrder | None = None
    token_ambiguity: str = ""
    final_events: frozenset[tuple[int, Process]] = frozenset()
    has_collapsed_times: bool = False
    ignored: tuple[str, ...] = ()
    possible_keys: tuple[str, ...] = ()
    possible_result: str | None = None
    field_names: dict[str, str] = {}
    ambiguous_number: tuple[int, str] | None = None
    unterminated_cas_line: int = 0
    conventions: Conventions = DEFAULT_CONVENTIONS
    reload: Reloader | None = None
    ambiguity_if_valid: str = ""
    lease_doubt: LeaseDoubt | None = None
    possible_outcomes: tuple[OutcomeField, ...] = ()

    def find_ambiguity_if_valid(self, model: str) -> str:
        """Return the error to report instead of a valid verdict by that model, or ""."""
        return (self.token_ambiguity if model == "fenced-lock" else "") or self.ambiguity_if_valid


def read(
    path: Path | str, *, limits: FileLimits = DEFAULT_LIMITS, meter: Meter | None = None, **conventions: object
) -> History:
    """Return the history in a file, plain or compressed, in a directory, or from standard input (-).

    The `conventions` are the fields of `Conventions`, and `limits` bound the size of the input. Reading is charged to
    `meter`, the meter of the subsequent check, and raises BudgetExceededError when that runs out. Raises OSError, or
    HistoryError, which names the file and the line.

    Use `load` to learn whether an invalid verdict would depend on a guess, or on a line that was dropped.
    """
    loaded = load(path, msgspec.convert(conventions, Conventions), limits=limits, meter=meter)
    asks_for_leases = "lease" in loaded.field_names or loaded.conventions.lease is not None
    if loaded.lease_doubt is not None and asks_for_leases:
        advice = "give `time_unit` and `lease_unit`, or `ignore` the field"
        raise HistoryError(
            f"{loaded.history.source}: leases and times cannot be compared without their units; {advice}"
        )
    return loaded.history


def load(
    path: Path | str,
    conventions: Conventions = DEFAULT_CONVENTIONS,
    *,
    limits: FileLimits = DEFAULT_LIMITS,
    meter: Meter | None = None,
) -> LoadedHistory:
    """Like `read`, but also return what was learned about the file. It may be a pipe."""
    return _load(resolve_history_path(path), PipeCopy(), limits, conventions, meter)


def _load(
    path: Path | str,
    copy: PipeCopy,
    limits: FileLimits,
    conventions: Conventions,
    meter: Meter | None,
    outcome_fields: Sequence[OutcomeField] = (),
) -> LoadedHistory:
    form = conventions.form
    reload = partial(_load, path, copy, limits)
    fields = FieldMapper(str(path), conventions.fields, conventions.renames, conventions.ignore, outcome_fields)
    recording = Recording(str(path), meter, limits)
    numbers = NumberCells(as_text=conventions.numbers == "text")
    leases = LeaseConverter(fields, conventions)
    recording.by_index = conventions.order != "time"
    with open_binary(path, limits=limits, meter=meter, copy=copy) as file:
        consumed: list[bytes] = []
        if form == "auto":
            form, consumed = detect_format(file, recording.source, conventions.fields.get("f", "f"))
        recording.replies_have_arguments = form in JEPSEN_FORMATS
        if conventions.failed_cas == "auto":
            conventions = replace(conventions, failed_cas=FAILED_CAS_BY_FORMAT[form])
        batches = _parse(form, consumed, file, fields, numbers, conventions.truncated_tail, limits)
        batches = _note_faults(batches, recording.fault_names)
        batches = map(leases.convert, batches) if leases.is_needed else batches
        keyed = _add_batches(recording, batches, form, conventions, fields, meter)
    if numbers.exist and conventions.numbers == "auto" and {"append", "get"} <= recording.names.keys():
        return reload(replace(conventions, numbers="text"), meter, outcome_fields)
    if (lease_field := find_lease_field(fields, conventions)) is not None:
        return reload(replace(conventions, fields=conventions.fields | {"lease": lease_field}), meter, outcome_fields)
    recording.replies_have_keys = fields.calls.has_late_keys
    recording.has_sequential_processes = not fields.has_porcupine_operations
    fields.require_complete(len(recording))
    if conventions.strict:
        ambiguity.require_all_explained(fields)
    order: Order = "time" if fields.are_operations else conventions.order
    with interruptible_by(meter or Meter(Budget())):
        lease_doubt = settle_leases(recording, leases, fields, conventions, is_jepsen=form in JEPSEN_FORMATS)
        loaded = _order_events(recording, form, keyed, order)
        truncation = _describe_dropped_line(fields, loaded.history, order)
    ambiguity.require_values(fields, loaded.history)
    return replace(
        loaded,
        fields=ambiguity.describe_mapping(fields),
        ambiguity_if_invalid=ambiguity.find_ambiguity(fields) or truncation,
        ambiguity_if_valid=ambiguity.find_ambiguity_if_valid(fields, loaded.history),
        token_ambiguity=ambiguity.find_token_ambiguity(fields, loaded.history),
        final_events=frozenset(fields.final_events),
        ignored=tuple(fields.ignored),
        possible_keys=ambiguity.list_possible_keys(fields),
        possible_result=ambiguity.find_possible_result(fields),
        field_names=fields.names,
        possible_outcomes=ambiguity.list_possible_outcomes(fields),
        ambiguous_number=numbers.first_ambiguous if conventions.numbers == "auto" else None,
        unterminated_cas_line=fields.unterminated_cas_line if conventions.failed_cas == "auto" else 0,
        conventions=conventions,
        reload=reload,
        lease_doubt=lease_doubt,
    )


def _describe_dropped_line(fields: FieldMapper, history: History, order: Order) -> str:
    """Return an error message if an invalid verdict could be due to a dropped last line; otherwise "".

    Unless events are in line order, that line need not be the latest event. It may be a write that others have read.
    """
    if not fields.dropped_line:
        return ""
    if order != "time" and all(a.line <= b.line for a, b in pairwise(interruptible(history))):
        return ""
    return (
        f"{fields.source}:{fields.dropped_line}: invalid without this line, which is cut off and may be an update that "
        "other operations saw; complete the line, or delete it if it is a read"
    )


def _add_batches(
    recording: Recording,
    batches: Iterator[Batch],
    form: Format,
    conventions: Conventions,
    fields: FieldMapper,
    meter: Meter | None,
) -> bool:
    """Translate and record the events. Return whether their values were [key value] pairs.

    If the history is long and its checker parses values itself, they are stored as text: see `_store_values_as_text`.
    """
    source = recording.source
    keyed = conventions.keyed
    is_split = False
    if keyed != "no" and not (form == "jsonl" and is_native(conventions)):
        batches = map(_drop_nemesis, batches)
    if form in TEXT_FORMATS and fields.renames:  # in other formats, `fields` has done that
        batches = ((lines, [replace(event, f=fields.rename(event.f)) for event in events]) for lines, events in batches)
    if form not in TEXT_FORMATS:  # Jepsen always writes invocations there
        batches = _supply_invocations(recording, batches)
    peeked: list[Batch] = []
    sample, _ = independent.peek_sample(flatten(_tee_batches(batches, peeked)))
    batches = chain(peeked, batches)
    is_kafka = any(has_log_steps(event.value) for _, event in sample)
    if is_kafka and form in TEXT_FORMATS:
        batches = map(kafka.mark_unknown_seeks, batches)
    elif is_kafka and (text := find_history_txt(source)):
        batches = kafka.restore_polls(
            batches, _read_history_txt(text, recording.table.limits, meter), source, text.name
        )
    if keyed == "yes" or (
        keyed == "auto" and (choose_unpacker(sample, source) or independent.is_keyed(sample, source))
    ):
        is_split, unpacked = _unpack_values(flatten(batches), source, keyed)
        batches = merge_small(singly(unpacked))
    elif len(sample) > independent.SAMPLE_INVOCATIONS and any(event.f == "poll" for _, event in sample):
        from splitbrain.checkers.history.columnar.lazy_tables import UnfrozenTable

        recording.table = UnfrozenTable(source, recording.table.limits)  # the model log rejects a [key value] itself
    elif keyed == "auto":
        batches = independent.require_unkeyed_batches(batches, source)
        if conventions.nil_read == "value" and _is_long_list_append(sample):
            _store_values_as_text(recording, form, fields)
    is_untranslated = is_native(conventions) and not is_split and conventions.empty is None
    if form == "jsonl" and is_untranslated and _is_long_and_self_parsed(sample):
        _store_values_as_text(recording, form, fields)
    if conventions.empty is not None:
        from splitbrain.checkers.formats.mapping.empty_marker import EmptyMarker

        batches = map(EmptyMarker(conventions.empty, source).translate, batches)
    for lines, batch in batches:
        events = [add_time_zone(event, conventions.time_zone) for event in batch] if conventions.time_zone else batch
        recording.add(lines, events if is_native(conventions) else apply_conventions(events, conventions))
    return is_split


def _read_history_txt(path: Path, limits: FileLimits, meter: Meter | None) -> NumberedEvents:
    with open_binary(path, limits=limits, meter=meter) as file:
        fields = FieldMapper(str(path))
        numbers = NumberCells(as_text=False)
        yield from flatten(_parse("history-txt", [], file, fields, numbers, "error", limits))


def _supply_invocations(recording: Recording, batches: Iterator[Batch]) -> Iterator[Batch]:
    """Return the batches, with invocations added if they begin with only completions of transactions, as Elle allows.

    The first line alone does not decide, since lines with indexes or times may be in any order.
    """
    peeked: list[Batch] = []
    events = (event for _, event in flatten(_tee_batches(batches, peeked)) if event.process != NEMESIS)
    first = next(events, None)
    is_completion = first is not None and completes_transaction(first)
    has_calls = not is_completion or any(event.type == "invoke" for event in islice(events, MAX_EVENTS_BEFORE_CALL))
    batches = chain(peeked, batches)
    if has_calls:
        return batches
    recording.calls_inferred = True
    return (add_invocations(batch, recording.source) for batch in batches)


def _note_faults(batches: Iterator[Batch], names: set[str]) -> Iterator[Batch]:
    """Yield the batches, and add the names of the nemesis's operations to `names`."""
    for lines, events in batches:
        names.update([str(event.f) for event in events if event.process == NEMESIS])
        yield lines, events


def _drop_nemesis(batch: Batch) -> Batch:
    """Return the batch without the events of the nemesis."""
    lines, events = batch
    is_client = [event.process != NEMESIS for event in events]
    return batch if all(is_client) else ([*compress(lines, is_client)], [*compress(events, is_client)])


def _store_values_as_text(recording: Recording, form: Format, fields: FieldMapper) -> None:
    """Let the parser leave values undecoded, if the format allows that, and give the recording a table for it."""
    if form == "jsonl":
        from splitbrain.checkers.history.columnar.lazy_tables import LazyJsonTable

        recording.table = LazyJsonTable(recording.source, recording.table.limits)
        fields.raw_values = True
    elif form in JEPSEN_FORMATS:
        from splitbrain.checkers.formats.edn.fast_path import LazyEdnTable

        recording.table = LazyEdnTable(recording.source, recording.table.limits)
        fields.raw_values = True


def _is_long_list_append(sample: Sequence[tuple[int, Event]]) -> bool:
    """Return whether a history that begins with `sample` should keep its values as text."""
    return len(sample) > independent.SAMPLE_INVOCATIONS and has_appends(event.value for _, event in sample)


def _is_long_and_self_parsed(sample: Sequence[tuple[int, Event]]) -> bool:
    names = {event.f for _, event in sample}
    return len(sample) > independent.SAMPLE_INVOCATIONS and has_self_parsed_replies(names)


def _tee_batches(batches: Iterator[Batch], peeked: list[Batch]) -> Iterator[Batch]:
    """Yield the batches, and append each to `peeked` so that it can be read again."""
    for batch in batches:
        peeked.append(batch)
        yield batch


def _unpack_values(events: NumberedEvents, source: str, keyed: Keyed) -> tuple[bool, NumberedEvents]:
    """Return whether values were [key value] pairs, and the events with keys, versions and transactions taken apart."""
    is_split = False
    sample, events = independent.peek_sample(events)
    unpack = choose_unpacker(sample, source) if keyed == "auto" else None
    if unpack is None:
        is_split, events = independent.split_keys(events, source, keyed)
    if is_split:
        sample, events = independent.peek_sample(events)
        unpack = choose_unpacker(sample, source)
    return is_split, events if unpack is None else unpack(pair for pair in events if pair[1].process != NEMESIS)


def _order_events(recording: Recording, form: Format, keyed: bool, order: Order) -> LoadedHistory:
    """Build the history in file order or in timestamp order, and note any conflict between the two.

    "auto" chooses timestamps only for joined logs without indexes.
    """
    pairs = recording.pair()
    uses_times = order == "time" or (order == "auto" and not recording.by_index)
    if uses_times and (conflict := recording.time_formats.find_conflict(recording.source, recording.time)):
        raise HistoryError(conflict + ("" if order == "time" else ", or use --order file"))
    disorder = classify_disorder(recording, pairs) if uses_times and order == "auto" else Disorder.NONE
    if order == "time" or disorder is Disorder.JOINED:
        times = TimeOrder(recording, pairs)
        history = times.relaxed_history()
        history.note = "" if order == "time" else JOINED_LOGS_NOTE
        ties = None if times.is_exact else times
        return LoadedHistory(history, form, keyed, ties=ties, has_collapsed_times=has_collapsed_times(history))
    order_by_time = None if disorder is Disorder.NONE else partial(TimeOrder, recording, pairs)
    return LoadedHistory(
        History.of_recording(recording, pairs), form, keyed, disorder=disorder, order_by_time=order_by_time
    )


def _parse(
    form: Format,
    consumed: list[bytes],
    file: LineReader,
    fields: FieldMapper,
    numbers: NumberCells,
    tail: jsonl.TruncatedTail,
    limits: FileLimits,
) -> Iterator[Batch]:
    """Return the events of a file whose first lines are `consumed`. Most parsers are imported on demand."""
    lines = chain(consumed, file)
    blocks = chain([b"".join(consumed)], file.read_blocks())
    if form == "jsonl":
        return jsonl.parse_batches(blocks, fields, tail, limits)
    if form == "json":
        return merge_small(singly(json.parse_events(lines, fields, limits)))
    if form == "csv":
        from splitbrain.checkers.formats import csv

        return merge_small(singly(csv.parse_events(lines, fields, limits, numbers)))
    from splitbrain.checkers.formats.edn import fast_path
    from splitbrain.checkers.formats.edn.kernels import values
    from splitbrain.checkers.formats.jepsen import edn, log, text
    from splitbrain.checkers.formats.jepsen.fast_path import parse_batches, parse_each_line

    allows_fast_path = limits.nesting >= values.MAX_DEPTH
    if form == "edn":
        if allows_fast_path and not fields.must_see_every_record:
            return merge_small(fast_path.parse_batches(blocks, fields, limits))
        return merge_small(singly(edn.parse_events(lines, fields.source, limits, fields)))
    parser = (
        text.HistoryTxtParser(fields.source, tail, limits)
        if form == "history-txt"
        else log.LogParser(fields.source, tail, limits, fields)
    )
    if allows_fast_path:
        return merge_small(parse_batches(blocks, parser, fields))
    return merge_small(singly(parse_each_line(lines, parser)))
