"""Check a history from a file, and make sure that the verdict does not rest on how the file was read.

Where another reading is plausible, the file is read and checked again that way. If the verdict differs, the input is
ambiguous: ModelError then names the options that choose between the readings.
"""

import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from shlex import quote

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.budget import BudgetExceededError
from splitbrain.checkers.formats.empty_marker import INSERTIONS, OVERWRITES, RETURNS_ONE_VALUE
from splitbrain.checkers.formats.open_file import PipeTooLongError
from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import format_value, format_values, one_line
from splitbrain.checkers.history.hashable_values import to_json_value
from splitbrain.checkers.inference.check_with_inference import MAX_OPERATIONS_FOR_HINT, ModelCheck, ModelResult
from splitbrain.checkers.inference.ignored_key_fields import describe_fields, require_no_other_key
from splitbrain.checkers.inference.recheck import recheck, reload
from splitbrain.checkers.inference.return_value_ambiguity import confirm_results, resolve_names
from splitbrain.checkers.inference.vacuous_history import explain_vacuous_history
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.guess import SeveralModelsError
from splitbrain.checkers.result import Result, Verdict

ARITHMETIC_MODELS = ("counter", "bank", "priority-queue", "fenced-lock", "log")


def check_and_confirm(check: ModelCheck) -> ModelResult:
    """Return the outcome of the check, with the ignored fields named in its reason. Raises ModelError, HistoryError."""
    check = replace(check, results=resolve_names(check))
    outcome = _run(check)
    try:
        if outcome.result.verdict is Verdict.INVALID:
            require_no_other_key(check, outcome.name)
        outcome = confirm_results(check, outcome)
        _check_ignored_results(check, outcome)
        _require_same_verdict_as_text(check, outcome)
    except BudgetExceededError as error:
        problem = f"{outcome.result.verdict} as it was read, but other readings are not ruled out: {error}"
        outcome = _make_unknown(outcome, f"{problem}; options such as --ignore and --result avoid them")
    if outcome.result.verdict is Verdict.VALID and (problem := explain_vacuous_history(check.loaded, outcome.name)):
        outcome = _make_unknown(outcome, problem)
    if outcome.result.verdict is Verdict.INVALID and (hint := _suggest_empty_marker(check)):
        outcome = replace(outcome, hint="; ".join(filter(None, [outcome.hint, hint])))
    outcome = replace(outcome, is_guessed=check.is_guessed and bool(outcome.name))
    return _name_ignored_fields(outcome, check.loaded.ignored)


def _run(check: ModelCheck) -> ModelResult:
    """Run the check. If nothing succeeded, the model does not matter. A refusal gains advice if `--empty` avoids it."""
    history = check.loaded.history
    try:
        return check.run()
    except ModelError as error:
        if isinstance(error, SeveralModelsError) and not any(op.status == "ok" for op in history.columns.examples):
            reason = "no operation completed"
            return ModelResult(
                "", Result(verdict=Verdict.UNKNOWN, reason=reason, engine="none", operations=len(history)), ()
            )
        if hint := _suggest_empty_marker(check):
            raise ModelError(f"{error}; {hint}") from error
        raise


def _make_unknown(outcome: ModelResult, reason: str) -> ModelResult:
    """Return the outcome without its verdict and its evidence."""
    old = outcome.result
    result = Result(verdict=Verdict.UNKNOWN, reason=reason, engine=old.engine, operations=old.operations)
    return replace(outcome, result=result, parts=(), hint="")


def _check_ignored_results(check: ModelCheck, outcome: ModelResult) -> None:
    """Raise ModelError if a valid history is not valid with an ignored field, named like a result, as the result."""
    name, fields = check.loaded.possible_result, check.loaded.conventions.fields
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
    verdict, ambiguous = outcome.result.verdict, check.loaded.ambiguous_number
    if ambiguous is None or verdict is Verdict.UNKNOWN or outcome.name in ARITHMETIC_MODELS:
        return
    if (other := recheck(check, reload(check, numbers="text"))) not in (verdict, None):
        line, cell = ambiguous
        problem = f"{verdict} if cells such as {format_value(cell)} are numbers, but {other} if they are text"
        raise ModelError(f"{check.loaded.history.source}:{line}: {problem}; use --numbers numeric or --numbers text")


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
