"""Check a history from a file, and make sure that the verdict does not rest on how the file was read.

Where another reading is plausible, the file is read and checked again that way. If the verdict differs, the input is
ambiguous: ModelError then names the options that choose between the readings.
"""

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import combinations
from shlex import quote

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.budget import BudgetExceededError
from splitbrain.checkers.formats.files import PipeTooLongError
from splitbrain.checkers.formats.mapping.empty_marker import INSERTIONS, OVERWRITES, RETURNS_ONE_VALUE
from splitbrain.checkers.formats.mapping.failures import choose_status_role
from splitbrain.checkers.formats.mapping.fields import QUERIES
from splitbrain.checkers.formats.reader import LoadedHistory
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.display import format_value, format_values, one_line
from splitbrain.checkers.history.steps import normalize_action
from splitbrain.checkers.history.values import Boolean, Map, to_json_value
from splitbrain.checkers.inference.check import MAX_OPERATIONS_FOR_HINT, ModelCheck, ModelResult
from splitbrain.checkers.inference.leases import confirm_leases
from splitbrain.checkers.inference.outcomes import confirm_outcomes
from splitbrain.checkers.inference.recheck import recheck, reload
from splitbrain.checkers.inference.results import confirm_results, resolve_names
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.guess import SeveralModelsError
from splitbrain.checkers.models.properties import PROPERTY_NON_UPDATES
from splitbrain.checkers.result import Result, Verdict, build_empty_result

ARITHMETIC_MODELS = ("counter", "bank", "priority-queue", "fenced-lock", "log")

Column = Sequence[object]  # the value of a field in each operation
MAX_FIELDS_FOR_ALL_SUBSETS = 4

MODELS_WITHOUT_VALUES = ("mutex", "lock", "reentrant-lock", "fenced-lock")
NOT_UPDATES = QUERIES | PROPERTY_NON_UPDATES
NO_VALUES = (
    "no operation has a value, so the file proves nothing; use --field value=NAME or --field result=NAME if they are "
    "in other fields"
)
COLLAPSED_TIMES = (
    "the times order nothing, since all operations overlap; export them with all their digits and in one unit, or use "
    "--field start=NAME --field end=NAME for other fields"
)
NO_UPDATE_WARNING = "no update succeeded, so this history says little about the system"


def check_and_confirm(check: ModelCheck) -> ModelResult:
    """Return the outcome of the check, with the ignored fields named in its reason. Raises ModelError, HistoryError."""
    return confirm_leases(replace(check, results=resolve_names(check)), _check_one_reading)


def _check_one_reading(check: ModelCheck) -> ModelResult:
    """Do what `check_and_confirm` does, with the leases that the loaded history has."""
    outcome = _run(check)
    try:
        _require_no_other_key(check, outcome)
        confirmed, outcome = confirm_outcomes(check, outcome)
        if confirmed is not check:  # an ignored key and ignored outcomes may excuse a violation only together
            _require_no_other_key(confirmed, outcome)
        outcome = confirm_results(confirmed, outcome)
        _check_ignored_results(check, outcome)
        _require_same_verdict_as_text(check, outcome)
    except BudgetExceededError as error:
        problem = f"{outcome.result.verdict} as it was read, but other readings are not ruled out: {error}"
        outcome = _make_unknown(outcome, f"{problem}; options such as --ignore and --result avoid them")
    if outcome.result.verdict is Verdict.VALID and (problem := _explain_vacuous_history(check.loaded, outcome.name)):
        outcome = _make_unknown(outcome, problem)
    if outcome.result.verdict is Verdict.INVALID and (hint := _suggest_empty_marker(check)):
        outcome = replace(outcome, hint="; ".join(filter(None, [outcome.hint, hint])))
    outcome = replace(outcome, is_guessed=check.is_guessed and bool(outcome.name))
    return _name_ignored_fields(outcome, check.loaded.ignored)


