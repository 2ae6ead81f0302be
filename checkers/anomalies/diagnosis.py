"""Name the anomaly that a violation shows, and remove it from the history so that other anomalies can be found.

There is one class for each data type. An instance is about the operations on one key.

Removing an anomaly only relaxes a history: reads are dropped, outcomes become indeterminate, or the model becomes
weaker. A linearizable history would stay linearizable, so a violation in what is left is a violation in the original.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import accumulate
from operator import attrgetter
from pathlib import PurePath
from typing import NamedTuple

from msgspec import UNSET, structs

from splitbrain.checkers import models
from splitbrain.checkers.anomalies.failed_writes import show_failed_write
from splitbrain.checkers.anomalies.missed_writes import (
    Miss,
    Staleness,
    find_bank_misses,
    find_counter_misses,
    find_register_misses,
    find_set_misses,
    find_string_misses,
    is_grow_only,
)
from splitbrain.checkers.anomalies.resurrections import MissedDelete, find_missed_erases, find_missed_removes
from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.damaged_values import describe_damage
from splitbrain.checkers.history import NEVER, Key, Operation
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.anomaly_names import LABELS, AnomalyName
from splitbrain.checkers.models.bank import sum_balances
from splitbrain.checkers.models.hints import INSERTIONS, as_elements, find_duplicate
from splitbrain.checkers.models.queue import QUEUES, starts_empty
from splitbrain.checkers.models.register import cas_argument, is_erase, is_update, value_after, values_by_version
from splitbrain.checkers.models.replies.normalize import MISSING_STRING
from splitbrain.checkers.models.validation import BuiltInStep
from splitbrain.checkers.violation import Violation, ViolationSource

VERSIONED_REGISTERS = ("versioned-register", "revision-register")
MAPS = ("kv", "kv-unsplit", "multi-register")
LOSSES = (AnomalyName.LOST_WRITE, AnomalyName.LOST_ELEMENT, AnomalyName.DIRTY_READ)
"""The anomalies in which a write is gone for good, whether or not it was acknowledged."""

_RELABELLED = (*LOSSES, AnomalyName.CONCURRENT_DIRTY_READ)


class Remainder(NamedTuple):
    """The operations of one key that remain to be checked, and the model to check them with."""

    ops: Sequence[Operation]
    model: Model


class Diagnoser:
    """The diagnosis of the violations of one history. `fault_times` are in the unit of its operations, and ascend."""

    def __init__(self, source: ViolationSource, fault_times: Sequence[float] = ()) -> None:
        self._history = source.history
        self._model = source.model
        self._fault_times = fault_times

    @cached_property
    def keys(self) -> dict[Key, "KeyAnomalies"]:
        """The anomalies of each key; of the key None if the model does not check keys separately."""
        history = self._history
        model = self._model
        parts = history.by_key() if model.splits_keys else [history]
        return {
            part.columns.keys[0] if model.splits_keys else None: _choose_anomalies_class(model)(
                Remainder([op for op in part if model.is_relevant(op)], model), self._fault_times, self._is_lost
            )
            for part in parts
        }

    @cached_property
    def _staleness(self) -> Staleness:
        """The staleness bounds that the misses of all keys establish together."""
        return Staleness([miss for key in self.keys.values() for miss in key.misses])

    def _is_lost(self, miss: Miss) -> bool:
        """Return whether the miss counts as a lost write: it may be one, and ordinary staleness does not explain it."""
        return miss.may_be_lost and not self._staleness.explains(miss)  # the first is cheap, the second needs all keys

    def diagnose(self, violation: Violation) -> Violation:
        """Return the violation with the name of its anomaly.

        If either that name or the engine's label is a loss, the sentence is relabelled to agree with the name.
        """
        if violation.anomaly is AnomalyName.DAMAGED_VALUE:  # the client has named it
            return violation
        anomalies = self.keys[violation.key]
        name = anomalies.diagnose(violation)
        if (shown := show_failed_write(violation)).failed_write is not None:
            return replace(shown, anomaly=name)
        line = violation.blocked.line
        where = f" ({PurePath(self._history.source).name}:{line})" if line else ""
        if sentence := anomalies.explain(violation):
            return replace(violation, anomaly=name, label=None, sentence=sentence + where)
        if name not in LABELS or (name not in _RELABELLED and violation.label not in LOSSES):
            return replace(violation, anomaly=name)
        old_label = LABELS[violation.label] if violation.label else ""
        unlabelled = violation.sentence.removesuffix(where).removesuffix(old_label)
        return replace(violation, anomaly=name, label=name, sentence=unlabelled + LABELS[name] + where)


class KeyAnomalies:
    """The classification and removal of one key's anomalies. This base class works for any model, and names none."""

    def __init__(self, original: Remainder, fault_times: Sequence[float], is_lost: Callable[[Miss], bool]) -> None:
        self.original = original
        self._fault_times = fault_times
        self._is_lost = is_lost

    @cached_property
    def misses(self) -> Sequence[Miss]:
        """The reads of this key that missed a completed write, computed once."""
        return self._find_misses()

    def _find_misses(self) -> Sequence[Miss]:
        """Return a `Miss` for each read of this key that missed a completed write. The base class finds none."""
        return ()

    def diagnose(self, violation: Violation) -> AnomalyName | None:
        """Return the name of the anomaly that a violation on this key shows, or None if no name applies."""
        return None

    def explain(self, violation: Violation) -> str:
        """Return a sentence that is clearer than the engine's, or ""."""
        return ""

    def remove(self, violation: Violation, remainder: Remainder) -> Remainder:
        """Return the remainder without the violation, and preferably without all others of its kind.

        By default, the blocked operation loses its outcome. For `unique-ids`, no operations remain.
        """
        blocked = violation.blocked
        ops, model = remainder
        if model.name == "unique-ids" and isinstance(model.step, BuiltInStep):
            return Remainder((), model)  # this model has only one kind of violation
        return Remainder(_forget_outcomes(ops, lambda op: op.call_rank == blocked.call_rank), model)


