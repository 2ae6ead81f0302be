"""The entry points of the checker: `check` and `check_versions`.

A check is a pipeline. It validates and normalizes the history, splits it by key, decides each key, confirms the
verdict, and describes the result. The pipeline knows no data type. Where a stage differs between data types, it calls
one of the model's `Hooks`.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from numbers import Real

from msgspec import structs

from splitbrain.checkers import models
from splitbrain.checkers.budget import (
    MONOTONIC,
    Budget,
    BudgetExceededError,
    Clock,
    Meter,
    interruptible_by,
)
from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import pluralize
from splitbrain.checkers.history.leases import GRANTS, RENEW
from splitbrain.checkers.history.operation import Event, HistoryError, Operation
from splitbrain.checkers.kernels.loader import advise_if_slow
from splitbrain.checkers.leases import LEASED_MODELS, UncheckedLeasesError, supports_leases
from splitbrain.checkers.linearizability.dispatch import is_automatic, require_engine
from splitbrain.checkers.linearizability.keys import build_timeout_result, check_keys
from splitbrain.checkers.linearizability.witness import replay
from splitbrain.checkers.mistyped_replies import TypedCheck
from splitbrain.checkers.models import Illegal, Model, ModelError, State
from splitbrain.checkers.models.hooks import hooks_of
from splitbrain.checkers.models.properties import EVENTUAL, choose_consistency, eventual, is_property_model, relax
from splitbrain.checkers.models.replies.normalize import normalize_history, replace_operations
from splitbrain.checkers.models.replies.types import ReplySurvey, ReplyTypes
from splitbrain.checkers.models.validation import (
    BuiltInStep,
    UserStep,
    is_built_in,
    probe_step,
    report_model_errors,
    require_known_operations,
    wrap_model,
)
from splitbrain.checkers.result import Result, Verdict, lack_operations
from splitbrain.checkers.violation import ViolationSource

MAX_DIAGNOSED_OPERATIONS = 10_000
MAX_PROBED_STATES = 5
# The budget for checking again with one state for all keys.
SHARED_STATE_STEPS = 50_000
SHARED_STATE_STEPS_PER_OPERATION = 10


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
    consistency: str | None = None,
    survey: ReplySurvey | None = None,
    lease: float | None = None,
    lease_margin: float | None = None,
) -> Result:
    """Return whether some order of the operations respects real time and satisfies the model, with the proof.

    - `history` holds operations or events. Events are sorted by `index`; if any lacks one, they keep the given order.
    - `model` is a `Model`, or the name of a built-in one. The models `bank`, `total-queue` and `log` check weaker
      promises than linearizability, and the result says which promises were checked.
    - `budget` limits the whole check, not each key. If the budget runs out, the verdict is unknown.
    - `engine` selects the algorithm: "auto", "register" (for registers with unique values), "search" (for any model) or
      "reference" (the Wing-Gong search).
    - `all_keys=True` checks every key, instead of stopping at the first violation. If the model's keys are independent,
      they are always checked one at a time, starting with the key that has the fewest operations.
    - `isolation` is the level for `list-append`, `rw-register` and `predicate`; by default strict-serializable.
    - `consistency` is "linearizable" or "eventual". With "eventual", only the final reads of a set, a counter or a
      register must be up to date. It is the default for a set with an operation named `broadcast`, and for a register
      with a `final-read`. For the model `watch`, it may be "redelivers", "session-scans" or "redelivers,session-scans".
    - `lease` is the length of a lock's lease, or the time to live of a key, for each `acquire` and each write that has
      no `lease` of its own. `lease_margin` is how much earlier a lease may end; by default, 2% of its length. Both have
      the unit of the history's times, which is nanoseconds for events.

    `clock`, `meter` and `survey` are for splitbrain itself, and you can ignore them:

    - `clock` returns the current time in seconds, and is used to enforce `budget.seconds`.
    - `meter` lets the check share one budget with earlier work, such as reading a file. It records how much has been
      spent so far. If you pass `meter`, the check ignores `budget` and `clock`.
    - `survey` lists the types of the values in the full history, when `history` is only an excerpt. The checker needs
      these types to judge a reply of the wrong type, such as a string from a counter. If other replies in the full
      history are numbers, the system returned corrupt data. If none is, the client probably recorded the replies
      incorrectly.

    Raises HistoryError or ModelError for input that cannot be checked.
    """
    require_engine(engine)
    model = _to_model(model)
    owns_meter = meter is None
    meter = meter or Meter(budget, clock)
    try:
        with interruptible_by(meter):
            history = _to_history(history)
            history = _apply_lease_arguments(history, model, lease, lease_margin)
            result = _run_stages(history, model, engine, all_keys, meter, isolation, consistency, survey, lease_margin)
            return _require_checked_leases(result, history, model, consistency)
    except BudgetExceededError as error:
        return build_timeout_result(error, len(history) if isinstance(history, History) else 0)
    finally:
        if owns_meter:  # otherwise this is only a part of the caller's work
            advise_if_slow(meter.seconds, has_timed_out=meter.seconds_left == 0)


def _to_model(model: Model | str) -> Model:
    model = models.get(model) if isinstance(model, str) else model
    if not isinstance(model, Model):
        raise ModelError(f"{model!r} is not a model; pass a name, one of `checkers.models`, or a custom Model")
    return model


def _run_stages(
    history: History,
    model: Model,
    engine: str,
    all_keys: bool,
    meter: Meter,
    isolation: str | None,
    consistency: str | None,
    survey: ReplySurvey | None,
    lease_margin: float | None,
) -> Result:
    """Return the result of `check`. Isolation levels and properties leave early, for checkers of their own."""
    # Validate the request.
    if choose_consistency(history, model, consistency) == EVENTUAL:
        history = normalize_history(history, model)
        model = eventual(model)
    hooks = hooks_of(model)
    if hooks.has_isolation_levels(model) and is_automatic(engine):
        return _check_transactions(history, model, isolation, meter, survey or ReplySurvey(history, model))
    _require_real_time_check(history, model, engine, isolation)

    # Normalize. A custom model receives the operations as they were recorded.
    if is_built_in(model.step):
        history = normalize_history(hooks.prepare(history), model)
    if is_property_model(model):
        return _check_properties(history, relax(model, consistency), engine, all_keys)
    model = wrap_model(model)
    if supports_leases(model) and history.has_leases:
        source = ViolationSource(history, model, survey or ReplySurvey(history, model))
        return _check_leases(source, lease_margin, engine, meter)
    require_known_operations(history, model)

    with report_model_errors(model, history):
        # Split by key, and decide. Each key's witness is replayed, and its counterexample is searched again.
        source = ViolationSource(history, model, survey or ReplySurvey(history, model))
        result = check_source(source, meter, engine, all_keys)

        # Confirm what no single key shows.
        result = _confirm_custom_step(result, history, model, engine, meter)
        result = _confirm_witness(result, history, model, engine, meter)

        # Describe.
        return _state_claim(_diagnose_violation(result), history, model)


def _require_real_time_check(history: History, model: Model, engine: str, isolation: str | None) -> None:
    """Raise ModelError if an isolation level was requested, or if the history has no real-time order."""
    if isolation is not None:
        what = f"engine {engine}" if hooks_of(model).has_isolation_levels(model) else f"model {model.name}"
        others = "the models list-append, rw-register and predicate do, with engine auto"
        raise ModelError(f"{what} has no isolation levels; {others}")
    if not history.has_real_time:
        raise ModelError(
            f"{history.source}: the history has no invocations, so linearizability cannot be checked; record them, "
            "or choose a level without real-time order, such as --isolation serializable, with engine auto"
        )


def _check_transactions(
    history: History, model: Model, isolation: str | None, meter: Meter, survey: ReplySurvey
) -> Result:
    """Check a history of transactions against an isolation level."""
    from splitbrain.checkers.transactions.check import check_transactions

    types = ReplyTypes(survey, model)
    typed = TypedCheck(history, model, types, meter, lambda part, _: check_transactions(part, model, isolation, meter))
    return _state_claim(typed.check_isolation(isolation), history, model)


def _check_properties(history: History, model: Model, engine: str, all_keys: bool) -> Result:
    """Check a model that has no step. Raises ModelError if an engine was requested."""
    from splitbrain.checkers.properties.check import check_properties

    if not is_automatic(engine):
        raise ModelError(f"model {model.name} needs no linearization, so engine {engine} does not apply; omit it")
    require_known_operations(history, model)
    return check_properties(history, model, all_keys)


def _apply_lease_arguments(history: History, model: Model, lease: float | None, margin: float | None) -> History:
    """Return the history with the length `lease` for each grant that has none. Raises ModelError."""
    for name, value in (("lease", lease), ("lease_margin", margin)):
        if value is not None and not (isinstance(value, Real) and not isinstance(value, bool) and value >= 0):
            raise ModelError(f"{name}={value!r}: expected a length of 0 or more, in the unit of the history's times")
        if value is not None and not supports_leases(model):
            raise ModelError(f"model {model.name} has no leases; only {', '.join(LEASED_MODELS)} do")
    if lease is None:
        return history
    operations = [structs.replace(op, lease=lease) if op.f in GRANTS and op.lease is None else op for op in history]
    return replace_operations(history, operations)


def _check_leases(source: ViolationSource, margin: float | None, engine: str, meter: Meter) -> Result:
    """Check a history with leases against a wrapped model that supports them."""
    from splitbrain.checkers.leases.check import LeaseCheck

    history, model, survey = source
    require_known_operations(history, replace(model, operations=model.operations | {RENEW}))
    check_part = LeaseCheck(model, survey, margin, engine, meter).run
    with report_model_errors(model, history):
        typed = TypedCheck(history, model, ReplyTypes(survey, model), meter, lambda part, _: check_part(part))
        result = typed.check_linearizability(all_keys=False)
    return _show_failed_write(result)


def _require_checked_leases(result: Result, history: History, model: Model, consistency: str | None) -> Result:
    """Return the result. Raises UncheckedLeasesError if an expiry that a built-in model lacks may explain it."""
    if result.verdict is not Verdict.INVALID or not is_built_in(model.step) or not history.has_leases:
        return result
    if supports_leases(model) and choose_consistency(history, model, consistency) != EVENTUAL:
        return result
    problem = f"invalid if nothing expires, but the history has leases, which this check of a {model.name} cannot judge"
    raise UncheckedLeasesError(f"{history.source}: {problem}")


def check_source(source: ViolationSource, meter: Meter, engine: str = "auto", all_keys: bool = False) -> Result:
    """Check a history that has been validated against its wrapped model. The violation has no `anomaly` yet.

    For a built-in model, replies of the wrong type are handled by `TypedCheck`.
    """
    history, model, survey = source
    if isinstance(model.step, BuiltInStep):
        check_part = partial(check_keys, model=model, engine=engine, meter=meter)
        types = ReplyTypes(survey, model)
        typed = TypedCheck(history, model, types, meter, lambda part, all_keys: check_part(part, all_keys=all_keys))
        result = typed.check_linearizability(all_keys)
    else:
        result = check_keys(history, model, engine, all_keys, meter)
    return result if result.violation is None else result.with_violation(replace(result.violation, source=source))


def _confirm_custom_step(result: Result, history: History, model: Model, engine: str, meter: Meter) -> Result:
    """Return the result, or an unknown one if it may rest on a mistake in a user's step. Raises ModelError."""
    if not isinstance(model.step, UserStep):
        return result
    with suppress(BudgetExceededError):  # the verdict stands without it
        probe_step(model, history.columns.kinds, _sample_states(result, model))
    if model.step.may_span_keys and len(history.columns.keys) > 1:
        return _verify_key_independence(result, history, model, engine, meter)
    return result


