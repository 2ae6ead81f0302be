"""Schedule the passes of the frontier search, and serve the requests of a paused pass.

The scheduler grows the kernel's arrays, reads the clock, and is called back for each new transition of a model. There
are two kinds of passes:

- A beam pass keeps only the most promising configurations. A survivor is a linearization.
- A full pass keeps all configurations, and is exact.

They alternate, each wider or longer than the last of its kind, because a history that one kind decides immediately may
keep the other busy forever. If both take long, a depth-first search (`dfs`) gets turns as well. If the depth-first
search executes bytecode it runs first, except on models that suit the frontier.
"""

from collections.abc import Callable
from functools import partial
from heapq import nsmallest
from typing import TYPE_CHECKING

from splitbrain.checkers.budget import BudgetExceededError, Meter, estimate_size
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.kernels.c_types import WORD_BYTES
from splitbrain.checkers.kernels.loader import is_compiled
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.prechecks import UNSATISFIABLE, find_unsatisfiable
from splitbrain.checkers.linearizability.search.frontier import Layout, States
from splitbrain.checkers.linearizability.search.kernels import frontier as k
from splitbrain.checkers.linearizability.search.kernels.bytecode import UNKNOWN_STATE
from splitbrain.checkers.linearizability.search.kernels.layout import TRIE_WORDS
from splitbrain.checkers.linearizability.search.strings import StringStates
from splitbrain.checkers.linearizability.search.table import StateTable
from splitbrain.checkers.linearizability.search.vectors import VectorStates
from splitbrain.checkers.models import State

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.dfs import DepthFirstSearch

UNBOUNDED = 0  # the width of a pass that keeps all configurations
SHORT = 10  # steps per event
UNLIMITED = 1 << 32  # steps per event
WRITE_SAVING_PASS = (64, UNLIMITED, True)  # see `pruning.compute_cost`
PASSES = (
    (8, UNLIMITED),
    (UNBOUNDED, SHORT),
    (64, UNLIMITED),
    WRITE_SAVING_PASS,
    (1024, UNLIMITED),
    (UNBOUNDED, UNLIMITED),
)
RULES_TURN = 2  # the model's rules are tried before this turn
DFS_FIRST_TURN = 3  # the depth-first search gets a share from this turn on
STEPS_PER_DFS_STEP = 20  # it earns one step for this many steps of the frontier
CELLS_PER_DFS_STEP = 3  # and one for this many new cells
MANY_CELLS = 10_000  # above this many cells, states rarely repeat, which favours depth
DFS_STEPS_PER_CELL = 2  # for each cell beyond MANY_CELLS
HEAD_START_PER_EVENT = 150  # steps; about what the rules would cost
MAX_HEAD_START = 3_000_000  # steps
COMPILED_DFS_STEPS = 4  # per step of the frontier, which takes about that much longer
# few states, or operations that commute
FRONTIER_FIRST_DATATYPES = ("register", "versioned-register", "mutex", "kv-unsplit")
MIN_DFS_SLICE = 400  # steps
DFS_MEMORY_SHARE = 0.25  # of the bytes left
FINAL_STATUSES = (k.FINISHED, k.NO_SURVIVOR)  # a pass with one of these cannot be resumed
MAX_STATES_COLLECTED = 10_000
MAX_STATES_SORTED = 5
MAX_STATE_BYTES = 500_000  # of all states; printing more would outlast the time limit
BYTES_PER_CELL = 128  # of the table, just after it has grown
BYTES_PER_STATE = 200  # on top of the state itself
EARLY_PRECHECK_MIN_EVENTS = 400  # with this many, unsatisfiable operations are sought before the first pass
STEPS_BETWEEN_PAUSES = 2000
STEPS_UNTIL_RULES = 4000  # of one pass, beyond its allowance for each event, after which rules are tried out of turn
COMPILED_STEPS_PER_EVENT = 10  # that allowance, if no step calls Python; about what the rules would cost

Precheck = Callable[[int, bool], Decision | None]
"""`precheck(key_index, check_parts)` tries to reject a key quickly, without searching its whole history."""


