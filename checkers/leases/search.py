"""The engine for leases: a depth-first search like Wing and Gong's, in which an expiry is one more move.

A lease can expire once its deadline is no later than the return of every operation that is still to be linearized,
because all of those operations must take effect after the expiry.

Three things keep the time and the memory linear in the length of a history whose concurrency is bounded:

- A configuration lists the few operations that are open, and not all that have been linearized.
- An indeterminate operation is tried only where an open operation needs it. Of several that are alike and whose leases
  are over, only the first is tried.
- A configuration is skipped if an earlier configuration was equal, except that it had used fewer indeterminate
  operations.
"""

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from functools import cache
from itertools import accumulate, pairwise
from math import inf
from typing import NamedTuple

from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible
from splitbrain.checkers.history import Operation
from splitbrain.checkers.leases.model import Leased, Need, Specification, latest_moment
from splitbrain.checkers.models.model import State

_BYTES_PER_CONFIGURATION = 600
_PATIENCE_STEPS = 5_000
"""After this many steps without progress, the search is stuck. That is usually at a violation."""


class Witness(NamedTuple):
    """A legal `order`. `expiries` has the call ranks of the operations that follow an expiry, if they are known."""

    order: Sequence[Operation]
    expiries: Collection[int] | None = None


class Outcome(NamedTuple):
    """A `witness`, or else the operation that is `blocked`: no order of the operations gets past its return.

    `tried` has the call ranks of the indeterminate operations that the search has had any use for.
    """

    witness: Witness | None = None
    blocked: Operation | None = None
    tried: Collection[int] = ()


class _Configuration(NamedTuple):
    """A point in the search. Completed operations are numbered in order of their returns."""

    called: int
    """How many completed operations have been opened, in order of their calls."""
    open: tuple[int, ...]
    """The operations that can be linearized next, in ascending order."""
    state: Leased
    used: int
    """A bit for each indeterminate operation that has been linearized."""
    last: Operation | None = None
    """The operation that led here; None for an expiry."""


def search(
    operations: Sequence[Operation],
    specification: Specification,
    start_values: Collection[State],
    meter: Meter,
    is_refuted: Callable[[Operation], object] = lambda _: False,
) -> Outcome:
    """Decide whether the operations, in call order, are legal after any start value. Raises BudgetExceededError.

    Where the search is stuck, it asks whether the blocked operation `is_refuted`. That saves trying all other orders
    of the history before it.
    """

    @cache
    def search_with_reuse() -> Outcome | None:
        # To rule out every choice among the indeterminate operations can take exponential time. It takes linear time
        # if each may take effect any number of times, and a history that is illegal even then is illegal.
        outcome = _Search(operations, specification, meter, reuses_operations=True).run(start_values, refute)
        return outcome if outcome.witness is None else None

    def refute(blocked: Operation) -> Outcome | None:
        return Outcome(blocked=blocked) if is_refuted(blocked) else None

    may_reuse = specification.datatype.has_few_values and not all(op.returned for op in operations)
    shortcut = (lambda blocked: refute(blocked) or search_with_reuse()) if may_reuse else refute
    bytes_before = meter.bytes
    try:
        return _Search(operations, specification, meter).run(start_values, shortcut)
    finally:
        meter.bytes = bytes_before