class _ValueAnomalies(KeyAnomalies):
    """A data type in which each read is given at most one anomaly."""

    @cached_property
    def _miss_by_read(self) -> dict[int, Miss]:
        """The miss of each read, by call rank. Of several, the one most likely to be a lost write is chosen."""
        misses = (miss for miss in self.misses if not miss.is_concurrent)
        return {miss.read.call_rank: miss for miss in sorted(misses, key=attrgetter("may_be_lost", "age"))}

    @cached_property
    def _reads_after_concurrent_undo(self) -> set[int]:
        """The call ranks of the reads that show that the later of two concurrent writes was undone."""
        misses = (miss for miss in self.misses if miss.is_concurrent and miss.is_unacknowledged)
        return {miss.read.call_rank for miss in misses if self._is_lost(miss)}

    @cached_property
    def _reads_with_real_loss(self) -> set[int]:
        """The call ranks of the reads that show an acknowledged write to be lost, in any part of a map."""
        return {miss.read.call_rank for miss in self.misses if not miss.is_unacknowledged and self._is_lost(miss)}

    @cached_property
    def _missed_erases(self) -> list[MissedDelete]:
        """The operations that found a deleted value. The base class finds none."""
        return []

    @cached_property
    def _resurrections(self) -> dict[int, MissedDelete]:
        """The erased values that came back, by the call rank of the operation that found them."""
        return {miss.observer.call_rank: miss for miss in self._missed_erases if miss.is_resurrected}

    def _excuse_lagging_reads(self, misses: Iterable[Miss]) -> list[Miss]:
        """Return the misses. A read that has only missed a delete for a while shows no lost write."""
        lagging = {miss.observer.call_rank for miss in self._missed_erases}
        return [miss._replace(may_be_lost=False) if miss.read.call_rank in lagging else miss for miss in misses]

    def explain(self, violation: Violation) -> str:
        resurrection = self._resurrections.get(violation.blocked.call_rank)
        if resurrection is None:
            return ""
        value, erase, observer, _ = resurrection
        order = f"{describe_operation(observer)} after {describe_operation(erase)}"
        return f"{order}, and nothing wrote {format_value(value)} in between: a resurrected value"

    def _classify(self, op: Operation) -> AnomalyName | None:
        """Return the anomaly that the operation shows by itself, such as a lost write or a stale read, or None."""
        if op.call_rank in self._resurrections:
            return AnomalyName.RESURRECTED_VALUE
        miss = self._miss_by_read.get(op.call_rank)
        if miss is None and self._is_unexpected(op):
            return AnomalyName.UNEXPECTED_VALUE
        if miss is None:
            return AnomalyName.CONCURRENT_DIRTY_READ if op.call_rank in self._reads_after_concurrent_undo else None
        if not self._is_lost(miss):
            return AnomalyName.STALE_READ
        return AnomalyName.LOST_WRITE if op.call_rank in self._reads_with_real_loss else AnomalyName.DIRTY_READ

    def _is_unexpected(self, op: Operation) -> bool:
        """Return whether the operation returned a value that no write can have produced."""
        return False

    def diagnose(self, violation: Violation) -> AnomalyName | None:
        blocked = violation.blocked
        return self._classify(blocked) or (AnomalyName.STALE_READ if blocked.f == "read" else None)

    def remove(self, violation: Violation, remainder: Remainder) -> Remainder:
        """Forget the outcomes of all operations with the blocked one's anomaly, or only its own if it has none."""
        blocked = violation.blocked
        if self._classify(blocked) is None:
            return super().remove(violation, remainder)
        return remainder._replace(ops=_forget_outcomes(remainder.ops, lambda op: self._is_same_kind(op, blocked)))

    def _is_same_kind(self, op: Operation, blocked: Operation) -> bool:
        """Return whether `op` shows the same anomaly as `blocked`, and so should be removed along with it."""
        return self._classify(op) is self._classify(blocked)


