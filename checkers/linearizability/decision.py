"""The decision of an engine: its answer, its evidence, and what it guarantees about that evidence."""

from collections.abc import Sequence
from enum import Enum

import msgspec

from splitbrain.checkers.kernels.c_types import Words
from splitbrain.checkers.models import Model, State
from splitbrain.checkers.models.model import Anomaly

QUEUE_ENGINE = "put-and-take"  # here, so that the dispatcher can name the engine without importing it


class Answer(Enum):
    """The answer of an engine, which is not a verdict until it has been verified."""

    LINEARIZABLE = "linearizable"
    NOT_LINEARIZABLE = "not linearizable"
    OUT_OF_BUDGET = "out of budget"


class Decision(msgspec.Struct, frozen=True):
    """An answer and its evidence. Operations are given as indexes into the history that was decided."""

    answer: Answer
    engine: str
    """The name to report. Code that depends on the engine uses the guarantees below instead."""
    why: str = ""
    """Why this engine was chosen."""
    progress: str = ""
    """How far the engine got before the budget ran out."""

    order: Sequence[int] = ()
    """A linearization, without the indeterminate operations that did not take effect."""
    replayed: bool = False
    """Whether `order` has already passed `witness.replay`."""
    rows: tuple[int, Words, Words] | None = None
    """The encoded operations of a queue or stack, on which `order` can be replayed quickly."""

    blocked: int = -1
    """An operation such that the history up to its return is not linearizable, or -1."""
    states: tuple[State, ...] = ()
    """The states that were possible where the engine stopped."""
    core: Sequence[int] = ()
    """Operations that contradict each other."""
    sentence: str = ""
    """How the core contradicts itself."""
    core_model: Model | None = None
    """The model that rejects the core, if it is not the model of the history."""
    anomaly: Anomaly | None = None
    """What the model's rules returned, if they named the core."""

    is_exhaustive: bool = False
    """The engine tried every order, and stopped at the first return that left no configuration."""
    rejected_only_a_part: bool = False
    """The engine rejected a projection or a segment. Searching the whole history may be infeasible."""
    core_must_not_shrink: bool = False
    """`sentence` refers to every operation of the core, so none may be deleted. `blocked` may be outside of it."""
    core_conflicts_by_version: bool = False
    """The core is a pair of replies whose versions conflict, whatever states were possible."""

    @property
    def core_holds_in_prefix(self) -> bool:
        """Whether the core, with only the outcomes known when `blocked` returned, is a counterexample as it is."""
        return self.core_must_not_shrink or self.anomaly is not None
