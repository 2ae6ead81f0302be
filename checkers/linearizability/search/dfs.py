"""A depth-first search (`kernels.dfs`) that runs in slices, so that it can alternate with the frontier search.

It finds a linearization quickly where there are many but states rarely repeat, as in queues and stacks, for which the
frontier would keep growing. With the programs of a built-in model it runs compiled; otherwise it calls the step.
"""

from splitbrain.checkers.budget import Meter, size_of
from splitbrain.checkers.history import History
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.jit.loader import interpreted
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.search.kernels import dfs as k
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE
from splitbrain.checkers.linearizability.search.kernels.vector_set import FIRST
from splitbrain.checkers.linearizability.search.state_table import flag
from splitbrain.checkers.linearizability.search.state_vectors import VectorStates
from splitbrain.checkers.linearizability.search.vector_pool import Pool
from splitbrain.checkers.models import Illegal, Model, State

NAME = "depth-first search"
BYTES_OF_A_STATE = 150  # on top of the state itself
WORDS_OF_AN_OPERATION = 13
MOST_BYTES = 1 << 29  # after which it gives up
STEPS_AT_ONCE = 50_000


class DepthFirst:
    """A search of one history that can be paused."""

    def __init__(self, history: History, model: Model, vectors: VectorStates | None = None) -> None:
        columns, loops = history.columns, vectors.loops if vectors else interpreted()
        self.model, self._kinds, self._vectors, self._loops = model, columns.kinds, vectors, loops
        self._d = k.Descent(
            loops.filled(k.REGISTERS, 0),
            loops.view(columns.events),
            vectors.flags if vectors else [flag(model, kind) for kind in columns.kinds],
            loops.filled(len(columns.events) + 1, 0),
            loops.filled(len(columns.events) + 1, 0),
            loops.view(columns.kind),
            **{name: loops.filled(len(history) + 1, 0) for name in k.Descent._fields[6:]},
        )
        loops.lean(k.link)(self._d, loops.filled(len(columns.kinds), -1))
        self._d.state[0] = FIRST if vectors else 0
        self._seen = Pool([0, self._d.state[0]], loops)
        self._reached = Pool(vectors.encoding.initial if vectors else (), loops)
        self._merged = model.normalizer([*filter(model.is_relevant, history)]) if model.normalizer else None
        self._states: list[State] = [model.initial]
        self._numbers: dict[object, int] = {exact_key(model.initial): 0}
        self.bytes, self.most_bytes = WORDS_OF_AN_OPERATION * loops.word_bytes * len(history), MOST_BYTES
        self.gave_up = False
        """Whether it ran out of memory."""

    def go(self, steps: int, meter: Meter) -> Decision | None:
        """Continue for that many steps. Return the decision, or None if there is none yet or the search gave up."""
        d, end = self._d, meter.steps + steps
        while not d.now[k.ENDED]:
            if meter.steps >= end or meter.exhausted or not self._make_room():
                return None
            if self._vectors:
                most = max(1, meter.at_most(min(STEPS_AT_ONCE, end - meter.steps)))
                descend = self._loops.lean(k.descend)
                meter.spend(descend(d, self._seen.words, self._vectors.rows, self._reached.words, most))
            elif (operation := k.choose(d)) >= 0:
                k.follow(d, self._seen.words, operation, self._after(d.kind[operation], d.state[d.now[k.DEPTH]]))
                meter.spend()
        name = "compiled search" if self._vectors else NAME
        if d.now[k.ENDED] == k.FOUND:
            return Decision(Answer.LINEARIZED, name, order=self._loops.words(d.taken[: d.now[k.DEPTH]]))
        return Decision(Answer.REFUTED, name, blocked=~int(d.events[d.now[k.FURTHEST] - 1]) if self._vectors else -1)

    def _make_room(self) -> bool:
        full = [pool for pool in (self._seen, self._reached) if pool.is_full]
        self.gave_up = self.bytes + sum(2 * pool.bytes for pool in full) > self.most_bytes
        for pool in () if self.gave_up else full:
            self.bytes += pool.bytes
            pool.grow()
        return not self.gave_up

    def _after(self, kind: int, before: int) -> int:
        """Return the number of the state that the model's step leads to."""
        state = self.model.step(self._states[before], self._kinds[kind])
        if self._merged is not None and not isinstance(state, Illegal):
            state = self._merged(state)
        if isinstance(state, Illegal):
            return ILLEGAL_STATE
        number = self._numbers.setdefault(exact_key(state), len(self._states))
        if number == len(self._states):
            self._states.append(state)
            self.bytes += BYTES_OF_A_STATE + size_of(state)
        return number