def _sample_states(result: Result, model: Model) -> Iterator[State]:
    """Yield a few states of the model: the initial state, and the first ones along a witness."""
    state: State | Illegal = model.initial
    yield model.initial
    for op in ((result.keys or (result,))[0].witness or ())[:MAX_PROBED_STATES]:
        state = model.step(state, op)
        if isinstance(state, Illegal):
            return
        yield state


def _verify_key_independence(result: Result, history: History, model: Model, engine: str, meter: Meter) -> Result:
    """Return the result of a check by key if the verdict is the same when all keys share one state.

    If only one of the two checks is decided, the result is unknown. Raises ModelError if one is valid and the other
    invalid, since only the author of the model knows which is intended.
    """
    shared = replace(model, per_key=False)
    if result.verdict is Verdict.VALID and replay(interleave_witnesses(result), history.operations, shared) is None:
        return result
    limited_meter = meter.part(
        steps=meter.at_most(SHARED_STATE_STEPS + SHARED_STATE_STEPS_PER_OPERATION * len(history))
    )
    whole = check_keys(history, shared, engine, False, limited_meter).verdict
    if whole is result.verdict:
        return result
    by_key = f"{result.verdict} if each key has a state of its own"
    advice = "say per_key=True or per_key=False in Model(...)"
    if Verdict.UNKNOWN in (whole, result.verdict):
        reason = f"the step reads `operation.key`: {by_key}, and {whole} if all keys share a state; {advice}"
        return replace(result, verdict=Verdict.UNKNOWN, reason=reason, violation=None, witness=None)
    raise ModelError(
        f"model {model.name}: its step reads `operation.key`, so keys may share a state. This history is {by_key}, and "
        f"{whole} if all keys share a state; {advice}"
    )


