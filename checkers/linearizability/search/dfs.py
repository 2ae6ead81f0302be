"""A depth-first search that runs in slices, so that it can alternate with the frontier search.

It finds a linearization quickly if there are many but states rarely repeat, as in queues and stacks, where the frontier
would keep growing. It executes the bytecode of a built-in model, and otherwise calls the model's step function.
"""

from dataclasses import fields
from functools import partial

from splitbrain.checkers.budget import Meter, estimate_size
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import as_words
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.kernels.c_types import WORD_BYTES, make_array
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.search.kernels import dfs as k
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE
from splitbrain.checkers.linearizability.search.kernels.vector_set import FIRST
from splitbrain.checkers.linearizability.search.table import classify_operation
from splitbrain.checkers.linearizability.search.vectors import VectorPool, VectorStates
from splitbrain.checkers.models import Illegal, Model, State

NAME = "depth-first search"
BYTES_PER_STATE = 150  # on top of the state itself
WORDS_PER_OPERATION = 13
MAX_BYTES = 1 << 29  # the search gives up above this
STEPS_PER_CALL = 50_000
MAX_CACHED_TRANSITIONS = 1 << 14


class DepthFirstSearch:
    """A search of one history that can be paused."""

    def __init__(self, history: History, model: Model, vectors: VectorStates | None = None) -> None:
        columns = history.columns
        self.model = model
        self._kinds = columns.kinds
        self._vectors = vectors
        self._scalars = make_array(k.REGISTERS)
        self._arrays = k.DfsArrays(
            self._scalars,
            columns.events,
            vectors.flags if vectors else as_words([classify_operation(model, kind) for kind in columns.kinds]),
            make_array(len(columns.events) + 1),
            make_array(len(columns.events) + 1),
            columns.kind,
            **{field.name: make_array(len(history) + 1) for field in fields(k.DfsArrays)[6:]},
        )
        k.build_event_list(self._arrays, make_array(len(columns.kinds), -1))
        self._arrays.state[0] = FIRST if vectors else 0
        self._seen = VectorPool([0, self._arrays.state[0]])
        self._reached = VectorPool(vectors.encoding.initial if vectors else ())
        self._normalize = model.normalizer([*filter(model.is_relevant, history)]) if model.normalizer else None
        self._states: list[State] = [model.initial]
        self._numbers: dict[object, int] = {exact_key(model.initial): 0}
        self._transitions: dict[tuple[int, int], int] = {}
        self.bytes = WORDS_PER_OPERATION * WORD_BYTES * len(history)
        self.max_bytes = MAX_BYTES
        self.gave_up = False
        """Whether it ran out of memory."""

    def resume(self, steps: int, meter: Meter) -> Decision | None:
        """Continue for that many steps. Return the decision, or None if there is none yet or the search gave up."""
        arrays = self._arrays
        scalars = self._scalars
        end = meter.steps + steps
        while not scalars[k.ENDED]:
            if meter.steps >= end or meter.exhausted or not self._grow_pools():
                return None
            max_steps = max(1, meter.at_most(min(STEPS_PER_CALL, end - meter.steps)))
            if self._vectors:
                meter.spend(k.run_steps(arrays, self._seen.words, self._vectors.rows, self._reached.words, max_steps))
            else:
                k.run_model_steps(arrays, self._seen.words, partial(self._step, meter), max_steps)
        name = "compiled search" if self._vectors else NAME
        if scalars[k.ENDED] == k.FOUND:
            return Decision(Answer.LINEARIZABLE, name, order=as_words(arrays.taken[: scalars[k.DEPTH]]))
        if not self._vectors:
            return Decision(Answer.NOT_LINEARIZABLE, name)
        blocked = ~int(arrays.events[scalars[k.FURTHEST] - 1])
        return Decision(Answer.NOT_LINEARIZABLE, name, blocked=blocked, is_exhaustive=True)

    def _grow_pools(self) -> bool:
        """Double each pool that is full. Return false, and give up, if that would exceed `max_bytes`."""
        full = [pool for pool in (self._seen, self._reached) if pool.is_full]
        self.gave_up = self.bytes + sum(2 * pool.bytes for pool in full) > self.max_bytes
        if self.gave_up:
            return False
        for pool in full:
            self.bytes += pool.bytes
            pool.grow()
        return True

    def _step(self, meter: Meter, kind: int, before: int) -> int:
        """Return the next state for the kernel, and stop it once the budget is spent or the memory is full."""
        after = self._transitions.get((kind, before))
        if after is None:
            if len(self._transitions) == MAX_CACHED_TRANSITIONS:
                self._transitions.clear()
            after = self._transitions[kind, before] = self._compute_next_state(kind, before)
        if not meter.spend() or self.bytes > self.max_bytes:
            self._scalars[k.STOP] = 1
        return after

    def _compute_next_state(self, kind: int, before: int) -> int:
        """Return the number of the normalized state after the model's step, or ILLEGAL_STATE. Stores a new state."""
        state = self.model.step(self._states[before], self._kinds[kind])
        if self._normalize is not None and not isinstance(state, Illegal):
            state = self._normalize(state)
        if isinstance(state, Illegal):
            return ILLEGAL_STATE
        number = self._numbers.setdefault(exact_key(state), len(self._states))
        if number == len(self._states):
            self._states.append(state)
            self.bytes += BYTES_PER_STATE + estimate_size(state)
        return number
