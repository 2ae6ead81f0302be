"""Wrap a model for the engines, so that each mistake in it is reported in one line naming the model and the operation.

A user's functions receive the values as they were recorded, and their results are validated. A user's step is
occasionally called twice, since no verdict can be based on a nondeterministic step. Built-in models are trusted.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import fields, replace
from inspect import signature
from typing import Any, ClassVar

import msgspec
from msgspec import UNSET

from splitbrain.checkers.budget import BudgetExceededError
from splitbrain.checkers.history import History
from splitbrain.checkers.history.leases import RENEW
from splitbrain.checkers.history.operation import HistoryError, Operation, kind_key
from splitbrain.checkers.history.values import PLAIN, Boolean, exact_key, freeze, thaw
from splitbrain.checkers.models import ILLEGAL, Illegal, Model, ModelError, State
from splitbrain.checkers.models.hooks import Hooks, hooks_of
from splitbrain.checkers.models.mistakes import MisuseError, find_misuse, is_mutable, snapshot, suggest_hashable
from splitbrain.checkers.models.model import Hints, Projections, freeze_initial
from splitbrain.checkers.models.register import require_cas_pairs

# the first 32 calls of a user's step are repeated, then every 16th
INITIAL_PURITY_CHECKS = 32
PURITY_CHECK_INTERVAL = 16
MAX_CACHED_OPERATIONS = 100_000  # the size of the cache of thawed operations
UNFROZEN_TYPES = PLAIN - {Boolean}
MAX_PROBED_OPERATIONS = 100
MAX_PROBES = 400
PACKAGE = f"{__package__}."
HINT_DEFAULTS = {field.name: field.default for field in fields(Hints)}
HINTS_TIED_TO_INITIAL = (
    *("datatype", "normalizer", "satisfiable", "values_of", "likely_order", "projections", "with_gaps", "relaxed"),
    "find_anomaly",
)
HINTS_TIED_TO_STEP = (
    *HINTS_TIED_TO_INITIAL,
    "overwrites",
    "single_value",
    "versioned",
    "appends",
    "footprint",
    "commutes",
)
"""The hints of a built-in model that become invalid if its initial state, or its step, is replaced."""


class ModelRaisedError(ModelError):
    """A mistake in a model. `report_model_errors` adds where the operation, or an equivalent one, was recorded."""

    def __init__(self, model: str, action: str, operation: Operation, detail: str) -> None:
        super().__init__(" ".join(f"model {model} {action} on [{operation}]: {detail}".split()))
        self.model = model
        self.action = action
        self.operation = operation
        self.detail = detail


def wrap_model(model: Model) -> Model:
    """Wrap the model's functions in checks. Raises ModelError for a malformed initial state or step.

    A wrapped model is returned unchanged. A modified built-in model loses the hints that may no longer hold.
    """
    if isinstance(model.step, BuiltInStep | UserStep):
        return model
    model = _drop_stale_hints(model)
    has_built_in_step = is_built_in(model.step)
    if not has_built_in_step:
        _require_hash(model)
        _require_two_arguments(model)
    thawer = _Thawer()
    return replace(
        model,
        step=BuiltInStep(model) if has_built_in_step else UserStep(model, thawer),
        datatype=model.datatype if has_built_in_step and is_built_in(model.observes) else "",
        observes=model.observes if is_built_in(model.observes) else _UserObserves(model, thawer),
        footprint=None if model.footprint is None else _UserFootprint(model, thawer),
        with_gaps=None if model.with_gaps is None else wrap_model(model.with_gaps),
        satisfiable=_wrap_satisfiable(model.satisfiable, thawer),
        normalizer=model.normalizer if is_built_in(model.normalizer) else _wrap_normalizer(model.normalizer, thawer),
        likely_order=model.likely_order
        if is_built_in(model.likely_order)
        else _wrap_likely_order(model.likely_order, thawer),
        values_of=model.values_of if is_built_in(model.values_of) else _wrap_values_of(model.values_of, thawer),
        projections=model.projections
        if is_built_in(model.projections and model.projections.project)
        else _wrap_projections(model.projections, thawer),
    )


def _drop_stale_hints(model: Model) -> Model:
    """If a user has modified a built-in model, reset the inherited hints that may not hold for the modified one.

    If only its initial state was replaced, that state is also frozen.
    """
    original = model._original
    if original is None or not is_built_in(original.step):
        return model
    stale: Sequence[str] = ()
    if model.step is not original.step:
        stale = HINTS_TIED_TO_STEP
    elif exact_key(model.initial) != exact_key(original.initial):
        model = replace(model, initial=freeze_initial(model.name, model.initial))
        stale = HINTS_TIED_TO_INITIAL
    elif model.projections is not original.projections:  # anomalies refer to projections by name
        stale = ("find_anomaly",)
    unset: dict[str, Any] = {
        name: HINT_DEFAULTS[name] for name in stale if getattr(model, name) == getattr(original, name)
    }
    return replace(model, **unset) if unset else model


def require_known_operations(history: History, model: Model) -> None:
    """Raise ModelError for an operation that the model's hints rule out: an unknown name, or a malformed cas."""
    if not model.operations:
        return
    for operation in history.columns.examples:
        if operation.f not in model.operations:
            names = ", ".join(sorted(model.operations))
            where = history.where(operation)
            hint = "; with the length of a lease, locks and registers also have renew" if operation.f == RENEW else ""
            raise ModelError(f"{where}: model {model.name} has no operation {operation.f!r}; it has {names}{hint}")
    if model.single_value or model.versioned:
        require_cas_pairs(history)


