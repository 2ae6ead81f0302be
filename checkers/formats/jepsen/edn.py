"""Jepsen's histories in EDN: one map per operation, as in `history.edn` and in Knossos.

A vector [process type f value], as early versions of Knossos wrote, is treated as such a map.
"""

from collections.abc import Iterable, Iterator
from typing import Any, get_args

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.formats.edn import parser
from splitbrain.checkers.formats.jepsen.independent import is_transaction
from splitbrain.checkers.formats.mapping.fields import FieldMapper
from splitbrain.checkers.formats.mapping.returns import translate_kind
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.operation import MISSING, NEMESIS, Event, EventType, HistoryError, Process
from splitbrain.checkers.history.values import Word, freeze

TYPES = get_args(EventType)
TYPE = Word(":type")
F = Word(":f")
PROCESS = Word(":process")
TIME = Word(":time")
INDEX = Word(":index")
KEY = Word(":key")
VALUE = Word(":value")
ERROR = Word(":error")
VECTOR_FIELDS = (PROCESS, TYPE, F, VALUE, ERROR)
REQUIRED = (TYPE, F, PROCESS)
STANDARD_FIELDS = frozenset({*VECTOR_FIELDS, TIME, INDEX, KEY})
INSTANT = "#inst "


class ClientTracker:
    """A record of which processes are clients.

    A named process that reports `:info` with no invocation or transaction is not a client.
    """

    def __init__(self) -> None:
        self._pending: set[Process] = set()

    def classify(self, process: Process, kind: str, value: object = None) -> Process:
        """Track an event of this type, and return its process, or NEMESIS if the process is not a client."""
        if isinstance(process, int) or process == NEMESIS:
            return process
        if kind == "invoke":
            self._pending.add(process)
        elif kind == "info" and process not in self._pending and not is_transaction(value):
            return NEMESIS
        else:
            self._pending.discard(process)
        return process


def parse_events(
    lines: Iterable[bytes], source: str, limits: FileLimits = DEFAULT_LIMITS, fields: FieldMapper | None = None
) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. Raises HistoryError. `edn.fast_path` does the same faster."""
    converter = FormConverter(fields or FieldMapper(source))
    for line, form in parser.read_forms(lines, source, limits):
        yield from converter.convert(form, line)


class FormConverter:
    """A converter from the forms of one file to events. Maps that have only `known_fields` bypass the `FieldMapper`."""

    def __init__(self, fields: FieldMapper) -> None:
        self._fields = fields
        self._clients = ClientTracker()
        self.known_fields = set() if fields.must_see_every_record else set(STANDARD_FIELDS)

    def convert(self, form: object, line: int) -> Iterator[tuple[int, Event]]:
        """Yield (line, event) pairs: one, or as many as the `FieldMapper` finds. Raises HistoryError."""
        fields = self._fields
        clients = self._clients
        known_fields = self.known_fields
        where = f"{fields.source}:{line}"
        if isinstance(form, list) and 3 <= len(form) <= len(VECTOR_FIELDS):
            form = dict(zip(VECTOR_FIELDS, form, strict=False))
        if not isinstance(form, dict):
            raise HistoryError(f"{where}: {form!r} is not an operation; expected a map such as {{:type :invoke, ...}}")
        is_call = fields.are_operations is None and translate_kind(form.get(TYPE)) is not None
        if known_fields.issuperset(form) and not (is_call or self._may_lack_fields(form)):
            event = _build_event(form, clients, where)
            if fields.are_operations is None and event.process != NEMESIS:
                fields.to_events(_to_record(form), line)  # tells the mapper that records are events
            yield line, event
            return
        for event in fields.to_events(_to_record(form), line):
            yield line, replace(event, process=clients.classify(event.process, event.type, event.value))
        if fields.must_see_every_record:
            known_fields.clear()
        elif fields.are_operations is False and all(role == field_name for role, field_name in fields.names.items()):
            known_fields.update(field for field in form if keyword_name(field) in fields.ignored)

    def _may_lack_fields(self, form: dict[Any, Any]) -> bool:
        """Return whether the map lacks `:f` or `:process`, and may be an annotation or a transaction without them."""
        if form.get(PROCESS) is None and keyword_name(form.get(TYPE)) == "info":
            return True
        is_incomplete = form.get(F) is None or form.get(PROCESS) is None
        return is_incomplete and (bool(self._fields.defaults) or is_transaction(form.get(VALUE)))


def _to_record(form: dict[Any, Any]) -> dict[str, Any]:
    """Return the map with string keys. A `:version` that is not an integer is renamed, so that it gets no role.

    Such a version may be that of a program. Outside the key and value, an #inst becomes its timestamp string.
    """
    record = {
        keyword_name(field): value if field in (KEY, VALUE) else _unwrap_instant(value) for field, value in form.items()
    }
    if type(record.get("version") or 0) is not int:
        record["version (no number)"] = record.pop("version")
    for field in ("process", "f"):
        if type(record.get(field)) in (list, dict):
            record[field] = keyword_name(record[field])
    return record


def _unwrap_instant(form: Any) -> Any:  # noqa: ANN401 - any EDN value
    """Return the timestamp string of an #inst, and any other form unchanged."""
    return form.text.removeprefix(INSTANT).strip("'") if type(form) is Word and form.text.startswith(INSTANT) else form


