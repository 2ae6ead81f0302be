"""Flawed reads and cycles as anomalies that people can read.

Sentences are made from the operations as they were recorded, not from the table, and each is checked against them.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET
from msgspec.structs import asdict, replace

from splitbrain.checkers.history import History, Status
from splitbrain.checkers.history.display import format_key, format_value, one_line
from splitbrain.checkers.history.display_times import TimeFormatter, TimeSpan
from splitbrain.checkers.history.values import to_json_value
from splitbrain.checkers.linearizability.counterexample.serialize import serialize_operation
from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.models.transactions import TransactionStep, parse_steps, recorded_steps
from splitbrain.checkers.models.type_mismatch import MistypedReply
from splitbrain.checkers.result import MAX_ROWS, Case, Dependency, IsolationAnomaly, Transaction
from splitbrain.checkers.transactions import levels
from splitbrain.checkers.transactions.kernels import dependencies
from splitbrain.checkers.transactions.kernels.dependencies import NONE, PROCESS, REALTIME, RW, WR, WW
from splitbrain.checkers.transactions.levels import CYCLES, LEVELS, Cycle, Level, Link, WriteOrder
from splitbrain.checkers.transactions.table import Transactions

_KINDS = {WW: "ww", WR: "wr", RW: "rw", PROCESS: "process", REALTIME: "realtime"}
_FLAWS = {  # name, common name, and the weakest level that forbids it
    dependencies.GARBAGE: ("garbage", "", levels.READ_UNCOMMITTED),
    dependencies.DUPLICATE: ("duplicate", "", levels.READ_UNCOMMITTED),
    dependencies.FUTURE: ("future-read", "", levels.READ_UNCOMMITTED),
    dependencies.REORDERED: ("reordered", "", levels.READ_UNCOMMITTED),
    dependencies.INCOMPATIBLE: ("incompatible-order", "", levels.READ_UNCOMMITTED),
    dependencies.ROLLED_BACK: ("incompatible-order", "", levels.READ_COMMITTED),  # a dirty read would explain it
    dependencies.ABORTED: ("G1a", "aborted read", levels.READ_COMMITTED),
    dependencies.INTERMEDIATE: ("G1b", "intermediate read", levels.READ_COMMITTED),
    dependencies.TORN: ("torn", "", levels.READ_COMMITTED),
    dependencies.INTERNAL: ("internal", "own write not read", levels.SNAPSHOT_ISOLATION),
}
_MOST_CASES, _MOST_STEPS, _MOST_IN_A_SENTENCE, _LONGEST_LIST = 20, 12, 4, 6


class Proofs:
    def __init__(self, transactions: Transactions) -> None:
        self._all, self._are_lists = transactions, transactions.table.are_lists
        self._wrote = "appended" if self._are_lists else "wrote"
        self._position_cache: dict[int, dict[object, int]] = {}

    def of_flaws(self, at: Level = levels.STRICT_SERIALIZABLE) -> Iterator[IsolationAnomaly]:
        """Yield an example of each kind of read that is wrong in any order of the transactions."""
        reads, others = self._all.versions.flaw_read, self._all.versions.flaw_other
        for flaw, (name, common_name, weakest) in _FLAWS.items():
            read, other = int(reads[flaw]), int(others[flaw])
            if read == NONE or (flaw == dependencies.TORN and read == reads[dependencies.REORDERED]):
                continue
            if not at.implies(weakest):
                continue
            if flaw == dependencies.GARBAGE:
                sentence, other = self._garbage(read, other), read
            elif flaw in (dependencies.INCOMPATIBLE, dependencies.ROLLED_BACK):
                sentence = self._incompatible(read, other)
            else:
                sentence = self._misread(flaw, read, other)
            forbidding = [level for level in LEVELS if level.implies(weakest)]
            yield self._anomaly(name, common_name, sentence, forbidding, map(self._all.owner, (read, other)))

    def of_cycle(self, cycle: Cycle, is_shortest: bool = True) -> IsolationAnomaly:
        edges = [self._dependency(link) for link in cycle]
        anomaly = self._anomaly(
            levels.name_of(cycle) + _suffix(cycle),
            levels.common_name(cycle),
            _summary(edges),
            [level for level in LEVELS if level.forbids(cycle)],
            (link.before for link in cycle),
        )
        return replace(anomaly, cycle=edges, shortest=is_shortest)

    def of_cases(self, cycles: Sequence[Cycle]) -> IsolationAnomaly:
        """Return the anomaly of writes whose every order has one of these cycles. The mildest gives it its name."""
        cycles = sorted(dict.fromkeys(map(tuple, cycles)), key=lambda one: -CYCLES.index(levels.name_of(one)))
        cases = [Case(self._supposition(cycle), [self._dependency(link) for link in cycle]) for cycle in cycles]
        name, common_name = levels.name_of(cycles[0]), levels.common_name(cycles[0])
        if self._are_lists:
            name, common_name = "overlapping-writers", ""
        anomaly = self._anomaly(
            name + _suffix([link for cycle in cycles for link in cycle]),
            common_name,
            f"every order of the writes has a cycle. If {cases[0].supposing}: {_summary(cases[0].cycle)}",
            [level for level in LEVELS if all(map(level.forbids, cycles))],
            (one for cycle in cycles[:_MOST_CASES] for link in cycle for one in self._involved(link)),
        )
        return replace(anomaly, cases=cases[:_MOST_CASES], cases_left_out=len(cases[_MOST_CASES:]))

    def _involved(self, link: Link) -> list[int]:
        return [link.before, *map(self._all.owner, link.supposes or ())]

    def _anomaly(
        self, name: str, common_name: str, sentence: str, forbidding: Iterable[Level], involved: Iterable[int]
    ) -> IsolationAnomaly:
        steps = {place: self._all.steps(place) for place in sorted([*dict.fromkeys(involved)][:MAX_ROWS])}
        title = name.replace("lost-update", "G-single")
        common_name = common_name if title == name else "lost update"
        return IsolationAnomaly(
            rule=name,
            title=f"{title} ({common_name})" if common_name else title,
            sentence=one_line(sentence),
            rules_out=[level.name for level in forbidding],
            window=_window(self._all.history, self._are_lists, steps),
        )

    # -- reads that are wrong by themselves

    def _garbage(self, read: int, position: int) -> str:
        """Raises ModelError if the value only has another type than one that was written: the client's mistake."""
        table, value = self._all.table, self._values(read)[position]
        key = int(table.key[read])
        for step, other in enumerate(self._all.loops.writable_view(table.key)):
            if other == key and table.action[step] == dependencies.WRITE:
                written = self._all.step(step).value
                _require(written != value, f"nobody wrote {format_value(value)}")
                if str(written) == str(value):
                    where = self._all.history.where(self._all.operation(self._all.owner(read)))
                    raise ModelError(
                        f"{where}: {format_value(written)} was read as {format_value(value)}; record both in one type"
                    )
        return f"{self._read(read, position)}, but nobody {self._wrote} {format_value(value)}"

    def _incompatible(self, read: int, other: int) -> str:
        pairs = zip(self._values(read), self._values(other), strict=False)
        fork = next((place for place, (mine, theirs) in enumerate(pairs) if mine != theirs), NONE)
        first, second = (self._read(one, fork) for one in sorted((read, other)))
        return _require(fork != NONE, f"{first} and {second}, neither of which is a prefix of the other")

    def _misread(self, flaw: int, read: int, write: int) -> str:
        values, (_, key, value), writer = self._values(read), self._all.step(write), self._all.owner(write)
        own = [step.value for step in self._all.steps(writer) if step.action != "r" and step.key == key]
        earlier, later = own[: own.index(value)], own[own.index(value) + 1 :]
        it, did = format_value(value), f"{_name(writer)} {self._wrote} {format_value(value)}"
        if flaw == dependencies.INTERNAL:
            before = own[: own.index(self._all.step(self._all.versions.previous[read]).value) + 1]
            before = before if self._are_lists else before[-1:]
            sentence = f"{self._read(read)} after it {self._wrote} {format_value(before)[1:-1]} itself"
            return _require(list(values[-len(before) :]) != before, sentence)
        position = values.index(value)
        ahead = set(values[:position])
        holds, why = {
            dependencies.DUPLICATE: (values.count(value) > 1, f"which has {it} twice, but {did} once"),
            dependencies.FUTURE: (writer == self._all.owner(read) and write > read, f"before {did} itself"),
            dependencies.REORDERED: (
                any(one in ahead for one in later),
                f"but {did} before {format_value(later)[1:-1]}",
            ),
            dependencies.ABORTED: (self._all.operation(writer).status == "fail", f"but {did} and failed"),
            dependencies.INTERMEDIATE: (own[-1] not in values, f"but {did} and then {format_value(own[-1])}"),
            dependencies.TORN: (
                any(one not in ahead for one in earlier),
                f"but {did} after {format_value(earlier)[1:-1]}",
            ),
        }[flaw]
        return _require(holds, f"{self._read(read, position)}, {why}")

    # -- edges

    def _dependency(self, link: Link) -> Dependency:
        before, after = _name(link.before), _name(link.after)
        first, second = self._all.operation(link.before), self._all.operation(link.after)
        key, holds = None, first.return_rank < second.call_rank
        if link.kind == REALTIME:
            why = f"{before} returned before {after} was called"
        elif link.kind == PROCESS:
            holds, why = (
                holds and first.process == second.process,
                f"process {first.process} ran {before} before {after}",
            )
        else:
            key = self._all.step(link.before_step).key
            holds, why = {WW: self._overwrote, WR: self._saw, RW: self._missed}[link.kind](link)
            holds &= key == self._all.step(link.after_step).key and self._all.owner(link.after_step) == link.after
        _require(holds and before != after and "fail" not in (first.status, second.status), why)
        return Dependency(before, after, _KINDS[link.kind], to_json_value(key), one_line(why))

    def _overwrote(self, link: Link) -> tuple[bool, str]:
        earlier, later = self._all.step(link.before_step), self._all.step(link.after_step)
        why = f"{self._write(link.before_step)} to {_key(earlier)}, before {self._write(link.after_step)}"
        if link.supposes:
            return link.supposes == (link.before_step, link.after_step), why
        witness = self._all.versions.longest[link.key]
        positions = self._positions(witness)
        position = positions[earlier.value]
        return positions.get(later.value, position) >= position, f"{why} ({self._read(witness, position)})"

    def _saw(self, link: Link) -> tuple[bool, str]:
        holds = self._all.step(link.before_step).value in self._positions(link.after_step)
        return holds, f"{self._write(link.before_step)}, before {self._read(link.after_step)}"

    def _missed(self, link: Link) -> tuple[bool, str]:
        read, write = self._all.step(link.before_step), self._all.step(link.after_step)
        why = f"{self._read(link.before_step)}, before {self._write(link.after_step)}"
        if self._are_lists or read.value is None:
            return write.value not in self._positions(link.before_step), why
        if link.supposes:
            return read.value == self._all.step(link.supposes[0]).value, why
        steps = self._all.steps(link.after)
        return read in steps[: steps.index(write)], f"{why}, having read the same"

    def _supposition(self, cycle: Cycle) -> str:
        return one_line(" and ".join(dict.fromkeys(self._order(link.supposes) for link in cycle if link.supposes)))

    def _order(self, pair: WriteOrder) -> str:
        earlier, later = (_name(self._all.owner(write)) for write in pair)
        return f"{earlier} {self._wrote} to {_key(self._all.step(pair[0]))} before {later}"

    # -- steps

    def _values(self, read: int) -> Sequence[Any]:
        value = self._all.step(read).value
        return tuple(value) if self._are_lists else (value,)

    def _positions(self, read: int) -> Mapping[object, int]:
        """Return where each value first occurs in a read. One long read may witness every edge of a long cycle."""
        if read not in self._position_cache:
            positions = self._position_cache[read] = {}
            for position, value in enumerate(self._values(read)):
                positions.setdefault(value, position)
        return self._position_cache[read]

    def _write(self, write: int) -> str:
        return f"{_name(self._all.owner(write))} {self._wrote} {format_value(self._all.step(write).value)}"

    def _read(self, read: int, around: int | None = None) -> str:
        step = self._all.step(read)
        return f"{_name(self._all.owner(read))} read {_key(step)} = {_value(step, self._are_lists, around)}"