@contextmanager
def report_model_errors(model: Model, history: History) -> Iterator[None]:
    """Convert errors caused by the model to ModelError.

    The message gives the location of the first operation equivalent to the one that caused the error. For an exception
    inside an engine, it lists the optional fields that the user set, since one of them must be wrong.
    """
    try:
        yield
    except ModelRaisedError as error:
        name = kind_key(error.operation)
        columns = history.columns
        op = columns.kinds[columns.names.index(name)] if name in columns.names else error.operation
        located = ModelRaisedError(error.model, error.action, op, error.detail)
        raise ModelError(f"{history.where(op)}: {located}") from error.__cause__
    except (HistoryError, ModelError, BudgetExceededError):
        raise
    except Exception as error:
        hints = _user_set_fields(model)
        if not hints:
            raise
        culprit = f"{'its hint' if len(hints) == 1 else 'one of its hints'} {', '.join(hints)}"
        why = " ".join(f"{type(error).__name__}: {error}".split())
        advice = "correct it or leave it out; only `per_key` and `observes` define which histories are valid"
        raise ModelError(f"model {model.name}: {culprit} is wrong ({why}); {advice}") from error


def _user_set_fields(model: Model) -> list[str]:
    """Return the names, in backticks, of the optional fields that are set in a custom model."""
    if not isinstance(model.step, UserStep):
        return []
    return [
        f"`{name}`"
        for name, default in HINT_DEFAULTS.items()
        if getattr(model.step.model, name) not in (default, frozenset())
    ]


def probe_step(model: Model, operations: Sequence[Operation], states: Iterable[State]) -> None:
    """Call a user's step on operations that no engine needed to evaluate, to detect results that cannot be states.

    Exceptions are ignored, since the step may never have to handle that operation in that state.
    """
    step = model.step
    if not isinstance(step, UserStep):
        return
    probes = 0
    relevant = [operation for operation in operations[:MAX_PROBED_OPERATIONS] if model.is_relevant(operation)]
    for state in states:
        for operation in relevant:
            probes += 1
            if probes > MAX_PROBES:
                return
            step.probe(state, operation)


class _Thawer:
    """A cached converter from the frozen values of an operation back to the form that the user recorded."""

    def __init__(self) -> None:
        self._cache: dict[int, tuple[Operation, Operation]] = {}

    def __call__(self, operation: Operation) -> Operation:
        types = type(operation.value), type(operation.result), type(operation.key), type(operation.actual)
        if UNFROZEN_TYPES.issuperset(types):
            return operation
        cached = self._cache.get(operation.call_rank)
        if cached is not None and cached[0] is operation:
            return cached[1]
        thawed = msgspec.structs.replace(
            operation,
            value=thaw(operation.value),
            result=thaw(operation.result),
            key=thaw(operation.key),
            actual=thaw(operation.actual),
        )
        if len(self._cache) >= MAX_CACHED_OPERATIONS:
            self._cache.clear()
        self._cache[operation.call_rank] = operation, thawed
        return thawed


class _KeyTrackingOperation(Operation, frozen=True):
    """An operation that records whether a step reads its `key`."""

    key_reads: list[bool]

    def __getattribute__(self, name: str) -> Any:  # noqa: ANN401 - any field
        if name == "key":
            super().__getattribute__("key_reads").append(True)
        return super().__getattribute__(name)


