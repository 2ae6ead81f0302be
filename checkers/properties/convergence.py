"""What the checks of eventual consistency share: which reads are final, when they agree, and when a delete must win.

Final reads begin after the last update of their key, and are recorded as `final-read`. In a history without that name,
a read is final if it is the last operation of its process on the key.

A key may have several series of final reads, for example before and after a restart. An indeterminate update may
take effect until the last series begins. That series has the last read of each process, unless the process crashed
later, or a fault came between its read and the key's last.

A delete that must win may still lose if wrong clocks explain that. A run lists them in its ledger. In a history
without a ledger, the `CLOCK_OPERATIONS` count instead, and the result then names the operation.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.clocks import WrongClock, explain_reordering
from splitbrain.checkers.history.display import format_value, pluralize
from splitbrain.checkers.history.history import FaultEvent, Faults
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.properties import FINAL_READ, EventualModel
from splitbrain.checkers.properties.findings import Caveat, Contradiction, Finding, Undecided

UNMARKED_ADVICE = f"record final reads as {FINAL_READ}, or let every process end with a read"
_RESURRECTIONS = (AnomalyName.RESURRECTED_VALUE, AnomalyName.RESURRECTED_ELEMENT)


class ClockExcuses(NamedTuple):
    """The reasons for which a delete may lose: the ledger's `wrong_clocks`, or else a fault that is `suspected`."""

    wrong_clocks: Sequence[WrongClock] = ()
    suspected: FaultEvent | None = None

    @classmethod
    def from_faults(cls, faults: Faults) -> "ClockExcuses":
        return cls(faults.wrong_clocks or (), faults.find_clock_fault())

    @property
    def exist(self) -> bool:
        return bool(self.wrong_clocks) or self.suspected is not None

    def cover(self, write: Operation, delete: Operation) -> bool:
        """Return whether the delete may lose against the write. A fault of unknown size counts for ever."""
        if self.suspected is not None:
            return self.suspected.rank <= delete.return_rank
        return bool(explain_reordering(self.wrong_clocks, write, delete))

    def describe_use(self, resurrections: Sequence[Contradiction]) -> Caveat:
        """Return the caveat for these resurrections, which are all covered."""
        losses = f"{len(resurrections)} {pluralize('delete', len(resurrections))} lost"
        if self.suspected is not None:
            return Caveat(f"{losses}, but the fault {format_value(self.suspected.name)} may have changed clocks")
        used: dict[WrongClock, None] = {}
        for resurrection in resurrections:
            write, _, delete = resurrection.others
            used |= dict.fromkeys(explain_reordering(self.wrong_clocks, write, delete))
        return Caveat(f"{losses}, which a wrong clock explains", tuple(used))


class Replicated(NamedTuple):
    """The operations on one key. `history` has all keys.

    `reads` are the successful reads. `final` and its subset `last_series` begin with the latest.
    """

    history: History
    model: Model
    updates: Sequence[Operation]
    reads: Sequence[Operation]
    final: Sequence[Operation]
    last_series: Sequence[Operation]
    excuses: ClockExcuses

    def find_dissent(
        self, observe: Callable[[Operation], Hashable], indeterminate: Collection[Hashable]
    ) -> tuple[Operation, Operation] | None:
        """Return two final reads, the earlier first, that differ in what they `observe` although they must agree.

        `indeterminate` has the observations that an indeterminate update would lead to.
        """
        latest = self.final[0]
        groups = [self.final]
        if observe(latest) in indeterminate:
            unaffected = [read for read in self.final if observe(read) not in indeterminate]
            groups = [self.last_series, unaffected]
        for reads in groups:
            for read in reads:
                if observe(read) != observe(reads[0]):
                    return read, reads[0]
        return None

    def prove_deletion(
        self, writes: Sequence[Operation], deletes: Sequence[Operation], has_value: Callable[[Operation], bool]
    ) -> Sequence[Operation]:
        """Return the write, the read and the delete which show that a value must be gone, or nothing.

        A delete wins under every rule for conflicts only if its process has seen the only write. If the last writer
        wins, even that takes correct clocks.
        """
        if len(writes) != 1:
            return ()
        write = writes[0]
        for delete in deletes:
            if write.return_rank > delete.call_rank or not delete.returned:
                continue  # this includes an indeterminate write, which never returns
            if self.excuses.cover(write, delete):
                continue
            for read in self.reads:
                is_between = write.call_rank < read.return_rank < delete.call_rank
                if read.process == delete.process and is_between and has_value(read):
                    return write, read, delete
        return ()