class _RegisterAnomalies(_ValueAnomalies):
    @property
    def _initial(self) -> Hashable:
        """The register's initial value, without the version that a versioned model pairs it with."""
        model = self.original.model
        return model.initial[0] if isinstance(model.initial, tuple) and not model.single_value else model.initial

    @cached_property
    def _first_write_ranks(self) -> dict[Hashable, int]:
        """The rank at which the first write of each value was called."""
        return {value_after(op): op.call_rank for op in reversed(self.original.ops) if is_update(op)} | {
            self._initial: -1
        }

    @cached_property
    def _value_by_version(self) -> dict[int, Hashable]:
        """The first value that an update reported for each version."""
        return values_by_version(op for op in self.original.ops if is_update(op))

    def _find_misses(self) -> Sequence[Miss]:
        ops, model = self.original
        ops = [op for op in ops if is_update(op) or op.call_rank not in self._resurrections]
        misses = find_register_misses(ops, self._initial, self._fault_times, counts_versions=model.versioned)
        return self._excuse_lagging_reads(misses)

    @cached_property
    def _missed_erases(self) -> list[MissedDelete]:
        return list(find_missed_erases(self.original.ops, self._initial, self._fault_times))

    def _classify(self, op: Operation) -> AnomalyName | None:
        if self._is_unexpected(op) and describe_damage(value_after(op)) is not None:
            return AnomalyName.DAMAGED_VALUE
        return super()._classify(op)

    def _is_unexpected(self, op: Operation) -> bool:
        is_read = op.returned and not is_update(op) and value_after(op) is not UNSET
        return is_read and self._first_write_ranks.get(value_after(op), NEVER) > op.return_rank

    def _is_same_kind(self, op: Operation, blocked: Operation) -> bool:
        return super()._is_same_kind(op, blocked) and self._has_wrong_version(op) == self._has_wrong_version(blocked)

    def _has_wrong_version(self, op: Operation) -> bool:
        """Return whether the operation reports a version that an update reported with a different value."""
        return op.version is not None and self._value_by_version.get(op.version, value_after(op)) != value_after(op)

    def diagnose(self, violation: Violation) -> AnomalyName | None:
        """Name a lost write if the blocked operation is an update that ignores a write; else diagnose as usual."""
        blocked = violation.blocked
        if blocked.call_rank in self._resurrections:
            return AnomalyName.RESURRECTED_VALUE
        if is_update(blocked) and _ignores_a_write(blocked, self.original.ops, self._initial):
            return AnomalyName.LOST_WRITE
        return super().diagnose(violation)

    def remove(self, violation: Violation, remainder: Remainder) -> Remainder:
        """After a blocked update, drop all versions, turn cas into writes, and switch to the model `cas-register`.

        A cas that expects an unwritten value stays, unless the blocked update is one.
        """
        if not is_update(violation.blocked):
            return super().remove(violation, remainder)
        # After a bad update, all later versions and comparisons may be wrong as a consequence, so they are dropped. The
        # values can still be checked, and so can a cas that found a value which no client wrote.
        keeps_unexpected = not self._expects_unwritten_value(violation.blocked)
        ops = [
            _as_plain_write(op)
            if is_update(op) and not (keeps_unexpected and self._expects_unwritten_value(op))
            else structs.replace(op, version=None)
            for op in remainder.ops
        ]
        return Remainder(ops, models.cas_register(self._initial))

    def _expects_unwritten_value(self, update: Operation) -> bool:
        """Return whether the update is a cas whose expected value is never written."""
        return update.f == "cas" and cas_argument(update)[0] not in self._first_write_ranks