class BuiltInStep(msgspec.Struct, frozen=True):
    """The step of a built-in model. Steps of equal models compare equal, so that they can share cached transitions."""

    model: Model

    @property
    def model_hooks(self) -> Hooks:
        """The hooks of the wrapped step, for `hooks_of`."""
        return hooks_of(self.model)

    def __call__(self, state: State, operation: Operation) -> State | Illegal:
        try:
            return self.model.step(state, operation)
        except Exception as error:
            raise _wrap_exception(self.model, operation, error) from error


class UserStep:
    """A user's step, with validation. It compares by identity, so cached transitions are not reused across checks."""

    def __init__(self, model: Model, thawer: Callable[[Operation], Operation]) -> None:
        self.model = model
        self._thawer = thawer
        self._call_count = 0
        self._initial = () if getattr(model.step, "calls_user_code", False) else (model.initial,)
        self._key_reads: list[bool] = []

    @property
    def may_span_keys(self) -> bool:
        """Whether the step has read `operation.key`, and its author did not say whether keys are independent."""
        return bool(self._key_reads)

    def __call__(self, state: State, operation: Operation) -> State | Illegal:
        """Call the step on the thawed operation, and note whether it reads the key.

        Raises ModelRaisedError if it raises, returns no valid state, mutates its input, changes the state in a read, or
        answers differently on one of the calls that are repeated.
        """
        try:
            thawed = self._thawer(operation)
            if self.model.per_key is None and operation.key is not None and not self._key_reads:
                thawed = _KeyTrackingOperation(**msgspec.structs.asdict(thawed), key_reads=self._key_reads)
            before = snapshot(state) if is_mutable(state) else None
            after = self.model.step(state, thawed)
            state_key = self._validate_state(operation, after)
            if before is not None and snapshot(state) != before:
                raise ModelRaisedError(
                    self.model.name, "changed the state that it was given", operation, "return a new state instead"
                )
            self._call_count += 1
            if self._call_count <= INITIAL_PURITY_CHECKS or self._call_count % PURITY_CHECK_INTERVAL == 0:
                self._require_deterministic(state, operation, thawed, after, state_key)
            if isinstance(after, Illegal):
                return ILLEGAL
            self._require_unchanged(state, operation, after, state_key)
        except ModelRaisedError:
            raise
        except Exception as error:
            raise _wrap_exception(self.model, operation, error) from error
        return after

    def probe(self, state: State, operation: Operation) -> None:
        """Call the step. Raise ModelRaisedError for a MisuseError or a result that is no state; ignore other errors."""
        try:
            after = self.model.step(state, self._thawer(operation))
        except MisuseError as error:
            raise _wrap_exception(self.model, operation, error) from error
        except Exception:  # noqa: BLE001  # a real check may never make this call
            return
        try:
            self._validate_state(operation, after)
        except TypeError as error:
            raise _wrap_exception(self.model, operation, error) from error

    def _validate_state(self, operation: Operation, after: object) -> object:
        """Return the `exact_key` of the state that the step returned. Raises if the value cannot be a state."""
        if isinstance(after, Illegal):
            return ILLEGAL
        if type(after) is int or type(after) is str:  # never a mistake, and far the most common case
            return after
        mistake = find_misuse(after, self._initial) if self._initial else None
        if mistake is not None:
            raise ModelRaisedError(
                self.model.name, f"returned {mistake.returned} as a state", operation, mistake.advice
            )
        try:
            _ = {after}
        except TypeError as error:
            advice = suggest_hashable(after)
            raise TypeError(f"{error}; {advice}" if advice else str(error)) from None
        return exact_key(after)

    def _require_deterministic(
        self, state: State, operation: Operation, thawed: Operation, after: object, state_key: object
    ) -> None:
        """Raise if the step returns something else when it is called again."""
        again = self.model.step(state, thawed)
        if self._validate_state(operation, again) == state_key or (
            is_mutable(after) and snapshot(again) == snapshot(after)
        ):
            return
        action = f"returned {after!r}, then {again!r} for the same state {state!r}"
        raise ModelRaisedError(
            self.model.name, action, operation, "a step must depend on nothing but its two arguments"
        )

    def _require_unchanged(self, state: State, operation: Operation, after: object, state_key: object) -> None:
        """Raise if a read changed the state."""
        if self.model.is_read_only(operation) and state_key != exact_key(state):
            why = f"{operation.f} is one of its `reads`, which must not change the state"
            raise ModelRaisedError(self.model.name, f"went from {state!r} to {after!r}", operation, why)


class _UserObserves(msgspec.Struct, frozen=True, eq=False):
    """A user's `observes`."""

    calls_user_code: ClassVar = True  # see `is_built_in`
    model: Model
    thawer: _Thawer

    def __call__(self, operation: Operation) -> bool:
        try:
            return bool(self.model.observes(self.thawer(operation)))
        except Exception as error:
            raise _wrap_exception(self.model, operation, error) from error


