"""The hints of the `kv` models, which prune the search over strings."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from itertools import pairwise

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.hashable_values import UNSEEN
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.models.model import Predicate, State


def make_unseen_normalizer(operations: Iterable[Operation]) -> Callable[[State], State]:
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


def make_unseen_normalizer_by_key(operations: Iterable[Operation]) -> Callable[[State], State]:
    """Return a normalizer that applies `make_unseen_normalizer` to each key of a `kv_unsplit` state."""
    by_key: dict[object, list[Operation]] = {}
    for operation in operations:
        by_key.setdefault(operation.key, []).append(operation)
    normalizers = {key: make_unseen_normalizer(key_operations) for key, key_operations in by_key.items()}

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
        bases, appended = {start, *strings["put"]}, strings["append"] - {""}
        match_base, match_append = _make_substring_matcher(bases - {""}), _make_substring_matcher(appended)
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
    head, sizes = min(map(len, pieces), default=0), defaultdict(set)
    for piece in pieces:
        sizes[piece[:head]].add(len(piece))
    return lambda string, offset: (
        pieces & {string[offset : offset + size] for size in sizes.get(string[offset : offset + head], ())}
    )


def make_string_satisfiable(initial: State) -> Callable[[Iterable[Operation]], Predicate]:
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
            string, key = operation.result, operation.key
            if operation.f != "get" or operation.status != "ok" or string == initial or string in puts.get(key, ()):
                return True
            return isinstance(string, str) and string.endswith(suffixes_by_key.get(key, ()))

        return is_possible

    return satisfiable
