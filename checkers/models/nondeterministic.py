"""Models whose step has several possible outcomes."""

from collections.abc import Callable, Iterable
from typing import Any, NoReturn

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.models.mistakes import MisuseError, find_misuse, suggest_hashable
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State, validate_names

Steps = Callable[[Any, Operation], Iterable[State]]
STEPS_ADVICE = "return a list of every state that may follow, empty if the operation is illegal"


def nondeterministic(
    name: str,
    initial: Iterable[State],
    steps: Steps,
    *,
    reads: Iterable[str] = frozenset(),
    per_key: bool | None = None,
) -> Model:
    """Return a model in which an operation may lead to any of several states.

    - `initial` lists the possible initial states.
    - `steps(state, operation)` returns every state that may follow, or no states if the operation is illegal.
    - `reads` names the read-only operations. An indeterminate read constrains nothing.
    - `per_key` is the same as `Model.per_key`.

    The returned model is deterministic, so that every engine can check it: its state is the set of all states that are
    still possible (the subset construction). Even a read can change that set, by ruling some states out.
    """
    start = _validate_initial_states(name, initial)
    return Model(
        name,
        start,
        SubsetStep(steps, start),
        per_key=per_key,
        reads=validate_names(name, "reads", reads),
        reads_change_state=True,
    )


class SubsetStep:
    """The step from one set of states to the next."""

    calls_user_code = True
    """Marks this callable as running user code; see `validation.is_built_in`."""

    def __init__(self, steps: Steps, start: Iterable[State]) -> None:
        self.steps = steps
        self._initial = [_unwrap_state(state) for state in start]

    def __call__(self, states: Iterable[State], operation: Operation) -> State | Illegal:
        """Return every state that may follow one of these, or ILLEGAL if there is none."""
        after = frozenset(
            _wrap_state(successor)
            for state in states
            for successor in self._compute_successors(_unwrap_state(state), operation)
        )
        return after or ILLEGAL

    def _compute_successors(self, state: State, operation: Operation) -> Iterable[State]:
        """Call the user's `steps` and validate the states that it returns. Raises MisuseError."""
        returned: object = self.steps(state, operation)
        if isinstance(returned, str | bytes | dict) or not isinstance(returned, Iterable) or isinstance(returned, type):
            mistake = find_misuse(returned, ())
            _raise_misuse(mistake.returned if mistake is not None else repr(returned))
        after = list(returned)
        for successor in after:
            mistake = find_misuse(successor, self._initial)
            if isinstance(successor, Illegal):
                _raise_misuse("a list that contains ILLEGAL")
            if mistake is not None:
                _raise_misuse(f"{mistake.returned} for one of the states")
            try:
                _ = {successor}
            except TypeError as error:
                raise MisuseError(f"it returned an unhashable state: {error}; {suggest_hashable(successor)}") from None
        return after


def _raise_misuse(returned: str) -> NoReturn:
    """Raise MisuseError about a bad result of the user's `steps`, which `returned` describes."""
    raise MisuseError(f"it returned {returned}; {STEPS_ADVICE}")


class _TypedState:
    """A wrapper of a state, so that a set keeps it apart from equal states of other types, such as True and 1."""

    __slots__ = ("key", "state")

    def __init__(self, key: object, state: State) -> None:
        self.key = key
        self.state = state

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _TypedState) and self.key == other.key

    def __hash__(self) -> int:
        return self.key.__hash__()

    def __repr__(self) -> str:
        return repr(self.state)


def _wrap_state(state: State) -> State:
    """Return the state, wrapped in `_TypedState` if it could equal a state of another type."""
    key = exact_key(state)
    return state if key is state else _TypedState(key, state)


def _unwrap_state(state: State) -> State:
    """Undo `_wrap_state`: return the user's own state."""
    return state.state if isinstance(state, _TypedState) else state


def _validate_initial_states(name: str, initial: object) -> frozenset[State]:
    """Return the states that a model may begin in. Raises ModelError if they are malformed."""
    prefix = f"model {name}: `initial` must list every state that the model may begin in"
    if isinstance(initial, str | bytes | dict) or not isinstance(initial, Iterable):
        raise ModelError(f"{prefix}; expected a list of hashable states, not {initial!r}")
    states = list(initial)
    try:
        _ = {*states}
        start = frozenset(map(_wrap_state, states))
    except TypeError as error:
        raise ModelError(f"{prefix}: {error}") from None
    if not start:
        raise ModelError(f"{prefix}; there must be at least one")
    return start
