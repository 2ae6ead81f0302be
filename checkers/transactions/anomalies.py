"""Turn flawed reads and dependency cycles into anomalies with readable proofs.

Each sentence of a proof is built from the recorded operations, not from the integer table, and is verified against
them.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from msgspec import UNSET
from msgspec.structs import asdict, replace

from splitbrain.checkers.history import History, Status
from splitbrain.checkers.history.display import format_key, format_value, one_line
from splitbrain.checkers.history.times import TimeFormatter, TimeSpan
from splitbrain.checkers.history.values import to_json_value
from splitbrain.checkers.isolation import Case, Dependency, IsolationAnomaly, Transaction
from splitbrain.checkers.linearizability.counterexample.record import serialize_operation
from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.models.replies.types import MistypedReply
from splitbrain.checkers.models.transactions import TransactionStep, get_register, parse_steps, recorded_steps
from splitbrain.checkers.transactions import levels
from splitbrain.checkers.transactions.dependencies import Transactions
from splitbrain.checkers.transactions.kernels import dependencies
from splitbrain.checkers.transactions.kernels.dependencies import NONE, PROCESS, REALTIME, RW, WR, WW
from splitbrain.checkers.transactions.levels import CYCLE_NAMES, Cycle, Level, Link, RequestedLevel, WriteOrder
from splitbrain.checkers.violation import MAX_ROWS

_EDGE_NAMES = {WW: "ww", WR: "wr", RW: "rw", PROCESS: "process", REALTIME: "realtime"}
_FLAWS = {  # name, common name, and the weakest level that forbids it
    dependencies.GARBAGE: ("garbage", "", levels.READ_UNCOMMITTED),
    dependencies.DUPLICATE: ("duplicate", "", levels.READ_UNCOMMITTED),
    dependencies.FUTURE: ("future-read", "", levels.READ_UNCOMMITTED),
    dependencies.REORDERED: ("reordered", "", levels.READ_UNCOMMITTED),
    dependencies.INCOMPATIBLE: ("incompatible-order", "", levels.READ_UNCOMMITTED),
    dependencies.ROLLED_BACK: (
        "incompatible-order",
        "",
        levels.READ_COMMITTED,
    ),  # a dirty read would explain it
    dependencies.ABORTED: ("G1a", "aborted read", levels.READ_COMMITTED),
    dependencies.INTERMEDIATE: ("G1b", "intermediate read", levels.READ_COMMITTED),
    dependencies.TORN: ("torn", "", levels.READ_COMMITTED),
    dependencies.INTERNAL: ("internal", "own write not read", levels.REPEATABLE_READ),
}
_MAX_CASES = 20
_MAX_STEPS = 12
_MAX_EDGES_PER_SENTENCE = 4
_MAX_LIST_LENGTH = 6


class ProofBuilder:
    """A builder of the anomalies of one history. Parameters called `read` and `write` are step numbers in its table."""

    append_verb = "appended"

    def __init__(self, transactions: Transactions, requested: RequestedLevel) -> None:
        self._requested = requested
        self._initial = dict(transactions.initial)
        self._transactions = transactions
        self._are_lists = transactions.table.are_lists
        self._write_verb = self.append_verb if self._are_lists else "wrote"
        self._position_cache: dict[int, dict[object, int]] = {}

    def explain_flawed_reads(self, checked_level: Level = levels.STRICT_SERIALIZABLE) -> Iterator[IsolationAnomaly]:
        """Yield an example of each kind of read that is wrong in any order of the transactions.

        Only kinds that `checked_level` forbids are included.
        """
        reads = self._transactions.versions.flaw_read
        for flaw, (name, common_name, weakest) in _FLAWS.items():
            read = int(reads[flaw])
            other = int(self._transactions.versions.flaw_other[flaw])
            if read == NONE or (flaw == dependencies.TORN and read == reads[dependencies.REORDERED]):
                continue
            if not checked_level.implies(weakest):
                continue
            if flaw == dependencies.GARBAGE:
                sentence = self._explain_garbage(read, other)
                other = read
            elif flaw in (dependencies.INCOMPATIBLE, dependencies.ROLLED_BACK):
                sentence = self._explain_incompatible(read, other)
            else:
                sentence = self._explain_misread(flaw, read, other)
            involved = map(self._transactions.owner, (read, other))
            yield self._build_anomaly(name, common_name, sentence, partial(Level.implies, other=weakest), involved)

    def explain_cycle(self, cycle: Cycle, is_shortest: bool = True) -> IsolationAnomaly:
        """Return the anomaly that a dependency cycle proves, with its name, the levels it rules out, and its edges."""
        edges = [self._explain_edge(link) for link in cycle]
        name, common_name = self._name_cycle(cycle)
        anomaly = self._build_anomaly(
            name + _time_suffix(cycle),
            common_name,
            _summarize_cycle(edges),
            lambda level: level.forbids(cycle),
            (link.before for link in cycle),
        )
        return replace(anomaly, cycle=edges, shortest=is_shortest)

    def explain_cases(self, cycles: Sequence[Cycle]) -> IsolationAnomaly:
        """Return the anomaly in which every order of the writes has one of these cycles. The mildest names it.

        For lists, its name is always overlapping-writers, plus any time suffix.
        """
        cycles = sorted(
            dict.fromkeys(map(tuple, cycles)), key=lambda cycle: -CYCLE_NAMES.index(levels.classify_cycle(cycle))
        )
        cases = [
            Case(self._describe_assumptions(cycle), [self._explain_edge(link) for link in cycle]) for cycle in cycles
        ]
        name, common_name = self._name_cycle(cycles[0])
        if self._are_lists:
            name = "overlapping-writers"
            common_name = ""
        anomaly = self._build_anomaly(
            name + _time_suffix([link for cycle in cycles for link in cycle]),
            common_name,
            f"every order of the writes has a cycle. If {cases[0].supposing}: {_summarize_cycle(cases[0].cycle)}",
            lambda level: all(map(level.forbids, cycles)),
            (
                transaction
                for cycle in cycles[:_MAX_CASES]
                for link in cycle
                for transaction in self._list_involved(link)
            ),
        )
        return replace(anomaly, cases=cases[:_MAX_CASES], cases_left_out=len(cases[_MAX_CASES:]))

    def _name_cycle(self, cycle: Cycle) -> tuple[str, str]:
        """Return the formal and the informal name of a cycle."""
        return levels.classify_cycle(cycle), levels.common_name(cycle)

    def _list_shown_steps(self, transaction: int) -> Sequence[TransactionStep]:
        """Return the steps of a transaction as a proof shows them."""
        return self._transactions.steps(transaction)

    def _list_involved(self, link: Link) -> list[int]:
        """Return the source transaction of an edge, and the writers whose order it assumes."""
        return [link.before, *map(self._transactions.owner, link.assumed_order or ())]

    def _build_anomaly(
        self, name: str, common_name: str, sentence: str, is_violated: Callable[[Level], bool], involved: Iterable[int]
    ) -> IsolationAnomaly:
        """Return an anomaly that rules out the violated levels, showing up to MAX_ROWS `involved` transactions.

        The rule lost-update is titled "G-single (lost update)".
        """
        steps = {index: self._list_shown_steps(index) for index in sorted([*dict.fromkeys(involved)][:MAX_ROWS])}
        title = name.replace("lost-update", "G-single")
        common_name = common_name if title == name else "lost update"
        return IsolationAnomaly(
            rule=name,
            title=f"{title} ({common_name})" if common_name else title,
            sentence=one_line(sentence),
            rules_out=self._requested.list_ruled_out(is_violated),
            window=_serialize_transactions(self._transactions.history, self._are_lists, steps),
        )

    # -- reads that are wrong by themselves

    def _explain_garbage(self, read: int, position: int) -> str:
        """Explain a read of a value that no transaction wrote.

        Raises ModelError if the value differs from a written one only in its type, which is a mistake of the client.
        """
        table = self._transactions.table
        value = self._get_read_values(read)[position]
        key = int(table.key[read])
        for step, other in enumerate(memoryview(table.key)):
            if other == key and table.action[step] == dependencies.WRITE:
                written = self._transactions.step(step).value
                _confirm(written != value, f"no transaction wrote {format_value(value)}")
                if str(written) == str(value):
                    where = self._transactions.history.where(
                        self._transactions.operation(self._transactions.owner(read))
                    )
                    raise ModelError(
                        f"{where}: {format_value(written)} was read as {format_value(value)}; record both in one type"
                    )
        return f"{self._describe_read(read, position)}, but no transaction {self._write_verb} {format_value(value)}"

    def _explain_incompatible(self, read: int, other: int) -> str:
        """Explain two reads of a list, neither of which is a prefix of the other."""
        pairs = zip(self._get_read_values(read), self._get_read_values(other), strict=False)
        fork = next((index for index, (value, other_value) in enumerate(pairs) if value != other_value), NONE)
        first, second = (self._describe_read(step, fork) for step in sorted((read, other)))
        return _confirm(fork != NONE, f"{first} and {second}, neither of which is a prefix of the other")

    def _explain_misread(self, flaw: int, read: int, write: int) -> str:
        """Explain how a read contradicts a write, for a flaw such as ABORTED or TORN."""
        values = self._get_read_values(read)
        _, key, value = self._transactions.step(write)
        writer = self._transactions.owner(write)
        own_writes = [step.value for step in self._transactions.steps(writer) if step.action != "r" and step.key == key]
        earlier = own_writes[: own_writes.index(value)]
        later = own_writes[own_writes.index(value) + 1 :]

        value_text = format_value(value)
        write_text = f"{transaction_name(writer)} {self._write_verb} {format_value(value)}"
        if flaw == dependencies.INTERNAL:
            before = own_writes[
                : own_writes.index(self._transactions.step(self._transactions.versions.previous[read]).value) + 1
            ]
            before = before if self._are_lists else before[-1:]
            sentence = f"{self._describe_read(read)} after it {self._write_verb} {format_value(before)[1:-1]} itself"
            return _confirm(list(values[-len(before) :]) != before, sentence)
        position = values.index(value)
        preceding = set(values[:position])
        holds, why = {
            dependencies.DUPLICATE: (
                values.count(value) > 1,
                f"which has {value_text} twice, but {write_text} once",
            ),
            dependencies.FUTURE: (
                writer == self._transactions.owner(read) and write > read,
                f"before {write_text} itself",
            ),
            dependencies.REORDERED: (
                any(element in preceding for element in later),
                f"but {write_text} before {format_value(later)[1:-1]}",
            ),
            dependencies.ABORTED: (
                self._transactions.operation(writer).status == "fail",
                f"but {write_text} and failed",
            ),
            dependencies.INTERMEDIATE: (
                own_writes[-1] not in values,
                f"but {write_text} and then {format_value(own_writes[-1])}",
            ),
            dependencies.TORN: (
                any(element not in preceding for element in earlier),
                f"but {write_text} after {format_value(earlier)[1:-1]}",
            ),
        }[flaw]
        return _confirm(holds, f"{self._describe_read(read, position)}, {why}")

    # -- edges

    def _explain_edge(self, link: Link) -> Dependency:
        """Return the edge with a sentence that justifies it. Raises AssertionError if the history disagrees."""
        before = transaction_name(link.before)
        after = transaction_name(link.after)
        first = self._transactions.operation(link.before)
        second = self._transactions.operation(link.after)
        key = None
        holds = first.return_rank < second.call_rank
        if link.kind == REALTIME:
            why = f"{before} returned before {after} was called"
        elif link.kind == PROCESS:
            holds = holds and first.process == second.process
            why = f"process {first.process} ran {before} before {after}"
        else:
            key = self._transactions.step(link.before_step).key
            holds, why = {WW: self._explain_ww, WR: self._explain_wr, RW: self._explain_rw}[link.kind](link)
            holds &= (
                key == self._transactions.step(link.after_step).key
                and self._transactions.owner(link.after_step) == link.after
            )
        _confirm(holds and before != after and "fail" not in (first.status, second.status), why)
        return Dependency(before, after, _EDGE_NAMES[link.kind], to_json_value(key), one_line(why))

    def _explain_ww(self, link: Link) -> tuple[bool, str]:
        """Return whether the recorded steps confirm a write-write edge, and its explanation."""
        earlier = self._transactions.step(link.before_step)
        later = self._transactions.step(link.after_step)
        first = self._describe_write(link.before_step)
        second = self._describe_write(link.after_step)
        why = f"{first} to {_format_step_key(earlier)}, before {second}"
        if link.assumed_order:
            return link.assumed_order == (link.before_step, link.after_step), why
        witness = self._transactions.versions.longest[link.key]
        positions = self._index_read_values(witness)
        position = positions[earlier.value]
        return positions.get(later.value, position) >= position, f"{why} ({self._describe_read(witness, position)})"

    def _explain_wr(self, link: Link) -> tuple[bool, str]:
        """Return whether the recorded steps confirm a write-read edge, and its explanation."""
        holds = self._transactions.step(link.before_step).value in self._index_read_values(link.after_step)
        return holds, f"{self._describe_write(link.before_step)}, before {self._describe_read(link.after_step)}"

    def _explain_rw(self, link: Link) -> tuple[bool, str]:
        """Return whether the recorded steps confirm a read-write edge (anti-dependency), and its explanation."""
        read = self._transactions.step(link.before_step)
        write = self._transactions.step(link.after_step)
        why = f"{self._describe_read(link.before_step)}, before {self._describe_write(link.after_step)}"
        if self._are_lists or read.value == get_register(self._initial, read.key):
            return write.value not in self._index_read_values(link.before_step), why
        if link.assumed_order:
            return read.value == self._transactions.step(link.assumed_order[0]).value, why
        steps = self._transactions.steps(link.after)
        return read in steps[: steps.index(write)], f"{why}, having read the same"

    def _describe_assumptions(self, cycle: Cycle) -> str:
        """Return the write orders that the cycle's edges assume, joined by "and"; "" if there are none."""
        return one_line(
            " and ".join(
                dict.fromkeys(self._describe_write_order(link.assumed_order) for link in cycle if link.assumed_order)
            )
        )

    def _describe_write_order(self, pair: WriteOrder) -> str:
        """Return a clause that says that one transaction wrote to a key before another did."""
        earlier, later = (transaction_name(self._transactions.owner(write)) for write in pair)
        return f"{earlier} {self._write_verb} to {_format_step_key(self._transactions.step(pair[0]))} before {later}"

    # -- steps

    def _get_read_values(self, read: int) -> Sequence[Any]:
        """Return the elements of the list that step `read` returned, or a register's value as a 1-tuple."""
        value = self._transactions.step(read).value
        return tuple(value) if self._are_lists else (value,)

    def _index_read_values(self, read: int) -> Mapping[object, int]:
        """Return where each value first occurs in a read. One long read may witness every edge of a long cycle."""
        if read not in self._position_cache:
            positions = self._position_cache[read] = {}
            for position, value in enumerate(self._get_read_values(read)):
                positions.setdefault(value, position)
        return self._position_cache[read]

    def _describe_write(self, write: int) -> str:
        """Return a clause that names the transaction of step `write` and the value that it wrote or appended."""
        writer = transaction_name(self._transactions.owner(write))
        return f"{writer} {self._write_verb} {format_value(self._transactions.step(write).value)}"

    def _describe_read(self, read: int, around: int | None = None) -> str:
        """Return a clause such as "T2 read key 1 = [3, 4]". A long list is shown only `around` that position."""
        step = self._transactions.step(read)
        reader = transaction_name(self._transactions.owner(read))
        return f"{reader} read {_format_step_key(step)} = {_format_step_value(step, self._are_lists, around)}"