def _ignores_a_write(update: Operation, ops: Sequence[Operation], initial: Hashable) -> bool:
    """Return whether the update shows a lost write.

    It does if its version is no higher than that of a completed update since the last erase, or if it is a cas that
    replaced a value which had already been overwritten.
    """
    earlier = [op for op in ops if is_update(op) and op.return_rank < update.call_rank]
    last_erase = max((op.return_rank for op in ops if is_erase(op) and op.call_rank < update.return_rank), default=-1)
    versions = [op.version for op in earlier if op.version is not None and op.call_rank > last_erase]
    if update.version is not None and any(version >= update.version for version in versions):
        return True
    if update.f != "cas" or not earlier:
        return False
    expected = cas_argument(update)[0]
    sources = [op for op in ops if is_update(op) and value_after(op) == expected]
    sources = [op for op in sources if not is_erase(op) or op.call_rank < update.return_rank]
    return (bool(sources) or expected == initial) and all(op.return_rank < earlier[-1].call_rank for op in sources)


class _MapAnomalies(_ValueAnomalies):
    """The anomalies of `kv` and `multi-register`.

    A read may also be wrong in ways that have no name, such as half of a write.
    """

    @cached_property
    def _is_satisfiable(self) -> Callable[[Operation], bool]:
        """The model's predicate for whether an operation is legal in some state that this key's writes can produce."""
        ops, model = self.original
        assert model.satisfiable is not None, "built-in maps have this hint"
        return model.satisfiable(ops)

    def _is_unexpected(self, op: Operation) -> bool:
        return not self._is_satisfiable(op)

    @cached_property
    def _missed_erases(self) -> list[MissedDelete]:
        """A key of `kv` is a register, unless something is appended to it."""
        ops, model = self.original
        if model.name != "kv" or any(op.f == "append" for op in ops):
            return []
        return list(find_missed_erases([_as_register_operation(op) for op in ops], model.initial, self._fault_times))

    def _find_misses(self) -> Sequence[Miss]:
        """Return the misses among the satisfiable operations, register by register if the model has projections."""
        ops = [op for op in self.original.ops if self._is_satisfiable(op)]
        model = self.original.model
        if model.projections is None:
            return self._excuse_lagging_reads(find_string_misses(ops, model.initial, self._fault_times))
        ops_by_name = defaultdict[Hashable, list[Operation]](list)
        for op in interruptible(ops):
            for name in model.projections.names(op):
                if (projected := model.projections.project(name, op)) is not None:
                    ops_by_name[name].append(projected)
        misses: list[Miss] = []
        for name, part in ops_by_name.items():
            initial = model.projections.model(name).initial
            if model.datatype == "multi-register":
                misses += find_register_misses(part, initial, self._fault_times, counts_versions=False)
            else:
                misses += find_string_misses(part, initial, self._fault_times)
        return misses

    def diagnose(self, violation: Violation) -> AnomalyName | None:
        return self._classify(violation.blocked)


class _CounterAnomalies(_ValueAnomalies):
    @property
    def _initial(self) -> int:
        assert isinstance(self.original.model.initial, int)
        return self.original.model.initial

    @cached_property
    def _adds(self) -> Sequence[Operation]:
        """The `add` operations whose amount is an integer."""
        return [op for op in self.original.ops if op.f == "add" and type(op.value) is int]

    @cached_property
    def _extreme_totals(self) -> list[list[int]]:
        """The lowest and the highest total that each prefix of the additions can reach."""
        amounts = ([bound(0, add.value) for add in self._adds] for bound in (min, max))
        return [list(accumulate(part, initial=self._initial)) for part in amounts]

    def _find_misses(self) -> Sequence[Miss]:
        return list(find_counter_misses(self.original.ops, self._initial))

    def diagnose(self, violation: Violation) -> AnomalyName | None:
        return super().diagnose(violation) if is_grow_only(self.original.ops) else self._classify(violation.blocked)

    def _is_unexpected(self, op: Operation) -> bool:
        """Return whether a read's total is outside the range that the additions called so far can reach."""
        if op.f != "read" or not op.returned:
            return False
        count = bisect_left(self._adds, op.return_rank, key=attrgetter("call_rank"))
        lowest, highest = (totals[count] for totals in self._extreme_totals)
        return type(op.result) is not int or not lowest <= op.result <= highest


