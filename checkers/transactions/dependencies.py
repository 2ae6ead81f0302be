"""Encode transactions as a table of integers, and infer their version orders and ww, wr and rw dependencies."""

from array import array
from collections.abc import Callable, Mapping

from msgspec import UNSET

from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.columnar.arrays import as_words, renumber
from splitbrain.checkers.history.columnar.codes import FAIL, INFO
from splitbrain.checkers.history.columnar.events import TYPES, Interner
from splitbrain.checkers.history.columnar.lazy_tables import LazyJsonTable
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.kernels.c_types import WORD_BYTES, Words, make_array
from splitbrain.checkers.kernels.loader import is_compiled
from splitbrain.checkers.models.model import ModelError, State
from splitbrain.checkers.models.transactions import Store, TransactionStep, get_register, parse_transaction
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


class Transactions:
    """A history with its table, versions and dependencies. Raises ModelError or BudgetExceededError.

    If `dirty`, they are inferred for read-uncommitted, where a read does not prove that its writer committed. Every
    indeterminate transaction then counts as failed, which leaves the fewest dependencies. `initial` is the initial
    state of `rw_register`.
    """

    can_be_scanned = True  # whether `scan_table` reads the same steps as `parse`
    has_write_conflicts = True  # whether snapshot isolation forbids two writers of a key to overlap

    def __init__(
        self, history: History, are_lists: bool, meter: Meter, initial: Store = frozenset(), dirty: bool = False
    ) -> None:
        self.history = history
        self.initial = initial
        self.is_dirty = dirty
        self._are_lists = are_lists
        self._steps: dict[int, list[TransactionStep]] = {}
        scanned = scan_table(history) if are_lists and self.can_be_scanned else None
        self.table = table = scanned or _build_table(history, self.parse, are_lists, meter, dict(initial))
        require_budget(meter, WORD_BYTES * (_WORDS_PER_STEP * len(table.key) + len(table.values)))
        if dirty:
            table.status = as_words([FAIL if status == INFO else status for status in memoryview(table.status)])
        self._require_unique(*dependencies.resolve_writers(table, dirty))
        sizes = *[len(table.key)] * 5, table.keys, len(history), FLAW_COUNT, FLAW_COUNT
        self.versions = Versions(*(make_array(size, NONE) for size in sizes))
        for infer in (dependencies.link_own_writes, dependencies.flag_internal_reads):
            require_budget(meter)
            infer(table, self.versions)
        for examine in (dependencies.examine_reads, dependencies.order_versions):
            require_budget(meter)
            examine(table, self.versions, dirty)
        self.dependencies = self._infer_dependencies()

    def _infer_dependencies(self) -> Dependencies:
        """Run the inference kernels, and return the ww, wr and rw dependencies that they find."""
        table = self.table
        versions = self.versions
        columns = [make_array(_EDGES_PER_STEP * len(table.key)) for _ in range(3)]
        edges = Dependencies(*columns)
        first_reader = make_array(table.keys, NONE)
        count = dependencies.infer_from_reads(table, versions, edges, first_reader)
        count = dependencies.infer_from_unordered_writes(table, versions, edges, first_reader, count)
        if not table.are_lists:
            count = dependencies.infer_from_overwrites(table, versions, edges, count)
        del edges  # an array cannot shrink while there is a view of it
        for column in columns:
            del column[count:]
        return Dependencies(*columns)

    def _require_unique(self, first: int, second: int) -> None:
        """Raise ModelError about two steps that write the same value to a key, unless they are NONE."""
        if first != NONE:
            second_location, first_location = (
                self.history.where(self.operation(self.owner(step))) for step in (second, first)
            )
            _, key, value = self.recorded_step(second)
            alternative = "" if self.table.are_lists else ", or use the model multi-register"
            raise ModelError(
                f"{second_location}: {format_value(value)} is written to {format_value(key)} twice, "
                f"first at {first_location}, so no read can tell the two apart; "
                f"write each value to a key only once{alternative}"
            )

    def mark_register_writers(self) -> Words:
        """Return 1 for each committed transaction that writes a register, and 0 for all others."""
        is_writer = make_array(len(self.history))
        owner = memoryview(self.table.transaction)
        for step, is_unordered in enumerate(interruptible(memoryview(self.versions.unordered))):
            is_writer[owner[step]] |= is_unordered == 1
        return is_writer

    def widen_events(self) -> Words:
        """Return the calls and returns, with each inferred call moved back to the previous return of its process."""
        events = self.table.events
        process = memoryview(self.table.process)
        if self.history.has_real_time:
            return events
        latest_return: dict[int, int] = {}
        ranked = []
        for rank, event in enumerate(memoryview(events)):
            if event < 0:
                latest_return[process[~event]] = rank
            ranked.append((latest_return.get(process[max(event, ~event)], NONE), event))
        return as_words([event for _, event in sorted(ranked)])

    def owner(self, step: int) -> int:
        """Return the transaction that a step belongs to."""
        return int(self.table.transaction[step])

    def operation(self, transaction: int) -> Operation:
        """Return the history's operation for a transaction index."""
        return self.history.operations[transaction]

    def parse(self, operation: Operation) -> list[TransactionStep]:
        """Return the steps that the table has for an operation. A subclass may rewrite them. Raises ModelError."""
        return parse_transaction(operation, self._are_lists)

    def recorded_step(self, step: int) -> TransactionStep:
        """Return the step of the history from which `parse` made the step with this number."""
        return self.step(step)

    def steps(self, transaction: int) -> list[TransactionStep]:
        """Return the parsed steps of a transaction."""
        if transaction not in self._steps:
            self._steps[transaction] = self.parse(self.operation(transaction))
        return self._steps[transaction]

    def step(self, step: int) -> TransactionStep:
        """Return the parsed step for a step number, which counts across all transactions."""
        transaction = self.owner(step)
        return self.steps(transaction)[int(step - self.table.first_step[transaction])]


