"""An engine for queues and stacks whose values were put once: one sweep over the events, and no search.

`queue.queue_kernel` and `queue.stack_kernel` say why their answers are right. Two things remain undecided here:

- Values that were put more than once are left out. A linearizable history stays so without all operations on a value,
  so that a contradiction among the others counts, but their order proves nothing.
- In stacks and priority queues, takes may compete for the unfinished takes that clear their way (`queue.sweep_kernel.afford`).
  If the sweep fails after such a conflict but succeeds on credit, it is repeated with the less urgent take held back.
"""

from collections.abc import Callable, Iterable, Sequence

from splitbrain.checkers.budget import Meter, SpentError
from splitbrain.checkers.history import History
from splitbrain.checkers.history.describe import did
from splitbrain.checkers.history.display import listed, shown
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.decision import PUT_AND_TAKE, Answer, Decision
from splitbrain.checkers.linearizability.queue import queue_kernel, stack_kernel
from splitbrain.checkers.linearizability.queue import sweep_kernel as k
from splitbrain.checkers.linearizability.queue.encoding import Rows, rows_of
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers
from splitbrain.checkers.models import Model

EVENTS_AT_ONCE = 1 << 15
WORDS_OF_AN_OPERATION = 24
MOST_SWEEPS = 64
BISECTED = 20_000  # operations above which the refuted prefix need not be the shortest
SMALL_CORE = 10
WHY_AHEAD = {k.FIFO: "had been put first", k.LIFO: "was on top of it", k.PRIORITY: "is smaller and was there"}


def decide(history: History, model: Model, meter: Meter, loops: Loops) -> Decision | None:
    """Return a linearization, a refutation, or None. A refutation almost always has a small core."""
    size, events = WORDS_OF_AN_OPERATION * loops.word_bytes * len(history), len(history.columns.events)
    try:
        if not meter.spend(len(history), size):
            raise SpentError
        rows = rows_of(history.operations, model, loops)
        if rows is None:
            return None
        found = _Prefix(history, rows, events, meter, loops).decide()
        if found is None or found.answer is Answer.LINEARIZED or len(history) > BISECTED:
            return found
        return _earliest(found, history, lambda end: _Prefix(history, rows, end, meter, loops))
    except SpentError:
        return Decision(Answer.EXHAUSTED, PUT_AND_TAKE, progress=f"part of a sweep over {events} events")
    finally:
        meter.bytes -= size