class _BankAnomalies(_ValueAnomalies):
    """The anomalies of a bank.

    A total is wrong temporarily if a read sees half of a transfer, and permanently if the other half is lost.
    """

    def _sum_read(self, read: Operation) -> object:
        """Return the total that the read saw, or None if its result is not a collection of amounts."""
        try:
            total = sum_balances(read.result, overdrafts=True)
        except ModelError:
            return None
        return None if isinstance(total, str) else total

    def _is_unexpected(self, op: Operation) -> bool:
        return op.f == "read" and op.status == "ok" and self._sum_read(op) is None

    def _find_misses(self) -> Sequence[Miss]:
        """Return the reads with a wrong total. If the model has no initial total, that of the first read is right."""
        reads = (op for op in interruptible(self.original.ops) if op.f == "read" and op.status == "ok" and op.returned)
        totals = [(read, total) for read in reads if (total := self._sum_read(read)) is not None]
        initial = self.original.model.initial
        if not totals:
            return []
        expected_total = totals[0][1] if initial is None else initial
        return list(find_bank_misses(totals, expected_total))

    def _classify(self, op: Operation) -> AnomalyName | None:
        name = super()._classify(op)
        return AnomalyName.WRONG_TOTAL if name is AnomalyName.STALE_READ else name

    def diagnose(self, violation: Violation) -> AnomalyName | None:
        return self._classify(violation.blocked)

    def remove(self, violation: Violation, remainder: Remainder) -> Remainder:
        """Also treat overdrafts as one kind: if the blocked read shows one, forget all reads that do."""
        if self._is_overdrawn(violation.blocked):
            return remainder._replace(ops=_forget_outcomes(remainder.ops, self._is_overdrawn))
        return super().remove(violation, remainder)

    def _is_overdrawn(self, op: Operation) -> bool:
        """Return whether a read has the right total, but a negative balance."""
        has_right_total = op.f == "read" and op.status == "ok" and self._classify(op) is None
        return has_right_total and isinstance(sum_balances(op.result, overdrafts=False), str)