def of_corrupt_read(history: History, are_lists: bool, reply: MistypedReply) -> IsolationAnomaly:
    """Return the anomaly of a read whose value has a type that nobody wrote."""
    place, steps = history.place_of(reply.operation), parse_steps(recorded_steps(reply.operation), are_lists)
    name = _FLAWS[dependencies.GARBAGE][0]
    for step in steps:
        values = step.value if are_lists and isinstance(step.value, tuple) else (step.value,)
        if step.action == "r" and reply.value in values:
            read = f"{_name(place)} read {_key(step)} = {_value(step, are_lists, values.index(reply.value))}"
            return IsolationAnomaly(
                rule=name,
                title=name,
                sentence=one_line(f"{read}, but {reply.problem}"),
                rules_out=[level.name for level in LEVELS],
                window=_window(history, are_lists, {place: steps}),
            )
    raise AssertionError(f"the history does not confirm that {_name(place)} read {format_value(reply.value)}")


def _window(history: History, are_lists: bool, steps: Mapping[int, Sequence[TransactionStep]]) -> list[Transaction]:
    """Return the transactions at these places, given the steps of each."""
    operations = {place: history.operations[place] for place in steps}
    span = TimeSpan(history.operations[0].call_time or 0, history.operations[-1].call_time or 0)
    times = TimeFormatter(operations.values(), span)
    return [
        Transaction(
            name=_name(place),
            steps=_text(steps[place], are_lists, operation.status),
            **asdict(serialize_operation(operation, times)),
        )
        for place, operation in operations.items()
    ]


