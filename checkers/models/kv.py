"""A map from keys to strings with `get`, `put` and `append`, checked per key or as a single state."""

from collections.abc import Hashable
from operator import attrgetter

from splitbrain.checkers.history.hashable_values import UNSEEN
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.find_stale_reads import Observation, Update, stale_read_finder
from splitbrain.checkers.models.kv_search_hints import (
    make_string_satisfiable,
    make_unseen_normalizer,
    make_unseen_normalizer_by_key,
)
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, Projections, State, freeze_initial

GETS, PUTS, APPENDS = frozenset({"get"}), frozenset({"put"}), frozenset({"append"})


def kv(initial: object = None) -> Model:
    """Return a model of a map from keys to strings. Its operations are `get`, `put` and `append`. Each key starts with
    the value "" and is checked separately.
    """
    start = _initial_string("kv", initial)
    return Model(
        "kv",
        start,
        _kv_step,
        operations=GETS | PUTS | APPENDS,
        reads=GETS,
        overwrites=PUTS,
        normalizer=make_unseen_normalizer,
        appends=APPENDS if isinstance(start, str) else frozenset(),
        satisfiable=make_string_satisfiable(start),
        find_anomaly=stale_read_finder(lambda op: _cell_access(None, op), lambda _: start, PUTS),
        relaxed=Model("loose-kv", (start, False), _relaxed_kv_step, reads=GETS),
    )


def kv_unsplit(initial: object = None) -> Model:
    """Return the `kv` model with all keys in one state, to measure what checking keys separately saves."""
    start = _initial_string("kv-unsplit", initial)

    def step(state: State, operation: Operation) -> State | Illegal:
        return _kv_unsplit_step(start, state, operation)

    return Model(
        "kv-unsplit",
        frozenset(),
        step,
        datatype="kv-unsplit",
        operations=GETS | PUTS | APPENDS,
        reads=GETS,
        per_key=False,
        normalizer=make_unseen_normalizer_by_key,
        footprint=attrgetter("key"),
        satisfiable=make_string_satisfiable(start),
        projections=Projections(
            names=lambda op: (op.key,),
            model=lambda _: kv(start),
            project=lambda key, op: op if op.key == key else None,
        ),
        find_anomaly=stale_read_finder(lambda op: _cell_access(op.key, op), lambda _: start, PUTS, projected=True),
    )


def _initial_string(name: str, initial: object) -> State:
    """Return the frozen initial value of each key of the model `name`; "" if `initial` is None."""
    return "" if initial is None else freeze_initial(name, initial)


def initial_string_of_key(unsplit: Model) -> str | None:
    """Return the initial value of every key of a `kv_unsplit` model, or None if it is not a string."""
    appended = unsplit.step(frozenset(), Operation(f="append", value=".", call_time=0))
    assert isinstance(appended, frozenset)
    string: str = dict(appended)[None][:-1]
    return None if unsplit.step(frozenset(), Operation(f="get", result=string, call_time=0)) is ILLEGAL else string


def _kv_step(string: State, operation: Operation) -> State | Illegal:
    """Return one key's string after a get, put or append, or ILLEGAL if a get returned a different string."""
    if operation.f == "get":
        return string if operation.status != "ok" or operation.result == string else ILLEGAL
    if operation.f == "put":
        value: State = operation.value
        return value
    return UNSEEN if string is UNSEEN else f"{string}{operation.value}"


def _relaxed_kv_step(last: State, operation: Operation) -> State | Illegal:
    """Step a state that keeps only the last update: the whole string after a put, or its suffix after an append."""
    assert isinstance(last, tuple)
    value, is_suffix = last
    if operation.f == "get":
        string = operation.result
        agrees = string == value or (is_suffix and isinstance(string, str) and string.endswith(value))
        return last if operation.status != "ok" or agrees else ILLEGAL
    return (str(operation.value), True) if operation.f == "append" else (operation.value, False)


def _cell_access(cell: Hashable, op: Operation) -> tuple[list[Update], list[Observation]]:
    """Return the operation's update of the string in `cell`, and its observation if it returned."""
    if op.f == "get":
        return [], [Observation(cell, op.result, op)] if op.returned and op.status == "ok" else []
    return ([Update(cell, op.value, op, op.f == "append")] if op.status != "fail" else []), []


def _kv_unsplit_step(start: State, state: State, operation: Operation) -> State | Illegal:
    """Apply `_kv_step` to the operation's key in a set of (key, string) pairs. An absent key holds `start`."""
    assert isinstance(state, frozenset)
    strings = dict(state)
    before = strings.get(operation.key, start)
    after = _kv_step(before, operation)
    if isinstance(after, Illegal) or after is before:
        return ILLEGAL if isinstance(after, Illegal) else state
    return frozenset({**strings, operation.key: after}.items())
