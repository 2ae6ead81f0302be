"""The engine for queues and stacks of unique values: one sweep over the events, without a search.

`queue_kernel` and `stack_kernel` prove their answers, and `sweep` defines the terms. Two cases need care:

- Values that were added more than once are omitted. A linearizable history stays linearizable without all operations on
  a value, so a contradiction among the remaining operations counts, but an order of the remaining operations proves
  nothing.
- In stacks and priority queues, removals may compete for the indeterminate removals that unblock them. If the sweep
  fails after such a conflict but succeeds on credit (see `sweep.can_remove_leftovers`), it is repeated with the
  less urgent removal delayed.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import fields
from itertools import count
from typing import Any, NamedTuple

from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import as_words, renumber
from splitbrain.checkers.history.columnar.codes import NONE_CODE
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import format_value, format_values
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.history.values import PLAIN
from splitbrain.checkers.kernels.c_types import WORD_BYTES, Words, make_array
from splitbrain.checkers.linearizability.decision import QUEUE_ENGINE, Answer, Decision
from splitbrain.checkers.linearizability.queue import queue_kernel, stack_kernel
from splitbrain.checkers.linearizability.queue import sweep as k
from splitbrain.checkers.linearizability.queue.sweep import (
    ADD,
    FIFO,
    IGNORED,
    LIFO,
    PRIORITY,
    REMOVE,
    UNORDERED,
    encode_recording,
    mark_empty,
)
from splitbrain.checkers.models import Model, ModelError, State
from splitbrain.checkers.models.anomaly_names import AnomalyName, add_label
from splitbrain.checkers.models.queue import priority_key, starts_empty

DISCIPLINES = {"queue": FIFO, "stack": LIFO, "priority-queue": PRIORITY, "unordered-queue": UNORDERED}

EVENTS_PER_CALL = 1 << 15
WORDS_PER_OPERATION = 24
MAX_SWEEPS = 64
MAX_BISECTED_OPERATIONS = 20_000  # above this, the failing prefix need not be the shortest
SMALL_CORE = 10
WHY_BLOCKING = {k.FIFO: "had been enqueued first", k.LIFO: "was on top of it", k.PRIORITY: "is smaller and was there"}


class QueueRows(NamedTuple):
    """The input of the kernels. Values are numbered from 1 to at most the number of operations; null is 0."""

    discipline: int
    role: Words
    value: Words


def encode_operations(operations: Sequence[Operation], model: Model) -> QueueRows | None:
    """Return the columns, or None if the queue starts non-empty, null was added, or a value has no priority."""
    if not starts_empty(model):
        return None
    discipline = DISCIPLINES[model.datatype]
    add_name = "push" if discipline == LIFO else "enqueue"
    values: list[State]
    if isinstance(operations, RecordedOperations):
        recording = operations.recording
        table = recording.table
        role = make_array(len(operations))
        codes = make_array(len(operations))
        add_code = recording.names.get(add_name, -1)
        encode_recording(operations.calls, operations.ends, recording.code, recording.value, add_code, role, codes)
        if discipline != PRIORITY and not table.pairs and PLAIN.issuperset(map(type, table.interned)):  # one code each
            value = renumber(as_words([NONE_CODE]) + codes)[0][1:]  # null is numbered first, and so is 0
            return QueueRows(discipline, role, value) if mark_empty(role, value) else None
        values = table.values(interruptible(codes))
    else:
        roles = {add_name: ADD}
        role = as_words([IGNORED if op.status == "fail" else roles.get(op.f, REMOVE) for op in operations])
        values = [op.value if op.f == add_name else op.result for op in operations]
    numbers: dict[State, int] = {None: 0}
    if discipline == PRIORITY:
        try:
            numbers.update(zip(_sort_by_priority({*values} - {None}), count(1)))
        except ModelError:  # the model's step will report the operation
            return None
    value = as_words([*map(numbers.setdefault, interruptible(values), count(1))])
    return QueueRows(discipline, role, value) if mark_empty(role, value) else None


def _sort_by_priority(values: set[Any]) -> list[State]:
    """Return the values in the order in which a priority queue removes them, smallest first."""
    return sorted(values, key=None if {*map(type, values)} in ({int}, {str}) else priority_key)


def decide(history: History, model: Model, meter: Meter) -> Decision | None:
    """Return the decision, or None if the sweep is inconclusive. A negative one almost always has a small core.

    A rejection is usually narrowed to the shortest failing prefix. The answer may be OUT_OF_BUDGET.
    """
    size = WORDS_PER_OPERATION * WORD_BYTES * len(history)
    events = len(history.columns.events)
    try:
        if not meter.spend(len(history), size):
            raise BudgetExceededError
        rows = encode_operations(history.operations, model)
        if rows is None:
            return None
        decision = _PrefixSweeper(history, rows, events, meter).decide()
        if decision is None or decision.answer is Answer.LINEARIZABLE or len(history) > MAX_BISECTED_OPERATIONS:
            return decision
        return _find_shortest_prefix(decision, history, lambda end: _PrefixSweeper(history, rows, end, meter))
    except BudgetExceededError:
        return Decision(Answer.OUT_OF_BUDGET, QUEUE_ENGINE, progress=f"part of a sweep over {events} events")
    finally:
        meter.bytes -= size


def _find_shortest_prefix(decision: Decision, history: History, prefix: "Callable[[int], _PrefixSweeper]") -> Decision:
    """Return the decision on the shortest failing prefix, unless removals pending there make its core large.

    In that case, or if the budget runs out, returns `decision`. `prefix(n)` creates a sweeper of the first n events.
    """
    events = history.columns.events
    low = 0
    high = events.index(~decision.blocked) + 1 if decision.core else len(events)
    stride = 1
    try:
        while low + 1 < high:
            middle = max(high - stride, (low + high) // 2)
            stride = 8 * stride
            if prefix(middle).is_rejected():
                high = middle
            else:
                low = middle
        first = prefix(high).decide()
    except BudgetExceededError:
        return decision
    return first if first and 0 < len(first.core) <= max(SMALL_CORE, len(decision.core)) else decision


class _PrefixSweeper:
    """The sweeps over the first `end` events. Construction and the sweeps may raise BudgetExceededError."""

    def __init__(self, history: History, rows: QueueRows, end: int, meter: Meter) -> None:
        self._operations = history.operations
        self._end = end
        self._meter = meter
        self._rows = rows
        self._discipline = rows.discipline
        new_array = self._create_array
        self._scalars = make_array(k.SCALAR_COUNT)
        self._arrays = k.Sweep(
            self._scalars, history.columns.events, rows.role, rows.value,
            call=new_array(), ret=new_array(), previous=new_array(), not_before=new_array(), owed=new_array(),
            add=new_array(k.NONE), removal=new_array(k.NONE), indeterminate=new_array(),
        )  # fmt: skip
        self._scalars[k.DISCIPLINE] = rows.discipline
        # a removal of a value that was not added often enough
        self._surplus = self._run_kernel(k.match_operations, end, new_array())

    def is_rejected(self) -> bool:
        """Return whether the prefix is certainly not linearizable."""
        return self._surplus != k.NONE or self._sweep(on_credit=True) != k.NONE

    def decide(self) -> Decision | None:
        """Sweep until the prefix is decided, delaying one rival removal after each failure. None if undecided."""
        if self._surplus != k.NONE:
            return self._reject_surplus_removal(self._surplus)
        scalars = self._scalars
        for attempt in range(MAX_SWEEPS):
            if self._sweep() == k.NONE:
                return None if scalars[k.HAS_REPEATS] else self._build_witness()
            rival = scalars[k.RIVAL]
            event = scalars[k.RIVAL_AT]
            is_certain = rival == k.NONE or self._discipline in (k.FIFO, k.UNORDERED)
            if attempt == 0 and (is_certain or self.is_rejected()):
                return self._reject_stuck_removal()
            if rival == k.NONE:
                break
            self._arrays.not_before[rival] = event
        return None

    def _create_array(self, value: int = 0) -> Words:
        """Return an array filled with `value`, with one element per operation and one extra."""
        return make_array(len(self._operations) + 1, value)

    def _read_list(self, items: Words) -> list[int]:
        """Return the elements of a kernel's list, whose element 0 is its length."""
        return list(items[1 : items[0] + 1])

    def _run_kernel(self, kernel: Callable[..., int], end: int, *more: object) -> int:
        """Run a kernel over the events up to `end`, and return the removal that got stuck, or NONE."""
        self._scalars[k.STUCK] = k.NONE
        event = 0
        while event < end and self._scalars[k.STUCK] == k.NONE:
            if not self._meter.read_clock():
                raise BudgetExceededError
            event = kernel(self._arrays, *more, event, min(end, event + EVENTS_PER_CALL))
        return int(self._scalars[k.STUCK])

    def _sweep(self, *, on_credit: bool = False, leftovers: bool = True) -> int:
        """Sweep the prefix from the start, and return the removal that got stuck, or NONE.

        `on_credit` makes a failure certain, but builds no witness. Without `leftovers`, elements that no removal
        returned are ignored.
        """
        scalars = self._scalars
        count = len(self._operations)
        new_array = self._create_array

        self._arrays.previous = new_array(k.NONE)
        self._arrays.owed = new_array()
        self._arrays.previous[count] = scalars[k.TOP] = count
        scalars[k.ON_CREDIT] = on_credit
        scalars[k.NO_LEFTOVERS] = not leftovers
        scalars[k.CALLED] = scalars[k.USED] = 0
        scalars[k.LATEST_USER] = scalars[k.RIVAL] = k.NONE

        if self._discipline == k.LIFO:
            stack = stack_kernel.Stack(*(new_array() for _ in fields(stack_kernel.Stack)))
            return self._run_kernel(stack_kernel.sweep_stack, self._end, stack)
        queue = queue_kernel.Queue(*(new_array() for _ in fields(queue_kernel.Queue)))
        self._departed = queue.departed
        return self._run_kernel(queue_kernel.sweep_queue, self._end, queue)

    def _build_witness(self) -> Decision:
        """Return the positive decision whose order is the linearization that the last sweep built."""
        order = self._create_array()
        order = order[k.write_order(self._arrays, order) :]
        if self._discipline == k.FIFO:
            as_swept = order
            order = make_array(len(order))
            queue_kernel.reorder_fifo_adds(self._arrays, self._departed, as_swept, self._create_array(), order)
        return Decision(Answer.LINEARIZABLE, QUEUE_ENGINE, order=order, rows=self._rows)

    def _reject_surplus_removal(self, removal: int) -> Decision:
        """Return the decision for a removal of a value that had not been added often enough."""
        sweep = self._arrays
        collected = self._create_array()
        self._run_kernel(k.collect_operations_on_value, sweep.ret[removal] + 1, sweep.value[removal], collected)
        core = self._read_list(collected)
        others = [self._operations[index] for index in core if sweep.role[index] == k.REMOVE and index != removal]
        return _reject(sorted(core), _describe_surplus_removal(others), removal)

    def _reject_stuck_removal(self) -> Decision:
        """Explain why the last sweep got stuck. A contradiction without leftovers is preferred to a large one.

        This may sweep again. If no blockers are found, the rejection has no core.
        """
        stuck = int(self._scalars[k.STUCK])
        decision = self._find_blockers(stuck, leftovers=False) or self._find_blockers(stuck, leftovers=True)
        if (decision is None or len(decision.core) > SMALL_CORE) and (stuck := self._sweep(leftovers=False)) != k.NONE:
            decision = self._find_blockers(stuck, leftovers=False)
        return decision or _reject((), "", -1)

    def _find_blockers(self, stuck: int, *, leftovers: bool) -> Decision | None:
        """Return the decision whose core is the elements that blocked a removal, or None if they do not suffice.

        The core also has the removal, and the adds and removals that the proof needs. Leftovers count as blockers only
        if `leftovers`.
        """
        sweep = self._arrays
        scalars = self._scalars
        chosen = self._create_array()
        passed = self._create_array()
        deadline = sweep.ret[stuck]

        scalars[k.NO_LEFTOVERS] = not leftovers
        scalars[k.COVERED_UNTIL] = scalars[k.SINCE]
        scalars[k.BEST_UNTIL] = 0
        self._run_kernel(k.choose_blockers, deadline, stuck, chosen, passed)
        if scalars[k.COVERED_UNTIL] < deadline:
            return None
        adds = self._read_list(chosen)
        last_leftover = max((sweep.ret[add] for add in adds if sweep.removal[sweep.value[add]] == k.NONE), default=-1)
        left = [add for add in self._read_list(passed) if sweep.ret[add] <= last_leftover]
        indeterminate = list(sweep.indeterminate[: scalars[k.CALLED]]) if left else []
        own_add = {int(sweep.add[sweep.value[stuck]])} if sweep.role[stuck] == k.REMOVE else set()
        blockers = sorted({*adds, *left} - own_add)
        # A removal that was called later shows that no indeterminate removal had taken its element.
        removals = [int(sweep.removal[sweep.value[add]]) for add in adds]
        removals = [
            removal
            for removal in removals
            if removal != k.NONE and (scalars[k.CALLED] or sweep.call[removal] < deadline)
        ]
        core = sorted({stuck, *own_add, *blockers, *removals, *indeterminate})
        sentence = _describe_blocked_removal(
            self._get_operations(blockers), len(indeterminate), self._discipline if own_add else None
        )
        last = max(sweep.ret[index] for index in core if sweep.ret[index] != NEVER)
        if last != deadline:
            sentence = f", but {describe_operation(self._operations[stuck])}{sentence}"
        blocked = ~int(sweep.events[max(last, k.find_last_return(sweep, deadline))])
        anomaly = AnomalyName.OUT_OF_ORDER if own_add and self._discipline is not None else AnomalyName.LOST_ELEMENT
        return _reject(core, add_label(sentence, anomaly), blocked)

    def _get_operations(self, indexes: Iterable[int]) -> list[Operation]:
        return [self._operations[index] for index in indexes]


