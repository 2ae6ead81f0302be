"""Models whose step has several possible outcomes."""

from collections.abc import Callable, Iterable
from typing import Any, NoReturn

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State, names_of
from splitbrain.checkers.models.user_errors import MisuseError, hashable_instead, misuse

Steps = Callable[[Any, Operation], Iterable[State]]
EXPECTED = "return a list of every state that may follow, empty if the operation is illegal"


def nondeterministic(
    name: str,
    initial: Iterable[State],
    steps: Steps,
    *,
    reads: Iterable[str] = frozenset(),
    per_key: bool | None = None,
) -> Model:
    """Return a model whose `steps` return every state that may follow, or none if the operation is illegal.

    Its state is the set of all states that it may be in (the subset construction), so that every engine can check it. A
    read can therefore change the state, by ruling some out. An unfinished operation in `reads` constrains nothing.
    """
    start = _first(name, initial)
    return Model(
        name,
        start,
        SubsetStep(steps, start),
        per_key=per_key,
        reads=names_of(name, "reads", reads),
        reads_change_state=True,
    )


class SubsetStep:
    """The step from one set of states to the next."""

    users = True
    """Calls a user's function."""

    def __init__(self, steps: Steps, start: Iterable[State]) -> None:
        self.steps = steps
        self._initial = [_unwrapped(state) for state in start]

    def __call__(self, states: Iterable[State], operation: Operation) -> State | Illegal:
        """Return every state that may follow one of these, or ILLEGAL if there is none."""
        after = frozenset(_wrapped(one) for state in states for one in self._after(_unwrapped(state), operation))
        return after or ILLEGAL

    def _after(self, state: State, operation: Operation) -> Iterable[State]:
        found: object = self.steps(state, operation)
        if isinstance(found, str | bytes | dict) or not isinstance(found, Iterable) or isinstance(found, type):
            wrong = misuse(found, ())
            _refuse(wrong.returned if wrong is not None else repr(found))
        after = list(found)
        for one in after:
            wrong = misuse(one, self._initial)
            if isinstance(one, Illegal):
                _refuse("a list that contains ILLEGAL")
            if wrong is not None:
                _refuse(f"{wrong.returned} for one of the states")
            try:
                _ = {one}
            except TypeError as error:
                raise MisuseError(f"it returned an unhashable state: {error}; {hashable_instead(one)}") from None
        return after


def _refuse(gave: str) -> NoReturn:
    raise MisuseError(f"it returned {gave}; {EXPECTED}")


class _Exact:
    """A state in a set with others that are equal but of other types, such as True and 1."""

    __slots__ = ("name", "state")

    def __init__(self, name: object, state: State) -> None:
        self.name, self.state = name, state

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Exact) and self.name == other.name

    def __hash__(self) -> int:
        return self.name.__hash__()

    def __repr__(self) -> str:
        return repr(self.state)


def _wrapped(state: State) -> State:
    """Return the state as an element of a set: wrapped if a state of another type may equal it."""
    name = exact_key(state)
    return state if name is state else _Exact(name, state)


def _unwrapped(state: State) -> State:
    return state.state if isinstance(state, _Exact) else state


def _first(name: str, initial: object) -> frozenset[State]:
    """Return the states that a model may begin in. Raises ModelError if they are malformed."""
    says = f"model {name}: `initial` must list every state that the model may begin in"
    if isinstance(initial, str | bytes | dict) or not isinstance(initial, Iterable):
        raise ModelError(f"{says}; expected a list of hashable states, not {initial!r}")
    states = list(initial)
    try:
        _ = {*states}
        start = frozenset(map(_wrapped, states))
    except TypeError as error:
        raise ModelError(f"{says}: {error}") from None
    if not start:
        raise ModelError(f"{says}; there must be at least one")
    return start
