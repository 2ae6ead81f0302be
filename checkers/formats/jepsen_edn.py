"""Jepsen's histories in EDN: one map per operation, as in `history.edn` and in Knossos.

A vector [process type f value], as early versions of Knossos wrote, is treated as such a map.
"""

from collections.abc import Iterable, Iterator
from typing import Any, get_args

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.formats import edn
from splitbrain.checkers.formats.edn_atoms import Word
from splitbrain.checkers.formats.fields import Fields
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.operation import MISSING, NEMESIS, Event, EventType, HistoryError, Process
from splitbrain.checkers.history.values import freeze

TYPES = get_args(EventType)
TYPE, F, PROCESS, TIME, INDEX = Word(":type"), Word(":f"), Word(":process"), Word(":time"), Word(":index")
KEY, VALUE, ERROR = Word(":key"), Word(":value"), Word(":error")
IN_A_VECTOR = (PROCESS, TYPE, F, VALUE, ERROR)
REQUIRED = (TYPE, F, PROCESS)
USUAL = frozenset({*IN_A_VECTOR, TIME, INDEX, KEY})
INSTANT = "#inst "


class Clients:
    """Tells clients from other processes: a named process that reports `:info` without an invocation is no client."""

    def __init__(self) -> None:
        self._called: set[Process] = set()

    def process(self, process: Process, kind: str) -> Process:
        """Return the process, or NEMESIS if it is no client."""
        if isinstance(process, int) or process == NEMESIS:
            return process
        if kind == "invoke":
            self._called.add(process)
        elif kind == "info" and process not in self._called:
            return NEMESIS
        else:
            self._called.discard(process)
        return process


def events(
    lines: Iterable[bytes], source: str, limits: FileLimits = DEFAULT_LIMITS, fields: Fields | None = None
) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. Raises HistoryError."""
    clients, fields = Clients(), fields or Fields(source)
    usual = set() if fields.given else set(USUAL)  # fields that `Fields` has nothing to say about
    for line, form in edn.forms(lines, source, limits):
        where = f"{source}:{line}"
        if isinstance(form, list) and 3 <= len(form) <= len(IN_A_VECTOR):
            form = dict(zip(IN_A_VECTOR, form, strict=False))
        if not isinstance(form, dict):
            raise HistoryError(f"{where}: {form!r} is not an operation; expected a map such as {{:type :invoke, ...}}")
        if usual.issuperset(form) and (form.get(PROCESS) is not None or name(form.get(TYPE)) != "info"):
            event = _event(form, clients, where)
            if fields.are_operations is None and event.process != NEMESIS:
                fields.events(_record(form), line)  # the first one shows that these are events
            yield line, event
            continue
        for event in fields.events(_record(form), line):
            yield line, replace(event, process=clients.process(event.process, event.type))
        if fields.are_operations is False and all(role == called for role, called in fields.names.items()):
            usual.update(field for field in form if name(field) in fields.ignored)


def _record(form: dict[Any, Any]) -> dict[str, Any]:
    """Return a map with strings as names. Its `:version` counts if it is a number, and not that of a program."""
    record = {name(field): value if field in (KEY, VALUE) else _date(value) for field, value in form.items()}
    if type(record.get("version") or 0) is not int:
        record["version (no number)"] = record.pop("version")
    for field in ("process", "f"):
        if type(record.get(field)) in (list, dict):
            record[field] = name(record[field])
    return record


def _date(form: Any) -> Any:  # noqa: ANN401 - whatever EDN can say
    """Return the text of an #inst, and anything else as it is."""
    return form.text.removeprefix(INSTANT).strip("'") if type(form) is Word and form.text.startswith(INSTANT) else form


def _event(form: dict[Any, Any], clients: Clients, where: str) -> Event:
    """Return the event that a map describes."""
    if name(form.get(PROCESS)) == NEMESIS:
        return Event(type="info", process=NEMESIS, f=name(form.get(F)) or "nil", index=_index(form), time=_time(form))
    for required in REQUIRED:
        if form.get(required) is None:
            raise HistoryError(f"{where}: an operation without {required}; each needs :type, :f and :process")
    kind = name(form[TYPE])
    if kind not in TYPES:
        raise HistoryError(f"{where}: :type {form[TYPE]!r}; expected one of :invoke, :ok, :fail, :info")
    process = form[PROCESS]
    error = form.get(ERROR)
    return Event(
        index=_index(form),
        time=_time(form),
        type=kind,  # type: ignore[arg-type]
        process=clients.process(process if type(process) is int else name(process), kind),
        f=name(form[F]),
        key=_key(form.get(KEY), where),
        value=form.get(VALUE),
        error=UNSET if error is None else str(error),
    )


def _index(form: dict[Any, Any]) -> Any:  # noqa: ANN401 - the history says what an index is
    return form.get(INDEX, MISSING)


def _time(form: dict[Any, Any]) -> Any:  # noqa: ANN401 - the history says what a time is
    time = form.get(TIME, MISSING)
    return time if type(time) is int else _date(time)


def name(form: object) -> str:
    """Return the text of a keyword or similar form, or "" for nil."""
    return "" if form is None else str(form).removeprefix(":")


def _key(form: object, where: str) -> Any:  # noqa: ANN401 - EDN has more keys than our own format
    if form is None or type(form) is int or type(form) is str:
        return form
    try:
        return freeze(form)
    except TypeError:
        raise HistoryError(f"{where}: key {form!r} is not hashable; use a number, a string or a keyword") from None