def explain_corrupt_read(
    history: History, are_lists: bool, reply: MistypedReply, requested: RequestedLevel
) -> IsolationAnomaly:
    """Return the anomaly of a read whose value has a type that no transaction wrote."""
    index = history.place_of(reply.operation)
    steps = parse_steps(recorded_steps(reply.operation), are_lists)
    name = _FLAWS[dependencies.GARBAGE][0]
    for step in steps:
        values = step.value if are_lists and isinstance(step.value, tuple) else (step.value,)
        if step.action == "r" and reply.value in values:
            value = _format_step_value(step, are_lists, values.index(reply.value))
            read = f"{transaction_name(index)} read {_format_step_key(step)} = {value}"
            return IsolationAnomaly(
                rule=name,
                title=name,
                sentence=one_line(f"{read}, but {reply.problem}"),
                rules_out=requested.list_ruled_out(lambda _: True),
                window=_serialize_transactions(history, are_lists, {index: steps}),
            )
    raise AssertionError(
        f"the history does not confirm that {transaction_name(index)} read {format_value(reply.value)}"
    )


def _serialize_transactions(
    history: History, are_lists: bool, steps: Mapping[int, Sequence[TransactionStep]]
) -> list[Transaction]:
    """Return transactions as plain data. `steps` maps the index of each in the history to its steps."""
    operations = {index: history.operations[index] for index in steps}
    span = TimeSpan(history.operations[0].call_time or 0, history.operations[-1].call_time or 0)
    times = TimeFormatter(operations.values(), span)
    return [
        Transaction(
            name=transaction_name(index),
            steps=_format_steps(steps[index], are_lists, operation.status),
            **asdict(serialize_operation(operation, times)),
        )
        for index, operation in operations.items()
    ]