def interleave_witnesses(result: Result) -> list[Operation]:
    """Return the witnesses of all keys as one order, each operation as early as its own witness allows."""
    ranked: list[tuple[int, Operation]] = []
    for part in result.keys or (result,):
        latest = -1
        for operation in part.witness or ():
            latest = max(latest, operation.call_rank)
            ranked.append((latest, operation))
    ranked.sort(key=lambda entry: entry[0])
    return [operation for _, operation in ranked]


def _confirm_witness(result: Result, history: History, model: Model, engine: str, meter: Meter) -> Result:
    """Return the result, changed to unknown if the model questions its witness.

    The result of a stricter history is returned instead, if its witness leaves no question.
    """
    hooks = hooks_of(model)

    def question_witness(valid: Result) -> str:
        return hooks.question_witness(history, model, _chain_witnesses(valid))

    if result.verdict is not Verdict.VALID or not (question := question_witness(result)):
        return result
    for stricter in hooks.stricter_histories(history):
        other = check_keys(stricter, model, engine, False, meter)
        if other.verdict is Verdict.VALID and not question_witness(other):
            return other
    return replace(result, verdict=Verdict.UNKNOWN, reason=question, witness=None, question=question)


def _chain_witnesses(result: Result) -> Iterator[Operation]:
    """Yield the witness of each key in turn. The results of the keys are built only if this is iterated."""
    for part in result.keys or (result,):
        yield from part.witness or ()