class _UserFootprint(msgspec.Struct, frozen=True, eq=False):
    """A user's `footprint`."""

    model: Model
    thawer: _Thawer

    def __call__(self, operation: Operation) -> Hashable:
        """Return the operation's footprint. Raises ModelRaisedError for an exception or an unhashable result."""
        try:
            argument = operation if is_built_in(self.model.footprint) else self.thawer(operation)
            part = None if self.model.footprint is None else self.model.footprint(argument)
            _ = {part}
        except Exception as error:
            raise _wrap_exception(self.model, operation, error) from error
        return part


def _wrap_normalizer(function: Any, thawer: _Thawer) -> Any:  # noqa: ANN401  # returns the same type as it receives
    """Wrap a user's `normalizer` so that it receives the values as they were recorded."""
    return function and (lambda operations: function([thawer(op) for op in operations]))


def _wrap_satisfiable(function: Any, thawer: _Thawer) -> Any:  # noqa: ANN401
    """Wrap a user's `satisfiable`, and the predicate that it returns, so that both receive the recorded values."""
    if function is None or is_built_in(function):
        return function

    def satisfiable(operations: Iterable[Operation]) -> Callable[[Operation], bool]:
        is_possible = function([thawer(op) for op in operations])
        return lambda operation: bool(is_possible(thawer(operation)))

    return satisfiable


def _wrap_values_of(function: Any, thawer: _Thawer) -> Any:  # noqa: ANN401
    """Wrap a user's `values_of` so that equal values of different types are kept apart."""

    def values_of(operation: Operation) -> tuple[State, ...] | None:
        values = function(thawer(operation))
        return None if values is None else tuple(exact_key(value) for value in values)

    return function and values_of


def _wrap_likely_order(function: Any, thawer: _Thawer) -> Any:  # noqa: ANN401
    """Return a user's `likely_order`, called with the values that were recorded."""

    def likely_order(operations: Sequence[Operation]) -> list[Operation] | None:
        order = function([thawer(op) for op in operations])
        by_call_rank = {op.call_rank: op for op in operations}
        return order and [by_call_rank[op.call_rank] for op in order]

    return function and likely_order


def _wrap_projections(projections: Projections | None, thawer: _Thawer) -> Projections | None:
    """Return a user's projections, called with the values that were recorded."""
    if projections is None:
        return None
    names, model, project = projections

    def project_frozen(name: Hashable, operation: Operation) -> Operation | None:
        projected = project(name, thawer(operation))
        if projected is None:
            return None
        actual = projected.actual if projected.actual is UNSET else freeze(projected.actual)
        return msgspec.structs.replace(
            projected,
            value=freeze(projected.value),
            result=freeze(projected.result),
            key=freeze(projected.key),
            actual=actual,
        )

    return Projections(lambda operation: names(thawer(operation)), lambda name: wrap_model(model(name)), project_frozen)


def _require_hash(model: Model) -> None:
    """Raise ModelError if the initial state is not hashable."""
    try:
        _ = {model.initial}
    except TypeError as error:
        raise ModelError(
            f"model {model.name}: the initial state {model.initial!r}: {error}; {suggest_hashable(model.initial)}"
        ) from None


def _require_two_arguments(model: Model) -> None:
    """Raise ModelError if the step cannot be called with a state and an operation."""
    function = getattr(model.step, "steps", model.step)
    try:
        parameters = signature(function)
    except (TypeError, ValueError):  # the signature of some built-in functions is not known
        return
    try:
        parameters.bind(None, None)
    except TypeError as error:
        raise ModelError(
            f"model {model.name}: its step takes {parameters}, but is called with (state, operation): {error}"
        ) from None


def _wrap_exception(model: Model, operation: Operation, error: Exception) -> ModelRaisedError:
    """Return a ModelRaisedError for an exception from the model. A ModelError keeps its own message."""
    if isinstance(error, ModelError):
        return ModelRaisedError(model.name, "stopped", operation, str(error))
    why = str(error)
    if isinstance(error, AssertionError):
        why = f"{why or 'an assertion failed'}; return ILLEGAL if the operation cannot take place"
    return ModelRaisedError(model.name, f"raised {type(error).__name__}", operation, why)


def is_built_in(function: object) -> bool:
    """Return whether a function belongs to `checkers.models` and calls nothing that a user wrote."""
    return str(getattr(function, "__module__", "")).startswith(PACKAGE) and not getattr(
        function, "calls_user_code", False
    )
