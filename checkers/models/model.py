"""Models: sequential specifications that histories are judged by.

A model is a name, an initial state and a pure `step`; `per_key` and `observes` also affect verdicts. Everything else is
a hint: a promise about the step that makes checks faster, and that can cause a wrong verdict if it is false.

A step gets values as they were recorded, with lists as tuples and sets as frozensets. It may look at `f`, `key`,
`value`, `result`, `echoed`, `status`, `version` and `actual` of an operation, and at whether its `error` is "mismatch":
operations that agree in these are considered the same.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from functools import wraps
from typing import Any, Final, NamedTuple
from warnings import warn

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import NotAValueError, freeze

State = Hashable


class Illegal:
    """The type of ILLEGAL."""

    def __repr__(self) -> str:
        return "ILLEGAL"


ILLEGAL: Final = Illegal()
Step = Callable[[Any, Operation], State | Illegal]
"""`step(state, operation)` returns the next state, or ILLEGAL if the operation cannot take place in that state.

The state is Any because only the author of a step knows its states: `step(total: int, ...) -> int | Illegal`.
"""


class ModelError(ValueError):
    """A model that is malformed, does not fit the history, or raised. The message is one line."""


class NotApplicableError(ModelError):
    """The requested engine cannot decide this model or history."""


def _has_happened_or_may_have(operation: Operation) -> bool:
    return operation.status != "fail"


@dataclass(frozen=True, kw_only=True)
class Hints:
    """What the author of a model promises about it. A broken promise can make a check raise or explain badly."""

    operations: frozenset[str] = frozenset()
    """All names (`f`) that the model knows. An operation with another name is an error before the search starts. Empty
    means that names are not checked."""

    reads: frozenset[str] = frozenset()
    """Names of operations that never change the state. Consequently, one that did not complete constrains nothing."""

    overwrites: frozenset[str] = frozenset()
    """Names of operations that are legal in every state and lead to the same state from all of them: blind writes."""

    per_key: bool | None = None
    """Each key is an independent copy of the model. A history is then linearizable if and only if the operations on
    each key are (Herlihy and Wing's locality), and keys are checked separately. None means yes, unless the step reads
    `operation.key`: then its state may span all keys, so the history is also checked as a whole."""

    observes: Callable[[Operation], bool] = _has_happened_or_may_have
    """Returns whether an operation constrains or changes anything. The checker ignores all other operations. By
    default, only failed operations are ignored."""

    datatype: str = ""
    """Set by built-in models: which data type the step implements, so that engines can use their own knowledge of it.
    It is ignored once `initial`, `step` or `observes` is a user's."""

    single_value: bool = False
    """The state is one value: `read` returns it, `write` sets it, and `cas` replaces it if it equals the old value."""

    versioned: bool = False
    """The state is a pair of a value and the number of updates so far, which replies carry as their `version`."""

    reads_change_state: bool = False
    """Operations in `reads` may change the state after all, though one that did not complete still constrains nothing.
    This is so where a state stands for several possibilities, some of which a read rules out."""

    appends: frozenset[str] = frozenset()
    """Names of operations that append their value to a text. If there are any, the state is a text: `reads` return all
    of it, `overwrites` replace it by their value, and only successful reads say anything about it."""

    footprint: Callable[[Operation], Hashable] | None = None
    """Returns the part of the state that an operation reads or changes. Operations with different footprints commute.
    Without this hint, each touches all of the state."""

    commutes: Callable[[Operation], bool] | None = None
    """Returns whether an operation is legal in every state and commutes with all others for which this is true."""

    normalizer: Callable[[Iterable[Operation]], Callable[[State], State | Illegal]] | None = None
    """Given all operations, returns a function from states to states. States with the same image cannot be told apart
    by any continuation made of these operations. The image is ILLEGAL if no linearization passes through the state."""

    satisfiable: Callable[[Iterable[Operation]], Callable[[Operation], bool]] | None = None
    """Given all operations, returns a function that is false only for an operation that is legal in no state that they
    can reach, in any order and however often each takes place."""

    values_of: Callable[[Operation], tuple[State, ...] | None] | None = None
    """Returns the values that an operation is about. Connect values that share an operation: a linearizable history
    stays linearizable without all operations on one connected group. An operation on no value, (), can always be left
    out; one for which this is None never can."""

    likely_order: Callable[[Sequence[Operation]], Sequence[Operation] | None] | None = field(
        default=None, compare=False
    )
    """Given all relevant operations, returns an order in which they probably took place, without unfinished ones that
    did not, or None. It is replayed before it counts."""

    projections: "Projections | None" = None
    """Simpler models of parts of the state. If a history is linearizable, so is its projection to each part."""

    with_gaps: "Model | None" = None
    """A weaker model under which every subset of a linearizable history is linearizable."""

    relaxed: "Model | None" = field(default=None, compare=False)
    """A weaker model in which an update does not depend on the state that it replaces. What it rejects, this model
    rejects too."""

    find_anomaly: Callable[[Sequence[Operation]], "Anomaly | None"] | None = field(default=None, compare=False)
    """Returns a few operations that contradict each other, found by rules rather than search, or None. There need not
    be a rule for every contradiction, but what a rule names has no linearization."""


@dataclass(frozen=True)
class Model(Hints):
    """A sequential specification: a name, the initial state and a pure step, with optional hints."""

    name: str
    initial: State
    step: Step
    projected_to: tuple[Hashable, ...] = field(default=(), kw_only=True, repr=False)
    """Set by `projected`: the name of the projection, in a tuple."""
    _original: "Model | None" = field(default=None, kw_only=True, compare=False, repr=False)
    """The model as it was first made. `dataclasses.replace` passes it on, along with hints that may no longer fit."""

    def __post_init__(self) -> None:
        """Raise ModelError for a malformed field. Names may be given in any collection."""
        if not isinstance(self.name, str):
            raise ModelError(f"model {self.name!r}: the name must be a string, not {self.name!r}")
        for field_name in ("operations", "reads", "overwrites", "appends"):
            object.__setattr__(self, field_name, names_of(self.name, field_name, getattr(self, field_name)))
        for field_name in ("per_key", "reads_change_state", "single_value", "versioned"):
            given = getattr(self, field_name)
            if not isinstance(given, bool) and (given is not None or field_name != "per_key"):
                raise ModelError(f"model {self.name}: `{field_name}` must be True or False, not {given!r}")
        for field_name in FUNCTIONS:
            given = getattr(self, field_name)
            if not callable(given) and (given is not None or field_name in ("step", "observes")):
                raise ModelError(f"model {self.name}: `{field_name}` must be a function, not {given!r}")
        for field_name, kind in (("with_gaps", Model), ("relaxed", Model), ("projections", Projections)):
            given = getattr(self, field_name)
            if given is not None and not isinstance(given, kind):
                raise ModelError(f"model {self.name}: `{field_name}` must be a {kind.__name__}, not {given!r}")
        if self._original is None:
            object.__setattr__(self, "_original", copy(self))

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401 - whatever the hint is
        """Return a hint by its old name."""
        if name not in RENAMED:
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}", name=name, obj=self)
        _warn_of_old_name(name)
        return getattr(self, RENAMED[name])

    @property
    def splits_keys(self) -> bool:
        """Whether keys are checked separately."""
        return self.per_key is not False

    def is_read_only(self, operation: Operation) -> bool:
        """Return whether the operation leaves every state as it is."""
        return not self.reads_change_state and (operation.f in self.reads or operation.status == "fail")

    def is_relevant(self, operation: Operation) -> bool:
        """Return whether the operation can affect the verdict."""
        return self.observes(operation) and not (operation.status == "info" and operation.f in self.reads)

    def projected(self, name: Hashable) -> "Model":
        """Return the model of one projection, which takes the operations of this model."""
        assert self.projections is not None, "only models with projections are projected"
        project, simpler = self.projections.project, self.projections.model(name)

        def step(state: State, operation: Operation) -> State | Illegal:
            projected = project(name, operation)
            return state if projected is None else simpler.step(state, projected)

        title = f"{self.name}, {name!r} only"
        return Model(title, simpler.initial, step, reads=self.reads, per_key=False, projected_to=(name,))


