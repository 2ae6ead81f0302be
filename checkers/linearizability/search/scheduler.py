"""The scheduler of the frontier search: which pass comes next, and what a paused pass needs.

It fills the table cells that the kernel asks for, makes room, and reads the clock. There are two kinds of passes:

- a narrow pass keeps only the most promising configurations; a survivor is a linearization;
- a full pass keeps all configurations, and is exact.

They alternate, each wider or longer than the last of its kind, since a history that one kind settles immediately may
keep the other busy forever. If both take long, a depth-first search (`checkers.linearizability.search.dfs`) takes turns
as well. Where it runs compiled it goes first, except on models that suit the frontier.
"""

from collections.abc import Callable
from heapq import nsmallest
from typing import TYPE_CHECKING

from splitbrain.checkers.budget import Meter, size_of
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.prechecks import FEW_STATES, UNSATISFIABLE, first_unsatisfiable
from splitbrain.checkers.linearizability.search.kernels import frontier as k
from splitbrain.checkers.linearizability.search.kernels.arrays import TRIE_WORDS
from splitbrain.checkers.linearizability.search.layout import Layout, States
from splitbrain.checkers.linearizability.search.state_strings import TextStates
from splitbrain.checkers.linearizability.search.state_table import StateGraph
from splitbrain.checkers.linearizability.search.state_vectors import VectorStates
from splitbrain.checkers.models import State

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.dfs import DepthFirst

ALL = 0  # the width of a pass that keeps all configurations
SHORT, UNLIMITED = 10, 1 << 32  # steps per event
THRIFTY = (64, UNLIMITED, True)  # see `dominance.cost`
PASSES = ((8, UNLIMITED), (ALL, SHORT), (64, UNLIMITED), THRIFTY, (1024, UNLIMITED), (ALL, UNLIMITED))
LATER = 2  # the turn before which rules are tried, and in short histories unsatisfiable operations
DEEP_FROM = 3  # the turn from which on the depth-first search gets a share:
STEPS_PER_DEEP_STEP, CELLS_PER_DEEP_STEP = 20, 3  # one step for so many steps or new cells
MANY_CELLS, DEEP_STEPS_PER_CELL = 10_000, 2  # with so many, states rarely repeat, and going deep is better
HEAD_START, MOST_HEAD_START = 150, 3_000_000  # steps per event and in all; about what the rules would cost
COMPILED_DEEP_STEPS = 4  # for each step of the frontier, which takes about that much longer
WIDE_FIRST = ("register", "versioned-register", "mutex", "kv-unsplit")  # few states, or operations that commute
DEEP_SLICE = 400  # steps at once
DEEP_SHARE = 0.25  # of the bytes left
ENDS = (k.FINISHED, k.REFUTED)  # a pass that ends so cannot be resumed
STATES_SHOWN, FEW_SHOWN = 10_000, 5
BYTES_SHOWN = 500_000  # of all states; printing more would outlast the time limit
BYTES_OF_A_CELL = 300  # of the table
BYTES_OF_A_STATE = 200  # on top of the state itself
LONG = 400  # events from which on unsatisfiable operations are looked for before the first pass
STEPS_BETWEEN_PAUSES = 2000
STEPS_UNTIL_RULES = 4000  # of one pass, beyond one for each event, after which rules are tried out of turn

Refute = Callable[[int, bool], Decision | None]
"""`refute(key, closely)` looks for a quick refutation of the key at that place, without a search of the whole."""


