"""Encode a history of transactions as a table of integers, and infer its versions and dependencies."""

from array import array

from msgspec import UNSET

from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.columnar.events import FAIL, INFO, TYPES, Interner
from splitbrain.checkers.history.columnar.lazy_json import LazyJsonTable
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.jit.python_backend import Backend
from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.models.transactions import TransactionStep, parse_transaction
from splitbrain.checkers.transactions.kernels import dependencies, json_scan
from splitbrain.checkers.transactions.kernels.dependencies import (
    FLAW_COUNT,
    NONE,
    READ,
    UNANSWERED,
    WRITE,
    Dependencies,
    Table,
    Versions,
)

_WORDS_PER_STEP = 40  # approximate memory for the table, the dependencies and one graph
_EDGES_PER_STEP = 3


def require_budget(meter: Meter, size: int = 0) -> None:
    """Raise BudgetExceededError if the time is up, or if `size` more bytes exceed the memory budget."""
    if not (meter.spend(0, size) and meter.read_clock()):
        raise BudgetExceededError(meter.exhausted)


class Transactions:
    """A history with its table, versions and dependencies. Raises ModelError or BudgetExceededError.

    If `dirty`, they are inferred for read-uncommitted, where a read does not prove that its writer committed. Every
    indeterminate transaction then counts as failed, which leaves the fewest dependencies.
    """

    def __init__(self, history: History, are_lists: bool, backend: Backend, meter: Meter, dirty: bool = False) -> None:
        self.history, self.backend, self.is_dirty = history, backend, dirty
        self._steps: dict[int, list[TransactionStep]] = {}
        scanned = _scan_table(history, backend) if are_lists else None
        self.table = table = scanned or _build_table(history, are_lists, backend, meter)
        require_budget(meter, backend.word_bytes * (_WORDS_PER_STEP * len(table.key) + len(table.values)))
        for transaction in interruptible(range(len(history) if dirty else 0)):
            if table.status[transaction] == INFO:
                table.status[transaction] = FAIL
        self._require_unique(*backend.compile(dependencies.resolve_writers)(table, dirty))
        sizes = *[len(table.key)] * 5, table.keys, len(history), FLAW_COUNT, FLAW_COUNT
        self.versions = Versions(*(backend.filled(size, NONE) for size in sizes))
        for infer in (dependencies.link_own_writes, dependencies.flag_internal_reads):
            require_budget(meter)
            backend.compile(infer)(table, self.versions)
        for examine in (dependencies.examine_reads, dependencies.order_versions):
            require_budget(meter)
            backend.compile(examine)(table, self.versions, dirty)
        self.dependencies = self._infer_dependencies()

    def _infer_dependencies(self) -> Dependencies:
        """Run the inference kernels, and return the ww, wr and rw dependencies that they find."""
        backend, table, versions = self.backend, self.table, self.versions
        edges = Dependencies(*(backend.filled(_EDGES_PER_STEP * len(table.key), 0) for _ in Dependencies._fields))
        first_reader = backend.filled(table.keys, NONE)
        count = backend.compile(dependencies.infer_from_reads)(table, versions, edges, first_reader)
        count = backend.compile(dependencies.infer_from_unordered_writes)(table, versions, edges, first_reader, count)
        if not table.are_lists:
            count = backend.compile(dependencies.infer_from_overwrites)(table, versions, edges, count)
        return Dependencies(*(column[:count] for column in edges))

    def _require_unique(self, first: int, second: int) -> None:
        """Raise ModelError about two steps that write the same value to a key, unless they are NONE."""
        if first != NONE:
            second_location, first_location = (
                self.history.where(self.operation(self.owner(step))) for step in (second, first)
            )
            _, key, value = self.step(second)
            alternative = "" if self.table.are_lists else ", or use the model multi-register"
            raise ModelError(
                f"{second_location}: {format_value(value)} is written to {format_value(key)} twice, "
                f"first at {first_location}, so no read can tell the two apart; "
                f"write each value to a key only once{alternative}"
            )

    def owner(self, step: int) -> int:
        """Return the transaction that a step belongs to."""
        return int(self.table.transaction[step])

    def operation(self, transaction: int) -> Operation:
        """Return the history's operation for a transaction index."""
        return self.history.operations[transaction]

    def steps(self, transaction: int) -> list[TransactionStep]:
        """Return the steps as they were recorded."""
        if transaction not in self._steps:
            self._steps[transaction] = parse_transaction(self.operation(transaction), self.table.are_lists)
        return self._steps[transaction]

    def step(self, step: int) -> TransactionStep:
        """Return the recorded step for a step number, which counts across all transactions."""
        transaction = self.owner(step)
        return self.steps(transaction)[int(step - self.table.first_step[transaction])]


def _scan_table(history: History, backend: Backend) -> Table | None:
    """Build the table from undecoded JSON with the compiled scanner. Return None if that fast path does not apply."""
    operations = history.operations
    if not (backend.compiled and isinstance(operations, RecordedOperations)):
        return None
    recording, texts = operations.recording, operations.recording.table
    if not isinstance(texts, LazyJsonTable) or recording.key is not None:
        return None
    columns = texts.starts, recording.code, recording.process, recording.value, operations.calls, operations.ends
    recorded = json_scan.RecordedColumns(backend.view_bytes(texts.text), *map(backend.array, columns))
    count, steps, values = len(history), len(texts.text) // 8 + 1, len(texts.text) // 2  # unused pages cost nothing
    sizes = count, count, count + 1, steps, steps, steps, steps + 1, values
    table = Table(True, 0, backend.array(history.columns.events), *(backend.filled(size, 0) for size in sizes))
    steps = backend.compile(json_scan.scan_transactions)(recorded, table)
    if steps == NONE:
        return None
    backend.compile(json_scan.renumber)(table.process)
    return table._replace(
        keys=backend.compile(json_scan.renumber)(table.key[:steps]),
        transaction=table.transaction[:steps],
        action=table.action[:steps],
        key=table.key[:steps],
        values=table.values[: table.first_value[steps]],
    )


def _build_table(history: History, are_lists: bool, backend: Backend, meter: Meter) -> Table:
    """Build the table from decoded operations. Raises ModelError for a malformed transaction."""
    status, process, transaction, action, key, values = (array("q") for _ in range(6))
    first_step, first_value = array("q", [0]), array("q", [0])
    processes, keys, numbers = Interner(), Interner(), Interner()
    for index, operation in enumerate(history):
        require_budget(meter)
        try:
            steps = parse_transaction(operation, are_lists)
        except ModelError as error:
            raise ModelError(f"{history.where(operation)}: {error}") from None
        for name, target, value in steps:
            step_action = WRITE if name != "r" else UNANSWERED if value is UNSET else READ
            if step_action == READ and are_lists:
                values.extend(map(numbers.__getitem__, value))
            elif step_action == WRITE or (step_action == READ and value is not None):
                values.append(numbers[value])
            transaction.append(index)
            action.append(step_action)
            key.append(keys[operation.key, target])
            first_value.append(len(values))
        status.append(TYPES[operation.status])
        process.append(processes[operation.process])
        first_step.append(len(key))
    columns = history.columns.events, status, process, first_step, transaction, action, key, first_value, values
    return Table(are_lists, len(keys), *map(backend.array, columns))
