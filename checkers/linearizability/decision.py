"""What an engine says of a history."""

from collections.abc import Sequence
from enum import Enum

import msgspec

from splitbrain.checkers.linearizability.search.kernels.arrays import Integers
from splitbrain.checkers.models import Model, State
from splitbrain.checkers.models.model import Anomaly

PUT_AND_TAKE = "put-and-take"


class Answer(Enum):
    """How an engine ended."""

    LINEARIZED = "linearized"
    REFUTED = "refuted"
    EXHAUSTED = "exhausted"


class Decision(msgspec.Struct, frozen=True):
    """An answer and its evidence. Operations are places in the history that was asked about.

    `order` is a linearization, without the operations that did not happen. `core` are operations that contradict each
    other, and `sentence` says how. `blocked` is an operation such that the history up to its return has no
    linearization, or -1; `states` are all states that were possible just before. `why` says why this engine decided,
    `progress` how far an exhausted search got. `judge` is the model that rejects the core, if a rule has named it, and
    `anomaly` is what that rule returned.
    `replayed` says that `order` has passed `replay` already; `rows` are the `put_and_take_rows` to replay it on.
    """

    answer: Answer
    engine: str
    why: str = ""
    order: Sequence[int] = ()
    core: Sequence[int] = ()
    sentence: str = ""
    blocked: int = -1
    states: tuple[State, ...] = ()
    progress: str = ""
    judge: Model | None = None
    anomaly: Anomaly | None = None
    replayed: bool = False
    rows: tuple[int, Integers, Integers] | None = None