def check_final_reads(
    history: History, model: Model, find_contradictions: Callable[[Replicated], Iterator[Contradiction]]
) -> Iterator[Finding | Caveat]:
    """Yield the contradictions of each key, or why the key is undecided, and then what was not checked."""
    if not history:
        return

    marked = sum(op.recorded_as == FINAL_READ for op in history)
    requires_marks = isinstance(model, EventualModel) and model.requires_marks
    checked = 0
    excuses = ClockExcuses.from_faults(history.faults)
    excused: list[Contradiction] = []
    # A process that crashed never came to its final read.
    crashed = {process for process, op in {op.process: op for op in history}.items() if op.status == "info"}
    for part in history.by_key():
        operations = list(part)
        key = part.columns.keys[0]
        updates = [op for op in operations if op.f != "read"]
        reads = [op for op in operations if op.f == "read" and op.status == "ok"]
        updated = max((op.return_rank if op.returned else op.call_rank for op in updates), default=-1)
        if marked or requires_marks:
            last = [op for op in operations if op.recorded_as == FINAL_READ]
        else:
            last = list({op.process: op for op in operations if op.process not in crashed}.values())
        late = [op for op in last if op.f == "read" and op.call_rank > updated]
        final = sorted((op for op in late if op.status == "ok"), key=lambda op: op.call_rank, reverse=True)
        if not final:
            reason = "there is no final read after the last update, so a loss would go undetected"
            yield Undecided(key, reason, lacks_operations=True)
            continue
        checked += len(final)
        last_series = _select_last_series(history, final, late, crashed)
        subject = Replicated(history, model, updates, reads, final, last_series, excuses)
        contradictions = find_contradictions(subject)
        contradiction = next(contradictions, None)
        if contradiction is None:
            excused += _list_excused(subject, find_contradictions)
            continue
        read = contradiction.blocked
        # Unless every process ends with a read, a process may just have stopped before the replicas converged.
        if read is not final[0] and not marked and len(late) < len(last):
            yield Undecided(key, f"[{read}] is wrong if it is a final read, but a later read is not; {UNMARKED_ADVICE}")
        else:
            yield contradiction
            if marked:
                yield from contradictions

    if (skipped := marked - checked) > 0:
        verb, pronoun = ("was", "it") if skipped == 1 else ("were", "they")
        cause = f"{pronoun} failed, timed out or began before the last update"
        yield Caveat(f"{skipped} of {marked} marked final reads {verb} not checked, since {cause}")
    if excused:
        yield excuses.describe_use(excused)


def _list_excused(
    subject: Replicated, find_contradictions: Callable[[Replicated], Iterator[Contradiction]]
) -> list[Contradiction]:
    """Return a resurrection for each delete by which a valid key would be invalid if all clocks had been right."""
    if not subject.excuses.exist or not any(map(is_delete, subject.updates)):
        return []
    contradictions = find_contradictions(subject._replace(excuses=ClockExcuses()))
    by_delete = {each.others[-1].call_rank: each for each in contradictions if each.anomaly in _RESURRECTIONS}
    return list(by_delete.values())


def is_delete(op: Operation) -> bool:
    """Return whether the operation removes an element, or makes a register absent."""
    return op.f == "remove" or (op.f == "write" and op.value is None)


def _select_last_series(
    history: History, final: Sequence[Operation], attempts: Sequence[Operation], crashed: Collection[object]
) -> list[Operation]:
    """Return those of the `final` reads that belong to the last series. `attempts` includes unsuccessful reads."""
    faults = history.faults.events
    fault_count = bisect_left(faults, final[0].call_rank, key=attrgetter("rank"))
    last_fault = faults[fault_count - 1].rank if fault_count else -1
    last_attempts = {op.process: op for op in attempts if op.process not in crashed}
    return [read for read in final if read.call_rank > last_fault and last_attempts.get(read.process) is read]