def _build_event(form: dict[Any, Any], clients: ClientTracker, where: str) -> Event:
    """Convert an EDN map to an `Event`. Raises HistoryError, prefixed with `where`, if it is malformed.

    Any event of the nemesis becomes an `info` without a value.
    """
    if keyword_name(form.get(PROCESS)) == NEMESIS:
        return Event(
            type="info",
            process=NEMESIS,
            f=keyword_name(form.get(F)) or "nil",
            index=_get_index(form),
            time=_get_time(form),
        )
    for required in REQUIRED:
        if form.get(required) is None:
            raise HistoryError(f"{where}: an operation without {required}; each needs :type, :f and :process")
    kind = keyword_name(form[TYPE])
    if kind not in TYPES:
        raise HistoryError(f"{where}: :type {form[TYPE]!r}; expected one of :invoke, :ok, :fail, :info")
    process = form[PROCESS]
    error = form.get(ERROR)
    return Event(
        index=_get_index(form),
        time=_get_time(form),
        type=kind,  # type: ignore[arg-type]
        process=clients.classify(process if type(process) is int else keyword_name(process), kind, form.get(VALUE)),
        f=keyword_name(form[F]),
        key=_parse_key(form.get(KEY), where),
        value=form.get(VALUE),
        error=UNSET if error is None else str(error),
    )


def _get_index(form: dict[Any, Any]) -> Any:  # noqa: ANN401 - validated by the history
    """Return the `:index` of an event map, or MISSING."""
    return form.get(INDEX, MISSING)


def _get_time(form: dict[Any, Any]) -> Any:  # noqa: ANN401 - validated by the history
    """Return the `:time` of an event map, with an #inst as its timestamp string, or MISSING."""
    time = form.get(TIME, MISSING)
    return time if type(time) is int else _unwrap_instant(time)


def keyword_name(form: object) -> str:
    """Return a keyword or similar form as a string without its colon, or "" for nil."""
    return "" if form is None else str(form).removeprefix(":")


def _parse_key(form: object, where: str) -> Any:  # noqa: ANN401 - EDN allows more key types than JSON
    """Return an EDN form as a hashable key. Raises HistoryError, prefixed with `where`, if that is impossible."""
    if form is None or type(form) is int or type(form) is str:
        return form
    try:
        return freeze(form)
    except TypeError:
        raise HistoryError(f"{where}: key {form!r} is not hashable; use a number, a string or a keyword") from None