class Frontier:
    """The search of one history, as a whole or key by key."""

    def __init__(
        self,
        columns: Columns,
        graph: States,
        loops: Loops,
        *,
        by_key: bool = False,
        deep: "Callable[[], DepthFirst] | None" = None,
        refute: Refute | None = None,
        most_bytes: int | None = None,
    ) -> None:
        """Lay out the history. `deep` creates the depth-first search. Raises NoRoomError."""
        self.columns = columns
        self._refute = refute
        self._tried: set[tuple[int, int]] = set()
        self._make_deep = deep
        self._deep: DepthFirst | None = None
        self._deep_steps = self._deep_bytes = self._cells = 0
        self._goes_deep_first = isinstance(graph, VectorStates) and graph.model.datatype not in WIDE_FIRST
        self.graph = graph
        self.loops = loops
        self.name = "compiled search" if loops.compiled else "search"
        self.keys = len(columns.keys) if by_key else 1
        self.layout = Layout(columns, graph, loops, self.keys, most_bytes)
        self._answers: dict[int, Answer] = {}
        self._stopped: dict[int, Decision] = {}
        self._settled: Decision | None = None  # other than by a pass

    def of_key(self, place: int, meter: Meter) -> Decision:
        """Return the decision for the key at that place in order of size."""
        while place not in self._stopped and place >= self._key:
            if self._key in self._stopped:
                self.layout.skip_key()
                self._settled = None
            found = self.decide(meter)
            if found is self._settled or found.answer is not Answer.LINEARIZED:
                self._stopped[self._key] = found
        return self._stopped[place] if place in self._stopped else self._linearized(place)

    def decide(self, meter: Meter) -> Decision:
        """Return the decision that goes with `answer`."""
        answer = self.answer(meter)
        if self._settled is not None:
            return self._settled
        return self._linearized(self.keys - 1) if answer is Answer.LINEARIZED else self._stuck(answer)

    def answer(self, meter: Meter) -> Answer:
        """Continue from the current key. Return the answer for the first without a linearization, or for the last."""
        held = meter.bytes
        answer = self._answer(meter)
        meter.bytes = held  # what a search of one key needed does not count against the next
        return answer

    def _answer(self, meter: Meter) -> Answer:
        key, turn, look = self._key, 0, 0 if len(self.columns.events) >= LONG else LATER
        if key in self._answers:
            return self._answers[key]
        if self._goes_deep_first and self._by_head_start(key, meter):
            return self._settle(key)
        while True:
            if (turn == look and self._never_legal()) or (turn in (LATER, DEEP_FROM) and self._by_shortcut(key, turn)):
                return self._settle(key)
            if turn > 0:
                self.layout.start(*PASSES[turn - 1])
            status, within = self._go(meter, deep=self._goes_deep_first or turn >= DEEP_FROM)
            if self._settled is not None:
                return self._settle(key)
            if status == k.FINISHED:
                return Answer.LINEARIZED
            if self._key != key:
                key, turn = self._key, 0
            if not within:
                self._answers[key] = Answer.EXHAUSTED
            elif status == k.REFUTED and not self.layout.now.cut:
                self._answers[key] = Answer.REFUTED
            if key in self._answers:
                return self._answers[key]
            turn += 1

    @property
    def _key(self) -> int:
        return self.layout.now.key

    def _settle(self, key: int) -> Answer:
        assert self._settled is not None
        self._answers[key] = self._settled.answer
        return self._settled.answer

    def _by_head_start(self, key: int, meter: Meter) -> bool:
        """Return whether going deep or the rules settle the key. Rules are preferred, since they name a core."""
        events = len(self.columns.events)
        steps = min(HEAD_START * events, MOST_HEAD_START + SHORT * events)
        self._went_deep(meter.at_most(2 * steps) // 2, meter)  # at most half of what is left
        found = self._settled
        if (found is None or found.answer is Answer.REFUTED) and not self._by_shortcut(key, LATER):
            self._settled = found
        return self._settled is not None

    def _deep_turn(self) -> int:
        """Return the steps that the depth-first search is due, or 0 while they are few."""
        steps = self.layout.now.steps
        earned = steps * COMPILED_DEEP_STEPS if self._goes_deep_first else steps // STEPS_PER_DEEP_STEP
        earned += self._cells // CELLS_PER_DEEP_STEP + max(0, self._cells - MANY_CELLS) * DEEP_STEPS_PER_CELL
        if earned - self._deep_steps < DEEP_SLICE:
            return 0
        due, self._deep_steps = earned - self._deep_steps, earned
        return due

    def _went_deep(self, due: int, meter: Meter) -> bool:
        """Return whether the depth-first search decides the history within that many more steps."""
        if self._make_deep is None or due <= 0:
            return False
        if self._deep is None:
            self._deep = self._make_deep()
            if meter.budget.bytes is not None:
                self._deep.most_bytes = min(self._deep.most_bytes, int(DEEP_SHARE * (meter.budget.bytes - meter.bytes)))
        found = self._deep.go(due, meter)
        meter.bytes += self._deep.bytes - self._deep_bytes
        self._deep_bytes, self._settled = self._deep.bytes, found
        if found is not None or self._deep.gave_up:
            meter.bytes -= self._deep_bytes
            self._make_deep = self._deep = None
        return found is not None

    def _by_shortcut(self, key: int, turn: int) -> bool:
        """Return whether a quick refutation settles the key."""
        if (key, turn) in self._tried or self._refute is None:
            return False
        self._tried.add((key, turn))
        self._settled = self._refute(key, turn != LATER)
        return self._settled is not None

    def _never_legal(self) -> bool:
        """Return whether an operation that returned is legal in no reachable state, which settles the key."""
        graph = self.graph
        if isinstance(graph, TextStates):
            return False
        blocked = first_unsatisfiable(self.columns, graph.model)
        if blocked >= 0:
            no = Answer.REFUTED
            self._settled = Decision(no, self.name, core=(blocked,), sentence=UNSATISFIABLE, blocked=blocked)
        return blocked >= 0

    def _go(self, meter: Meter, deep: bool) -> tuple[int, bool]:
        """Run until a pass ends before the next key is reached. Return why, and whether the budget lasts.

        If `deep`, the depth-first search takes steps in between, and may settle the key.
        """
        layout = self.layout
        meter.bytes += layout.bytes + layout.bytes_beside
        first = steps = layout.now.steps
        within = True
        while within:
            before, left, key = steps, meter.steps_left, self._key
            status = layout.run(min(STEPS_BETWEEN_PAUSES, STEPS_BETWEEN_PAUSES if left is None else left))
            steps = layout.now.steps
            first = first if key == self._key else steps
            within = meter.spend(steps - before) and meter.read_clock()
            if status in ENDS or (status == k.PAUSED and steps > layout.now.pass_limit):
                break
            if within:
                within = self._help(status, meter)
            if within and deep and self._went_deep(self._deep_turn(), meter):
                break
            if within and steps - first > STEPS_UNTIL_RULES + layout.now.event and self._by_shortcut(self._key, LATER):
                break
        meter.bytes -= layout.bytes + layout.bytes_beside
        return status, within or status in ENDS

    def _help(self, status: int, meter: Meter) -> bool:
        """Provide what the search stopped for. Return whether the budget lasts."""
        if status == k.WANTED and isinstance(self.graph, VectorStates):
            pool = self.graph.pool
            return _grown(pool.grow, pool.bytes, 2 * pool.bytes, meter)
        if status == k.WANTED:
            return self._fill(self.layout.now.wanted_kind, self.layout.now.wanted_state, meter)
        if status == k.FULL:
            return _grown(self.layout.grow, self.layout.bytes, self.layout.bytes_when_grown, meter)
        if status == k.CRAMPED:
            assert isinstance(self.graph, TextStates), "only a trie runs out of nodes"
            self.graph.grow()
            return meter.spend(0, self.loops.word_bytes * TRIE_WORDS * self.graph.room)
        return True

    def _stuck(self, answer: Answer) -> Decision:
        """Return the decision for the current key: refuted or exhausted."""
        now = self.layout.now
        states = self._states(None if answer is Answer.REFUTED else FEW_SHOWN)
        if answer is Answer.REFUTED:
            return Decision(answer, self.name, blocked=self.layout.blocked(), states=states)
        reached = f"{now.event} of {now.event_count} events"
        widest = max(now.widest, now.worklist_size)  # including those of the current return
        progress = f"{reached}, up to {widest} configurations"
        return Decision(answer, self.name, states=states, progress=progress)

    def _fill(self, kind: int, state: int, meter: Meter) -> bool:
        """Ask the model for the missing cell and, while states are few, for those of all open operations."""
        graph = self.graph
        assert isinstance(graph, StateGraph), "a trie has all transitions"
        before, states = len(graph.table), len(graph.states)
        graph.step(kind, state)
        if len(graph.states) <= FEW_STATES:
            for other in self.layout.open_kinds():
                graph.step(other, state)
        self._cells += len(graph.table) - before
        new = sum(BYTES_OF_A_STATE + size_of(state) for state in graph.states[states:])
        return meter.spend(0, new + BYTES_OF_A_CELL * (len(graph.table) - before))

    def _states(self, most: int | None) -> tuple[State, ...]:
        """Return the states at the current return, sorted by their text as far as they will be shown, or none."""
        states, size = {}, 0
        for number in self.layout.states(STATES_SHOWN):
            states[number] = self.graph.state(number)
            if (size := size + size_of(states[number])) > BYTES_SHOWN:
                return ()
        first = nsmallest(most or len(states), states, key=lambda number: repr(states[number]))
        return tuple(states.pop(number) for number in first) + tuple(states.values())

    def _linearized(self, place: int) -> Decision:
        """Return the decision that the key at that place is linearizable, with its witness."""
        return Decision(Answer.LINEARIZED, self.name, order=self.layout.order(place))


def _grown(grow: Callable[[], None], old: int, new: int, meter: Meter) -> bool:
    """Move from `old` bytes to `new` ones if the budget has room for both, and return whether it has."""
    within = meter.spend(0, new)
    if within:
        grow()
    meter.bytes -= old if within else new
    return within