RENAMED: Final = {
    "anomaly": "find_anomaly",
    "aspects": "projections",
    "extends": "appends",
    "gapped": "with_gaps",
    "hindsight": "normalizer",
    "looks_move": "reads_change_state",
    "loose": "relaxed",
    "part": "footprint",
    "possible": "satisfiable",
    "touches": "values_of",
}
"""The names that hints had in the first release. They still work."""


def _warn_of_old_name(name: str) -> None:
    warn(f"`{name}` of Model is now called `{RENAMED[name]}`", DeprecationWarning, stacklevel=3)


def _accept_old_names(made: Callable[..., None]) -> Callable[..., None]:
    """Return the constructor of Model, such that it also takes hints by their old names."""

    @wraps(made)
    def init(self: Model, *arguments: object, **given: object) -> None:
        for name in RENAMED.keys() & given.keys():
            _warn_of_old_name(name)
            given.setdefault(RENAMED[name], given.pop(name))
        made(self, *arguments, **given)

    return init


Model.__init__ = _accept_old_names(Model.__init__)  # type: ignore[method-assign]

FUNCTIONS = (
    *("step", "observes", "footprint", "commutes", "normalizer", "satisfiable", "values_of"),
    *("likely_order", "find_anomaly"),
)


class Projections(NamedTuple):
    """Named parts of a state, each with a simpler model.

    names: returns the parts that an operation says something about.
    model: returns the model of a part.
    project: returns an operation as the model of a part knows it, or None if it does not concern that part.
    """

    names: Callable[[Operation], Iterable[Hashable]]
    model: Callable[[Hashable], Model]
    project: Callable[[Hashable, Operation], Operation | None]


