"""Guess the model of a history from the names, arguments and results of its operations.

A guess is made only if exactly one model fits. If several do, their verdicts could differ, so that the user has to
choose. `register` and `cas-register` are the same specification as long as there is no cas.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from splitbrain.checkers.damaged_values import describe_damage
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import READ_OPERATIONS
from splitbrain.checkers.history.leases import RENEW
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.steps import has_log_steps
from splitbrain.checkers.history.values import Boolean, Map, as_integer
from splitbrain.checkers.models.lock import parse_token
from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.models.multi_register import are_pairs, is_transaction
from splitbrain.checkers.models.predicate import PREDICATE, has_predicates
from splitbrain.checkers.models.properties import BROADCAST, FINAL_READ, LOG, LOG_OPERATIONS, WATCH, WATCH_OPERATIONS
from splitbrain.checkers.models.replies.normalize import DELETES, find_synonyms
from splitbrain.checkers.models.schema import NULL, type_of
from splitbrain.checkers.models.transactions import LIST_APPEND, has_appends

Operations = Sequence[Operation]
MODEL_HINT = "name a model with --model"
MAX_NAMES_SHOWN = 8
TRANSACTION_SAMPLE_SIZE = 10_000  # how many operations are searched for an appending transaction
SAMPLE_SIZE = 200  # how many operations are inspected to see where versions start and what reads return
EXPECTED_VALUES = {
    "register": "a read returns a value as it was written, without a wrapper",
    "multi-register": 'values are such as [["x", 1]], or [["r", "x", 1], ["w", "y", 2]] for a txn',
    "set": "a read returns a list",
    "counter": "integers are added and read",
    "kv": "the key is in the field `key`, and a get returns a value as it was put, or a string after an append",
}


class SeveralModelsError(ModelError):
    """The operations fit more than one model."""


def guess(operations: History | Iterable[Operation], *, counted: bool = False) -> str:
    """Return the name of the only model that fits the operations, or "register" if there are no operations.

    Pass `counted=True` if you know that each register's version starts at 0 and grows by 1 with each update.

    For a history of transactions, the model is `list-append` if the first transaction that writes uses `append`. It
    is `predicate` if the steps are `insert` and `select`.

    If no model fits, the cause may be a corrupt read, such as one that returns a string when all others return
    integers. `guess` therefore tries again for each type of result: here, once without the string read and once without
    the integer reads. If these attempts together find exactly one model, `guess` returns its name.

    Raises ModelError if several models fit or none does. The message names the command-line option to use.
    """
    operations = operations if isinstance(operations, History) else list(operations)
    if has_appends(op.value or op.result for op in islice(operations, TRANSACTION_SAMPLE_SIZE)):
        return LIST_APPEND
    ops, examples = _choose_representatives(operations)
    names = {op.f for op in examples}
    if not names:
        return "register"
    if RENEW in names and len(names) > 1:  # locks and keys both have it
        return guess([op for op in operations if op.f != RENEW], counted=counted)
    if "txn" in names and has_predicates(op.value or op.result for op in operations):
        return PREDICATE
    if names <= WATCH_OPERATIONS and names - {"put", "delete"}:
        return WATCH
    if synonyms := _choose_synonyms(names):
        renamed = [replace(op, f=synonyms.get(op.f, op.f)) for op in operations]
        name = guess(renamed, counted=counted)
        # Final reads ask for eventual consistency, which ignores versions.
        return "cas-register" if FINAL_READ in names and name == "versioned-register" else name
    if names <= LOG_OPERATIONS and any(op.f in ("send", "poll") or has_log_steps(op.value) for op in examples):
        return LOG
    known = [
        (model, fits)
        for model, (model_names, fits) in CANDIDATES.items()
        if names <= model_names | _get_aliases(model, names)
    ]
    listed = _format_names(names)
    if not known:
        suggestion = _suggest_closest_model(names)
        raise ModelError(f"no built-in model has all of {listed}; the Python API accepts custom models{suggestion}")
    fitting = [model for model, fits in known if fits(ops)]
    if not fitting:
        partly_fitting = [model for model, fits in known if any(map(fits, _split_by_result_type(ops)))]
        fitting = partly_fitting if len(partly_fitting) == 1 else []
    if len(fitting) == 1:
        all_operations = operations.operations if isinstance(operations, History) else ops
        return _choose_register(all_operations, examples, counted) if fitting == ["register"] else fitting[0]
    if fitting:
        raise SeveralModelsError(f"the values of {listed} fit several models, {_format_names(fitting)}; {MODEL_HINT}")
    expected = "".join(
        f". In {model}, {EXPECTED_VALUES[model]}" for model in sorted(EXPECTED_VALUES.keys() & dict(known))
    )
    raise ModelError(
        f"the values of {listed} do not fit {_format_names(model for model, _ in known)}; {MODEL_HINT}{expected}"
    )


def _choose_synonyms(names: set[str]) -> dict[str, str]:
    """Return the translation of get, set and put: for `kv` if it has all other operations, and else for a register."""
    if FINAL_READ in names and names <= {FINAL_READ, "read", "remove"}:  # nothing here is specific to a register
        return {}
    for model in ("kv", "register"):
        known = CANDIDATES[model][0]
        synonyms = find_synonyms(names, known)
        if names - synonyms.keys() <= known | DELETES:
            return synonyms
    return {}


def _split_by_result_type(ops: Operations) -> Iterator[Operations]:
    """For each non-null result type, yield the operations without the reads of other types, which may be corrupt."""
    types = [type_of(op.result) if op.status == "ok" and not op.echoed else NULL for op in ops]
    for wanted in sorted({name for op, name in zip(ops, types, strict=True) if op.f in READ_OPERATIONS} - {NULL}):
        yield [op for op, name in zip(ops, types, strict=True) if name in (wanted, NULL) or op.f not in READ_OPERATIONS]


def _suggest_closest_model(names: set[str]) -> str:
    """Return the advice to rename operations, with the model that has the most of these names, if any has one."""
    model = max(CANDIDATES, key=lambda model: len(names & CANDIDATES[model][0]))
    if not names & CANDIDATES[model][0]:
        return ", and --rename OLD=NEW translates names"
    model_names = CANDIDATES[model][0] | (_get_aliases(model, names) & names)
    others = f"rename or omit {_format_names(names - model_names)}"
    return f", and --rename OLD=NEW translates names. If it is a {model} ({_format_names(model_names)}), {others}"


def _get_aliases(model: str, names: set[str]) -> frozenset[str]:
    """Return other names of the model's operations. In a history without writes, `remove` means set removal."""
    if model not in ("register", "kv"):
        return frozenset({"set": (BROADCAST, FINAL_READ), "counter": (FINAL_READ,)}.get(model, ()))
    return DELETES if names & {"write", "cas", "put", "get"} else DELETES - {"remove"}


