"""Models: the sequential specifications that histories are checked against.

The semantics of a model are its initial state, its pure `step` function, `per_key` and `observes`; changing any of the
four can change a verdict. The other optional fields are hints: promises about the step function that make checks
faster. A true hint does not change a verdict, but a false hint can cause a wrong verdict.

A step function receives values as they were recorded, with lists as tuples and sets as frozensets. It may read an
operation's `f`, `key`, `value`, `result`, `echoed`, `status`, `version` and `actual`, and test whether its `error` is
"mismatch". Operations that agree in all of these fields are treated as equivalent.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import NotAValueError, freeze

Predicate = Callable[[Operation], bool]
State = Hashable
"""The state of a model: any immutable, hashable value."""


class Illegal:
    """The type of ILLEGAL."""

    def __repr__(self) -> str:
        return "ILLEGAL"


ILLEGAL: Final = Illegal()
"""What a model's `step` function returns for an operation that is not legal in the given state."""
Step = Callable[[Any, Operation], State | Illegal]
"""`step(state, operation)` returns the next state, or ILLEGAL if the operation is not legal in that state.

The state is typed Any so that a step function can declare its own type: `step(total: int, ...) -> int | Illegal`.
"""


class ModelError(ValueError):
    """An error for a model that is malformed, does not fit the history, or raised an exception.

    The message is one line.
    """


class NotApplicableError(ModelError):
    """The requested engine cannot decide this model or history."""


def _may_have_taken_effect(operation: Operation) -> bool:
    return operation.status != "fail"


@dataclass(frozen=True, kw_only=True)
class Hints:
    """The optional fields of a model.

    `per_key` and `observes` are semantics: they define which histories are valid. The other fields are hints, which the
    author of the model promises to be true. A false hint can cause an error, a poor explanation or a wrong verdict.
    """

    operations: frozenset[str] = frozenset()
    """All operation names (`f`) that the model accepts. Any other name is an error before the search starts. If the set
    is empty, names are not checked.
    """

    reads: frozenset[str] = frozenset()
    """Names of operations that never change the state. An indeterminate read therefore constrains nothing."""

    overwrites: frozenset[str] = frozenset()
    """Names of blind writes: operations that are always legal, and whose new state does not depend on the old one."""

    per_key: bool | None = None
    """Whether each key is an independent copy of the model. This setting can change the verdict. With True, keys are
    checked separately, and the history is linearizable if and only if each key's history is (Herlihy and Wing's
    locality). With False, all keys share one state. The default, None, normally acts as True. The exception is a model
    whose `step` reads `operation.key`, because it might keep several keys in one state. For such a model, the default
    is to check the history twice, once with True and once with False. If one verdict is valid and the other invalid,
    `check` raises a ModelError that asks you to set `per_key`.
    """

    observes: Callable[[Operation], bool] = _may_have_taken_effect
    """Returns whether an operation constrains or changes the state. The checker ignores an operation if the answer is
    false, so this function can change the verdict. By default, only failed operations are ignored. The function must
    return true for every operation, failed or not, that may have changed the state or reveals something about it.
    """

    datatype: str = ""
    """The data type that `step` implements, such as "queue". Built-in models set it so that the checker can use an
    engine specialized for that type. This hint is ignored if a user replaces `initial`, `step` or `observes`.
    """

    single_value: bool = False
    """Whether the model is a plain register, whose state is one value. `read` returns the value, `write` sets it, and
    `cas` of [old, new] changes it from `old` to `new`.
    """

    versioned: bool = False
    """If True, the state is a pair (value, number of updates so far). Replies report that number as their `version`."""

    reads_change_state: bool = False
    """Whether the model may update its state with what it learns from an operation in `reads`. For example, the model
    `bank` can learn the total amount of money from the first read, and keep that total as its state. An indeterminate
    read has no result, so the model never learns from it.
    """

    appends: frozenset[str] = frozenset()
    """Names of operations that append their value to a string. Set this hint only if the model's state is that string.
    The operations in `reads` must return the whole string, and those in `overwrites` must replace the string with their
    value. Only successful reads may reveal anything about the string. This rules out compare-and-set, whose outcome
    reveals whether the string matched.
    """

    footprint: Callable[[Operation], Hashable] | None = None
    """Returns a name for the part of the state that an operation reads or changes, such as its key. Operations on
    different parts must commute. Without this hint, every operation is assumed to access the whole state.
    """

    commutes: Callable[[Operation], bool] | None = None
    """Returns true for operations whose order does not matter, such as increments that return no total. Each such
    operation must be legal in every state, and any two of them must commute.
    """

    normalizer: Callable[[Iterable[Operation]], Callable[[State], State | Illegal]] | None = None
    """Lets the search merge equivalent states. Given all operations of the history, `normalizer` returns a function
    `normalize(state)`, which gives the state's canonical form. Two states may share a form only if they allow exactly
    the same sequences of the history's operations. For example, suppose that clients append to a string, and the
    history's only read returns "ab". The states "x" and "y" are then equivalent: both allow any append, and neither can
    grow into "ab". `normalize` may also return ILLEGAL for a state that cannot occur in any linearization.
    """

    satisfiable: Callable[[Iterable[Operation]], Callable[[Operation], bool]] | None = None
    """Detects impossible operations, such as a dequeue of a value that was never in the queue. `satisfiable` receives
    all operations of the history, and returns a function `possible(operation)`. That function may return false only if
    `operation` is illegal in every reachable state. A state is reachable if the history's operations can produce it,
    even by being reordered, repeated or left out.
    """

    values_of: Callable[[Operation], tuple[State, ...] | None] | None = None
    """Lets the checker make a counterexample smaller by deleting groups of related operations. Given an operation,
    return the values that it involves. Operations that share a value form a group. For example, return `(5,)` for both
    the enqueue and the dequeue of 5, so that they are deleted together. If you return `(5, 6)` for one operation, all
    operations on 5 or 6 form a single group. Return `()` if the operation can be deleted on its own, or None if it must
    never be deleted. Choose the values so that deleting whole groups never creates a violation in a linearizable
    history.
    """

    likely_order: Callable[[Sequence[Operation]], Sequence[Operation] | None] | None = field(
        default=None, compare=False
    )
    """Given all operations that can affect the verdict, returns a guess at a linearization, or None. The guess leaves
    out the indeterminate operations that did not take effect. The checker verifies the guess by replaying it.
    """

    projections: "Projections | None" = None
    """Divides the state into parts, such as the elements of a set, and gives each part a simpler model (see
    `Projections`). These models must not be stricter than the full model. If the full model accepts a history, each
    part's model must accept that history's operations on the part.
    """

    with_gaps: "Model | None" = None
    """A weaker model that the checker uses while it removes operations to make a counterexample smaller. A removal must
    not create a new violation. For example, removing the write of version 2 makes a register jump from version 1 to 3,
    so the weaker model allows such gaps. The weaker model must accept every subset of the operations of a linearizable
    history.
    """

    relaxed: "Model | None" = field(default=None, compare=False)
    """A weaker model in which no update depends on the previous state. The checker uses it to keep the counterexamples
    from `find_anomaly` small. For example, a counterexample that contains a successful cas from 1 to 2 must normally
    also contain the write of 1. In the weaker model, the cas can succeed whatever the register holds, so the write can
    be left out. The weaker model must accept every history that the original model accepts.
    """

    find_anomaly: Callable[[Sequence[Operation]], "Anomaly | None"] | None = field(default=None, compare=False)
    """A function that recognizes common anomalies, such as a stale read, without searching for a linearization. It
    returns an `Anomaly` with the few operations involved, or None if it finds no anomaly. It may miss anomalies, but it
    must never report one in a linearizable history. The operations that it returns must be impossible to linearize.
    """


