"""Eventually consistent sets and counters, as in Maelstrom's g-set, broadcast, g-counter and pn-counter workloads.

Only final reads are checked. They begin after the last update of their key, and are recorded as `final-read`. In a
history without that name, a read is final if it is the last operation of its process on the key.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from math import gcd
from typing import NamedTuple

from splitbrain.checkers.budget import BudgetExceededError, check_deadline, interruptible
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.display import format_value, format_values
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.hints import as_elements
from splitbrain.checkers.models.properties import FINAL_READ
from splitbrain.checkers.properties.findings import Caveat, Contradiction, Finding, Undecided, require_written_type

MAX_SUM_BITS = 1 << 24
MAX_DISTINCT_SUMS = 1 << 18
UNMARKED_ADVICE = f"record final reads as {FINAL_READ}, or let every process end with one"


class _Object(NamedTuple):
    """The operations on one key. `reads` are the successful ones. `history` has all keys."""

    history: History
    model: Model
    adds: Sequence[Operation]
    reads: Sequence[Operation]


_CheckRead = Callable[[Operation], Finding | None]


def find_set_violations(history: History, model: Model) -> Iterator[Finding | Caveat]:
    """Yield a finding for each set whose final reads are not known to be complete."""
    return _find_violations(history, model, _make_set_check)


def find_counter_violations(history: History, model: Model) -> Iterator[Finding | Caveat]:
    """Yield a finding for each counter whose final reads are not known to be complete."""
    return _find_violations(history, model, _make_counter_check)


def _find_violations(
    history: History, model: Model, make_check: Callable[[_Object], _CheckRead]
) -> Iterator[Finding | Caveat]:
    if not history:
        return

    marked = sum(op.recorded_as == FINAL_READ for op in history)
    checked = 0
    # A process that crashed never came to its final read.
    crashed = {process for process, op in {op.process: op for op in history}.items() if op.status == "info"}
    for part in history.by_key():
        operations = list(part)
        key = part.columns.keys[0]
        adds = [op for op in operations if op.f == "add"]
        reads = [op for op in operations if op.f == "read" and op.status == "ok"]
        updated = max((op.return_rank if op.returned else op.call_rank for op in adds), default=-1)
        if marked:
            last = [op for op in operations if op.recorded_as == FINAL_READ]
        else:
            last = list({op.process: op for op in operations if op.process not in crashed}.values())
        late = [op for op in last if op.f == "read" and op.call_rank > updated]
        final = sorted((op for op in late if op.status == "ok"), key=lambda op: op.call_rank, reverse=True)
        if not final:
            yield Undecided(key, "there is no final read after the last update, so a loss would go undetected")
            continue
        checked += len(final)
        findings = zip(final, map(make_check(_Object(history, model, adds, reads)), final), strict=True)
        read, finding = next(((read, finding) for read, finding in findings if finding), (None, None))
        # Unless every process ends with a read, a process may just have stopped before the replicas converged.
        if read is not None and read is not final[0] and not marked and len(late) < len(last):
            yield Undecided(key, f"[{read}] is wrong if it is a final read, but a later read is not; {UNMARKED_ADVICE}")
        elif finding is not None:
            yield finding
    if (skipped := marked - checked) > 0:
        verb, subject = ("was", "it") if skipped == 1 else ("were", "they")
        cause = f"{subject} failed, timed out or began before the last update"
        yield Caveat(f"{skipped} of {marked} marked final reads {verb} not checked, since {cause}")


def _make_set_check(subject: _Object) -> _CheckRead:
    """Return the check of a final read: it has every element that was known by then, and none that was never tried.

    As in Jepsen's `set-full`, an element is known once it is acknowledged or read. Reads may repeat elements.
    """
    history, model, adds, reads = subject
    initial = as_elements(model.initial)
    attempted = initial | {op.value for op in adds}
    known: dict[object, Operation] = {op.value: op for op in adds if op.status == "ok"}
    unconfirmed = {op.value for op in adds if op.status == "info"} - known.keys()
    if unconfirmed:
        for read in sorted(reads, key=lambda op: op.return_rank):
            elements = as_elements(read.result)
            check_deadline(len(elements))
            known |= dict.fromkeys(unconfirmed & elements, read)
            unconfirmed -= elements

    def check_read(read: Operation) -> Finding | None:
        if not isinstance(read.result, tuple | frozenset | None):
            raise ModelError(f"{history.where(read)}: read returned {format_value(read.result)}; expected a list")
        elements = as_elements(read.result)
        subject = f"the final read of process {read.process}"
        check_deadline(len(elements))
        if unexpected := sorted(elements - attempted, key=repr):
            written = chain(initial, (op.value for op in history if op.f == "add"))
            results = (op.result for op in history if op.f == "read" and op.status == "ok")
            require_written_type(history, read, unexpected[0], written, chain.from_iterable(map(as_elements, results)))
        lost = {value: op for value, op in known.items() if value not in elements and op.return_rank < read.call_rank}
        if missing := [*lost, *sorted(initial - elements - lost.keys(), key=repr)]:
            sentence = f"{subject} lacks {format_values(missing)}: a lost element"
            return Contradiction(read.key, AnomalyName.LOST_ELEMENT, sentence, read, [*lost.values()][:1])
        if unexpected:
            sentence = f"{subject} has {format_values(unexpected)}, which no process tried to add"
            return Contradiction(read.key, AnomalyName.UNEXPECTED_VALUE, sentence, read)
        return None

    return check_read


def _make_counter_check(subject: _Object) -> _CheckRead:
    """Return the check of a final read: it is the sum of the acknowledged additions and some indeterminate ones."""
    history, model, adds, _ = subject
    possible = [op for op in adds if op.status != "fail"]
    if wrong := next((op for op in possible if type(op.value) is not int), None):
        raise ModelError(f"{history.where(wrong)}: a counter adds integers, not {format_value(wrong.value)}")
    assert isinstance(model.initial, int)
    definite = model.initial + sum(op.value for op in possible if op.status == "ok")
    amounts = [op.value for op in possible if op.status == "info" and op.value]
    low = definite + sum(amount for amount in amounts if amount < 0)
    high = definite + sum(amount for amount in amounts if amount > 0)
    # Leaving out a negative amount is the same as adding its magnitude to the lowest total.
    is_sum = _make_subset_sum_test([abs(amount) for amount in amounts])

    def check_read(read: Operation) -> Finding | None:
        total = read.result
        if type(total) is not int:
            raise ModelError(f"{history.where(read)}: read returned {format_value(total)}; expected an integer")
        if total in (low, high) or (low < total < high and is_sum(total - low)):
            return None
        rest = ", and no choice of the indeterminate ones makes up the difference" if amounts else ""
        sentence = f"the final read of process {read.process} is {total}, but acknowledged additions give {definite}"
        return Contradiction(read.key, AnomalyName.WRONG_TOTAL, sentence + rest, read, possible)

    return check_read


def _make_subset_sum_test(amounts: Sequence[int]) -> Callable[[int], bool]:
    """Return whether a number is the sum of some of the positive amounts.

    The problem is NP-complete, so the function raises BudgetExceededError if there are many large amounts.
    """
    unit = gcd(*amounts) or 1
    if sum(amounts) // unit <= MAX_SUM_BITS:
        bits = 1
        for amount in interruptible(amounts):
            bits |= bits << amount // unit
        return lambda number: number % unit == 0 and bool(bits >> number // unit & 1)

    def is_sum(number: int) -> bool:
        sums = {0}
        for amount in amounts:
            sums |= {other + amount for other in interruptible(sums) if other + amount <= number}
            if number in sums:
                return True
            if len(sums) > MAX_DISTINCT_SUMS:
                raise BudgetExceededError("the indeterminate additions allow too many totals to list")
        return False

    return is_sum