def require_budget(meter: Meter, size: int = 0) -> None:
    """Charge `size` bytes to the meter. Raises BudgetExceededError if any part of the budget is spent."""
    if not (meter.spend(0, size) and meter.read_clock()):
        raise BudgetExceededError(meter.exhausted)


def scan_table(history: History) -> Table | None:
    """Build the table from undecoded JSON with the compiled scanner. Return None if that fast path does not apply."""
    operations = history.operations
    if not (is_compiled("transactions") and isinstance(operations, RecordedOperations)):
        return None
    recording = operations.recording
    texts = recording.table
    if not isinstance(texts, LazyJsonTable) or recording.key is not None:
        return None
    recorded = json_scan.RecordedColumns(
        texts.text, texts.starts, recording.code, recording.process, recording.value, operations.calls, operations.ends
    )
    count = len(history)
    steps, values, longest = json_scan.measure_transactions(recorded)
    sizes = count, count, count + 1, steps, steps, steps, steps + 1, values
    table = Table(True, 0, history.columns.events, *map(make_array, sizes))
    steps = json_scan.scan_transactions(recorded, table, longest)
    if steps == NONE:
        return None
    table.process, _ = renumber(memoryview(table.process))
    table.key, keys = renumber(memoryview(table.key)[:steps])
    table.keys = len(keys)
    table.transaction = table.transaction[:steps]
    table.action = table.action[:steps]
    table.values = table.values[: table.first_value[steps]]
    return table


def _build_table(
    history: History,
    parse: Callable[[Operation], list[TransactionStep]],
    are_lists: bool,
    meter: Meter,
    initial: Mapping[State, object],
) -> Table:
    """Build the table from decoded operations. Raises BudgetExceededError, or ModelError for a malformed one.

    A read of a register's `initial` value has no values, like a read of an empty list.
    """
    status, process, transaction, action, key, values = (array("q") for _ in range(6))
    first_step = array("q", [0])
    first_value = array("q", [0])
    processes = Interner()
    keys = Interner()
    numbers = Interner()
    for index, operation in enumerate(history):
        require_budget(meter)
        try:
            steps = parse(operation)
        except ModelError as error:
            raise ModelError(f"{history.where(operation)}: {error}") from None
        for name, target, value in steps:
            if name != "r":
                step_action = WRITE
            elif value is UNSET:
                step_action = UNANSWERED
            else:
                step_action = READ
            if step_action == READ and are_lists:
                values.extend(map(numbers.__getitem__, value))
            elif step_action != UNANSWERED:
                is_initial = not are_lists and value == (get_register(initial, target) if initial else None)
                if is_initial and step_action == WRITE and operation.status != "fail":
                    raise ModelError(
                        f"{history.where(operation)}: {format_value(value)} is written to {format_value(target)}, "
                        "which holds it at first, so no read can tell the two apart; "
                        "write other values, or use the model multi-register"
                    )
                if step_action == WRITE or not is_initial:
                    values.append(numbers[value])
            transaction.append(index)
            action.append(step_action)
            key.append(keys[operation.key, target])
            first_value.append(len(values))
        status.append(TYPES[operation.status])
        process.append(processes[operation.process])
        first_step.append(len(key))
    columns = history.columns.events, status, process, first_step, transaction, action, key, first_value, values
    return Table(are_lists, len(keys), *columns)