class Anomaly(NamedTuple):
    """A few operations that contradict each other, the one that completes the contradiction, and an explanation.

    The sentence continues `process 3 read 2`, if it begins with a space or a comma: ` after process 1 wrote 5`.
    `projection` names the part of the state that the contradiction is about, in a tuple, unless it is the whole state.
    `relaxed` says that the `relaxed` model already rejects the operations.
    """

    core: tuple[Operation, ...]
    blocked: Operation
    sentence: str
    projection: tuple[Hashable, ...] = ()
    relaxed: bool = False

    def judge(self, model: Model) -> Model:
        """Return the model that rejects the core by itself."""
        judge = model.projected(self.projection[0]) if self.projection else model
        return judge.relaxed or judge if self.relaxed else judge


def names_of(model: str, field_name: str, given: object) -> frozenset[str]:
    """Return the operation names in a field of a model. Raises ModelError unless it is a collection of strings."""
    if isinstance(given, str):
        raise ModelError(
            f"model {model}: `{field_name}` must be a set of names, not the string {given!r}; use {{{given!r}}}"
        )
    if isinstance(given, Mapping) or not isinstance(given, Iterable):
        raise ModelError(f"model {model}: `{field_name}` must be a set of names, not {given!r}")
    names = list(given)
    odd = next((name for name in names if not isinstance(name, str)), None)
    if odd is not None:
        raise ModelError(f"model {model}: `{field_name}` must be a set of names, but contains {odd!r}")
    return frozenset(names)


def frozen_initial(name: str, value: object) -> State:
    """Return an initial value in the form that values in histories have. Raises ModelError."""
    try:
        initial: State = freeze(value)
    except NotAValueError as error:
        raise ModelError(f"model {name}: the initial value {value!r} {error}") from None
    return initial