def _text(steps: Sequence[TransactionStep], are_lists: bool, status: Status) -> str:
    texts = [f"{step.action} {format_key(step.key)} {_value(step, are_lists)}" for step in steps[:_MOST_STEPS]]
    more = f"; ... {len(steps) - _MOST_STEPS} more" if len(steps) > _MOST_STEPS else ""
    outcome = {"ok": "", "fail": " (failed)", "info": " (no answer)"}[status]
    return one_line("; ".join(texts) + more + outcome)


def _value(step: TransactionStep, are_lists: bool, around: int | None = None) -> str:
    """Return the value as text. Of a long list, that is its end, or what is around a position."""
    value = step.value
    if value is UNSET:
        return "?"
    if step.action != "r" or not (are_lists and isinstance(value, tuple)) or len(value) <= _LONGEST_LIST:
        return format_value(value)
    end = len(value) if around is None else min(around + 2, len(value))
    begin = max(end - 3, 0)
    return f"[{'..., ' * (begin > 0)}{format_value(value[begin:end])[1:-1]}{', ...' * (end < len(value))}]"


def _name(transaction: int) -> str:
    return f"T{transaction + 1}"


def _key(step: TransactionStep) -> str:
    return f"key {step.key}" if type(step.key) is int else format_key(step.key)


def _suffix(links: Iterable[Link]) -> str:
    last = max(link.kind for link in links)
    return f"-{_KINDS[last]}" if last > RW else ""


def _summary(cycle: Sequence[Dependency]) -> str:
    if len(cycle) > _MOST_IN_A_SENTENCE:
        return (
            f"each of {len(cycle)} transactions would have to come before the next, from {cycle[0].before} back to it"
        )
    return f"{'; '.join(edge.why for edge in cycle[:-1])}; but {cycle[-1].why}"


def _require(holds: bool, sentence: str) -> str:
    if not holds:
        raise AssertionError(f"the history does not confirm that {sentence}")
    return sentence