@dataclass(frozen=True)
class Model(Hints):
    """A sequential specification: a name, the initial state and a pure function `step`.

    `step(state, operation)` returns the next state, or ILLEGAL. Most other attributes are optional hints: facts about
    the model that let the checker work faster or find smaller counterexamples. A false hint can cause a wrong verdict.

    States must be hashable. `step` may read the operation's `f`, `key`, `value`, `result`, `status`, `version`,
    `actual` and `echoed`, and may test whether its `error` is "mismatch". It must not depend on anything else, because
    the checker treats operations that agree in these fields as interchangeable. For an indeterminate operation, `step`
    returns the state that would follow if the operation took effect.
    """

    name: str
    initial: State
    step: Step
    projected_to: tuple[Hashable, ...] = field(default=(), kw_only=True, repr=False)
    """Marks a model that checks only one part of the state, such as one element of a set. `Model.projected(name)`
    creates such a model for the part `name`, and sets this attribute to `(name,)`. In any other model, it is empty. Do
    not set it yourself.
    """
    _original: "Model | None" = field(default=None, kw_only=True, compare=False, repr=False)
    """The model as first constructed. `dataclasses.replace` copies this field, which lets `validation`
    detect inherited hints that may not hold for the modified model.
    """

    def __post_init__(self) -> None:
        """Raise ModelError for a malformed field. Names may be given in any collection.

        They are stored as frozensets. The first construction also saves a copy in `_original`.
        """
        if not isinstance(self.name, str):
            raise ModelError(f"model {self.name!r}: the name must be a string, not {self.name!r}")
        for field_name in ("operations", "reads", "overwrites", "appends"):
            object.__setattr__(self, field_name, validate_names(self.name, field_name, getattr(self, field_name)))
        for field_name in ("per_key", "reads_change_state", "single_value", "versioned"):
            value = getattr(self, field_name)
            if not isinstance(value, bool) and (value is not None or field_name != "per_key"):
                raise ModelError(f"model {self.name}: `{field_name}` must be True or False, not {value!r}")
        for field_name in FUNCTION_FIELDS:
            value = getattr(self, field_name)
            if not callable(value) and (value is not None or field_name in ("step", "observes")):
                raise ModelError(f"model {self.name}: `{field_name}` must be a function, not {value!r}")
        for field_name, expected_type in (("with_gaps", Model), ("relaxed", Model), ("projections", Projections)):
            value = getattr(self, field_name)
            if value is not None and not isinstance(value, expected_type):
                raise ModelError(f"model {self.name}: `{field_name}` must be a {expected_type.__name__}, not {value!r}")
        if self._original is None:
            object.__setattr__(self, "_original", copy(self))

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
        """Return a model that takes the same operations as this one, but checks only one part of the state.

        `name` is one of the parts that `projections` defines.
        """
        assert self.projections is not None, "only models with projections are projected"
        project = self.projections.project
        simpler = self.projections.model(name)

        def step(state: State, operation: Operation) -> State | Illegal:
            projected = project(name, operation)
            return state if projected is None else simpler.step(state, projected)

        title = f"{self.name}, {name!r} only"
        return Model(title, simpler.initial, step, reads=self.reads, per_key=False, projected_to=(name,))