def _reject(core: Sequence[int], sentence: str, blocked: int) -> Decision:
    """Return the queue engine's negative decision, with `core` as its final counterexample."""
    return Decision(
        Answer.NOT_LINEARIZABLE, QUEUE_ENGINE, core=core, sentence=sentence, blocked=blocked, core_must_not_shrink=True
    )


def _describe_surplus_removal(others: Sequence[Operation]) -> str:
    """Return what is wrong with a removal, given the others that returned its value, one for each add."""
    if not others:
        return ", which was never added"
    times = "once" if len(others) == 1 else f"{len(others)} times"
    who = " and ".join(f"process {op.process}" for op in others[:3])
    return f", which was added {times} and had already been removed by {who}: delivered twice"


def _describe_blocked_removal(blockers: Sequence[Operation], indeterminate: int, discipline: int | None) -> str:
    """Return what is wrong with a removal, given the adds that block it. `discipline` is None if it found nothing."""
    if len(blockers) > 1 or indeterminate:
        where = "there" if discipline is None else "ahead of it"
        despite = f", even if indeterminate operations removed {indeterminate}" if indeterminate else ""
        return f" while one of {format_values([op.value for op in blockers])} was always {where}{despite}"
    if discipline is None:
        return f" after {describe_operation(blockers[0])}, and nothing had removed that element"
    return f" before {format_value(blockers[0].value)}, which {WHY_BLOCKING[discipline]}"
