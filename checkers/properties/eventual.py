"""Eventually consistent sets and counters, as in Maelstrom's g-set, broadcast, g-counter and pn-counter workloads.

Final reads must be complete; `convergence` says which they are. Other reads only have to obey `unwritten`.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from itertools import islice
from math import gcd

from splitbrain.checkers.budget import BudgetExceededError, check_deadline, interruptible
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.display import format_value, format_values
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.hints import as_elements
from splitbrain.checkers.properties.convergence import Replicated, check_final_reads
from splitbrain.checkers.properties.findings import Caveat, Contradiction, Finding
from splitbrain.checkers.properties.unwritten import (
    find_unwritten_elements,
    find_unwritten_totals,
    require_added_type,
    require_amount,
)

MAX_SUM_BITS = 1 << 24
MAX_DISTINCT_SUMS = 1 << 18

_CheckRead = Callable[[Operation], Contradiction | None]


def find_set_violations(history: History, model: Model) -> Iterator[Finding | Caveat]:
    """Yield a finding for each set whose final reads may be incomplete, or that showed what no client added."""
    if any(op.f == "remove" for op in history.columns.examples):
        yield Caveat("an element that a process tried to remove could be absent")
    # Only the first violation is reported, so a dirty read must not come before a real loss.
    dirty_reads = []
    for finding in check_final_reads(history, model, _find_set_contradictions):
        if isinstance(finding, Contradiction) and finding.anomaly is AnomalyName.DIRTY_READ:
            dirty_reads.append(finding)
        else:
            yield finding
    yield from dirty_reads
    yield from find_unwritten_elements(history, model)


def find_counter_violations(history: History, model: Model) -> Iterator[Finding | Caveat]:
    """Yield a finding for each counter whose final reads may be incomplete, or that showed what no client added."""
    yield from check_final_reads(history, model, _find_counter_contradictions)
    yield from find_unwritten_totals(history, model)


def _find_set_contradictions(subject: Replicated) -> Iterator[Contradiction]:
    for contradiction in filter(None, map(_make_set_check(subject), subject.final)):
        yield contradiction
        if contradiction.anomaly is not AnomalyName.DIRTY_READ:  # otherwise another replica may have lost more
            break

    updates_by_element = defaultdict[Hashable, list[Operation]](list)
    for op in interruptible(subject.updates):
        if op.status != "fail":
            updates_by_element[op.value].append(op)
    removed = [updates for updates in updates_by_element.values() if any(op.f == "remove" for op in updates)]
    if not removed:
        return
    members = {read.call_rank: as_elements(read.result) for read in interruptible(subject.reads)}
    for updates in interruptible(removed):
        yield from _check_removed_element(subject, updates, members)


def _check_removed_element(
    subject: Replicated, updates: Sequence[Operation], members: Mapping[int, frozenset[Hashable]]
) -> Iterator[Contradiction]:
    """Yield the final reads that have the element although it must be gone, and then one that differs from another.

    `updates` are the element's adds and removes, and `members` has the result of each read by its call rank.
    """
    element = updates[0].value
    name = format_value(element)

    def has_element(read: Operation) -> bool:
        return element in members[read.call_rank]

    holders = list(filter(has_element, subject.final))
    if not holders:
        return
    adds = [op for op in updates if op.f == "add"]
    removes = [op for op in updates if op.f == "remove"]
    # If the element was there initially, reading it does not show that the add had arrived.
    is_initial = element in as_elements(subject.model.initial)
    if not is_initial and (deletion := subject.prove_deletion(adds, removes, has_element)):
        read = holders[0]
        cause = f"process {deletion[-1].process} had read and then removed it"
        sentence = f"the final read of process {read.process} has {name}, although {cause}: a resurrected element"
        yield Contradiction(read.key, AnomalyName.RESURRECTED_ELEMENT, sentence, read, deletion)

    indeterminate = {op.f == "add" for op in updates if op.status == "info"}
    if dissent := subject.find_dissent(has_element, indeterminate):
        read, other = dissent
        lacking, holder = sorted(dissent, key=has_element)
        contrast = f"but the final read of process {lacking.process} lacks it"
        sentence = f"the final read of process {holder.process} has {name}, {contrast}: diverged replicas"
        yield Contradiction(read.key, AnomalyName.DIVERGED_REPLICAS, sentence, read, [*updates, other])


def _find_counter_contradictions(subject: Replicated) -> Iterator[Contradiction]:
    return islice(filter(None, map(_make_counter_check(subject), subject.final)), 1)


def _make_set_check(subject: Replicated) -> _CheckRead:
    """Return the check of a final read: it has every element that was known by then, and none that was never tried.

    As in Jepsen's `set-full`, an element is known once it is acknowledged or read. Reads may repeat elements, and
    lack those that may have been removed.
    """
    history, model, updates, reads, *_ = subject
    adds = [op for op in updates if op.f == "add"]
    removed = {op.value for op in updates if op.f == "remove" and op.status != "fail"}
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

    def check_read(read: Operation) -> Contradiction | None:
        if not isinstance(read.result, tuple | frozenset | None):
            raise ModelError(f"{history.where(read)}: read returned {format_value(read.result)}; expected a list")
        elements = as_elements(read.result)
        subject = f"the final read of process {read.process}"
        check_deadline(len(elements))
        if unexpected := sorted(elements - attempted, key=repr):
            require_added_type(history, model, read, unexpected[0])
        excused = elements | removed
        lost = {value: op for value, op in known.items() if value not in excused and op.return_rank < read.call_rank}
        undone = [value for value, op in lost.items() if op.f != "add" and value not in initial]
        for value in undone:
            del lost[value]
        if missing := [*lost, *sorted(initial - excused - lost.keys(), key=repr)]:
            sentence = f"{subject} lacks {format_values(missing)}: a lost element"
            return Contradiction(read.key, AnomalyName.LOST_ELEMENT, sentence, read, [*lost.values()][:1])
        if unexpected:
            sentence = f"{subject} has {format_values(unexpected)}, which no process tried to add"
            return Contradiction(read.key, AnomalyName.UNEXPECTED_VALUE, sentence, read)
        if undone:
            sentence = f"{subject} lacks {format_values(undone)}, read earlier but never acknowledged: a dirty read"
            return Contradiction(read.key, AnomalyName.DIRTY_READ, sentence, read, [known[undone[0]]])
        return None

    return check_read


def _make_counter_check(subject: Replicated) -> _CheckRead:
    """Return the check of a final read: it is the sum of the acknowledged additions and some indeterminate ones."""
    history, model, adds, *_ = subject
    possible = [op for op in adds if op.status != "fail"]
    for op in possible:
        require_amount(history, op)
    assert isinstance(model.initial, int)
    definite = model.initial + sum(op.value for op in possible if op.status == "ok")
    amounts = [op.value for op in possible if op.status == "info" and op.value]
    low = definite + sum(amount for amount in amounts if amount < 0)
    high = definite + sum(amount for amount in amounts if amount > 0)
    # Leaving out a negative amount is the same as adding its magnitude to the lowest total.
    is_sum = _make_subset_sum_test([abs(amount) for amount in amounts])

    def check_read(read: Operation) -> Contradiction | None:
        total = read.result
        if type(total) is not int:
            raise ModelError(f"{history.where(read)}: read returned {format_value(total)}; expected an integer")
        if total in (low, high) or (low < total < high and is_sum(total - low)):
            return None
        rest = ", and no choice of the indeterminate additions makes up the difference" if amounts else ""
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