def _format_steps(steps: Sequence[TransactionStep], are_lists: bool, status: Status) -> str:
    """Format up to _MAX_STEPS steps on one line, noting if the transaction failed or got no answer."""
    texts = [
        f"{step.action} {format_key(step.key)} {_format_step_value(step, are_lists)}" for step in steps[:_MAX_STEPS]
    ]
    more = f"; ... {len(steps) - _MAX_STEPS} more" if len(steps) > _MAX_STEPS else ""
    outcome = {"ok": "", "fail": " (failed)", "info": " (no answer)"}[status]
    return one_line("; ".join(texts) + more + outcome)


def _format_step_value(step: TransactionStep, are_lists: bool, around: int | None = None) -> str:
    """Format the value of a step. A long list is abbreviated to its end, or to the elements `around` a position."""
    value = step.value
    if value is UNSET:
        return "?"
    if step.action != "r" or not (are_lists and isinstance(value, tuple)) or len(value) <= _MAX_LIST_LENGTH:
        return format_value(value)
    end = len(value) if around is None else min(around + 2, len(value))
    begin = max(end - 3, 0)
    shown = format_value(value[begin:end])[1:-1]
    before = "..., " if begin > 0 else ""
    after = ", ..." if end < len(value) else ""
    return f"[{before}{shown}{after}]"