def _diagnose_violation(result: Result) -> Result:
    """Return the result with the anomaly of its violation named, and with any failed write that caused it.

    The anomaly is not named if the history has more than MAX_DIAGNOSED_OPERATIONS. Nothing changes if time runs out.
    """
    violation = result.violation
    if violation is None or violation.source is None:
        return result
    if len(violation.source.history) > MAX_DIAGNOSED_OPERATIONS:
        return _show_failed_write(result)
    from splitbrain.checkers.anomalies.diagnosis import Diagnoser

    with suppress(BudgetExceededError):
        return result.with_violation(Diagnoser(violation.source).diagnose(violation))
    return result


def _show_failed_write(result: Result) -> Result:
    if result.violation is None:
        return result
    from splitbrain.checkers.anomalies.failed_writes import show_failed_write

    with suppress(BudgetExceededError):
        return result.with_violation(show_failed_write(result.violation))
    return result


def _state_claim(result: Result, history: History, model: Model) -> Result:
    """Return a valid result with the model's claim as its reason, or an unknown one if nothing was checked."""
    hooks = hooks_of(model)
    if result.verdict is not Verdict.VALID:
        return result
    if reason := hooks.explain_vacuity(history):
        return lack_operations(replace(result, keys=()), reason)
    if caveat := hooks.find_caveat(history):
        return replace(result, reason=f"{result.reason}; {caveat}")
    return _restate_valid(result, hooks.claim) if hooks.claim else result


def _restate_valid(result: Result, claim: str) -> Result:
    """Return a valid result whose reason, and that of each key, says that `claim` holds."""
    keys = tuple(_restate_valid(part, claim) for part in result.keys)
    noun = pluralize("operation", result.operations)
    return replace(result, reason=f"{claim} ({result.operations} {noun})", keys=keys)


def check_versions(
    history: History,
    initial: object = None,
    *,
    budget: Budget = Budget(),  # noqa: B008  (frozen)
    engine: str = "auto",
    all_keys: bool = False,
    meter: Meter | None = None,
    survey: ReplySurvey | None = None,
    lease_margin: float | None = None,
) -> tuple[str, Result]:
    """Check registers whose versions either count updates or merely increase. Return the model's name and the result.

    A history is invalid only if it contradicts both interpretations. The result is that of `revision-register` if
    `versioned-register` rejects the history, unless both do and the versions look like counts.
    """
    meter = meter or Meter(budget)
    counting = models.versioned_register(initial)
    growing = models.revision_register(initial)
    check_with = partial(
        check, history, engine=engine, all_keys=all_keys, meter=meter, survey=survey, lease_margin=lease_margin
    )
    result = check_with(counting)
    if result.verdict is not Verdict.INVALID:
        return counting.name, result
    other = check_with(growing)
    with suppress(BudgetExceededError), interruptible_by(meter):
        if other.verdict is Verdict.INVALID and models.may_be_counts(history):
            return counting.name, result
    return growing.name, other


def _to_history(history: History | Iterable[Operation] | Iterable[Event]) -> History:
    """Convert operations or events to a History. Raises HistoryError for anything else."""
    if isinstance(history, History):
        return history
    if isinstance(history, str | bytes) or not isinstance(history, Iterable):
        raise HistoryError(
            f"{history!r} is not a history; pass operations or events, or read a file with `formats.read`"
        )
    items = list(history)
    operations = [item for item in items if isinstance(item, Operation)]
    events = [item for item in items if isinstance(item, Event)]
    if len(operations) == len(items):
        return History.of_operations(operations)
    if len(events) == len(items):
        return History.of_events(events)
    expected_type = Event if isinstance(items[0], Event) else Operation
    index, other = next((index, item) for index, item in enumerate(items) if not isinstance(item, expected_type))
    raise HistoryError(f"history: item {index} is {other!r}; expected a list of Operation or of Event")
