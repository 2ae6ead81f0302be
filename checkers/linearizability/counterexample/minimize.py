"""Minimize a history that is not linearizable, by delta debugging.

Only deletions that preserve linearizability are allowed, so that no operation is blamed for the absence of another:

- single reads;
- all operations on a connected group of values;
- everything before a blind write (see `blind_writes`);
- the first matched pairs of a lock or queue (see below);
- anything at all, if the history is checked against the model's `with_gaps` variant.

The deletions are repeated until none of them leaves a history that is still rejected.

The history of a lock or a queue has no blind write to cut at, and is shortened by deleting matched pairs. An owner's
nth acquire is undone by its nth release, and the nth enqueue of a value by its nth dequeue. For any k, delete the k
acquires and the k releases (or enqueues and dequeues) of one owner or value that returned first.

Proof that this preserves linearizability: a linearization stays legal without its first k pairs. If an operation that
is kept is among the first k pairs, then an equal operation that is deleted comes later in the order, yet returned
sooner. So the kept operation is still pending at that point, and can take its position. This fails for a stack, whose
nth pop may undo any push.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import chain
from typing import NamedTuple

import msgspec
from msgspec import UNSET

from splitbrain.checkers.budget import Meter, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.operations import iter_outlines
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.linearizability.blind_writes import cut_at, find_cut_points, find_latest_failing_cut
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.dispatch import decide
from splitbrain.checkers.models import Model, State, cas_argument
from splitbrain.checkers.models.hooks import hooks_of

Indexes = Sequence[int]
ValuesOf = Callable[[Operation], tuple[State, ...] | None]
MAX_EXHAUSTIVE_CUTS = 64  # operations up to which every cut is tried from the start

Pair = tuple[int, int]
_GROWTH = 4


class Oracle(msgspec.Struct, frozen=True):
    """The test function of the minimization: runs the engines on candidates, within a shared budget."""

    model: Model
    meter: Meter
    steps_per_test: int
    undecided_sizes: list[int] = []
    """The sizes of the candidates that exceeded `steps_per_test`."""

    def rejects(self, candidate: History) -> bool:
        """Return whether the candidate is not linearizable. False if that could not be decided."""
        return self.decide(candidate).answer is Answer.NOT_LINEARIZABLE

    def decide(self, candidate: History, engine: str = "auto") -> Decision:
        """Return an engine's decision on the candidate, within `steps_per_test`.

        The steps are charged to the shared meter, and a test that runs out is noted in `undecided_sizes`.
        """
        if not self.meter.read_clock():
            return Decision(Answer.OUT_OF_BUDGET, engine)
        test_meter = self.meter.part(steps=self.steps_per_test)
        decision = decide(candidate, self.model, engine, test_meter)
        self.meter.spend(test_meter.steps)
        if decision.answer is Answer.OUT_OF_BUDGET:
            self.undecided_sizes.append(len(candidate))
        return decision

    @property
    def is_out_of_budget(self) -> bool:
        return self.meter.exhausted is not None

    def with_model(self, model: Model) -> "Oracle":
        """Return an oracle for another model that shares this one's budget."""
        return Oracle(model, self.meter, self.steps_per_test, self.undecided_sizes)


class Subhistory(NamedTuple):
    """Operations that are not linearizable by themselves, and the model that rejects them.

    If `is_minimal`, no allowed deletion leaves a rejected history. `first_write` is the blind write at which the
    history was cut: without it, a read would seem to be wrong for another reason.
    """

    operations: Sequence[Operation]
    model: Model
    is_minimal: bool = False
    first_write: Operation | None = None

    @property
    def blocked(self) -> Operation:
        """The operation that cannot be linearized: the last to return, since the history before it is linearizable."""
        return max((op for op in self.operations if op.returned), key=lambda op: op.return_rank)


