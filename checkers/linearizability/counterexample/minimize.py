"""Make a refuted history small: find a window that is refuted by itself.

Only what a linearizable history can do without is deleted, so that no operation is blamed for the absence of another:
single reads, all operations on a connected group of values, everything before a blind write
(`checkers.linearizability.cuts`), the first pairs of a lock or queue
(`checkers.linearizability.counterexample.matched_pairs`) or, under the `with_gaps` model, anything. The deletions are
repeated until none of them leaves a refuted history.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

import msgspec
from msgspec import UNSET

from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.linearizability.counterexample.matched_pairs import has_pairs, without_early_pairs
from splitbrain.checkers.linearizability.cuts import beginning_at, latest_start, starts
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.dispatch import decide
from splitbrain.checkers.models import Model, State, cas_argument

Places = Sequence[int]
Touched = Callable[[Operation], tuple[State, ...] | None]
FEW = 64  # operations up to which every cut is tried at once


class Refuter(msgspec.Struct, frozen=True):
    """Returns whether a history is refuted. One that exhausts its share of the effort counts as not refuted."""

    model: Model
    effort: Meter
    enough: int
    doubts: list[int] = []
    """The sizes of the histories that exhausted their share."""

    def __call__(self, part: History) -> bool:
        return self.decided(part).answer is Answer.REFUTED

    def decided(self, part: History, engine: str = "auto") -> Decision:
        """Return the decision of an engine within a share of the effort."""
        if not self.effort.read_clock():
            return Decision(Answer.EXHAUSTED, engine)
        patience = self.effort.part(steps=self.enough)
        found = decide(part, self.model, engine, patience)
        self.effort.spend(patience.steps)
        if found.answer is Answer.EXHAUSTED:
            self.doubts.append(len(part))
        return found

    @property
    def spent(self) -> bool:
        return self.effort.exhausted is not None

    def under(self, model: Model) -> "Refuter":
        """Return a refuter for another model with the same effort."""
        return Refuter(model, self.effort, self.enough, self.doubts)


class FailingWindow(NamedTuple):
    """Operations that are refuted by themselves, and the model that refutes them.

    If `shortest`, no allowed deletion leaves a refuted history. `begins` is the blind write at which the window was
    cut: without it, a read would seem to be wrong for another reason.
    """

    operations: Sequence[Operation]
    judge: Model
    shortest: bool = False
    begins: Operation | None = None


def reduced(part: History, blocked: Operation, refuted: Refuter, begins: Operation | None = None) -> FailingWindow:
    """Return as few of the operations as allowed deletions leave refuted, within the effort."""
    if len(part) > FEW and has_pairs(refuted.model):
        part = without_early_pairs(part, refuted.model, refuted)
    thorough = False
    while True:
        size, doubts = len(part), len(refuted.doubts)
        part, begins = _cut_short(part, begins, blocked, refuted, thorough)
        part = _without_values(part, begins, refuted)
        if refuted.spent:
            return FailingWindow(part.operations, refuted.model, False, begins)
        if len(part) == size:
            if thorough or len(part) <= FEW:
                return FailingWindow(part.operations, refuted.model, len(refuted.doubts) == doubts, begins)
            thorough = True


def reduced_freely(part: History, refuted: Refuter) -> FailingWindow:
    """Return the same under a model that allows any deletion."""
    doubts = len(refuted.doubts)
    found = minimise(part, [[place] for place in range(len(part))], refuted)
    return FailingWindow(found.operations, refuted.model, not refuted.spent and len(refuted.doubts) == doubts)


def _cut_short(
    part: History, begins: Operation | None, blocked: Operation, refuted: Refuter, thorough: bool
) -> tuple[History, Operation | None]:
    """Return the history from the latest blind write at which it can be cut and is still refuted, and that write."""
    if not refuted.model.overwrites:
        return part, begins
    if len(part) > FEW and not thorough:
        found, first = latest_start(part, blocked, refuted.model, refuted)
        return (part, begins) if first is None or len(found) == len(part) else (found, first)
    for place in reversed(starts(part, blocked, refuted.model)):
        if refuted.spent:
            break
        found = beginning_at(part, place, refuted.model)
        if len(found) < len(part) and refuted(found):
            return found, part.operations[place]
    return part, begins


def _without_values(part: History, begins: Operation | None, refuted: Refuter) -> History:
    """Delete as many values as possible, except that of the first write, and then as many reads as possible."""
    model = refuted.model
    if model.single_value:
        telling = [place for place, one in enumerate(part) if one.status != "fail" or one.actual is not UNSET]
        without_blind = part.part(telling)
        if len(telling) == len(part) or refuted(without_blind):  # a cas that only failed connects all values
            part = _by_values(without_blind, _touched, begins, refuted)
    elif model.values_of is not None:
        part = _by_values(part, model.values_of, begins, refuted)
    observers = [place for place, one in enumerate(part) if model.is_read_only(one)]
    updates = sorted(set(range(len(part))) - set(observers))
    return minimise(part, [[place] for place in observers], refuted, updates)


def _by_values(history: History, touched: Touched, begins: Operation | None, refuted: Refuter) -> History:
    """Delete as many groups of values as possible."""
    groups = by_value(history, touched)
    kept = [place for place, one in enumerate(history) if touched(one) is None]
    if begins is not None:
        rank = begins.call_rank
        its = [group for group in groups if any(history.operations[place].call_rank == rank for place in group)]
        groups = [group for group in groups if group not in its]
        kept = sorted([*kept, *(place for group in its for place in group)])
    return minimise(history, groups, refuted, kept)


def by_value(history: History, touched: Touched) -> list[Places]:
    """Return the places of operations grouped by value. An operation on several values connects them."""
    group_of: dict[State, list[State]] = {}
    for operation in history:
        merged: list[State] = []
        for value in touched(operation) or ():
            known = group_of.get(value, [value])
            merged.extend(one for one in known if one not in merged)
        for value in merged:
            group_of[value] = merged
    groups: dict[int, list[int]] = {}
    alone: list[Places] = []
    for place, operation in enumerate(history):
        values = touched(operation)
        if values:
            groups.setdefault(id(group_of[values[0]]), []).append(place)
        elif values is not None:
            alone.append([place])
    return [*groups.values(), *alone]


def _touched(operation: Operation) -> tuple[State, ...]:
    """Return the values that a register operation read, wrote or replaced."""
    if operation.f == "read":
        return (operation.result,)
    if operation.status == "fail":
        return (operation.actual,)
    return cas_argument(operation) if operation.f == "cas" else (operation.value,)


def minimise(history: History, groups: Sequence[Places], refuted: Refuter, kept: Places = ()) -> History:
    """Return the operations to keep and those of as few groups as possible, such that they are still refuted.

    Deletes halves, quarters and so on, then single groups until none can be deleted. About k log n tests. If the effort
    is spent early, the result is refuted all the same.
    """
    groups = list(groups)
    smallest = history
    size = 2 * len(groups)
    while size > 1 and not refuted.spent:
        size = (size + 1) // 2
        start, before = len(groups), len(groups)
        while start > 0 and refuted.effort.read_clock():
            start = max(0, start - size)
            rest = groups[:start] + groups[start + size :]
            part = history.part(sorted(place for group in (*rest, kept) for place in group))
            if refuted(part):
                groups, smallest = rest, part
        if size == 1 and len(groups) < before and groups:
            size = 2  # once more
    return smallest
