"""Models as the engines see them: every mistake in one is reported in one line that names the model and the operation.

A user's functions get the values that were recorded. Their results are validated, and now and then a step is called
twice, since nothing can be concluded from one that returns something else the second time. Built-in models are trusted.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import fields, replace
from inspect import signature
from typing import Any, ClassVar

import msgspec
from msgspec import UNSET

from splitbrain.checkers.budget import SpentError
from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import HistoryError, Operation, kind_key
from splitbrain.checkers.history.values import PLAIN, Boolean, exact_key, freeze, thaw
from splitbrain.checkers.models import ILLEGAL, Illegal, Model, ModelError, State
from splitbrain.checkers.models.model import Hints, Projections, frozen_initial
from splitbrain.checkers.models.user_errors import MisuseError, hashable_instead, may_change, misuse, snapshot

ALWAYS_TWICE, TWICE_EVERY = 32, 16  # the first calls are all made twice, then one in so many
MOST_PLAIN = 100_000  # operations that are kept as they were recorded
AS_RECORDED = PLAIN - {Boolean}
PROBED_KINDS, PROBES = 100, 400
PACKAGE = f"{__package__}."
NO_HINTS = {one.name: one.default for one in fields(Hints)}
OF_INITIAL = (
    *("datatype", "normalizer", "satisfiable", "values_of", "likely_order", "projections", "with_gaps", "relaxed"),
    "find_anomaly",
)
OF_STEP = (*OF_INITIAL, "overwrites", "single_value", "versioned", "appends", "footprint", "commutes")
"""The hints of built-in models that hold only for their own initial state, and only for their own step."""


class ModelRaisedError(ModelError):
    """A mistake of a model, before it is known where the operation, or one like it, was recorded."""

    def __init__(self, model: str, did: str, operation: Operation, why: str) -> None:
        super().__init__(" ".join(f"model {model} {did} on [{operation}]: {why}".split()))
        self.model, self.did, self.operation, self.why = model, did, operation, why


def guarded(model: Model) -> Model:
    """Return the same model with its functions guarded. Raises ModelError for a malformed initial state or step."""
    if isinstance(model.step, BuiltInStep | UserStep):
        return model
    model = _without_stale_hints(model)
    ours = is_ours(model.step)
    if not ours:
        _require_hash(model)
        _require_two_arguments(model)
    plain = _Plain()
    return replace(
        model,
        step=BuiltInStep(model) if ours else UserStep(model, plain),
        datatype=model.datatype if ours and is_ours(model.observes) else "",
        observes=model.observes if is_ours(model.observes) else _Observes(model, plain),
        footprint=None if model.footprint is None else _Footprint(model, plain),
        with_gaps=None if model.with_gaps is None else guarded(model.with_gaps),
        satisfiable=_on_plain_operations(model.satisfiable, plain),
        normalizer=model.normalizer if is_ours(model.normalizer) else _on_plain(model.normalizer, plain),
        likely_order=model.likely_order if is_ours(model.likely_order) else _likely_order(model.likely_order, plain),
        values_of=model.values_of if is_ours(model.values_of) else _values_of(model.values_of, plain),
        projections=model.projections
        if is_ours(model.projections and model.projections.project)
        else _projections(model.projections, plain),
    )


def _without_stale_hints(model: Model) -> Model:
    """Return a built-in model that a user has altered without the inherited hints that may not hold for it."""
    original = model._original
    if original is None or not is_ours(original.step):
        return model
    stale: Sequence[str] = ()
    if model.step is not original.step:
        stale = OF_STEP
    elif exact_key(model.initial) != exact_key(original.initial):
        model, stale = replace(model, initial=frozen_initial(model.name, model.initial)), OF_INITIAL
    elif model.projections is not original.projections:  # which its rules name
        stale = ("find_anomaly",)
    unset: dict[str, Any] = {name: NO_HINTS[name] for name in stale if getattr(model, name) == getattr(original, name)}
    return replace(model, **unset) if unset else model


@contextmanager
def mistakes_named(model: Model, history: History) -> Iterator[None]:
    """Raise what goes wrong in a model as a ModelError that names the first operation like the one concerned, or the
    hints that can be wrong.
    """
    try:
        yield
    except ModelRaisedError as error:
        name, columns = kind_key(error.operation), history.columns
        one = columns.kinds[columns.names.index(name)] if name in columns.names else error.operation
        said = ModelRaisedError(error.model, error.did, one, error.why)
        raise ModelError(f"{history.where(one)}: {said}") from error.__cause__
    except (HistoryError, ModelError, SpentError):
        raise
    except Exception as error:
        hints = _hints_of(model)
        if not hints:
            raise
        which = f"{'its hint' if len(hints) == 1 else 'one of its hints'} {', '.join(hints)}"
        why = " ".join(f"{type(error).__name__}: {error}".split())
        advice = "leave it out, since hints only save time"
        raise ModelError(f"model {model.name}: {which} is wrong ({why}); {advice}") from error


def _hints_of(model: Model) -> list[str]:
    """Return the hints that the author of a user's model gave."""
    if not isinstance(model.step, UserStep):
        return []
    return [
        f"`{name}`" for name, usual in NO_HINTS.items() if getattr(model.step.model, name) not in (usual, frozenset())
    ]