def _run(check: ModelCheck) -> ModelResult:
    """Run the check. If nothing succeeded, the model does not matter. A refusal may gain advice on options."""
    history = check.loaded.history
    try:
        return check.run()
    except ModelError as error:
        fits_several = isinstance(error, SeveralModelsError) or (check.is_guessed and not history)
        if fits_several and not any(op.status == "ok" for op in history.columns.examples):
            result = build_empty_result(len(history))
            return ModelResult("", result, ())
        if hint := _suggest_nested_fields(check.loaded) or _suggest_empty_marker(check):
            raise ModelError(f"{error}; {hint}") from error
        raise


def _make_unknown(outcome: ModelResult, reason: str) -> ModelResult:
    """Return the outcome without its verdict and its evidence."""
    old = outcome.result
    result = Result(verdict=Verdict.UNKNOWN, reason=reason, engine=old.engine, operations=old.operations)
    return replace(outcome, result=result, parts=(), hint="")


def _check_ignored_results(check: ModelCheck, outcome: ModelResult) -> None:
    """Raise ModelError if a valid history is not valid with an ignored field, named like a result, as the result."""
    name = check.loaded.possible_result
    fields = check.loaded.conventions.fields
    if name is None or outcome.result.verdict is not Verdict.VALID:
        return
    with suppress(ModelError):
        if loaded := reload(check, fields=fields | {"result": name}):
            other = replace(check, loaded=loaded)
            if confirm_results(other, other.run()).result.verdict is Verdict.VALID:
                return
    options = f"use --field {quote(f'result={name}')} if it holds results, or else --ignore {quote(name)}"
    problem = f"valid only because the field {format_value(name)} was ignored"
    raise ModelError(one_line(f"{check.loaded.history.source}: {problem}; {options}"))


def _require_same_verdict_as_text(check: ModelCheck, outcome: ModelResult) -> None:
    """Raise ModelError if the verdict changes when CSV cells that look like numbers are compared as text."""
    verdict = outcome.result.verdict
    ambiguous = check.loaded.ambiguous_number
    if ambiguous is None or verdict is Verdict.UNKNOWN or outcome.name in ARITHMETIC_MODELS:
        return
    if (other := recheck(check, reload(check, numbers="text"))) not in (verdict, None):
        line, cell = ambiguous
        problem = f"{verdict} if cells such as {format_value(cell)} are numbers, but {other} if they are text"
        raise ModelError(f"{check.loaded.history.source}:{line}: {problem}; use --numbers numeric or --numbers text")


def _suggest_nested_fields(loaded: LoadedHistory) -> str:
    """Return a hint if even updates return maps, which suggests that the field of results holds whole replies."""
    name = loaded.field_names.get("result")
    updates = (op for op in loaded.history.columns.examples if op.f not in QUERIES)
    if name is None or not any(isinstance(op.result, Map) and not op.echoed for op in updates):
        return ""
    roles = "result", choose_status_role(loaded.field_names)
    options = " or ".join(f"--field {quote(f'{role}={name}.NAME')}" for role in roles)
    return one_line(f"all of {format_value(name)} was read as the result, so select a nested field with {options}")


def _suggest_empty_marker(check: ModelCheck) -> str:
    """Return a hint if one value was returned but never stored, and the history is valid with null in its place."""
    history = check.loaded.history
    if len(history) > MAX_OPERATIONS_FOR_HINT or check.loaded.conventions.empty is not None:
        return ""
    returned = {op.result for op in history if op.f in RETURNS_ONE_VALUE and op.status == "ok"}
    unknown = returned - {None, *_list_stored_values(history)}
    if len(unknown) != 1:
        return ""
    (marker,) = map(to_json_value, unknown)
    text = marker if isinstance(marker, str) else msgspec.json.encode(marker).decode()
    try:
        is_valid = recheck(check, reload(check, empty=text)) is Verdict.VALID
    except (BudgetExceededError, PipeTooLongError):
        return ""
    return (
        one_line(f"if {format_values(unknown)} means empty or missing, use --empty {quote(text)}") if is_valid else ""
    )


def _list_stored_values(history: History) -> Iterator[object]:
    for op in history:
        if op.f in OVERWRITES or op.f in INSERTIONS:
            yield op.value
        elif op.f == "cas" and isinstance(op.value, tuple):
            yield from op.value[1:]


