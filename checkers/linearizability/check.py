"""Check whether a history is linearizable.

Keys are checked separately, each by an engine. No verdict rests on an engine's word: "valid" requires a witness that
was replayed, "invalid" a window or prefix that the reference search has rejected.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from operator import attrgetter

import msgspec

from splitbrain.checkers import models
from splitbrain.checkers.budget import MONOTONIC, Budget, Clock, Meter, PausableClock, SpentError, paced, paced_by
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.columns import LazyOperations, cached
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import listed
from splitbrain.checkers.history.display_times import TimeSpan
from splitbrain.checkers.history.operation import Event, HistoryError, Key, Operation
from splitbrain.checkers.linearizability.batch import replayed_together
from splitbrain.checkers.linearizability.combine_keys import merged, refuted_reason
from splitbrain.checkers.linearizability.decision import PUT_AND_TAKE, Answer, Decision
from splitbrain.checkers.linearizability.dispatch import ENGINES, KeyDecisions, decide, relevant
from splitbrain.checkers.linearizability.mistyped_replies import TypedCheck
from splitbrain.checkers.linearizability.prechecks import RULES
from splitbrain.checkers.linearizability.witness import UNFINISHED, replay, replays_in_columns
from splitbrain.checkers.models import Illegal, Model, ModelError, State
from splitbrain.checkers.models.normalize_replies import translated
from splitbrain.checkers.models.queue_drain import DRAIN, ending_last, reordered
from splitbrain.checkers.models.transactions import built_in_name, has_isolation_levels
from splitbrain.checkers.models.type_mismatch import ReplySurvey, ReplyTypes
from splitbrain.checkers.models.validation import BuiltInStep, UserStep, guarded, is_ours, mistakes_named, probe
from splitbrain.checkers.result import Result, Verdict, Violation, ViolationSource, valid_reason

IN_COLUMNS_FROM = 5_000  # operations of a witness
MAX_DIAGNOSED_OPERATIONS = 10_000
MOST_PROBED = 5
WHOLE_STEPS, WHOLE_STEPS_MORE = 50_000, 10  # to check a history as a whole that was checked key by key; per operation
IMPURE = "is its step pure, and does it read only the fields that `checkers.models.model` allows?"


def check(
    history: History | Iterable[Operation] | Iterable[Event],
    model: Model | str,
    *,
    budget: Budget = Budget(),  # noqa: B008  (frozen)
    engine: str = "auto",
    all_keys: bool = False,
    clock: Clock = MONOTONIC,
    meter: Meter | None = None,
    isolation: str | None = None,
    survey: ReplySurvey | None = None,
) -> Result:
    """Return whether some order of the operations respects real time and satisfies the model, with the evidence.

    Keys are checked separately if the model allows it, the smallest first. The first violation ends the check unless
    `all_keys`. The budget applies to the whole check, except for the time that numba takes to compile. A `meter` that
    is already running replaces budget and clock, so that reading the history counts as well. Events are ordered as by
    `History.of_events`.

    Transactions of `list-append` and `rw-register` are judged by an `isolation` level, by default strict-serializable.

    Whether a reply of the wrong type is corrupt depends on the other replies. To check a part of a history, pass the
    `survey` of the whole.

    Raises HistoryError or ModelError for input that cannot be checked.
    """
    if engine not in ENGINES:
        raise ModelError(f"no engine named {engine!r}; expected one of {', '.join(ENGINES)}")
    model = models.get(model) if isinstance(model, str) else model
    if not isinstance(model, Model):
        raise ModelError(f"{model!r} is not a model; pass a name, one of `checkers.models`, or a Model of your own")
    meter = meter or Meter(budget, PausableClock(clock))
    try:
        with paced_by(meter):
            history = _as_history(history)
            return _by_model(history, model, engine, all_keys, meter, isolation, survey)
    except SpentError as spent:
        return interrupted(spent, len(history) if isinstance(history, History) else 0)


def interrupted(spent: SpentError, operations: int) -> Result:
    """Return the result of a check whose time ran out in something `paced`."""
    return Result(
        verdict=Verdict.UNKNOWN, reason=f"{spent} in a pass over the history", engine="none", operations=operations
    )


def _by_model(
    history: History,
    model: Model,
    engine: str,
    all_keys: bool,
    meter: Meter,
    isolation: str | None,
    survey: ReplySurvey | None,
) -> Result:
    """Return the result, with all that the kind of model asks for before and after the engines."""
    if has_isolation_levels(model) and engine == "auto":
        return _by_isolation(history, model, isolation, meter)
    if isolation is not None:
        what = f"engine {engine}" if has_isolation_levels(model) else f"model {model.name}"
        raise ModelError(f"{what} has no isolation levels; the models list-append and rw-register do, with engine auto")
    if is_ours(model.step):
        history = translated(history, model)
    unguarded, model = model, guarded(model)
    _require_known(history, model)
    with mistakes_named(model, history):
        source = ViolationSource(history, model, survey or ReplySurvey(history, unguarded))
        result = _diagnose_violation(check_source(source, meter, engine, all_keys))
        if isinstance(model.step, UserStep):
            with suppress(SpentError):  # the verdict stands without it
                probe(model, history.columns.kinds, _states_met(result, model))
            if model.step.may_span_keys and len(history.columns.keys) > 1:
                return _both_ways(result, history, model, engine, meter)
        if "dequeue" in model.operations and not isinstance(history.operations, LazyOperations):
            return _with_drains_in_order(result, history, model, engine, meter)
        return result


def check_source(source: ViolationSource, meter: Meter, engine: str = "auto", all_keys: bool = False) -> Result:
    """Return the result for a guarded model and a history that suits it. Its violation has no `anomaly` yet."""
    history, model, survey = source
    if isinstance(model.step, BuiltInStep):
        untyped = partial(_check, model=model, engine=engine, meter=meter)
        types = ReplyTypes(survey, model)
        typed = TypedCheck(history, model, types, meter, lambda part, every: untyped(part, all_keys=every))
        result = typed.of_keys(all_keys)
    else:
        result = _check(history, model, engine, all_keys, meter)
    return result if result.violation is None else result.with_violation(replace(result.violation, source=source))


def _diagnose_violation(result: Result) -> Result:
    """Return the result with the anomaly of its violation named, unless that would take longer than the check."""
    violation = result.violation
    if violation is None or violation.source is None or len(violation.source.history) > MAX_DIAGNOSED_OPERATIONS:
        return result
    from splitbrain.checkers.anomalies.classify import Diagnoser

    with suppress(SpentError):
        return result.with_violation(Diagnoser(violation.source).diagnose(violation))
    return result


def _by_isolation(history: History, model: Model, isolation: str | None, meter: Meter) -> Result:
    from splitbrain.checkers.transactions.check import check_isolation

    name, types = built_in_name(model), ReplyTypes(ReplySurvey(history, model), model)
    typed = TypedCheck(history, model, types, meter, lambda part, _: check_isolation(part, name, isolation, meter))
    return typed.of_transactions(isolation)


def _with_drains_in_order(result: Result, history: History, model: Model, engine: str, meter: Meter) -> Result:
    """Return the result, but unknown unless some witness has the dequeues of each drain in the order of its reply."""
    has_order = "unordered-queue" not in (model.name, model.datatype)

    def misplaced(valid: Result) -> Operation | None:
        return next(reordered((one for part in valid.keys or (valid,) for one in part.witness or ()), has_order), None)

    has_drains = DRAIN in map(attrgetter("recorded_as"), history.operations)
    if result.verdict is not Verdict.VALID or not has_drains or (dequeue := misplaced(result)) is None:
        return result
    for stricter in ending_last(history):
        other = _check(stricter, model, engine, False, meter)
        if other.verdict is Verdict.VALID and misplaced(other) is None:
            return other
    claim = f"got its values{' in this order' * has_order} before it found the queue empty"
    problem = f"this drain overlaps other operations, and it was not confirmed that it {claim}"
    reason = f"{history.where(dequeue)}: {problem}; record each dequeue"
    return replace(result, verdict=Verdict.UNKNOWN, reason=reason, witness=None, question=reason)


def _both_ways(result: Result, history: History, model: Model, engine: str, meter: Meter) -> Result:
    """Return the result by key if the history has the same verdict when all keys share one state.

    Raises ModelError if the verdicts differ, since only the author of the model knows which one is meant.
    """
    shared = replace(model, per_key=False)
    if result.verdict is Verdict.VALID and replay(_interleaved(result), history.operations, shared) is None:
        return result
    allowance = meter.part(steps=meter.at_most(WHOLE_STEPS + WHOLE_STEPS_MORE * len(history)))
    whole = _check(history, shared, engine, False, allowance).verdict
    if whole is result.verdict:
        return result
    by_key = f"{result.verdict} if each key has a state of its own"
    question = "say per_key=True or per_key=False in Model(...)"
    if Verdict.UNKNOWN in (whole, result.verdict):
        reason = f"the step reads `operation.key`: {by_key}, and {whole} if all share one; {question}"
        return replace(result, verdict=Verdict.UNKNOWN, reason=reason, violation=None, witness=None)
    raise ModelError(
        f"model {model.name}: its step reads `operation.key`, so keys may share a state. This history is {by_key}, and "
        f"{whole} if all share one; {question}"
    )


def _interleaved(result: Result) -> list[Operation]:
    """Return the witnesses of all keys as one order, each operation as early as its own witness allows."""
    moments: list[tuple[int, Operation]] = []
    for part in result.keys:
        latest = -1
        for operation in part.witness or ():
            latest = max(latest, operation.call_rank)
            moments.append((latest, operation))
    moments.sort(key=lambda moment: moment[0])
    return [operation for _, operation in moments]


def check_versions(
    history: History,
    initial: object = None,
    *,
    budget: Budget = Budget(),  # noqa: B008  (frozen)
    engine: str = "auto",
    all_keys: bool = False,
    meter: Meter | None = None,
    survey: ReplySurvey | None = None,
) -> tuple[str, Result]:
    """Check registers whose versions may count updates or merely grow, and return the name of the model that decided.

    Only what contradicts both is a violation.
    """
    meter = meter or Meter(budget, PausableClock())
    counting, growing = models.versioned_register(initial), models.revision_register(initial)
    result = check(history, counting, engine=engine, all_keys=all_keys, meter=meter, survey=survey)
    if result.verdict is not Verdict.INVALID:
        return counting.name, result
    other = check(history, growing, engine=engine, all_keys=all_keys, meter=meter, survey=survey)
    with suppress(SpentError), paced_by(meter):
        if other.verdict is Verdict.INVALID and models.may_be_counts(history):
            return counting.name, result
    return growing.name, other


def _as_history(given: History | Iterable[Operation] | Iterable[Event]) -> History:
    """Return the history, which may be given in one of three forms. Raises HistoryError for anything else."""
    if isinstance(given, History):
        return given
    if isinstance(given, str | bytes) or not isinstance(given, Iterable):
        raise HistoryError(f"{given!r} is not a history; pass operations or events, or read a file with `formats.read`")
    found = list(given)
    operations = [one for one in found if isinstance(one, Operation)]
    events = [one for one in found if isinstance(one, Event)]
    if len(operations) == len(found):
        return History.of_operations(operations)
    if len(events) == len(found):
        return History.of_events(events)
    first = Event if isinstance(found[0], Event) else Operation
    place, odd = next((place, one) for place, one in enumerate(found) if not isinstance(one, first))
    raise HistoryError(f"history: item {place} is {odd!r}; expected a list of Operation or of Event")


def _states_met(result: Result, model: Model) -> Iterator[State]:
    """Yield some states that the model can be in: the first one, and some that a witness leads to."""
    state: State | Illegal = model.initial
    yield model.initial
    for one in ((result.keys or (result,))[0].witness or ())[:MOST_PROBED]:
        state = model.step(state, one)
        if isinstance(state, Illegal):
            return
        yield state


def _check(history: History, model: Model, engine: str, all_keys: bool, meter: Meter) -> Result:
    """Return the result of a check whose arguments are valid."""
    if not anything_completed(history, model):
        return Result(verdict=Verdict.UNKNOWN, reason="no operation completed", engine="none", operations=len(history))
    results: list[Result] = []
    try:
        decisions = KeyDecisions(history, model, engine, meter)
        first = replayed_together(decisions, model)
        for result in _of_each_key(decisions.after(first.count if first else 0), history, model, engine, meter):
            results.append(result)
            if result.verdict is Verdict.INVALID and not all_keys:
                break
            if result.verdict is Verdict.UNKNOWN and meter.seconds_left == 0:
                break
    except SpentError as spent:
        if not any(one.verdict is Verdict.INVALID for one in results):
            return interrupted(spent, len(history))
    keys = len(history.columns.keys) if model.splits_keys else 1
    return results[0] if keys < 2 else merged(results, keys, history, first)


def _of_each_key(
    decisions: Iterable[tuple[History, Decision]], history: History, model: Model, engine: str, meter: Meter
) -> Iterator[Result]:
    before, span = 0, TimeSpan(history.operations[0].call_time or 0, history.operations[-1].call_time or 0)
    for part, decision in decisions:
        is_at_risk = decision.answer is Answer.REFUTED and meter.budget.seconds is not None
        meter.may_compile &= not is_at_risk  # neither a better window nor more keys are worth losing the verdict
        with paced_by(meter.with_grace() if is_at_risk else meter):
            result = _proved(part, decision, model, engine, meter, meter.steps - before, span)
        yield result
        before = meter.steps


def anything_completed(history: History, model: Model) -> bool:
    """Return whether any relevant operation returned."""
    returned = (~code for code in history.columns.events if code < 0)
    return any(model.is_relevant(history.operations[place]) for place in returned)


def _proved(
    history: History, decision: Decision, model: Model, engine: str, meter: Meter, steps: int, span: TimeSpan
) -> Result:
    """Return the result for one key after confirming the engine's decision."""
    places = relevant(history, model)
    key, operations = history.columns.keys[0] if model.splits_keys else None, history.at(places)
    result = partial(
        Result,
        engine=decision.engine,
        why=decision.why,
        operations=len(history),
        key=key,
        steps=steps,
        relevant=operations,
    )
    if decision.answer is Answer.LINEARIZED:
        if (witness := _replayed(history, places, decision, model, meter)) is None:
            return result(
                verdict=Verdict.UNKNOWN, reason=f"the {decision.engine} found a linearization, but {UNFINISHED}"
            )
        return result(verdict=Verdict.VALID, reason=valid_reason(len(history)), witness=witness)
    if decision.answer is Answer.EXHAUSTED:
        return result(verdict=Verdict.UNKNOWN, reason=_gave_up(decision, meter))
    from splitbrain.checkers.linearizability.counterexample.find import (
        EXACT,  # a valid history does without
        PREFIX_SEARCHED,  # a valid history does without
        as_named,  # a valid history does without
    )

    named = partial(as_named, history, operations, key, model, decision, meter, span)
    explained = partial(_explained, history, places, key, model, decision, meter, span)
    # To explain a history takes a few passes over it, as deciding did.
    is_long = len(history) > PREFIX_SEARCHED
    violation = (
        named() or explained()
        if is_long and (meter.is_late or decision.engine in (RULES, PUT_AND_TAKE))
        else explained() or named()
    )
    if violation is None and decision.engine not in EXACT and engine == "auto" and meter.read_clock():
        return _proved(history, decide(history, model, "search", meter), model, "search", meter, steps, span)
    if violation is None:
        limited = meter.budget != Budget()
        if not limited and not is_ours(model.step):
            raise ModelError(f"model {model.name} accepts what it rejected when the {decision.engine} asked; {IMPURE}")
        lost = ", but the budget ran out before it was confirmed" if limited else ", which another search denies"
        return result(verdict=Verdict.UNKNOWN, reason=f"the {decision.engine} found a contradiction{lost}")
    return result(verdict=Verdict.INVALID, reason=refuted_reason(violation), violation=violation)