def minimize(part: History, blocked: Operation, oracle: Oracle, first_write: Operation | None = None) -> Subhistory:
    """Return the smallest rejected subhistory that the allowed deletions reach within the oracle's budget."""
    if len(part) > MAX_EXHAUSTIVE_CUTS and has_pairs(oracle.model):
        part = drop_early_pairs(part, oracle.model, oracle.rejects)
    try_every_cut = False
    while True:
        size = len(part)
        undecided = len(oracle.undecided_sizes)
        part, first_write = _cut_at_latest_write(part, first_write, blocked, oracle, try_every_cut)
        part = _delete_values_and_reads(part, first_write, oracle)
        if oracle.is_out_of_budget:
            return Subhistory(part.operations, oracle.model, False, first_write)
        if len(part) == size:
            if try_every_cut or len(part) <= MAX_EXHAUSTIVE_CUTS:
                return Subhistory(part.operations, oracle.model, len(oracle.undecided_sizes) == undecided, first_write)
            try_every_cut = True


def minimize_freely(part: History, oracle: Oracle) -> Subhistory:
    """Delete operations until none can go or the budget runs out, for a model under which any may be deleted."""
    undecided = len(oracle.undecided_sizes)
    smallest = delta_debug(part, [[index] for index in range(len(part))], oracle)
    is_minimal = not oracle.is_out_of_budget and len(oracle.undecided_sizes) == undecided
    return Subhistory(smallest.operations, oracle.model, is_minimal)


def _cut_at_latest_write(
    part: History, first_write: Operation | None, blocked: Operation, oracle: Oracle, try_every_cut: bool
) -> tuple[History, Operation | None]:
    """Return the history from the latest blind write after which it is still rejected, and that write.

    Returns `part` and `first_write` if no cut helps. A long history is only sampled for cuts, unless `try_every_cut`.
    """
    if not oracle.model.overwrites:
        return part, first_write
    if len(part) > MAX_EXHAUSTIVE_CUTS and not try_every_cut:
        suffix, write = find_latest_failing_cut(part, blocked, oracle.model, oracle.rejects)
        return (part, first_write) if write is None or len(suffix) == len(part) else (suffix, write)
    for index in reversed(find_cut_points(part, blocked, oracle.model)):
        if oracle.is_out_of_budget:
            break
        suffix = cut_at(part, index, oracle.model)
        if len(suffix) < len(part) and oracle.rejects(suffix):
            return suffix, part.operations[index]
    return part, first_write


def _delete_values_and_reads(part: History, first_write: Operation | None, oracle: Oracle) -> History:
    """Delete as many values as possible, except that of the first write, and then as many reads as possible."""
    model = oracle.model
    if model.single_value:
        # A failed cas that does not report the actual value depends on all values, so it has to go first.
        informative = [index for index, op in enumerate(part) if op.status != "fail" or op.actual is not UNSET]
        candidate = part.part(informative)
        if len(informative) == len(part) or oracle.rejects(candidate):
            part = _delete_value_groups(candidate, _register_values, first_write, oracle)
    elif model.values_of is not None:
        part = _delete_value_groups(part, model.values_of, first_write, oracle)
    reads = [index for index, op in enumerate(part) if model.is_read_only(op)]
    updates = sorted(set(range(len(part))) - set(reads))
    return delta_debug(part, [[index] for index in reads], oracle, updates)


def _delete_value_groups(
    history: History, values_of: ValuesOf, first_write: Operation | None, oracle: Oracle
) -> History:
    """Delete as many connected groups of values as possible, with all their operations.

    The group of `first_write` stays, and so do operations for which `values_of` is None.
    """
    groups = group_by_value(history, values_of)
    kept = [index for index, op in enumerate(history) if values_of(op) is None]
    if first_write is not None:
        rank = first_write.call_rank
        pinned = [group for group in groups if any(history.operations[index].call_rank == rank for index in group)]
        groups = [group for group in groups if group not in pinned]
        kept = sorted([*kept, *(index for group in pinned for index in group)])
    return delta_debug(history, groups, oracle, kept)