class FrontierSearch:
    """The search of one history, as a whole or key by key."""

    def __init__(
        self,
        columns: Columns,
        source: States,
        *,
        by_key: bool = False,
        create_dfs: "Callable[[], DepthFirstSearch] | None" = None,
        precheck: Precheck | None = None,
        max_bytes: int | None = None,
    ) -> None:
        """Lay out the history. Raises MemoryBudgetError."""
        self.columns = columns
        self._precheck = precheck
        self._tried: set[tuple[int, int]] = set()
        self._create_dfs = create_dfs
        self._dfs: DepthFirstSearch | None = None
        self._dfs_steps = self._dfs_bytes = self._cells = 0
        self._prefers_dfs = isinstance(source, VectorStates) and source.model.datatype not in FRONTIER_FIRST_DATATYPES
        self._steps_per_event = COMPILED_STEPS_PER_EVENT if isinstance(source, VectorStates) else 1
        # The rules need an object for each operation. For a long history, a short pass without Python costs less.
        is_pass_cheaper = isinstance(source, VectorStates) and len(columns.events) > STEPS_UNTIL_RULES
        self._first_precheck_turn = DFS_FIRST_TURN if is_pass_cheaper else RULES_TURN
        self.states_source = source
        self.name = "compiled search" if is_compiled("search") else "search"
        self.keys = len(columns.keys) if by_key else 1
        self.layout = Layout(columns, source, self.keys, max_bytes)
        self._answers: dict[int, Answer] = {}
        self._decisions: dict[int, Decision] = {}
        self._outside_decision: Decision | None = None  # from a precheck or the depth-first search, not from a pass

    def decide_key(self, key_index: int, meter: Meter) -> Decision:
        """Return the decision for a key. Keys are numbered by size, the smallest first.

        Searches the keys up to it if necessary, continuing past those that fail, and remembers their decisions.
        """
        while key_index not in self._decisions and key_index >= self._current_key:
            if self._current_key in self._decisions:
                self.layout.skip_key()
                self._outside_decision = None
            decision = self.decide(meter)
            if decision is self._outside_decision or decision.answer is not Answer.LINEARIZABLE:
                self._decisions[self._current_key] = decision
        return self._decisions[key_index] if key_index in self._decisions else self._build_witness(key_index)

    def decide(self, meter: Meter) -> Decision:
        """Search as `answer` does, and return the answer with its evidence."""
        answer = self.answer(meter)
        if self._outside_decision is not None:
            return self._outside_decision
        return self._build_witness(self.keys - 1) if answer is Answer.LINEARIZABLE else self._describe_failure(answer)

    def answer(self, meter: Meter) -> Answer:
        """Search from the current key on. Return the answer for the first key not linearized, or for the last key."""
        bytes_before = meter.bytes
        answer = self._run_passes(meter)
        meter.bytes = bytes_before  # what a search of one key needed does not count against the next
        return answer

    def _run_passes(self, meter: Meter) -> Answer:
        """Alternate passes and prechecks until one of them gives the result of `answer`."""
        key = self._current_key
        turn = 0
        unsatisfiable_turn = 0 if len(self.columns.events) >= EARLY_PRECHECK_MIN_EVENTS else RULES_TURN
        if key in self._answers:
            return self._answers[key]
        if self._prefers_dfs and self._try_dfs_first(key, meter):
            return self._accept_outside_decision(key)
        while True:
            if (turn == unsatisfiable_turn and self._try_unsatisfiable()) or (
                turn >= self._first_precheck_turn and self._try_prechecks(key, turn)
            ):
                return self._accept_outside_decision(key)
            if turn > 0:
                self.layout.start_pass(*PASSES[turn - 1])
            status, has_budget = self._run_pass(meter, with_dfs=self._prefers_dfs or turn >= DFS_FIRST_TURN)
            if self._outside_decision is not None:
                return self._accept_outside_decision(key)
            if status == k.FINISHED:
                return Answer.LINEARIZABLE
            if self._current_key != key:
                key = self._current_key
                turn = 0
            if not has_budget:
                self._answers[key] = Answer.OUT_OF_BUDGET
            elif status == k.NO_SURVIVOR and not self.layout.scalars.was_trimmed:
                self._answers[key] = Answer.NOT_LINEARIZABLE
            if key in self._answers:
                return self._answers[key]
            turn += 1

    @property
    def _current_key(self) -> int:
        """The number of the key that the kernel is searching."""
        return self.layout.scalars.key

    def _accept_outside_decision(self, key: int) -> Answer:
        """Record and return the answer that a precheck or the depth-first search has given for the key."""
        assert self._outside_decision is not None
        self._answers[key] = self._outside_decision.answer
        return self._outside_decision.answer

    def _try_dfs_first(self, key: int, meter: Meter) -> bool:
        """Return whether a short depth-first search or the rules decide the key. Rules win: they name a core.

        The decision is left in `_outside_decision`.
        """
        events = len(self.columns.events)
        steps = min(HEAD_START_PER_EVENT * events, MAX_HEAD_START + SHORT * events)
        self._try_dfs(meter.at_most(2 * steps) // 2, meter)  # at most half of what is left
        decision = self._outside_decision
        if (decision is None or decision.answer is Answer.NOT_LINEARIZABLE) and not self._try_precheck(key, RULES_TURN):
            self._outside_decision = decision
        return self._outside_decision is not None

    def _claim_dfs_steps(self) -> int:
        """Return the steps that the depth-first search has earned since its last turn, or 0 if they are still few.

        Steps that are returned count as used.
        """
        steps = self.layout.scalars.steps
        earned = steps * COMPILED_DFS_STEPS if self._prefers_dfs else steps // STEPS_PER_DFS_STEP
        earned += self._cells // CELLS_PER_DFS_STEP + max(0, self._cells - MANY_CELLS) * DFS_STEPS_PER_CELL
        if earned - self._dfs_steps < MIN_DFS_SLICE:
            return 0
        dfs_steps = earned - self._dfs_steps
        self._dfs_steps = earned
        return dfs_steps

    def _try_dfs(self, dfs_steps: int, meter: Meter) -> bool:
        """Continue the depth-first search for that many steps, and return whether it decided the history.

        The search is created on first use, and dropped for good once it decides or gives up. Sets `_outside_decision`.
        """
        if self._create_dfs is None or dfs_steps <= 0:
            return False
        if self._dfs is None:
            self._dfs = self._create_dfs()
            if meter.budget.bytes is not None:
                self._dfs.max_bytes = min(
                    self._dfs.max_bytes, int(DFS_MEMORY_SHARE * (meter.budget.bytes - meter.bytes))
                )
        decision = self._dfs.resume(dfs_steps, meter)
        meter.bytes += self._dfs.bytes - self._dfs_bytes
        self._dfs_bytes = self._dfs.bytes
        self._outside_decision = decision
        if decision is not None or self._dfs.gave_up:
            meter.bytes -= self._dfs_bytes
            self._create_dfs = self._dfs = None
        return decision is not None

    def _try_prechecks(self, key: int, turn: int) -> bool:
        """Return whether one of the prechecks that are due by this turn rejects the key."""
        return any(self._try_precheck(key, due) for due in (RULES_TURN, DFS_FIRST_TURN) if due <= turn)

    def _try_precheck(self, key: int, turn: int) -> bool:
        """Return whether the precheck of this turn rejects the key, and set `_outside_decision`. Each runs only once.

        RULES_TURN tries the model's rules, and any other turn the parts of the history.
        """
        if (key, turn) in self._tried or self._precheck is None:
            return False
        self._tried.add((key, turn))
        self._outside_decision = self._precheck(key, turn != RULES_TURN)
        return self._outside_decision is not None

    def _try_unsatisfiable(self) -> bool:
        """Return whether a completed operation is illegal in every reachable state, which rejects the key.

        If so, sets `_outside_decision`. Always false for string states.
        """
        source = self.states_source
        if isinstance(source, StringStates):
            return False
        blocked = find_unsatisfiable(self.columns, source.model)
        if blocked >= 0:
            self._outside_decision = self._reject(blocked, core=(blocked,), sentence=UNSATISFIABLE)
        return blocked >= 0

    def _reject(
        self, blocked: int, core: tuple[int, ...] = (), sentence: str = "", states: tuple[State, ...] = ()
    ) -> Decision:
        """Return a negative decision, marked as exhaustive, in which operation `blocked` cannot be linearized."""
        return Decision(
            Answer.NOT_LINEARIZABLE,
            self.name,
            core=core,
            sentence=sentence,
            blocked=blocked,
            states=states,
            is_exhaustive=True,
        )

    def _run_pass(self, meter: Meter, with_dfs: bool) -> tuple[int, bool]:
        """Run the current pass until it ends. Return its status, and whether any budget is left.

        If `with_dfs`, the depth-first search takes steps in between, and may decide the key. So may the model's rules,
        which are tried once a pass takes long. Either ends the pass and sets `_outside_decision`.
        """
        layout = self.layout
        meter.bytes += layout.bytes + layout.state_bytes
        first = steps = layout.scalars.steps
        has_budget = True
        compute_transition = partial(self._compute_transition, meter)
        while has_budget:
            before = steps
            left = meter.steps_left
            key = self._current_key
            status = layout.run(
                min(STEPS_BETWEEN_PAUSES, STEPS_BETWEEN_PAUSES if left is None else left), compute_transition
            )
            steps = layout.scalars.steps
            first = first if key == self._current_key else steps
            has_budget = meter.spend(steps - before) and meter.read_clock()
            if status in FINAL_STATUSES or (status == k.PAUSED and steps > layout.scalars.pass_limit):
                break
            if has_budget:
                has_budget = self._serve_request(status, meter)
            if has_budget and with_dfs and self._try_dfs(self._claim_dfs_steps(), meter):
                break
            if (
                has_budget
                and steps - first > STEPS_UNTIL_RULES + self._steps_per_event * layout.scalars.event
                and self._try_precheck(self._current_key, RULES_TURN)
            ):
                break
        meter.bytes -= layout.bytes + layout.state_bytes
        return status, has_budget or status in FINAL_STATUSES

    def _serve_request(self, status: int, meter: Meter) -> bool:
        """Provide the memory for which the kernel stopped. Return whether any budget is left."""
        if status == k.NEEDS_TRANSITION and isinstance(self.states_source, VectorStates):
            pool = self.states_source.pool
            return _grow_within_budget(pool.grow, pool.bytes, 2 * pool.bytes, meter)
        if status == k.NEEDS_TRANSITION:
            assert isinstance(self.states_source, StateTable), "a trie has all transitions"
            self.states_source.grow()
        if status == k.NEEDS_CAPACITY:
            return _grow_within_budget(self.layout.grow, self.layout.bytes, self.layout.bytes_when_grown, meter)
        if status == k.NEEDS_TRIE_NODES:
            assert isinstance(self.states_source, StringStates), "only a trie runs out of nodes"
            self.states_source.grow()
            return meter.spend(0, WORD_BYTES * TRIE_WORDS * self.states_source.capacity)
        return True

    def _describe_failure(self, answer: Answer) -> Decision:
        """Return the decision for the current key, which is not linearizable or has run out of budget."""
        scalars = self.layout.scalars
        states = self._collect_states(None if answer is Answer.NOT_LINEARIZABLE else MAX_STATES_SORTED)
        if answer is Answer.NOT_LINEARIZABLE:
            return self._reject(self.layout.returning_operation(), states=states)
        reached = f"{scalars.event} of {scalars.event_count} events"
        widest = max(scalars.max_frontier_size, scalars.worklist_size)  # including those of the current return
        progress = f"{reached}, up to {widest} configurations"
        return Decision(answer, self.name, states=states, progress=progress)

    def _compute_transition(self, meter: Meter, kind: int, state: int) -> int:
        """Return the next state for the table, and charge for it. UNKNOWN_STATE if there is no room or no budget."""
        source = self.states_source
        assert isinstance(source, StateTable), "only a table lacks transitions"
        if source.is_full or not meter.read_clock():
            return UNKNOWN_STATE
        states = len(source.states)
        size = BYTES_PER_CELL
        after = source.step(kind, state)
        if after == states:
            size += BYTES_PER_STATE + estimate_size(source.states[after])
        self._cells += 1
        meter.spend(0, size)
        return after

    def _collect_states(self, limit: int | None) -> tuple[State, ...]:
        """Return the states at the current return, the first `limit` sorted by `repr`; () if they are too large."""
        states = {}
        size = 0
        for number in self.layout.current_states(MAX_STATES_COLLECTED):
            states[number] = self.states_source.state(number)
            if (size := size + estimate_size(states[number])) > MAX_STATE_BYTES:
                return ()
        first = nsmallest(limit or len(states), states, key=lambda number: repr(states[number]))
        return tuple(states.pop(number) for number in first) + tuple(states.values())

    def _build_witness(self, key_index: int) -> Decision:
        """Return the decision, with its witness, for a key that has been linearized."""
        return Decision(Answer.LINEARIZABLE, self.name, order=self.layout.witness(key_index))


def _grow_within_budget(grow: Callable[[], None], old: int, new: int, meter: Meter) -> bool:
    """Call `grow` if the memory budget can hold both the `old` and the `new` bytes. Return whether it can."""
    has_budget = meter.spend(0, new)
    try:
        if has_budget:
            grow()
    except BudgetExceededError:  # the caller reports how far the search got
        has_budget = False
    meter.bytes -= old if has_budget else new
    return has_budget