def _choose_representatives(operations: History | Iterable[Operation]) -> tuple[Operations, Operations]:
    """Return two lists of operations: one for inspecting values, and one for inspecting names and versions.

    The first has one operation per equivalence class if the classes are already computed, and otherwise all operations.
    The second has at least one operation per name, with and without a version.
    """
    if not isinstance(operations, History):
        ops = list(operations)
        return ops, ops
    if operations.columns.has_kinds:
        return operations.columns.kinds, operations.columns.kinds
    return operations.operations, operations.columns.examples


def _choose_register(operations: Operations, examples: Operations, counted: bool) -> str:
    """Return "versioned-register" if versions count updates, else "cas-register" if there is a cas, else "register".

    With `counted`, any versions are taken to count updates from 0. Otherwise the first operations decide.
    """
    if any(op.version is not None for op in examples) and (
        counted or not _has_offset_versions(operations[:SAMPLE_SIZE])
    ):
        return "versioned-register"
    return "cas-register" if any(op.f == "cas" for op in examples) else "register"


def _has_offset_versions(sample: Operations) -> bool:
    """Return whether the versions are something other than a count of updates from 0.

    ZooKeeper's version is 0 after the first update. etcd's revisions, and the versions of a register that predates the
    history, start above 1 and exceed the number of preceding updates.
    """
    versions: dict[object, list[Operation]] = {}
    for op in sample:
        if op.version:
            versions.setdefault(op.key, []).append(op)
    updates = [op for op in sample if op.f != "read" and op.status != "fail"]
    return any(op.version == 0 for op in updates) or any(
        min(op.version or 0 for op in replies) > 1
        and any(
            (op.version or 0) > sum(update.key == key and update.call_rank < op.return_rank for update in updates)
            for op in replies
        )
        for key, replies in versions.items()
    )


def _always_fits(ops: Operations) -> bool:
    """Return True: the test for models that the operation names alone identify."""
    return True


def _fits_register(ops: Operations) -> bool:
    """Return whether reads return single written values rather than collections of them.

    Judges by a sample, and is also true if that has no writes, or writes collections.
    """
    sample = ops[:SAMPLE_SIZE]
    read = [result for result in _read_results(sample) if describe_damage(result) is None]
    written = [op.value for op in sample if op.f == "write"]
    written += [value for op in sample if op.f == "cas" and isinstance(op.value, tuple) for value in op.value]
    return not written or any(map(_is_collection, written)) or not any(map(_is_collection, read))


def _is_collection(value: object) -> bool:
    """Return whether a frozen value is a list, a set or a map."""
    return isinstance(value, tuple | frozenset | Map)