def group_by_value(history: History, values_of: ValuesOf) -> list[Indexes]:
    """Return the indexes of the operations, grouped by value. An operation on several values joins their groups.

    An operation with no values is a group by itself, and one for which `values_of` is None is left out.
    """
    group_of: dict[State, list[State]] = {}
    for op in history:
        merged: list[State] = []
        for value in values_of(op) or ():
            merged.extend(member for member in group_of.get(value, [value]) if member not in merged)
        for value in merged:
            group_of[value] = merged
    groups: dict[int, list[int]] = {}
    singletons: list[Indexes] = []
    for index, op in enumerate(history):
        values = values_of(op)
        if values:
            groups.setdefault(id(group_of[values[0]]), []).append(index)
        elif values is not None:
            singletons.append([index])
    return [*groups.values(), *singletons]


def _register_values(op: Operation) -> tuple[State, ...]:
    """Return the values that a register operation read, wrote or replaced."""
    if op.f == "read":
        return (op.result,)
    if op.status == "fail":
        return (op.actual,)
    return cas_argument(op) if op.f == "cas" else (op.value,)


def delta_debug(history: History, groups: Sequence[Indexes], oracle: Oracle, kept: Indexes = ()) -> History:
    """Return the `kept` operations plus those of as few groups as possible, such that the result is still rejected.

    Deletes halves, quarters and so on, then single groups until none can be deleted. That takes about k log n tests
    to keep k of n groups. If the budget runs out, the result is larger but still rejected.
    """
    groups = list(groups)
    smallest = history
    size = 2 * len(groups)
    while size > 1 and not oracle.is_out_of_budget:
        size = (size + 1) // 2
        start = len(groups)
        count_before = len(groups)
        while start > 0 and oracle.meter.read_clock():
            start = max(0, start - size)
            rest = groups[:start] + groups[start + size :]
            candidate = history.part(sorted(index for group in (*rest, kept) for index in group))
            if oracle.rejects(candidate):
                groups = rest
                smallest = candidate
        if size == 1 and len(groups) < count_before and groups:
            size = 2  # one deletion may have enabled another, so try single groups again
    return smallest


def has_pairs(model: Model) -> bool:
    """Return whether matched pairs can be deleted from histories of this model."""
    return bool(model.datatype) and hooks_of(model).has_pairs(model)  # an altered model has no data type


def drop_early_pairs(history: History, model: Model, is_rejected: Callable[[History], bool]) -> History:
    """Return the history with about the fewest of its latest pairs for which it is still rejected."""
    pairs, unpaired = match_pairs(history, model)
    count = 1  # the last pair may contain the operation that cannot be linearized
    while count < len(pairs):
        late = [index for pair in pairs[-count:] for index in pair]
        part = History(list(history.at(sorted({*unpaired, *late}))), history.source)
        if is_rejected(part):
            return part
        count *= _GROWTH
    return history


def match_pairs(history: History, model: Model) -> tuple[list[Pair], list[int]]:
    """Return the indexes of the matched pairs, in the order in which they may be deleted, and all others. O(n).

    A dequeue that found the queue empty changes nothing, and is a pair by itself. If an enqueue of null stays
    unmatched, no pairs are returned.
    """
    returned = [~code for code in interruptible(history.columns.events) if code < 0]
    adds = defaultdict[State, list[int]](list)
    removals = defaultdict[State, list[int]](list)
    pairs = list[Pair]()
    pair_name = hooks_of(model).pair_name
    for index, op in zip(returned, iter_outlines(history.at(returned)), strict=True):
        name = pair_name(op)
        if op.status != "ok":
            continue
        if name is None and op.f == "dequeue":
            pairs.append((index, index))
            continue
        if op.f in ("acquire", "enqueue"):
            same_role = adds[name]
            others = removals[name]
        else:
            same_role = removals[name]
            others = adds[name]
        if len(same_role) < len(others):
            pairs.append((others[len(same_role)], index))
        same_role.append(index)
    unpaired = sorted(set(range(len(history))).difference(chain.from_iterable(pairs)))
    if any(op.f == "enqueue" and op.value is None for op in iter_outlines(history.at(unpaired))):
        return [], [*range(len(history))]  # a dequeue of null may have removed an element
    return pairs, unpaired