class _SetAnomalies(KeyAnomalies):
    """The anomalies of a set.

    One read of a set may show several anomalies, so they belong to elements and not to reads.
    """

    def _find_misses(self) -> Sequence[Miss]:
        return list(find_set_misses([op for op in self.original.ops if not _is_malformed(op)]))

    @cached_property
    def _anomaly_by_element(self) -> dict[Hashable, AnomalyName]:
        """The anomaly of each element that was read but never added, or added but missed by a read."""
        ops, model = self.original
        added = {*as_elements(model.initial), *(op.value for op in ops if op.f == "add")}
        read = frozenset().union(*(as_elements(op.result) for op in ops if op.f == "read"))
        acknowledged = {*as_elements(model.initial), *(op.value for op in ops if op.f == "add" and op.status == "ok")}
        names = dict.fromkeys(read - added, AnomalyName.UNEXPECTED_VALUE)
        for miss in self.misses:
            element = miss.write.value
            if not self._is_lost(miss):
                names[element] = AnomalyName.STALE_READ
            elif element in acknowledged:
                names[element] = AnomalyName.LOST_ELEMENT
            else:
                names[element] = AnomalyName.DIRTY_READ
        return names

    @cached_property
    def _missed_removes(self) -> dict[tuple[Hashable, int], MissedDelete]:
        """The removed elements that were found again, by element and call rank of the operation that found it."""
        ops, model = self.original
        misses = find_missed_removes(ops, as_elements(model.initial), self._fault_times)
        return {(miss.value, miss.observer.call_rank): miss for miss in misses}

    def _find_missed_remove(self, violation: Violation) -> MissedDelete | None:
        if not violation.judge.projected_to:
            return None
        return self._missed_removes.get((violation.judge.projected_to[0], violation.blocked.call_rank))

    @staticmethod
    def _name_missed_remove(miss: MissedDelete) -> AnomalyName:
        return AnomalyName.RESURRECTED_ELEMENT if miss.is_resurrected else AnomalyName.STALE_READ

    def explain(self, violation: Violation) -> str:
        if self.diagnose(violation) is AnomalyName.DIRTY_READ:
            element = format_value(violation.judge.projected_to[0])
            earlier = f"an earlier read had seen {element}, whose add was never acknowledged"
            return f"{describe_operation(violation.blocked)} after {earlier}: a dirty read"
        miss = self._find_missed_remove(violation)
        if miss is None:
            return ""
        order = f"{describe_operation(miss.observer)} after {describe_operation(miss.delete)}"
        return f"{order}, and nothing added it in between: a {self._name_missed_remove(miss)}"

    def diagnose(self, violation: Violation) -> AnomalyName | None:
        """Name the anomaly of the element that the violation is about, else a read's unexpected or duplicate one."""
        blocked = violation.blocked
        if miss := self._find_missed_remove(violation):
            return self._name_missed_remove(miss)
        if violation.judge.projected_to:
            element = violation.judge.projected_to[0]
            # While a remove is pending, one replica may have applied it and another not.
            is_being_removed = any(op.f == "remove" and op.value == element for op in violation.window)
            return self._anomaly_by_element.get(element, AnomalyName.STALE_READ if is_being_removed else None)
        if blocked.f != "read":
            return None
        if _is_malformed(blocked) or AnomalyName.UNEXPECTED_VALUE in map(
            self._anomaly_by_element.get, as_elements(blocked.result)
        ):
            return AnomalyName.UNEXPECTED_VALUE
        if find_duplicate(blocked.result):
            return AnomalyName.DUPLICATE
        return AnomalyName.STALE_READ if self._find_removed_meanwhile(blocked) else None

    def _find_removed_meanwhile(self, read: Operation) -> set[Hashable]:
        """Return the elements that a read lacks, which were added before it and not yet removed when it began.

        A slow read of a stale replica seems to follow their removes, and so contradicts only several elements together.
        """
        ops = self.original.ops
        added = {op.value for op in ops if op.f == "add" and op.return_rank < read.call_rank}
        removes = (op for op in ops if op.f == "remove" and op.call_rank < read.return_rank)
        overlapping = {op.value for op in removes if op.return_rank > read.call_rank}
        return (added & overlapping) - as_elements(read.result)

    def remove(self, violation: Violation, remainder: Remainder) -> Remainder:
        """Drop all elements with this anomaly from the operations and the initial set.

        For a duplicate, reads are deduplicated instead. An unnamed anomaly or a malformed read is removed as in the
        base class.
        """
        if violation.anomaly is None or _is_malformed(violation.blocked):
            return super().remove(violation, remainder)
        ignored = {element for element, name in self._anomaly_by_element.items() if name is violation.anomaly}
        misses = self._missed_removes.values()
        ignored.update(miss.value for miss in misses if self._name_missed_remove(miss) is violation.anomaly)
        if violation.anomaly is AnomalyName.STALE_READ:
            ignored.update(violation.judge.projected_to or self._find_removed_meanwhile(violation.blocked))

        def without_ignored(read: Operation) -> Operation:
            if violation.anomaly is AnomalyName.DUPLICATE or isinstance(read.result, frozenset):
                return structs.replace(read, result=as_elements(read.result) - ignored)
            return structs.replace(
                read, result=tuple(element for element in read.result or () if element not in ignored)
            )

        remaining = [op for op in remainder.ops if op.f == "read" or op.value not in ignored]
        ops = [without_ignored(op) if op.f == "read" and not _is_malformed(op) else op for op in remaining]
        return Remainder(ops, models.set_model(as_elements(remainder.model.initial) - ignored))