FUNCTION_FIELDS = (
    *("step", "observes", "footprint", "commutes", "normalizer", "satisfiable", "values_of"),
    *("likely_order", "find_anomaly"),
)


class Projections(NamedTuple):
    """A division of a model's state into named parts, such as the elements of a set, each with a simpler model.

    - `names(operation)` returns the names of the parts that the operation reads or changes.
    - `model(name)` returns the model of a part.
    - `project(name, operation)` translates the operation into an operation of the named part's model. It returns None
      if the operation does not involve the part.
    """

    names: Callable[[Operation], Iterable[Hashable]]
    model: Callable[[Hashable], Model]
    project: Callable[[Hashable, Operation], Operation | None]


class Anomaly(NamedTuple):
    """A few operations that contradict each other, with an explanation.

    A model's `find_anomaly` function returns this type.

    - `core` holds the operations.
    - `blocked` is the operation in `core` that completes the contradiction.
    - `sentence` is the explanation. If it begins with a space or a comma, it is appended to a description of `blocked`.
      For example, if `blocked` is described as "process 3 read 2", the sentence " after process 1 wrote 5" gives
      "process 3 read 2 after process 1 wrote 5".
    - `projection` is normally empty. If the contradiction concerns only one part of the state, such as one element of a
      set, `projection` is a tuple that holds the name of that part (see `Projections`).
    - `relaxed` is true if even the weaker model `Model.relaxed` rejects the operations.
    """

    core: tuple[Operation, ...]
    blocked: Operation
    sentence: str
    projection: tuple[Hashable, ...] = ()
    relaxed: bool = False

    def judge(self, model: Model) -> Model:
        """Return the model with which the checker confirms that the operations in `core` contradict each other.

        This is `model` itself, unless the field `projection` or `relaxed` selects a projected or relaxed variant.
        """
        rejecting = model.projected(self.projection[0]) if self.projection else model
        return rejecting.relaxed or rejecting if self.relaxed else rejecting


def validate_names(model: str, field_name: str, value: object) -> frozenset[str]:
    """Return the operation names in a field of a model. Raises ModelError unless it is a collection of strings."""
    if isinstance(value, str):
        raise ModelError(
            f"model {model}: `{field_name}` must be a set of names, not the string {value!r}; use {{{value!r}}}"
        )
    if isinstance(value, Mapping) or not isinstance(value, Iterable):
        raise ModelError(f"model {model}: `{field_name}` must be a set of names, not {value!r}")
    names = list(value)
    non_string = next((name for name in names if not isinstance(name, str)), None)
    if non_string is not None:
        raise ModelError(f"model {model}: `{field_name}` must be a set of names, but contains {non_string!r}")
    return frozenset(names)


def freeze_initial(name: str, value: object) -> State:
    """Freeze an initial value as the values of a history are frozen. Raises ModelError."""
    try:
        initial: State = freeze(value)
    except NotAValueError as error:
        raise ModelError(f"model {name}: the initial value {value!r} {error}") from None
    return initial