def _explained(
    history: History, places: Sequence[int], key: Key, model: Model, decision: Decision, meter: Meter, span: TimeSpan
) -> Violation | None:
    """Return the violation among the operations at these places, or None if there is no time to confirm one."""
    from splitbrain.checkers.linearizability.counterexample.find import explain

    if meter.seconds_left == 0:
        return None
    with suppress(SpentError), paced_by(meter):
        whole = History(cached(history.operations), history.source, history.columns)
        part = whole if len(places) == len(whole) else whole.part(places)
        core = [bisect_left(places, place) for place in paced(decision.core)]
        blocked = bisect_left(places, decision.blocked) if decision.blocked >= 0 else -1
        return explain(part, key, model, msgspec.structs.replace(decision, core=core, blocked=blocked), meter, span)
    return None


def _replayed(
    history: History, places: Sequence[int], decision: Decision, model: Model, meter: Meter
) -> Sequence[Operation] | None:
    """Return the witness once it was replayed, or None if the time that is left does not suffice."""
    order, mistake = history.at(decision.order), None
    is_long = isinstance(model.step, BuiltInStep) and (
        isinstance(order, LazyOperations) or len(order) >= IN_COLUMNS_FROM
    )
    in_columns = is_long and meter.seconds_left != 0  # if that fails, the plain replay says why
    if not (decision.replayed or (in_columns and replays_in_columns(decision, history, places, model))):
        mistake = replay(order, history.at(places), model, meter.part())
    if mistake is UNFINISHED:
        return None
    if mistake is not None:  # with a pure step no engine makes this mistake
        raise ModelError(
            f"model {model.name} rejects what it accepted when the {decision.engine} asked: {mistake}; {IMPURE}"
        )
    return order if isinstance(order, LazyOperations) else tuple(order)


def _gave_up(decision: Decision, meter: Meter) -> str:
    """Return how far an exhausted search got, and which states were still possible there."""
    possible = ""
    if decision.states:
        possible = f"; states possible there: {listed(decision.states)}"
    return f"{meter.exhausted or 'the budget is spent'} after {decision.progress}{possible}"


def _require_known(history: History, model: Model) -> None:
    """Raise ModelError for the first operation that the model does not know, or that has a malformed argument."""
    if not model.operations:
        return
    for operation in history.columns.examples:
        if operation.f not in model.operations:
            names = ", ".join(sorted(model.operations))
            where = history.where(operation)
            raise ModelError(f"{where}: model {model.name} has no operation {operation.f!r}; it has {names}")
    if not (model.single_value or model.versioned):
        return
    operations = history.operations
    alike: Iterable[Operation] = history.columns.examples
    if isinstance(operations, RecordedOperations):
        alike = operations.without_simple_pair("cas")
    for operation in alike:
        if operation.f == "cas" and not (isinstance(operation.value, tuple) and len(operation.value) == 2):
            raise ModelError(f"{history.where(operation)}: cas takes [old, new], not {operation.value!r}")
