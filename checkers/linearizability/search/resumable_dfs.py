"""A depth-first search that runs in slices, so that it can alternate with the frontier search.

It finds a linearization quickly if there are many but states rarely repeat, as in queues and stacks, where the frontier
would keep growing. It runs compiled on the bytecode of a built-in model, and otherwise calls the model's step function.
"""

from splitbrain.checkers.budget import Meter, estimate_size
from splitbrain.checkers.history import History
from splitbrain.checkers.history.hashable_values import exact_key
from splitbrain.checkers.jit.load_backend import get_python_backend
from splitbrain.checkers.linearizability.engine_result import Answer, Decision
from splitbrain.checkers.linearizability.search.kernels import dfs as k
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE
from splitbrain.checkers.linearizability.search.kernels.vector_set import FIRST
from splitbrain.checkers.linearizability.search.state_vectors import VectorStates
from splitbrain.checkers.linearizability.search.transition_table import classify_operation
from splitbrain.checkers.linearizability.search.vector_set_memory import VectorPool
from splitbrain.checkers.models import Illegal, Model, State

NAME = "depth-first search"
BYTES_PER_STATE = 150  # on top of the state itself
WORDS_PER_OPERATION = 13
MAX_BYTES = 1 << 29  # the search gives up above this
STEPS_PER_CALL = 50_000


class DepthFirstSearch:
    """A search of one history that can be paused."""

    def __init__(self, history: History, model: Model, vectors: VectorStates | None = None) -> None:
        columns, backend = history.columns, vectors.backend if vectors else get_python_backend()
        self.model, self._kinds, self._vectors, self._backend = model, columns.kinds, vectors, backend
        self._arrays = k.DfsArrays(
            backend.filled(k.REGISTERS, 0),
            backend.view(columns.events),
            vectors.flags if vectors else [classify_operation(model, kind) for kind in columns.kinds],
            backend.filled(len(columns.events) + 1, 0),
            backend.filled(len(columns.events) + 1, 0),
            backend.view(columns.kind),
            **{name: backend.filled(len(history) + 1, 0) for name in k.DfsArrays._fields[6:]},
        )
        backend.compile_inline(k.build_event_list)(self._arrays, backend.filled(len(columns.kinds), -1))
        self._arrays.state[0] = FIRST if vectors else 0
        self._seen = VectorPool([0, self._arrays.state[0]], backend)
        self._reached = VectorPool(vectors.encoding.initial if vectors else (), backend)
        self._normalize = model.normalizer([*filter(model.is_relevant, history)]) if model.normalizer else None
        self._states: list[State] = [model.initial]
        self._numbers: dict[object, int] = {exact_key(model.initial): 0}
        self.bytes, self.max_bytes = WORDS_PER_OPERATION * backend.word_bytes * len(history), MAX_BYTES
        self.gave_up = False
        """Whether it ran out of memory."""

    def resume(self, steps: int, meter: Meter) -> Decision | None:
        """Continue for that many steps. Return the decision, or None if there is none yet or the search gave up."""
        arrays, end = self._arrays, meter.steps + steps
        while not arrays.scalars[k.ENDED]:
            if meter.steps >= end or meter.exhausted or not self._grow_pools():
                return None
            if self._vectors:
                max_steps = max(1, meter.at_most(min(STEPS_PER_CALL, end - meter.steps)))
                run_steps = self._backend.compile_inline(k.run_steps)
                meter.spend(run_steps(arrays, self._seen.words, self._vectors.rows, self._reached.words, max_steps))
            elif (operation := k.choose_operation(arrays)) >= 0:
                k.try_operation(
                    arrays,
                    self._seen.words,
                    operation,
                    self._compute_next_state(arrays.kind[operation], arrays.state[arrays.scalars[k.DEPTH]]),
                )
                meter.spend()
        name = "compiled search" if self._vectors else NAME
        if arrays.scalars[k.ENDED] == k.FOUND:
            return Decision(
                Answer.LINEARIZABLE, name, order=self._backend.to_words(arrays.taken[: arrays.scalars[k.DEPTH]])
            )
        if not self._vectors:
            return Decision(Answer.NOT_LINEARIZABLE, name)
        blocked = ~int(arrays.events[arrays.scalars[k.FURTHEST] - 1])
        return Decision(Answer.NOT_LINEARIZABLE, name, blocked=blocked, is_exhaustive=True)

    def _grow_pools(self) -> bool:
        """Double each pool that is full. Return false, and give up, if that would exceed `max_bytes`."""
        full = [pool for pool in (self._seen, self._reached) if pool.is_full]
        self.gave_up = self.bytes + sum(2 * pool.bytes for pool in full) > self.max_bytes
        for pool in () if self.gave_up else full:
            self.bytes += pool.bytes
            pool.grow()
        return not self.gave_up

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