def transaction_name(transaction: int) -> str:
    """Return the display name of a transaction: "T1" for index 0."""
    return f"T{transaction + 1}"


def _format_step_key(step: TransactionStep) -> str:
    """Format the step's key for a sentence; an integer key is preceded by "key"."""
    return f"key {step.key}" if type(step.key) is int else format_key(step.key)


def _time_suffix(links: Iterable[Link]) -> str:
    """Return "-realtime" or "-process" if the cycle needs such an edge, as in Elle's names; otherwise ""."""
    last = max(link.kind for link in links)
    return f"-{_EDGE_NAMES[last]}" if last > RW else ""


def _summarize_cycle(cycle: Sequence[Dependency]) -> str:
    """Return one sentence with the reasons for all edges or, for a long cycle, only its length and start."""
    if len(cycle) > _MAX_EDGES_PER_SENTENCE:
        return (
            f"each of {len(cycle)} transactions would have to come before the next, from {cycle[0].before} back to it"
        )
    return f"{'; '.join(edge.why for edge in cycle[:-1])}; but {cycle[-1].why}"


def _confirm(holds: bool, sentence: str) -> str:
    """Return the sentence. Raises AssertionError if it does not hold, which would be a bug in the checker."""
    if not holds:
        raise AssertionError(f"the history does not confirm that {sentence}")
    return sentence
