"""A history of transactions as a table of integers, and what its reads reveal."""

from array import array

from msgspec import UNSET

from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.columnar.events import FAIL, INFO, TYPES, Interner
from splitbrain.checkers.history.columnar.lazy_json import LazyJsonTable
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.jit.backend import Backend
from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.models.transactions import TransactionStep, parse_transaction
from splitbrain.checkers.transactions.kernels import dependencies, json_scan
from splitbrain.checkers.transactions.kernels.dependencies import (
    FLAWS,
    NONE,
    READ,
    UNANSWERED,
    WRITE,
    Dependencies,
    Table,
    Versions,
)

_WORDS_A_STEP = 40  # about what the table, the dependencies and one graph take
_EDGES_A_STEP = 3


def require_budget(meter: Meter, size: int = 0) -> None:
    """Raise BudgetExceededError if time is over, or if so many more bytes are too many."""
    if not (meter.spend(0, size) and meter.read_clock()):
        raise BudgetExceededError(meter.exhausted)


class Transactions:
    """A history with its table, versions and dependencies. Raises ModelError if it cannot be judged, or
    BudgetExceededError.

    If `dirty`, they are those of read-uncommitted, where a read does not prove that its writer committed. So every
    transaction without an answer counts as failed, which leaves the fewest dependencies.
    """

    def __init__(self, history: History, are_lists: bool, loops: Backend, meter: Meter, dirty: bool = False) -> None:
        self.history, self.loops, self.is_dirty = history, loops, dirty
        self._steps: dict[int, list[TransactionStep]] = {}
        scanned = _scanned(history, loops) if are_lists else None
        self.table = table = scanned or _tabulated(history, are_lists, loops, meter)
        require_budget(meter, loops.word_bytes * (_WORDS_A_STEP * len(table.key) + len(table.values)))
        for transaction in interruptible(range(len(history) if dirty else 0)):
            if table.status[transaction] == INFO:
                table.status[transaction] = FAIL
        self._require_unique(*loops.compile(dependencies.resolve)(table, dirty))
        sizes = *[len(table.key)] * 5, table.keys, len(history), FLAWS, FLAWS
        self.versions = Versions(*(loops.filled(size, NONE) for size in sizes))
        for infer in (dependencies.link_own_writes, dependencies.find_internal):
            require_budget(meter)
            loops.compile(infer)(table, self.versions)
        for examine in (dependencies.examine_reads, dependencies.order_versions):
            require_budget(meter)
            loops.compile(examine)(table, self.versions, dirty)
        self.dependencies = self._dependencies()

    def _dependencies(self) -> Dependencies:
        loops, table, versions = self.loops, self.table, self.versions
        found = Dependencies(*(loops.filled(_EDGES_A_STEP * len(table.key), 0) for _ in Dependencies._fields))
        first_reader = loops.filled(table.keys, NONE)
        count = loops.compile(dependencies.of_reads)(table, versions, found, first_reader)
        count = loops.compile(dependencies.of_unordered)(table, versions, found, first_reader, count)
        if not table.are_lists:
            count = loops.compile(dependencies.of_overwrites)(table, versions, found, count)
        return Dependencies(*(column[:count] for column in found))

    def _require_unique(self, first: int, second: int) -> None:
        if first != NONE:
            here, there = (self.history.where(self.operation(self.owner(step))) for step in (second, first))
            _, key, value = self.step(second)
            other = "" if self.table.are_lists else ", or use the model multi-register"
            raise ModelError(
                f"{here}: {format_value(value)} is written to {format_value(key)} twice, first at {there}, so no read tells the two "
                f"apart; write each value to a key only once{other}"
            )

    def owner(self, step: int) -> int:
        return int(self.table.transaction[step])

    def operation(self, transaction: int) -> Operation:
        return self.history.operations[transaction]

    def steps(self, transaction: int) -> list[TransactionStep]:
        """Return the steps as they were recorded."""
        if transaction not in self._steps:
            self._steps[transaction] = parse_transaction(self.operation(transaction), self.table.are_lists)
        return self._steps[transaction]

    def step(self, step: int) -> TransactionStep:
        transaction = self.owner(step)
        return self.steps(transaction)[int(step - self.table.first_step[transaction])]


def _scanned(history: History, loops: Backend) -> Table | None:
    """Return the table of a history whose values are still text, if they are simple enough."""
    operations = history.operations
    if not (loops.compiled and isinstance(operations, RecordedOperations)):
        return None
    recording, texts = operations.recording, operations.recording.table
    if not isinstance(texts, LazyJsonTable) or recording.key is not None:
        return None
    columns = texts.starts, recording.code, recording.process, recording.value, operations.calls, operations.ends
    recorded = json_scan.Recorded(loops.view_bytes(texts.text), *map(loops.array, columns))
    count, steps, values = len(history), len(texts.text) // 8 + 1, len(texts.text) // 2  # unused pages cost nothing
    sizes = count, count, count + 1, steps, steps, steps, steps + 1, values
    table = Table(True, 0, loops.array(history.columns.events), *(loops.filled(size, 0) for size in sizes))
    steps = loops.compile(json_scan.scan)(recorded, table)
    if steps == NONE:
        return None
    loops.compile(json_scan.renumber)(table.process)
    return table._replace(
        keys=loops.compile(json_scan.renumber)(table.key[:steps]),
        transaction=table.transaction[:steps],
        action=table.action[:steps],
        key=table.key[:steps],
        values=table.values[: table.first_value[steps]],
    )


def _tabulated(history: History, are_lists: bool, loops: Backend, meter: Meter) -> Table:
    status, process, transaction, action, key, values = (array("q") for _ in range(6))
    first_step, first_value = array("q", [0]), array("q", [0])
    processes, keys, numbers = Interner(), Interner(), Interner()
    for place, operation in enumerate(history):
        require_budget(meter)
        try:
            steps = parse_transaction(operation, are_lists)
        except ModelError as error:
            raise ModelError(f"{history.where(operation)}: {error}") from None
        for name, target, value in steps:
            does = WRITE if name != "r" else UNANSWERED if value is UNSET else READ
            if does == READ and are_lists:
                values.extend(map(numbers.__getitem__, value))
            elif does == WRITE or (does == READ and value is not None):
                values.append(numbers[value])
            transaction.append(place)
            action.append(does)
            key.append(keys[operation.key, target])
            first_value.append(len(values))
        status.append(TYPES[operation.status])
        process.append(processes[operation.process])
        first_step.append(len(key))
    columns = history.columns.events, status, process, first_step, transaction, action, key, first_value, values
    return Table(are_lists, len(keys), *map(loops.array, columns))
