"""Make sure that no verdict depends on leases whose lengths, or whose relation to the times, a file leaves open.

A longer lease allows fewer histories. So if the verdict is the same for the shortest and the longest leases that the
file can mean, it is the same for all.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from shlex import quote

from msgspec.structs import replace

from splitbrain.checkers.formats.mapping.leases import UNKNOWN_UNIT, LeaseDoubt, find_unit
from splitbrain.checkers.formats.mapping.names import matches_name
from splitbrain.checkers.formats.reader import LoadedHistory
from splitbrain.checkers.history.display import format_value, one_line
from splitbrain.checkers.history.leases import FOREVER
from splitbrain.checkers.inference.check import ModelCheck, ModelResult
from splitbrain.checkers.leases import LEASED_MODELS, LOCK_MODELS, UncheckedLeasesError
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.result import Verdict

Run = Callable[[ModelCheck], ModelResult]

_SECOND_NS = 10**9
_OWNER_NAMES = "(lock)?(owner|holder)(id|name)?"


def confirm_leases(check: ModelCheck, run: Run) -> ModelResult:
    """Return the outcome of `run`, with the leases that the file has. Raises ModelError if these are ambiguous."""
    loaded = check.loaded
    doubt = loaded.lease_doubt
    try:
        outcome = _run_with_leases(check, run)
        if outcome.name in LOCK_MODELS and (doubt or loaded.history.has_leases):
            _require_same_verdict_with_owners(check, outcome, run)
    except UncheckedLeasesError as error:
        field = loaded.field_names.get("lease") or (doubt and doubt.field)
        advice = f"if nothing expires, use --ignore {quote(field)}" if field else "omit --lease"
        raise ModelError(one_line(f"{error}; {advice}")) from error
    if loaded.conventions.lease is not None and outcome.name and outcome.name not in LEASED_MODELS:
        raise ModelError(f"--lease: model {outcome.name} has no leases; omit it, or choose another with --model")
    return outcome


def _run_with_leases(check: ModelCheck, run: Run) -> ModelResult:
    doubt = check.loaded.lease_doubt
    run = partial(_run_despite_rounding, run=run)
    return run(check) if doubt is None else _run_with_extremes(check, doubt, run)


def _run_despite_rounding(check: ModelCheck, run: Run) -> ModelResult:
    """Return the outcome. Raises ModelError if a lease may only seem to end early because times are whole seconds."""
    outcome = run(check)
    history = check.loaded.history
    if outcome.result.verdict is not Verdict.INVALID or not history.has_leases or check.lease_margin_ns is not None:
        return outcome
    if any((time or 0) % _SECOND_NS for op in history for time in (op.call_time, op.return_time)):
        return outcome
    if run(replace(check, lease_margin_ns=_SECOND_NS)).result.verdict is Verdict.INVALID:
        return outcome
    problem = "a lease ended less than a second early, but the times are whole seconds"
    advice = "use --lease-margin 1s if they are rounded, or else --lease-margin 0"
    raise ModelError(f"{history.source}: {problem}; {advice}")


def _require_same_verdict_with_owners(check: ModelCheck, outcome: ModelResult, run: Run) -> None:
    """Raise ModelError if an ignored field names owners and matters. With leases, a former holder may still act."""
    loaded = check.loaded
    conventions = loaded.conventions
    unlisted = (name for name in loaded.ignored if name not in conventions.ignore)
    field = next((name for name in unlisted if matches_name(name, _OWNER_NAMES)), None)
    if field is None or any(op.value is not None for op in loaded.history):
        return
    assert loaded.reload is not None, "only a file has ignored fields"
    with_owners = loaded.reload(replace(conventions, fields=conventions.fields | {"value": field}), check.meter)
    with suppress(ModelError):
        if _run_with_leases(replace(check, loaded=with_owners), run).result.verdict is outcome.result.verdict:
            return
    problem = f"{outcome.result.verdict} only because the field {format_value(field)} was ignored"
    advice = f"use --field {quote(f'value={field}')} if it names the owner, or else --ignore {quote(field)}"
    raise ModelError(one_line(f"{loaded.history.source}: {problem}; {advice}"))


def _run_with_extremes(check: ModelCheck, doubt: LeaseDoubt, run: Run) -> ModelResult:
    # No lease has to end. Only with fencing tokens is a history without leases the more lenient reading.
    with suppress(ModelError):
        without = run(check)
        may_be_lenient = without.name == "fenced-lock" and (doubt.may_hold_lengths or not doubt.lacks_lengths)
        if without.result.verdict is Verdict.VALID and not may_be_lenient:
            return without

    shortest = run(_reload(check, doubt, is_longest=False))
    if shortest.result.verdict is not Verdict.VALID:
        return _note_independence(shortest, doubt)
    longest = run(_reload(check, doubt, is_longest=True))
    if longest.result.verdict is Verdict.INVALID:
        raise ModelError(describe_doubt(check.loaded))
    return _note_independence(longest, doubt)


def _reload(check: ModelCheck, doubt: LeaseDoubt, is_longest: bool) -> ModelCheck:
    """Return the check of the file as read with its shortest or its longest leases."""
    loaded = check.loaded
    conventions = loaded.conventions
    if doubt.field is not None:
        conventions = replace(conventions, fields=conventions.fields | {"lease": doubt.field})
    if doubt.lacks_lengths or not doubt.time_units:
        conventions = replace(conventions, lease=f"{FOREVER}ns" if is_longest else "0", lease_unit=UNKNOWN_UNIT)
    else:  # the smaller the unit of the times, the less of a lease has passed between them
        conventions = replace(conventions, time_unit=doubt.time_units[0 if is_longest else -1])
    assert loaded.reload is not None, "only a file has doubts"
    return replace(check, loaded=loaded.reload(conventions, check.meter))


def _note_independence(outcome: ModelResult, doubt: LeaseDoubt) -> ModelResult:
    """Say that a counterexample does not rest on the unit in which its times are shown."""
    if doubt.lacks_lengths or not doubt.time_units or outcome.result.verdict is not Verdict.INVALID:
        return outcome
    note = f"times were read in {doubt.time_units[-1]}, but the verdict is the same in any unit; see --time-unit"
    return replace(outcome, hint="; ".join(filter(None, [outcome.hint, note])))


def describe_doubt(loaded: LoadedHistory) -> str:
    """Return the message that asks for what the file does not say about its leases."""
    doubt = loaded.lease_doubt
    assert doubt is not None, "there is something to ask"
    where = f"{loaded.history.source}:{doubt.line}" if doubt.line else loaded.history.source
    problem = "the verdict depends on when leases end"
    ignore = f"--ignore {quote(doubt.field)}" if doubt.field else ""
    if not doubt.time_units:
        any_time = " ".join(filter(None, [ignore, "--lease 0"]))
        advice = f"record them or name them with --field time=NAME, or use {any_time} if a lease may end at any time"
        return one_line(f"{where}: {problem}, but times are missing; {advice}")

    time_unit = f"--time-unit {'|'.join(reversed(doubt.time_units))}"
    if not doubt.lacks_lengths:
        return one_line(f"{where}: {problem}, but the unit of the times is unknown; give it with {time_unit}")
    and_times = f", and the unit of the times with {time_unit}" if len(doubt.time_units) > 1 else ""
    if doubt.field is None:
        advice = f"give it as in --lease 10s{and_times}"
        return one_line(f"{where}: {problem}, but their length is unknown; {advice}")
    advice = "give their length as in --lease 10s"
    if doubt.may_hold_lengths and loaded.conventions.lease_unit is None:
        unit = find_unit(doubt.field) or "s"
        advice = f"if it is their length, give its unit as in --lease-unit {unit}, or else {advice}"
    field = format_value(doubt.field) + ("" if doubt.value is None else f" = {format_value(doubt.value)}")
    return one_line(f"{where}: {problem}, which {field} does not settle; {advice}{and_times}; or use {ignore}")