def probe(model: Model, kinds: Sequence[Operation], states: Iterable[State]) -> None:
    """Call a user's step on operations that no engine had to ask about, to find results that cannot be states.

    Exceptions do not count here, since the step may never have to handle that operation in that state.
    """
    step = model.step
    if not isinstance(step, UserStep):
        return
    asked = 0
    wanted = [kind for kind in kinds[:PROBED_KINDS] if model.is_relevant(kind)]
    for state in states:
        for kind in wanted:
            asked += 1
            if asked > PROBES:
                return
            step.probe(state, kind)


class _Plain:
    """Operations with the values that the user recorded, each converted once."""

    def __init__(self) -> None:
        self._known: dict[int, tuple[Operation, Operation]] = {}

    def __call__(self, operation: Operation) -> Operation:
        one = operation
        kinds = type(one.value), type(one.result), type(one.key), type(one.actual)
        if AS_RECORDED.issuperset(kinds):
            return operation
        known = self._known.get(one.call_rank)
        if known is not None and known[0] is operation:
            return known[1]
        plain = msgspec.structs.replace(
            one, value=thaw(one.value), result=thaw(one.result), key=thaw(one.key), actual=thaw(one.actual)
        )
        if len(self._known) >= MOST_PLAIN:
            self._known.clear()
        self._known[one.call_rank] = operation, plain
        return plain


class _Watched(Operation, frozen=True):
    """An operation that notices whether a step asks for its key."""

    asked: list[bool]

    def __getattribute__(self, name: str) -> Any:  # noqa: ANN401 - any field
        if name == "key":
            super().__getattribute__("asked").append(True)
        return super().__getattribute__(name)


class BuiltInStep(msgspec.Struct, frozen=True):
    """The step of a built-in model. Steps of equal models are equal, so that they can share what is known of their
    states.
    """

    model: Model

    def __call__(self, state: State, operation: Operation) -> State | Illegal:
        try:
            return self.model.step(state, operation)
        except Exception as error:
            raise _raised(self.model, operation, error) from error


class UserStep:
    """A user's step. It equals no other, so that nothing learned about its states is reused in another check."""

    def __init__(self, model: Model, plain: Callable[[Operation], Operation]) -> None:
        self.model, self._plain, self._asked = model, plain, 0
        self._initial = () if getattr(model.step, "users", False) else (model.initial,)
        self._asked_for_key: list[bool] = []

    @property
    def may_span_keys(self) -> bool:
        """Whether the step has read `operation.key`, and its author did not say whether keys are independent."""
        return bool(self._asked_for_key)

    def __call__(self, state: State, operation: Operation) -> State | Illegal:
        try:
            plain = self._plain(operation)
            if self.model.per_key is None and operation.key is not None and not self._asked_for_key:
                plain = _Watched(**msgspec.structs.asdict(plain), asked=self._asked_for_key)
            before = snapshot(state) if may_change(state) else None
            after = self.model.step(state, plain)
            name = self._name(operation, after)
            if before is not None and snapshot(state) != before:
                raise ModelRaisedError(
                    self.model.name, "changed the state that it was given", operation, "return a new state instead"
                )
            self._asked += 1
            if self._asked <= ALWAYS_TWICE or self._asked % TWICE_EVERY == 0:
                self._ask_again(state, operation, plain, after, name)
            if isinstance(after, Illegal):
                return ILLEGAL
            self._require_unchanged(state, operation, after, name)
        except ModelRaisedError:
            raise
        except Exception as error:
            raise _raised(self.model, operation, error) from error
        return after

    def probe(self, state: State, operation: Operation) -> None:
        """Raise if the result cannot be a state."""
        try:
            after = self.model.step(state, self._plain(operation))
        except MisuseError as error:
            raise _raised(self.model, operation, error) from error
        except Exception:  # noqa: BLE001 - it may never be called like this
            return
        try:
            self._name(operation, after)
        except TypeError as error:
            raise _raised(self.model, operation, error) from error

    def _name(self, operation: Operation, after: object) -> object:
        """Return the key of the resulting state. Raises if it cannot be a state."""
        if isinstance(after, Illegal):
            return ILLEGAL
        wrong = misuse(after, self._initial) if self._initial else None
        if wrong is not None:
            raise ModelRaisedError(self.model.name, f"returned {wrong.returned} as a state", operation, wrong.instead)
        try:
            _ = {after}
        except TypeError as error:
            instead = hashable_instead(after)
            raise TypeError(f"{error}; {instead}" if instead else str(error)) from None
        return exact_key(after)

    def _ask_again(self, state: State, operation: Operation, plain: Operation, after: object, name: object) -> None:
        """Raise if the step returns something else when it is called again."""
        again = self.model.step(state, plain)
        if self._name(operation, again) == name or (may_change(after) and snapshot(again) == snapshot(after)):
            return
        did = f"returned {after!r}, then {again!r} for the same state {state!r}"
        raise ModelRaisedError(self.model.name, did, operation, "a step must depend on nothing but its two arguments")

    def _require_unchanged(self, state: State, operation: Operation, after: object, name: object) -> None:
        """Raise if a read changed the state."""
        if self.model.is_read_only(operation) and name != exact_key(state):
            why = f"{operation.f} is one of its `reads`, which must not change the state"
            raise ModelRaisedError(self.model.name, f"went from {state!r} to {after!r}", operation, why)