def _earliest(found: Decision, history: History, prefix: "Callable[[int], _Prefix]") -> Decision:
    """Return the refutation of the shortest prefix, unless the takes that are open there make its core large."""
    events = history.columns.events
    low, high, stride = 0, events.index(~found.blocked) + 1 if found.core else len(events), 1
    try:
        while low + 1 < high:
            middle, stride = max(high - stride, (low + high) // 2), 8 * stride
            low, high = (low, middle) if prefix(middle).is_refuted() else (middle, high)
        first = prefix(high).decide()
    except SpentError:
        return found
    return first if first and 0 < len(first.core) <= max(SMALL_CORE, len(found.core)) else found


class _Prefix:
    """Sweeps over the first `end` events. All methods raise SpentError."""

    def __init__(self, history: History, rows: Rows, end: int, meter: Meter, loops: Loops) -> None:
        self._operations, self._end, self._meter, self._loops = history.operations, end, meter, loops
        self._rows, self._discipline, new = rows, rows.discipline, self._new
        self._s = k.Sweep(
            loops.filled(k.REGISTERS, 0), loops.view(history.columns.events), rows.role, rows.value,
            call=new(), back=new(), previous=new(), not_before=new(), owed=new(),
            put=new(k.NONE), take=new(k.NONE), unfinished=new(),
        )  # fmt: skip
        self._now = self._s.now
        self._now[k.DISCIPLINE] = rows.discipline
        self._surplus = self._run(k.pair, end, new())  # a take of what was not put that often

    def is_refuted(self) -> bool:
        return self._surplus != k.NONE or self._sweep(on_credit=True) != k.NONE

    def decide(self) -> Decision | None:
        if self._surplus != k.NONE:
            return self._taken_too_often(self._surplus)
        now = self._now
        for attempt in range(MOST_SWEEPS):
            if self._sweep() == k.NONE:
                return None if now[k.HAS_REPEATS] else self._linearized()
            rival, moment = now[k.RIVAL], now[k.RIVAL_AT]
            is_certain = rival == k.NONE or self._discipline in (k.FIFO, k.UNORDERED)
            if attempt == 0 and (is_certain or self.is_refuted()):
                return self._refuted()
            if rival == k.NONE:
                break
            self._s.not_before[rival] = moment
        return None

    def _new(self, value: int = 0) -> Integers:
        return self._loops.filled(len(self._operations) + 1, value)

    def _items(self, items: Integers) -> list[int]:
        return self._loops.listed(items[1 : items[0] + 1])

    def _run(self, loop: Callable[..., int], end: int, *more: object) -> int:
        """Run a loop over the events up to `end`, and return the take that got stuck, or NONE."""
        self._now[k.STUCK], moment = k.NONE, 0
        while moment < end and self._now[k.STUCK] == k.NONE:
            if not self._meter.read_clock():
                raise SpentError
            moment = self._loops.lean(loop)(self._s, *more, moment, min(end, moment + EVENTS_AT_ONCE))
        return int(self._now[k.STUCK])

    def _sweep(self, *, on_credit: bool = False, leftovers: bool = True) -> int:
        now, count, new = self._now, len(self._operations), self._new
        self._s = self._s._replace(previous=new(k.NONE), owed=new())
        self._s.previous[count] = now[k.TOP] = count
        now[k.ON_CREDIT], now[k.NO_LEFTOVERS] = on_credit, not leftovers
        now[k.CALLED] = now[k.SPENT] = 0
        now[k.SPENDER] = now[k.RIVAL] = k.NONE
        if self._discipline == k.LIFO:
            stack = stack_kernel.Stack(*(new() for _ in stack_kernel.Stack._fields))
            return self._run(stack_kernel.sweep_stack, self._end, stack)
        queue = queue_kernel.Queue(*(new() for _ in queue_kernel.Queue._fields))
        self._departed = queue.departed
        return self._run(queue_kernel.sweep_queue, self._end, queue)

    def _linearized(self) -> Decision:
        order = self._new()
        order = order[self._loops.lean(k.unlink)(self._s, order) :]
        if self._discipline == k.FIFO:
            as_swept, order = order, self._loops.filled(len(order), 0)
            self._loops.lean(queue_kernel.line_up)(self._s, self._departed, as_swept, self._new(), order)
        return Decision(Answer.LINEARIZED, PUT_AND_TAKE, order=self._loops.words(order), rows=self._rows)

    def _taken_too_often(self, take: int) -> Decision:
        s, found = self._s, self._new()
        self._run(k.on_value, s.back[take] + 1, s.value[take], found)
        core = self._items(found)
        others = [self._operations[one] for one in core if s.role[one] == k.TAKE and one != take]
        return Decision(Answer.REFUTED, PUT_AND_TAKE, core=sorted(core), sentence=_too_often(others), blocked=take)

    def _refuted(self) -> Decision:
        """Explain why the last sweep got stuck. A contradiction without leftovers is preferred to a large one."""
        stuck = int(self._now[k.STUCK])
        found = self._covered(stuck, leftovers=False) or self._covered(stuck, leftovers=True)
        if (found is None or len(found.core) > SMALL_CORE) and (stuck := self._sweep(leftovers=False)) != k.NONE:
            found = self._covered(stuck, leftovers=False)
        return found or Decision(Answer.REFUTED, PUT_AND_TAKE)

    def _covered(self, stuck: int, *, leftovers: bool) -> Decision | None:
        """Return the refutation by the values that were in the way of a take, if they suffice."""
        s, now, chosen, passed = self._s, self._now, self._new(), self._new()
        deadline = s.back[stuck]
        now[k.NO_LEFTOVERS], now[k.COVERED_UNTIL], now[k.BEST_UNTIL] = not leftovers, now[k.SINCE], 0
        self._run(k.cover, deadline, stuck, chosen, passed)
        if now[k.COVERED_UNTIL] < deadline:
            return None
        puts = self._items(chosen)
        last_leftover = max((s.back[put] for put in puts if s.take[s.value[put]] == k.NONE), default=-1)
        left = [put for put in self._items(passed) if s.back[put] <= last_leftover]
        unfinished = self._loops.listed(s.unfinished[: now[k.CALLED]]) if left else []
        own = {int(s.put[s.value[stuck]])} if s.role[stuck] == k.TAKE else set()
        ahead = sorted({*puts, *left} - own)
        # A take that was called later shows that no unfinished one had got its value.
        takes = [int(s.take[s.value[put]]) for put in puts]
        takes = [take for take in takes if take != k.NONE and (now[k.CALLED] or s.call[take] < deadline)]
        core = sorted({stuck, *own, *ahead, *takes, *unfinished})
        sentence = _held_up(self._at(ahead), len(unfinished), self._discipline if own else None)
        last = max(s.back[one] for one in core if s.back[one] != NEVER)
        if last != deadline:
            sentence = f", but {did(self._operations[stuck])}{sentence}"
        blocked = ~int(s.events[max(last, self._loops.lean(k.last_return)(s, deadline))])
        return Decision(Answer.REFUTED, PUT_AND_TAKE, core=core, sentence=sentence, blocked=blocked)

    def _at(self, places: Iterable[int]) -> list[Operation]:
        return [self._operations[place] for place in places]


def _too_often(others: Sequence[Operation]) -> str:
    """Return what is wrong with a take, given the others that got its value, one for each put."""
    if not others:
        return ", which nothing had put"
    times = "once" if len(others) == 1 else f"{len(others)} times"
    who = " and ".join(f"process {one.process}" for one in others[:3])
    return f", which was put {times} and had been taken by {who}: delivered twice"


def _held_up(ahead: Sequence[Operation], unfinished: int, discipline: int | None) -> str:
    """Return what is wrong with a take, given the puts in its way. `discipline` is None if it found nothing."""
    fault = "a lost element" if discipline is None else "out of order"
    if len(ahead) > 1 or unfinished:
        where = "there" if discipline is None else "in its way"
        despite = f", even if unfinished operations took {unfinished}" if unfinished else ""
        return f" while one of {listed([one.value for one in ahead])} was always {where}{despite}: {fault}"
    if discipline is None:
        return f" after {did(ahead[0])}, and nothing had taken that: {fault}"
    return f" before {shown(ahead[0].value)}, which {WHY_AHEAD[discipline]}: {fault}"