class _QueueAnomalies(KeyAnomalies):
    """The anomalies of queues and stacks. Anomalies of single values follow Jepsen's `total-queue` checker."""

    @cached_property
    def _names(self) -> dict[Hashable, AnomalyName]:
        """The anomaly of each value that was removed more often than it was added, or was certainly lost."""
        ops = self.original.ops
        added = Counter(op.value for op in ops if op.f in INSERTIONS)
        removed = Counter(op.result for op in ops if op.f not in INSERTIONS and op.returned and op.result is not None)
        last_empty, drained = max(((op.call_rank, op.return_rank) for op in ops if _found_empty(op)), default=(-1, -1))
        lost = [
            op.value for op in ops if op.f in INSERTIONS and op.return_rank < last_empty and op.value not in removed
        ]
        surplus = {
            value: AnomalyName.DUPLICATE if value in added else AnomalyName.UNEXPECTED_VALUE
            for value in removed - added
        }
        # Each indeterminate dequeue may have taken one of the values that no client received.
        indeterminate = sum(op.f not in INSERTIONS and not op.returned and op.call_rank < drained for op in ops)
        return surplus | (dict.fromkeys(lost, AnomalyName.LOST_ELEMENT) if len(lost) > indeterminate else {})

    def diagnose(self, violation: Violation) -> AnomalyName | None:
        """Name the first anomalous value's anomaly; else a stale read if a removal found nothing, or out of order."""
        values = [op.value if op.f in INSERTIONS else op.result for op in (violation.blocked, *violation.window)]
        if name := next((self._names[value] for value in values if value in self._names), None):
            return name
        return AnomalyName.STALE_READ if any(map(_found_empty, violation.window)) else AnomalyName.OUT_OF_ORDER

    def remove(self, violation: Violation, remainder: Remainder) -> Remainder:
        """Drop the operations on all values with this anomaly.

        For a stale read, drop the empty removals instead, except the last of several. For a wrong order, switch to the
        model `unordered-queue`.
        """
        ops, model = remainder
        name = violation.anomaly
        if name is AnomalyName.STALE_READ:
            earlier = {op.call_rank for op in ops if _found_empty(op)}
            if len(earlier) > 1:
                earlier.remove(max(earlier))  # the last one shows what is lost
            return Remainder([op for op in ops if op.call_rank not in earlier], model)
        if name is AnomalyName.OUT_OF_ORDER:
            unordered = [structs.replace(op, f="enqueue" if op.f in INSERTIONS else "dequeue") for op in ops]
            return Remainder(unordered, models.unordered_queue())
        remaining = [op for op in ops if self._names.get(op.value if op.f in INSERTIONS else op.result) is not name]
        return Remainder(remaining, model)


def _choose_anomalies_class(model: Model) -> type[KeyAnomalies]:
    """Return the `KeyAnomalies` subclass for the model's data type, or the base class if there is none."""
    if model.datatype in ("register", *VERSIONED_REGISTERS):
        return _RegisterAnomalies
    if model.datatype in QUEUES and starts_empty(model):
        return _QueueAnomalies
    if model.name == "bank" and isinstance(model.step, BuiltInStep):
        return _BankAnomalies
    if model.name in MAPS and isinstance(model.step, BuiltInStep) and model.satisfiable is not None:
        return _MapAnomalies
    return {"counter": _CounterAnomalies, "set": _SetAnomalies}.get(model.datatype, KeyAnomalies)


def _is_malformed(op: Operation) -> bool:
    """Return whether a read of a set returned something other than a collection."""
    return op.f == "read" and not isinstance(op.result, tuple | frozenset | None)


def _found_empty(op: Operation) -> bool:
    """Return whether the operation is a completed dequeue or pop that returned null."""
    return op.f not in INSERTIONS and op.returned and op.result is None


def _forget_outcomes(ops: Sequence[Operation], should_forget: Callable[[Operation], bool]) -> list[Operation]:
    """Return the operations with the selected ones made indeterminate, or dropped if they failed."""
    return [
        structs.replace(op, status="info", result=None, version=None, return_time=None, return_rank=NEVER)
        if should_forget(op)
        else op
        for op in ops
        if not (op.status == "fail" and should_forget(op))
    ]


def _as_register_operation(op: Operation) -> Operation:
    """Return a `get` or a `put` as a read or a write, with null for a missing key."""
    if op.f == "get":
        return structs.replace(op, f="read", result=None if op.result == MISSING_STRING else op.result)
    return structs.replace(op, f="write", value=None if op.value == MISSING_STRING else op.value)


def _as_plain_write(update: Operation) -> Operation:
    """Return the update as an unconditional, unversioned write of the value that it leaves."""
    return structs.replace(update, f="write", value=value_after(update), version=None)
