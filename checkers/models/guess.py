"""Guess the model of a history from the names, arguments and results of its operations.

A guess is made only if exactly one model fits. If several do, their verdicts could differ, so that the user has to
choose. `register` and `cas-register` are the same specification as long as there is no cas.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import LOOKS
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import Map
from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.models.multi_register import are_pairs, is_transaction
from splitbrain.checkers.models.normalize_replies import DELETES, token_of
from splitbrain.checkers.models.transactions import LIST_APPEND, has_appends
from splitbrain.checkers.models.type_mismatch import NULL, type_of

Kinds = Sequence[Operation]
MODEL_HINT = "name one with --model"
SHOWN = 8
FIRST_TRANSACTIONS = 10_000  # of which one must append
FIRST = 200  # operations that show where versions begin, and what reads return
VALUES = {
    "register": "a read returns a value as it was written, with nothing around it",
    "multi-register": 'values are such as [["x", 1]], or [["r", "x", 1], ["w", "y", 2]] for a txn',
    "set": "a read returns a list",
    "counter": "whole numbers are added and read",
    "kv": "the key is in the field `key`, and a get returns a value as it was put, or text after an append",
}


def guess(operations: History | Iterable[Operation], *, counted: bool = False) -> str:
    """Return the name of the only model that fits these operations, or "register" if there are none.

    Versions that are known to count updates from 0, as in runs of the harness, are `counted`. Raises ModelError, which
    names the option to use, if several models fit or none does.
    """
    operations = operations if isinstance(operations, History) else list(operations)
    if has_appends(one.value or one.result for one in islice(operations, FIRST_TRANSACTIONS)):
        return LIST_APPEND
    kinds, shapes = _few(operations)
    names = {one.f for one in shapes}
    if not names:
        return "register"
    known = [(model, fits) for model, (has, fits) in SHAPES.items() if names <= has | _deletes(model, names)]
    listed = _listed(names)
    if not known:
        raise ModelError(
            f"no built-in model has all of {listed}; the Python API takes models of your own{_closest(names)}"
        )
    fitting = [model for model, fits in known if fits(kinds)]
    if not fitting:
        partly_fitting = [model for model, fits in known if any(map(fits, _by_result_type(kinds)))]
        fitting = partly_fitting if len(partly_fitting) == 1 else []
    if len(fitting) == 1:
        every = operations.operations if isinstance(operations, History) else kinds
        return _register(every, shapes, counted) if fitting == ["register"] else fitting[0]
    if fitting:
        raise ModelError(f"the values of {listed} fit several models, {_listed(fitting)}; {MODEL_HINT}")
    expected = "".join(f". In {model}, {VALUES[model]}" for model in sorted(VALUES.keys() & dict(known)))
    raise ModelError(
        f"the values of {listed} do not fit {_listed(model for model, _ in known)}; {MODEL_HINT}{expected}"
    )


def _by_result_type(kinds: Kinds) -> Iterator[Kinds]:
    """Yield the operations with only the non-null results of one type at a time, since the others may be corrupt."""
    types = [type_of(kind.result) if kind.status == "ok" and not kind.echoed else NULL for kind in kinds]
    for wanted in sorted({name for kind, name in zip(kinds, types, strict=True) if kind.f in LOOKS} - {NULL}):
        yield [kind for kind, name in zip(kinds, types, strict=True) if name in (wanted, NULL) or kind.f not in LOOKS]


def _closest(names: set[str]) -> str:
    """Return the operations of the model that knows most of the names, as a further sentence, or "" if none does."""
    model = max(SHAPES, key=lambda model: len(names & SHAPES[model][0]))
    if not names & SHAPES[model][0]:
        return ""
    has = SHAPES[model][0] | (_deletes(model, names) & names)
    return f". If it is a {model} ({_listed(has)}), rename or omit {_listed(names - has)}"


def _deletes(model: str, names: set[str]) -> frozenset[str]:
    """Return the names of `delete` in that model. Without any write, `remove` is that of a set."""
    if model not in ("register", "kv"):
        return frozenset()
    return DELETES if names & {"write", "cas", "put", "get"} else DELETES - {"remove"}


def _few(operations: History | Iterable[Operation]) -> tuple[Kinds, Kinds]:
    """Return the operations, or one of each kind if kinds are known; and one for each name, with and
    without a version.
    """
    if not isinstance(operations, History):
        every = list(operations)
        return every, every
    if operations.columns.counted:
        return operations.columns.kinds, operations.columns.kinds
    return operations.operations, operations.columns.examples


def _register(operations: Kinds, shapes: Kinds, counted: bool) -> str:
    """Return which register it is: one that counts versions if replies have them, and they begin at 0."""
    if any(one.version is not None for one in shapes) and (counted or not _began_elsewhere(operations[:FIRST])):
        return "versioned-register"
    return "cas-register" if any(one.f == "cas" for one in shapes) else "register"


def _began_elsewhere(first: Kinds) -> bool:
    """Return whether versions do not count updates from 0.

    ZooKeeper's are 0 after the first one. Revisions of etcd, and registers that are older than the history, begin above
    1, and are too high for the updates before them.
    """
    versions: dict[object, list[Operation]] = {}
    for one in first:
        if one.version:
            versions.setdefault(one.key, []).append(one)
    updates = [one for one in first if one.f != "read" and one.status != "fail"]
    return any(one.version == 0 for one in updates) or any(
        min(one.version or 0 for one in replies) > 1
        and any(
            (one.version or 0) > sum(update.key == key and update.call_rank < one.return_rank for update in updates)
            for one in replies
        )
        for key, replies in versions.items()
    )


def _anything(kinds: Kinds) -> bool:
    return True


def _one_value(kinds: Kinds) -> bool:
    """Return whether reads return what may have been written, rather than collections of it."""
    first = kinds[:FIRST]
    read, written = _results(first, "read"), [one.value for one in first if one.f == "write"]
    written += [value for one in first if one.f == "cas" and isinstance(one.value, tuple) for value in one.value]
    return not written or any(map(_is_collection, written)) or not any(map(_is_collection, read))


def _is_collection(value: object) -> bool:
    return isinstance(value, tuple | frozenset | Map)


def _registers_at_once(kinds: Kinds) -> bool:
    """Return whether every value names registers."""
    for one in kinds:
        if one.f == "txn":
            fits = is_transaction(one.value) and (
                one.status != "ok" or one.result is None or is_transaction(one.result)
            )
        elif one.f == "write":
            fits = are_pairs(one.value)
        else:
            fits = one.status != "ok" or are_pairs(one.result)
        if not fits:
            return False
    return True


def _set(kinds: Kinds) -> bool:
    """Return whether all reads are collections, or null for the empty one."""
    return all(one is None or isinstance(one, tuple | frozenset) for one in _results(kinds, "read"))


def _counter(kinds: Kinds) -> bool:
    """Return whether only whole numbers are added, and only numbers are read, or only null."""
    added = all(type(one.value) is int for one in kinds if one.f == "add")
    reported = all(one.echoed or one.result is None or _is_number(one.result) for one in _ok(kinds, "add"))
    read = _results(kinds, "read")
    return added and reported and (all(map(_is_number, read)) or all(one is None for one in read))


def _texts(kinds: Kinds) -> bool:
    """Return whether gets return strings or, if nothing is appended, values of the types that were put."""
    got = {type(one) for one in _results(kinds, "get") if one is not None}  # null, if the key is missing
    appended = {type(one.value) for one in kinds if one.f == "append"}
    if appended:
        return got <= {str} and appended <= {str, int}
    put = {type(one.value) for one in kinds if one.f == "put"}
    return not put or got <= {str, *put}


def _have_owners(kinds: Kinds) -> bool:
    return all(one.value is not None for one in kinds)


def _have_tokens(kinds: Kinds) -> bool:
    """Return whether any `acquire` returned a fencing token, or a number that may be one."""
    return bool(_numbers(kinds))


def _are_tokens(kinds: Kinds) -> bool:
    """Return whether these are tokens for sure: 0 and 1 alone may also be numbers of changed rows."""
    return not _numbers(kinds) <= {0, 1}


def _numbers(kinds: Kinds) -> set[int | None]:
    return {token_of(one.result) for one in _ok(kinds, "acquire") if one.result != one.value} - {None}


def _is_number(value: object) -> bool:
    """Return whether the value can equal a sum of whole numbers, which EDN's own number types never do."""
    return type(value) in (int, float)


