"""A map of keys to text with `get`, `put` and `append`, key by key or as one state."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import cache
from itertools import pairwise
from operator import attrgetter

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.history.values import UNSEEN
from splitbrain.checkers.models.hints import texts_before
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, Projections, State, frozen_initial
from splitbrain.checkers.models.stale_reads import Observation, Update, stale_cells

GETS, PUTS, APPENDS = frozenset({"get"}), frozenset({"put"}), frozenset({"append"})


def kv(initial: object = None) -> Model:
    """Return a map of keys to text with `get`, `put` and `append`. Each key starts as "" and is checked separately."""
    start = _initial_text("kv", initial)
    return Model(
        "kv",
        start,
        _kv_step,
        operations=GETS | PUTS | APPENDS,
        reads=GETS,
        overwrites=PUTS,
        normalizer=_merge_unseen,
        appends=APPENDS if isinstance(start, str) else frozenset(),
        satisfiable=texts_before(start),
        find_anomaly=stale_cells(lambda one: _cell_access(None, one), lambda _: start, PUTS),
        relaxed=Model("loose-kv", (start, False), _relaxed_kv_step, reads=GETS),
    )


def kv_unsplit(initial: object = None) -> Model:
    """Return the same map with all keys in one state, which shows what checking keys separately saves."""
    start = _initial_text("kv-unsplit", initial)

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
        normalizer=_merge_unseen_by_key,
        footprint=attrgetter("key"),
        satisfiable=texts_before(start),
        projections=Projections(
            names=lambda one: (one.key,),
            model=lambda _: kv(start),
            project=lambda key, one: one if one.key == key else None,
        ),
        find_anomaly=stale_cells(lambda one: _cell_access(one.key, one), lambda _: start, PUTS, projected=True),
    )


def _initial_text(name: str, initial: object) -> State:
    return "" if initial is None else frozen_initial(name, initial)


def _merge_unseen(operations: Iterable[Operation]) -> Callable[[State], State]:
    """Return a function that merges all texts that no `get` returned the beginning or whole of.

    Whatever is appended to such a text, no operation can tell until the next `put`.
    """
    results = {one.result for one in operations if one.f == "get" and one.status == "ok"}
    got = sorted(text for text in results if isinstance(text, str))

    @cache
    def is_prefix(text: str) -> bool:
        place = bisect_left(got, text)
        return place < len(got) and got[place].startswith(text)

    def merged(text: State) -> State:
        return UNSEEN if isinstance(text, str) and not is_prefix(text) else text

    return merged


def _merge_unseen_by_key(operations: Iterable[Operation]) -> Callable[[State], State]:
    """Return the same for a state of many keys."""
    by_key: dict[object, list[Operation]] = {}
    for operation in operations:
        by_key.setdefault(operation.key, []).append(operation)
    merge = {key: _merge_unseen(found) for key, found in by_key.items()}

    def merged(state: State) -> State:
        assert isinstance(state, frozenset)
        return frozenset((key, merge[key](text)) for key, text in state)

    return merged


def text_of_a_new_key(unsplit: Model) -> str | None:
    """Return what the step of `kv_unsplit` takes each key to hold at first, or None if that is no text."""
    appended = unsplit.step(frozenset(), Operation(f="append", value=".", call_time=0))
    assert isinstance(appended, frozenset)
    text: str = dict(appended)[None][:-1]
    return None if unsplit.step(frozenset(), Operation(f="get", result=text, call_time=0)) is ILLEGAL else text


def visible_appends(start: str, operations: Iterable[Operation]) -> Iterator[tuple[Key, str, str, str]]:
    """Yield every way in which an append can lead towards what a get returned: key, text before, value, text after."""
    said = defaultdict[Key, defaultdict[str, set[str]]](lambda: defaultdict(set))
    for one in paced(operations):
        said[one.key][one.f].add(one.result if one.f == "get" else one.value)
    for key, texts in paced(said.items()):
        firsts, appended = {start, *texts["put"]}, texts["append"] - {""}
        begun, continued = _found_at(firsts - {""}), _found_at(appended)
        for got, following in paced(pairwise([*sorted(texts["get"]), ""])):
            if following.startswith(got):
                continue
            ends = {*map(len, begun(got, 0) | firsts & {""})}
            for end in filter(ends.__contains__, paced(range(len(got)))):
                for value in sorted(continued(got, end)):
                    ends.add(end + len(value))
                    yield key, got[:end], value, got[:end] + value


def _found_at(pieces: set[str]) -> Callable[[str, int], set[str]]:
    """Return a function that says which of the pieces stand at a place in a text."""
    head, sizes = min(map(len, pieces), default=0), defaultdict(set)
    for piece in pieces:
        sizes[piece[:head]].add(len(piece))
    return lambda text, at: pieces & {text[at : at + size] for size in sizes.get(text[at : at + head], ())}


def _kv_step(text: State, operation: Operation) -> State | Illegal:
    if operation.f == "get":
        return text if operation.status != "ok" or operation.result == text else ILLEGAL
    if operation.f == "put":
        value: State = operation.value
        return value
    return UNSEEN if text is UNSEEN else f"{text}{operation.value}"


def _relaxed_kv_step(last: State, operation: Operation) -> State | Illegal:
    """Step what the last update says of a text: all of it after a put, how it ends after an append."""
    assert isinstance(last, tuple)
    value, is_ending = last
    if operation.f == "get":
        text = operation.result
        agrees = text == value or (is_ending and isinstance(text, str) and text.endswith(value))
        return last if operation.status != "ok" or agrees else ILLEGAL
    return (str(operation.value), True) if operation.f == "append" else (operation.value, False)


def _cell_access(cell: Hashable, operation: Operation) -> tuple[list[Update], list[Observation]]:
    """Return what an operation wrote to a text, and what it observed if it returned."""
    one = operation
    if one.f == "get":
        return [], [Observation(cell, one.result, one)] if one.returned and one.status == "ok" else []
    return ([Update(cell, one.value, one, one.f == "append")] if one.status != "fail" else []), []


def _kv_unsplit_step(start: State, state: State, operation: Operation) -> State | Illegal:
    assert isinstance(state, frozenset)
    texts = dict(state)
    before = texts.get(operation.key, start)
    after = _kv_step(before, operation)
    if isinstance(after, Illegal) or after is before:
        return ILLEGAL if isinstance(after, Illegal) else state
    return frozenset({**texts, operation.key: after}.items())
