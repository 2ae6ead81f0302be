"""Encode a history of transactions as a table of integers."""

from array import array
from collections.abc import Mapping

from msgspec import UNSET

from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.bulk_array_helpers import renumber
from splitbrain.checkers.history.columnar.events import TYPES, Interner
from splitbrain.checkers.history.columnar.lazy_json import LazyJsonTable
from splitbrain.checkers.history.columnar.lazy_operations import RecordedOperations
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.kernels.c_types import make_array
from splitbrain.checkers.kernels.extension_loader import is_compiled
from splitbrain.checkers.models.model import ModelError, State
from splitbrain.checkers.models.parse_transactions import parse_transaction
from splitbrain.checkers.models.transactions import get_register
from splitbrain.checkers.transactions.kernels import json_scan
from splitbrain.checkers.transactions.kernels.read_flaws_and_dependencies import NONE, READ, UNANSWERED, WRITE, Table


def require_budget(meter: Meter, size: int = 0) -> None:
    """Charge `size` bytes to the meter. Raises BudgetExceededError if any part of the budget is spent."""
    if not (meter.spend(0, size) and meter.read_clock()):
        raise BudgetExceededError(meter.exhausted)


def scan_table(history: History) -> Table | None:
    """Build the table from undecoded JSON with the compiled scanner. Return None if that fast path does not apply."""
    operations = history.operations
    if not (is_compiled("transactions") and isinstance(operations, RecordedOperations)):
        return None
    recording, texts = operations.recording, operations.recording.table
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
    table.keys, table.transaction, table.action = len(keys), table.transaction[:steps], table.action[:steps]
    table.values = table.values[: table.first_value[steps]]
    return table


def build_table(history: History, are_lists: bool, meter: Meter, initial: Mapping[State, object]) -> Table:
    """Build the table from decoded operations. Raises BudgetExceededError, or ModelError for a malformed one.

    A read of a register's `initial` value has no values, like a read of an empty list.
    """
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