def _fits_multi_register(ops: Operations) -> bool:
    """Return whether every value names registers."""
    for op in ops:
        if op.f == "txn":
            fits = is_transaction(op.value) and (op.status != "ok" or op.result is None or is_transaction(op.result))
        elif op.f == "write":
            fits = are_pairs(op.value)
        else:
            fits = op.status != "ok" or are_pairs(op.result)
        if not fits:
            return False
    return True


def _fits_set(ops: Operations) -> bool:
    """Return whether every read returns a collection, or null for the empty set."""
    return all(result is None or isinstance(result, tuple | frozenset) for result in _read_results(ops))


def _fits_counter(ops: Operations) -> bool:
    """Return whether only integers are added, and reads return only numbers and null."""
    added = all(type(value) is int or type(as_integer(value)) is int for value in _arguments(ops, "add"))
    read = _read_results(ops)
    # An `add` that returns a boolean suggests a set, unless the reads show otherwise.
    allowed = (int, float, Boolean) if any(map(_is_number, read)) else (int, float)
    reported = all(op.echoed or op.result is None or type(op.result) in allowed for op in _successful(ops, "add"))
    return added and reported and all(result is None or _is_number(result) for result in read)


def _fits_kv(ops: Operations) -> bool:
    """Return whether gets return strings or, if nothing is appended, values of the types that were put."""
    get_types = {type(result) for result in _results(ops, "get") if result is not None}  # null, if the key is missing
    append_types = {*map(type, _arguments(ops, "append"))}
    if append_types:
        return get_types <= {str} and append_types <= {str, int}
    put_types = {*map(type, _arguments(ops, "put"))}
    return not put_types or get_types <= {str, *put_types}


def _has_owners(ops: Operations) -> bool:
    """Return whether every lock operation has an argument, which names the owner."""
    return all(op.value is not None for op in ops)


def _may_have_tokens(ops: Operations) -> bool:
    """Return whether any `acquire` returned a fencing token, or a number that may be one."""
    return bool(_find_token_candidates(ops))


def _has_definite_tokens(ops: Operations) -> bool:
    """Return whether `acquire` certainly returns fencing tokens. 0 and 1 alone may also be counts of changed rows."""
    return not _find_token_candidates(ops) <= {0, 1}


def _find_token_candidates(ops: Operations) -> set[int | None]:
    """Return the numbers that successful `acquire` operations returned."""
    return {parse_token(op.result) for op in _successful(ops, "acquire") if op.result != op.value} - {None}


def _is_number(value: object) -> bool:
    """Return whether the value can equal a sum of integers. EDN's own number types never do."""
    return type(value) in (int, float)


def _successful(ops: Operations, f: str) -> Iterator[Operation]:
    """Iterate over the successful operations named `f`."""
    return (op for op in ops if op.f == f and op.status == "ok")


def _results(ops: Operations, f: str) -> list[object]:
    """Return the results of the successful operations named `f`."""
    return ops.results(f) if isinstance(ops, RecordedOperations) else [op.result for op in _successful(ops, f)]


def _read_results(ops: Operations) -> list[object]:
    """Return the results of the successful reads, including the final ones."""
    return _results(ops, "read") + _results(ops, FINAL_READ)


def _arguments(ops: Operations, f: str) -> list[object]:
    """Return the arguments of the operations named `f`."""
    return ops.arguments(f) if isinstance(ops, RecordedOperations) else [op.value for op in ops if op.f == f]


def _format_names(names: Iterable[str]) -> str:
    """Return the first few names, sorted and comma-separated, and the number of omitted ones."""
    printable = [name if name.isprintable() else repr(name) for name in sorted(names)]
    more = f" and {len(printable) - MAX_NAMES_SHOWN} more" if len(printable) > MAX_NAMES_SHOWN else ""
    return ", ".join(printable[:MAX_NAMES_SHOWN]) + more


CANDIDATES: dict[str, tuple[frozenset[str], Callable[[Operations], bool]]] = {
    "register": (frozenset({"read", "write", "cas"}), _fits_register),
    "multi-register": (frozenset({"read", "write", "txn"}), _fits_multi_register),
    "set": (frozenset({"add", "remove", "contains", "read"}), _fits_set),
    "counter": (frozenset({"add", "read"}), _fits_counter),
    "kv": (frozenset({"get", "put", "append"}), _fits_kv),
    "queue": (frozenset({"enqueue", "dequeue", "drain"}), _always_fits),
    "stack": (frozenset({"push", "pop"}), _always_fits),
    "mutex": (frozenset({"acquire", "release"}), lambda ops: not _has_owners(ops) and not _has_definite_tokens(ops)),
    "lock": (frozenset({"acquire", "release"}), lambda ops: _has_owners(ops) and not _has_definite_tokens(ops)),
    "fenced-lock": (frozenset({"acquire", "release"}), _may_have_tokens),
    "unique-ids": (frozenset({"generate"}), _always_fits),
    "bank": (frozenset({"transfer", "read"}), lambda ops: any(op.f == "transfer" for op in ops)),
}
