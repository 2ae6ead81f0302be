"""Reads of something that no client wrote. A replica may lag behind its updates, but it cannot be ahead of them.

So this holds for every read, final or not: its result comes from the initial value, and from updates that did not fail
and were invoked before the read returned. Each function yields the first read of each key that breaks the rule.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain

from msgspec import UNSET

from splitbrain.checkers.budget import check_deadline, interruptible
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.hints import as_elements
from splitbrain.checkers.models.register import cas_argument, is_update, value_after
from splitbrain.checkers.properties.findings import Contradiction, require_written_type

MAX_LISTED_TOTALS = 256
"""If a counter can have more totals than this, a read only has to lie between the lowest and the highest."""


def find_unwritten_values(history: History, model: Model) -> Iterator[Contradiction]:
    """Yield the reads of registers, and the failed `cas` operations, that saw a value which no client had written."""
    for part in history.by_key():
        written = {model.initial, None, UNSET}  # an absent key has no value, and a failed `cas` need not report one
        for op in _order_by_visibility(part, is_update):
            if is_update(op):
                written.add(value_after(op))
            elif (op.f == "cas" or op.status == "ok") and value_after(op) not in written:
                yield report_unwritten_value(history, part, op, f"process {op.process} read")
                break


def report_unwritten_value(
    history: History, updates: Iterable[Operation], read: Operation, subject: str
) -> Contradiction:
    """Return the contradiction of a value that no update can have left. Raises ModelError if the client is to blame.

    `updates` include all those of the read's key. `subject` begins the sentence, and the value follows it.
    """
    value = value_after(read)
    if value is not None:
        written = (_get_new_value(op) for op in history if op.f != "read" and _get_new_value(op) is not None)
        returned = (op.result for op in history if op.f == "read" and op.status == "ok")
        require_written_type(history, read, value, written, returned)
    writes = [op for op in updates if op.f != "read" and _get_new_value(op) == value]
    return _report(read, f"{subject} {format_value(value)}", "write", writes)


def _get_new_value(update: Operation) -> object:
    return cas_argument(update)[1] if update.f == "cas" else update.value


def find_unwritten_elements(history: History, model: Model) -> Iterator[Contradiction]:
    """Yield the reads of sets that have an element which no client had added."""
    for part in history.by_key():
        added = set(as_elements(model.initial))
        for op in _order_by_visibility(part, _may_have_added):
            if _may_have_added(op):
                added.add(op.value)
            elif op.f == "read" and op.status == "ok" and isinstance(op.result, tuple | frozenset):
                check_deadline(len(op.result))
                if unwritten := as_elements(op.result) - added:
                    element = min(unwritten, key=repr)
                    require_added_type(history, model, op, element)
                    adds = [add for add in part if add.f == "add" and add.value == element]
                    yield _report(op, f"a read of process {op.process} has {format_value(element)}", "add", adds)
                    break


def require_added_type(history: History, model: Model, read: Operation, element: object) -> None:
    """Raise ModelError for an unexpected element of a set if no read has an element of a type that was added."""
    added = chain(as_elements(model.initial), (op.value for op in history if op.f == "add"))
    results = (op.result for op in history if op.f == "read" and op.status == "ok")
    require_written_type(history, read, element, added, chain.from_iterable(map(as_elements, results)))


def find_unwritten_totals(history: History, model: Model) -> Iterator[Contradiction]:
    """Yield the reads of counters whose total no choice of the additions so far can give."""
    assert isinstance(model.initial, int)
    for part in history.by_key():
        totals = _Totals(model.initial)
        for op in _order_by_visibility(part, _may_have_added):
            if _may_have_added(op):
                totals.add(require_amount(history, op))
            elif op.f == "read" and op.result is not None and op.status == "ok" and op.result not in totals:
                returned = (read.result for read in history if read.f == "read" and read.status == "ok")
                require_written_type(history, op, op.result, [model.initial], returned)
                cause = "which no choice of the additions until then can give"
                sentence = f"process {op.process} read {format_value(op.result)}, {cause}"
                yield Contradiction(op.key, AnomalyName.UNEXPECTED_VALUE, sentence, op)
                break


def require_amount(history: History, add: Operation) -> int:
    """Return the amount of an addition. Raises ModelError if that is no integer."""
    if type(add.value) is not int:
        raise ModelError(f"{history.where(add)}: a counter adds integers, not {format_value(add.value)}")
    return add.value


class _Totals:
    """The totals that a replica of a counter can have, if it has received any choice of the additions so far."""

    def __init__(self, initial: int) -> None:
        self._lowest = self._highest = initial
        self._listed: set[int] | None = {initial}

    def add(self, amount: int) -> None:
        self._lowest += min(amount, 0)
        self._highest += max(amount, 0)
        if self._listed is not None:
            self._listed |= {total + amount for total in self._listed}
            if len(self._listed) > MAX_LISTED_TOTALS:
                self._listed = None

    def __contains__(self, total: object) -> bool:
        if self._listed is not None:
            return total in self._listed
        return isinstance(total, int | float) and self._lowest <= total <= self._highest


def _may_have_added(op: Operation) -> bool:
    return op.f == "add" and op.status != "fail"


def _order_by_visibility(of_key: History, may_write: Callable[[Operation], bool]) -> Iterator[Operation]:
    """Return each operation that may write at its invocation, and each other operation at its return."""
    return interruptible(sorted(of_key, key=lambda op: op.call_rank if may_write(op) else op.return_rank))


def _report(read: Operation, finding: str, verb: str, attempts: Sequence[Operation]) -> Contradiction:
    """Return the contradiction of a read, given all attempts to write or add what it has found."""
    later = [op for op in attempts if op.status != "fail"]
    if later:
        cause = f"whose {verb} began only later"
    elif attempts:
        cause = f"whose {verb} had failed"
    else:
        cause = f"which no process tried to {verb}"
    cited = (later or attempts)[:1]
    return Contradiction(read.key, AnomalyName.UNEXPECTED_VALUE, f"{finding}, {cause}", read, cited)