def _name_ignored_fields(outcome: ModelResult, names: tuple[str, ...]) -> ModelResult:
    """Return the outcome with a reason that also says which fields it does not cover."""
    if not names:
        return outcome
    reason = outcome.result.reason
    fields = one_line(describe_fields(names))
    reason += f" Ignored the {fields}." if reason.endswith(".") else f"; ignored the {fields}"
    return replace(outcome, result=dataclasses.replace(outcome.result, reason=reason))


def _require_no_other_key(check: ModelCheck, outcome: ModelResult) -> None:
    """Raise ModelError unless an invalid history stays invalid with other keys. Raises BudgetExceededError."""
    if outcome.result.verdict is not Verdict.INVALID:
        return
    history = check.loaded.history
    candidates = _read_columns(check, check.loaded.possible_keys)
    columns = {name: column for name, column in candidates if _may_be_key(history, column)}
    for names in _list_subsets([*columns]):
        keys = zip(*(columns[name] for name in names), strict=True)
        operations = [replace(op, key=(op.key, *key)) for op, key in zip(history, keys, strict=True)]
        with_keys = History(operations, history.source, faults=history.faults)
        keyed = replace(check.loaded, history=with_keys, order_by_time=None, ties=None)
        if (verdict := recheck(check, keyed)) in (Verdict.VALID, Verdict.UNKNOWN):
            problem = f"invalid as a {outcome.name}, but {verdict} with the ignored {describe_fields(names)}"
            raise ModelError(one_line(f"{history.source}: {problem} {_advise(check, names, columns)}"))


def describe_fields(names: Sequence[str]) -> str:
    """Return a phrase such as `fields "a", "b"`."""
    noun = "fields" if len(names) > 1 else "field"
    return f"{noun} {format_values(names, 12)}"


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
    sizes = range(1, count + 1) if count <= MAX_FIELDS_FOR_ALL_SUBSETS else (1, count - 1, count)
    for size in sizes:
        yield from combinations(names, size)


def _advise(check: ModelCheck, names: Sequence[str], columns: Mapping[str, Column]) -> str:
    """Return the role that the fields were given, and the options that confirm or deny it."""
    known = check.loaded.field_names.get("key")
    key = ",".join([known, *names] if known else names)
    options = [f"--field {quote(f'key={key}')} if it names the object"]
    if len(names) == 1:
        (name,) = names
        roles = [choose_status_role(check.loaded.field_names)]
        if any(type(value) is Boolean or value in (None, "") for value in columns[name]):
            roles.append("error")
        options.append(f"--field {' or '.join(quote(f'{role}={name}') for role in roles)} if it reports the outcome")
        if any(field.name == name for field in check.loaded.possible_outcomes):  # the likelier option comes first
            options.reverse()
    role = "part of the key" if known else "the key"
    return f"as {role}; use {', '.join(options)}, or else --ignore {quote(','.join(names))}"


def warn_of_missing_updates(history: History, result: Result) -> str:
    """Return a warning if the result is valid although nothing was changed; otherwise ""."""
    if result.verdict is not Verdict.VALID:
        return ""
    names = {op.f for op in history.columns.examples if op.status == "ok"}
    if not names <= NOT_UPDATES or "generate" in names:
        return ""
    if "txn" in names and any(map(_is_committed_write, history)):
        return ""
    return NO_UPDATE_WARNING


def _is_committed_write(op: Operation) -> bool:
    """Return whether the operation is a successful transaction with a step that does not read."""
    if op.f != "txn" or op.status != "ok":
        return False
    steps = op.value or op.result or ()
    return any(normalize_action(step[0]) not in ("r", "read", "poll", "select") for step in steps)


def _explain_vacuous_history(loaded: LoadedHistory, model: str) -> str:
    """Return why the file could not have been invalid, or ""."""
    if loaded.has_collapsed_times:
        return COLLAPSED_TIMES
    values = (value for op in loaded.history for value in (op.value, op.result if op.f in QUERIES else None))
    return "" if model in MODELS_WITHOUT_VALUES or any(value not in (None, "") for value in values) else NO_VALUES
