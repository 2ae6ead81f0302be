"""A map from keys to strings with `get`, `put` and `append`, checked per key or as a single state."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import cache
from itertools import pairwise
from operator import attrgetter

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.history.values import UNSEEN
from splitbrain.checkers.models.hints import Observation, Update, stale_read_finder
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, Predicate, Projections, State, freeze_initial

GETS = frozenset({"get"})
PUTS = frozenset({"put"})
APPENDS = frozenset({"append"})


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
        normalizer=_make_unseen_normalizer,
        appends=APPENDS if isinstance(start, str) else frozenset(),
        satisfiable=_make_string_satisfiable(start),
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
        normalizer=_make_unseen_normalizer_by_key,
        footprint=attrgetter("key"),
        satisfiable=_make_string_satisfiable(start),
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


def _make_unseen_normalizer(operations: Iterable[Operation]) -> Callable[[State], State]:
    """Return a normalizer that maps to UNSEEN every string that is not a prefix of the result of some `get`.

    No operation can distinguish two such strings before the next `put`, regardless of what is appended.
    """
    results = {op.result for op in operations if op.f == "get" and op.status == "ok"}
    observed = sorted(string for string in results if isinstance(string, str))

    @cache
    def is_prefix(string: str) -> bool:
        index = bisect_left(observed, string)
        return index < len(observed) and observed[index].startswith(string)

    def normalize(string: State) -> State:
        return UNSEEN if isinstance(string, str) and not is_prefix(string) else string

    return normalize


def _make_unseen_normalizer_by_key(operations: Iterable[Operation]) -> Callable[[State], State]:
    """Return a normalizer that applies `_make_unseen_normalizer` to each key of a `kv_unsplit` state."""
    by_key: dict[object, list[Operation]] = {}
    for operation in operations:
        by_key.setdefault(operation.key, []).append(operation)
    normalizers = {key: _make_unseen_normalizer(key_operations) for key, key_operations in by_key.items()}

    def normalize(state: State) -> State:
        assert isinstance(state, frozenset)
        return frozenset((key, normalizers[key](string)) for key, string in state)

    return normalize


def visible_appends(start: str, operations: Iterable[Operation]) -> Iterator[tuple[Key, str, str, str]]:
    """Yield (key, string before, appended value, string after) for each append that can lead to a `get` result."""
    strings_by_key = defaultdict[Key, defaultdict[str, set[str]]](lambda: defaultdict(set))
    for op in interruptible(operations):
        strings_by_key[op.key][op.f].add(op.result if op.f == "get" else op.value)
    for key, strings in interruptible(strings_by_key.items()):
        bases = {start, *strings["put"]}
        appended = strings["append"] - {""}
        match_base = _make_substring_matcher(bases - {""})
        match_append = _make_substring_matcher(appended)
        for result, following in interruptible(pairwise([*sorted(strings["get"]), ""])):
            if following.startswith(result):
                continue
            ends = {*map(len, match_base(result, 0) | bases & {""})}
            for end in filter(ends.__contains__, interruptible(range(len(result)))):
                for value in sorted(match_append(result, end)):
                    ends.add(end + len(value))
                    yield key, result[:end], value, result[:end] + value


def _make_substring_matcher(pieces: set[str]) -> Callable[[str, int], set[str]]:
    """Return a function that, given a string and an offset, returns the `pieces` that occur at that offset."""
    head = min(map(len, pieces), default=0)
    sizes = defaultdict(set)
    for piece in pieces:
        sizes[piece[:head]].add(len(piece))
    return lambda string, offset: (
        pieces & {string[offset : offset + size] for size in sizes.get(string[offset : offset + head], ())}
    )


def _make_string_satisfiable(initial: State) -> Callable[[Iterable[Operation]], Predicate]:
    """Return `satisfiable` for strings.

    A `get` must return the initial string, a string that was put, or a string that ends with an appended value.
    """

    def satisfiable(operations: Iterable[Operation]) -> Predicate:
        puts: dict[object, set[State]] = {}
        appended: dict[object, set[str]] = {}
        for op in operations:
            if op.f == "put":
                puts.setdefault(op.key, set()).add(op.value)
            elif op.f == "append":
                appended.setdefault(op.key, set()).add(str(op.value))
        suffixes_by_key = {key: tuple(suffixes) for key, suffixes in appended.items()}

        def is_possible(operation: Operation) -> bool:
            string = operation.result
            key = operation.key
            if operation.f != "get" or operation.status != "ok" or string == initial or string in puts.get(key, ()):
                return True
            return isinstance(string, str) and string.endswith(suffixes_by_key.get(key, ()))

        return is_possible

    return satisfiable