class _Search:
    def __init__(
        self,
        operations: Sequence[Operation],
        specification: Specification,
        meter: Meter,
        reuses_operations: bool = False,
    ) -> None:
        self._reuses_operations = reuses_operations
        self._tried: set[int] = set()
        self._specification = specification
        self._datatype = specification.datatype
        self._meter = meter
        self._indeterminate = _Indeterminate([op for op in operations if not op.returned], specification)

        self._completed = sorted((op for op in operations if op.returned), key=lambda op: op.return_rank)
        self._by_call = sorted(range(len(self._completed)), key=lambda number: self._completed[number].call_rank)
        self._returns = [latest_moment(op) for op in interruptible(self._completed)]
        latest_first = (self._returns[number] for number in reversed(self._by_call))
        self._earliest_return_from = [*accumulate(latest_first, min, initial=inf)][::-1]
        self._visited: dict[Hashable, tuple[int, ...]] = {}

    def run(self, start_values: Iterable[State], shortcut: Callable[[Operation], Outcome | None]) -> Outcome:
        """Return the outcome. That is the outcome of the `shortcut`, if it has one where the search is stuck."""
        called, opened = self._open_more(0, [])
        roots = (_Configuration(called, opened, self._specification.start(value), 0) for value in start_values)
        path: list[_Configuration] = []
        untried: list[Iterator[_Configuration]] = [roots]
        furthest = 0
        stuck_step: float = self._meter.steps + _PATIENCE_STEPS
        while untried:
            config = next(filter(self._visit, untried[-1]), None)
            if config is None:
                untried.pop()
                del path[len(untried) - 1 :]
                continue
            path.append(config)
            if not config.open:
                return Outcome(witness=_read_witness(path))
            if config.open[0] > furthest:
                furthest = config.open[0]
                stuck_step = self._meter.steps + _PATIENCE_STEPS
            elif self._meter.steps > stuck_step:
                if outcome := shortcut(self._completed[furthest]):
                    return outcome
                stuck_step = inf
            untried.append(self._list_moves(config))
        return Outcome(blocked=self._completed[furthest], tried=self._tried)

    def _visit(self, config: _Configuration) -> bool:
        """Record the configuration, and return whether it is worth exploring."""
        name = config.called, config.open, config.state
        earlier = self._visited.get(name, ())
        is_new = not any(used & config.used == used for used in earlier)
        if is_new:
            self._visited[name] = (*earlier, config.used)
        if not self._meter.spend(1, _BYTES_PER_CONFIGURATION if is_new else 0):
            raise BudgetExceededError(self._meter.exhausted)
        return is_new

    def _list_moves(self, config: _Configuration) -> Iterator[_Configuration]:
        """Yield the configurations that can follow, the likeliest first."""
        step = self._specification.step
        state = config.state
        for number in config.open:
            op = self._completed[number]
            if self._datatype.is_query(op) and step(state, op) == state:
                yield self._linearize(config, number, state)  # no order gains anything by putting it off
                return

        first = self._completed[config.open[0]]
        if (after := step(state, first)) is not None:
            yield self._linearize(config, config.open[0], after)
        yield from sorted(self._list_detours(config), key=lambda move: step(move.state, first) is None)
        yield from self._list_indeterminate_moves(config)

    def _list_detours(self, config: _Configuration) -> Iterator[_Configuration]:
        """Yield the moves that put another open operation, or an expiry, before the first operation to return."""
        state = config.state
        for number in config.open[1:]:
            if (after := self._specification.step(state, self._completed[number])) is not None:
                yield self._linearize(config, number, after)
        if state.deadline < inf and state.deadline <= self._find_horizon(config):
            yield config._replace(state=self._specification.expire(state), last=None)

    def _list_indeterminate_moves(self, config: _Configuration) -> Iterator[_Configuration]:
        if not self._indeterminate.operations:
            return
        opened = [self._completed[number] for number in config.open]
        needs = {need for op in opened for need in self._datatype.list_needs(config.state.value, op)}
        horizon = self._find_horizon(config)
        for number in self._indeterminate.select(needs, config.used, opened[0].return_rank, horizon):
            op = self._indeterminate.operations[number]
            if (after := self._specification.step(config.state, op)) is not None:
                self._tried.add(op.call_rank)
                used = config.used if self._reuses_operations else config.used | 1 << number
                yield _Configuration(config.called, config.open, _forget_deadline(after, horizon), used, op)

    def _linearize(self, config: _Configuration, number: int, state: Leased) -> _Configuration:
        called, opened = self._open_more(config.called, [other for other in config.open if other != number])
        following = _Configuration(called, opened, state, config.used, self._completed[number])
        if -inf < state.deadline < inf:
            return following._replace(state=_forget_deadline(state, self._find_horizon(following)))
        return following

    def _open_more(self, called: int, opened: list[int]) -> tuple[int, tuple[int, ...]]:
        """Add the operations that were called before the first of the open operations returned."""
        completed = self._completed
        while called < len(completed):
            number = self._by_call[called]
            if opened and completed[opened[0]].return_rank < completed[number].call_rank:
                break
            insort(opened, number)
            called += 1
        return called, tuple(opened)

    def _find_horizon(self, config: _Configuration) -> float:
        """Return the latest time that the next move can have: the earliest return of any operation that is left."""
        return min([self._earliest_return_from[config.called], *(self._returns[number] for number in config.open)])


def _read_witness(path: Sequence[_Configuration]) -> Witness:
    moves = [config.last for config in path[1:]]
    expiries = {op.call_rank for before, op in pairwise(moves) if before is None and op is not None}
    return Witness([op for op in moves if op is not None], expiries)


def _forget_deadline(state: Leased, horizon: float) -> Leased:
    """Merge the states whose leases may end from now on."""
    is_over = state.deadline < inf and state.deadline <= horizon
    return Leased(state.value, -inf, state.length) if is_over else state


class _Indeterminate:
    """An index of the indeterminate operations. A set of them is an integer with a bit for each, in call order."""

    def __init__(self, operations: Sequence[Operation], specification: Specification) -> None:
        self.operations = operations
        self._calls = [op.call_rank for op in operations]
        self._deadlines = [specification.deadlines.find(op) for op in interruptible(operations)]
        self._latest_deadline_until: list[float] = []
        """For each operation, the latest deadline among it and the earlier operations of its class."""
        self._classes = [specification.datatype.classify(op) for op in interruptible(operations)]
        self._members = defaultdict[Hashable, int](int)
        self._providers = defaultdict[Need, int](int)

        latest: dict[Hashable, float] = {}
        for number, op in enumerate(interruptible(operations)):
            name = self._classes[number]
            latest[name] = max(latest.get(name, -inf), self._deadlines[number])
            self._latest_deadline_until.append(latest[name])
            self._members[name] |= 1 << number
            for need in specification.datatype.list_provided(op):
                self._providers[need] |= 1 << number

    def select(self, needs: Iterable[Need], used: int, rank: int, horizon: float) -> Iterator[int]:
        """Yield the unused operations that were called before the rank, can meet a need, and differ from each other."""
        candidates = 0
        for need in needs:
            candidates |= self._providers.get(need, 0)
        candidates &= ~used & ((1 << bisect_left(self._calls, rank)) - 1)
        while candidates:
            alike = candidates & self._members[self._classes[candidates.bit_length() - 1]]
            candidates &= ~alike
            yield from self._select_among(alike, horizon)

    def _select_among(self, alike: int, horizon: float) -> Iterator[int]:
        """Yield each operation whose lease may still matter, and the first of the others."""
        while alike:
            newest = alike.bit_length() - 1
            has_no_lease = self.operations[newest].lease is None
            if has_no_lease or self._latest_deadline_until[newest] <= horizon:
                yield (alike & -alike).bit_length() - 1
                return
            yield newest
            alike &= ~(1 << newest)