class _Observes(msgspec.Struct, frozen=True, eq=False):
    """A user's `observes`."""

    users: ClassVar = True  # see `is_ours`
    model: Model
    plain: _Plain

    def __call__(self, operation: Operation) -> bool:
        try:
            return bool(self.model.observes(self.plain(operation)))
        except Exception as error:
            raise _raised(self.model, operation, error) from error


class _Footprint(msgspec.Struct, frozen=True, eq=False):
    """A user's `footprint`."""

    model: Model
    plain: _Plain

    def __call__(self, operation: Operation) -> Hashable:
        try:
            given = operation if is_ours(self.model.footprint) else self.plain(operation)
            part = None if self.model.footprint is None else self.model.footprint(given)
            _ = {part}
        except Exception as error:
            raise _raised(self.model, operation, error) from error
        return part


def _on_plain(function: Any, plain: _Plain) -> Any:  # noqa: ANN401 - it goes on as it came
    """Return a user's function of all operations, called with the values that were recorded."""
    return function and (lambda operations: function([plain(one) for one in operations]))


def _on_plain_operations(function: Any, plain: _Plain) -> Any:  # noqa: ANN401
    """Return the same for a function that returns a function of one operation."""
    if function is None or is_ours(function):
        return function

    def of_all(operations: Iterable[Operation]) -> Callable[[Operation], bool]:
        fits = function([plain(one) for one in operations])
        return lambda operation: bool(fits(plain(operation)))

    return of_all


def _values_of(function: Any, plain: _Plain) -> Any:  # noqa: ANN401
    """Return a user's `values_of`, such that equal values of different types are different."""

    def values_of(operation: Operation) -> tuple[State, ...] | None:
        values = function(plain(operation))
        return None if values is None else tuple(exact_key(value) for value in values)

    return function and values_of


def _likely_order(function: Any, plain: _Plain) -> Any:  # noqa: ANN401
    """Return a user's `likely_order`, called with the values that were recorded."""

    def likely_order(operations: Sequence[Operation]) -> list[Operation] | None:
        order = function([plain(one) for one in operations])
        given = {one.call_rank: one for one in operations}
        return order and [given[one.call_rank] for one in order]

    return function and likely_order


def _projections(projections: Projections | None, plain: _Plain) -> Projections | None:
    """Return a user's projections, called with the values that were recorded."""
    if projections is None:
        return None
    names, model, project = projections

    def project_frozen(name: Hashable, operation: Operation) -> Operation | None:
        found = project(name, plain(operation))
        if found is None:
            return None
        actual = found.actual if found.actual is UNSET else freeze(found.actual)
        return msgspec.structs.replace(
            found, value=freeze(found.value), result=freeze(found.result), key=freeze(found.key), actual=actual
        )

    return Projections(lambda operation: names(plain(operation)), lambda name: guarded(model(name)), project_frozen)


def _require_hash(model: Model) -> None:
    """Raise ModelError if the initial state is not hashable."""
    try:
        _ = {model.initial}
    except TypeError as error:
        raise ModelError(
            f"model {model.name}: the initial state {model.initial!r}: {error}; {hashable_instead(model.initial)}"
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


def _raised(model: Model, operation: Operation, error: Exception) -> ModelRaisedError:
    """Return the error that describes what a model raised, in its own words if it is a ModelError."""
    if isinstance(error, ModelError):
        return ModelRaisedError(model.name, "stopped", operation, str(error))
    why = str(error)
    if isinstance(error, AssertionError):
        why = f"{why or 'an assertion failed'}; return ILLEGAL if the operation cannot take place"
    return ModelRaisedError(model.name, f"raised {type(error).__name__}", operation, why)


def is_ours(function: object) -> bool:
    """Return whether a function belongs to this package and calls nothing that a user wrote."""
    return str(getattr(function, "__module__", "")).startswith(PACKAGE) and not getattr(function, "users", False)