def _ok(kinds: Kinds, f: str) -> Iterator[Operation]:
    return (one for one in kinds if one.f == f and one.status == "ok")


def _results(kinds: Kinds, f: str) -> list[object]:
    return [one.result for one in _ok(kinds, f)]


def _listed(names: Iterable[str]) -> str:
    """Return the first names in order, and how many more there are."""
    every = [name if name.isprintable() else repr(name) for name in sorted(names)]
    more = f" and {len(every) - SHOWN} more" if len(every) > SHOWN else ""
    return ", ".join(every[:SHOWN]) + more


SHAPES: dict[str, tuple[frozenset[str], Callable[[Kinds], bool]]] = {
    "register": (frozenset({"read", "write", "cas"}), _one_value),
    "multi-register": (frozenset({"read", "write", "txn"}), _registers_at_once),
    "set": (frozenset({"add", "remove", "contains", "read"}), _set),
    "counter": (frozenset({"add", "read"}), _counter),
    "kv": (frozenset({"get", "put", "append"}), _texts),
    "queue": (frozenset({"enqueue", "dequeue", "drain"}), _anything),
    "stack": (frozenset({"push", "pop"}), _anything),
    "mutex": (frozenset({"acquire", "release"}), lambda kinds: not _have_owners(kinds) and not _are_tokens(kinds)),
    "lock": (frozenset({"acquire", "release"}), lambda kinds: _have_owners(kinds) and not _are_tokens(kinds)),
    "fenced-lock": (frozenset({"acquire", "release"}), _have_tokens),
    "unique-ids": (frozenset({"generate"}), _anything),
    "bank": (frozenset({"transfer", "read"}), lambda kinds: any(one.f == "transfer" for one in kinds)),
}
