"""What the checker of a property can find on one key."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.checkers.history import History, Key, Operation
from splitbrain.checkers.history.clocks import WrongClock
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.replies.types import ADVICE
from splitbrain.checkers.models.schema import type_of


class Contradiction(NamedTuple):
    """A violation: `blocked` contradicts `others`, as `sentence` explains."""

    key: Key
    anomaly: AnomalyName
    sentence: str
    blocked: Operation
    others: Sequence[Operation] = ()


class Undecided(NamedTuple):
    """The history shows neither that the property holds nor that it is violated.

    `lacks_operations` is true if all that it holds was checked, and only further operations could decide.
    """

    key: Key
    reason: str
    lacks_operations: bool = False


class Caveat(NamedTuple):
    """A `clause` that a valid verdict must include, because it limits what was checked.

    `excuses` are the entries of the run's ledger without which there would have been a violation.
    """

    clause: str
    excuses: Sequence[WrongClock] = ()


Finding = Contradiction | Undecided


def require_written_type(
    history: History, op: Operation, value: object, written: Iterable[object], returned: Iterable[object]
) -> None:
    """Raise ModelError for an unexpected value if no returned value has the type of a written one.

    As in `models.replies.types`, the client is then more likely at fault than the system.
    """
    examples = {type_of(other): other for other in written}
    if examples and examples.keys().isdisjoint(map(type_of, returned)):
        problem = f"unlike all written values, such as {format_value(next(iter(examples.values())))}"
        raise ModelError(f"{history.where(op)}: {format_value(value)} is {type_of(value)}, {problem}; {ADVICE}")
