"""Find out whether an invalid history would be valid with some of its ignored fields as part of the key."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations
from shlex import quote

from msgspec.structs import replace

from splitbrain.checkers.formats.fields_to_events import QUERIES
from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import format_values, one_line
from splitbrain.checkers.history.hashable_values import Boolean
from splitbrain.checkers.inference.check_with_inference import ModelCheck
from splitbrain.checkers.inference.recheck import recheck, reload
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.result import Verdict

Column = Sequence[object]  # the value of a field in each operation
MAX_FIELDS_FOR_ALL_SUBSETS = 4


def require_no_other_key(check: ModelCheck, model: str) -> None:
    """Raise ModelError unless the history stays invalid with other keys. Raises BudgetExceededError."""
    history = check.loaded.history
    columns = {
        name: column
        for name, column in _read_columns(check, check.loaded.possible_keys)
        if _may_be_key(history, column)
    }
    for names in _list_subsets([*columns]):
        keys = zip(*(columns[name] for name in names), strict=True)
        operations = [replace(op, key=(op.key, *key)) for op, key in zip(history, keys, strict=True)]
        keyed = replace(check.loaded, history=History(operations, history.source), order_by_time=None, ties=None)
        if (verdict := recheck(check, keyed)) in (Verdict.VALID, Verdict.UNKNOWN):
            problem = f"invalid as a {model}, but {verdict} with the ignored {describe_fields(names)}"
            raise ModelError(one_line(f"{history.source}: {problem} {_advise(check, names, columns)}"))


def describe_fields(names: Sequence[str]) -> str:
    """Return a phrase such as `fields "a", "b"`."""
    return f"field{'s' * (len(names) > 1)} {format_values(names, 12)}"


def _read_columns(check: ModelCheck, names: Sequence[str]) -> Iterator[tuple[str, Column]]:
    """Yield the fields that can be read as a key, with their values. One reading of the file usually gets them all."""
    if not names:
        return
    loaded = reload(check, fields=check.loaded.conventions.fields | {"key": ",".join(names)}, keyed="no", strict=False)
    if loaded is not None and len(loaded.history) == len(check.loaded.history):
        keys = [op.key for op in loaded.history]
        if len(names) == 1:
            yield names[0], keys
        else:
            yield from zip(names, zip(*(key or [None] * len(names) for key in keys), strict=True), strict=False)
    elif len(names) > 1:  # some field differs between an invocation and its completion
        for name in names:
            yield from _read_columns(check, [name])


def _may_be_key(history: History, column: Column) -> bool:
    """Return false if the values are all equal, all different like the IDs of requests, or absent from all updates."""
    pairs = zip(history, column, strict=True)
    is_in_update = any(value is not None for op, value in pairs if op.f == "txn" or op.f not in QUERIES)
    return is_in_update and 1 < len(set(column)) < len(column)


def _list_subsets(names: Sequence[str]) -> Iterator[tuple[str, ...]]:
    """Yield the sets of fields to try, the smallest first. Of many fields, only one, all but one, and all."""
    count = len(names)
    for size in range(1, count + 1) if count <= MAX_FIELDS_FOR_ALL_SUBSETS else (1, count - 1, count):
        yield from combinations(names, size)


def _advise(check: ModelCheck, names: Sequence[str], columns: Mapping[str, Column]) -> str:
    """Return the role that the fields were given, and the options that confirm or deny it."""
    known = check.loaded.field_names.get("key")
    key = ",".join([known, *names] if known else names)
    advice = f"as {'part of ' if known else ''}the key; use --field {quote(f'key={key}')} if so"
    if len(names) == 1 and any(type(value) is Boolean or value in (None, "") for value in columns[names[0]]):
        advice += f", --field {quote(f'type={names[0]}')} or {quote(f'error={names[0]}')} if it reports the outcome"
    return f"{advice}, or else --ignore {quote(','.join(names))}"
