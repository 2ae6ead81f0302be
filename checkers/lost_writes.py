"""Find lost writes in a history of transactions. In a dependency graph they look like stale reads.

At an isolation level that respects real time, each key by itself is a linearizable register, or a set of appended
elements. The checker for registers and sets can tell the two apart.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from msgspec import UNSET, structs

from splitbrain.checkers.anomalies.diagnosis import LOSSES
from splitbrain.checkers.api import check
from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible, interruptible_by
from splitbrain.checkers.further_violations import Violations, find_all_violations
from splitbrain.checkers.history import NEVER, History, Operation
from splitbrain.checkers.history.display import format_key
from splitbrain.checkers.isolation import Isolation
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.predicate import PREDICATE, parse_predicate_steps
from splitbrain.checkers.models.transactions import LIST_APPEND, RW_REGISTER, TransactionStep, steps_with_raw_reads
from splitbrain.checkers.result import Verdict
from splitbrain.checkers.transactions.levels import respects_real_time
from splitbrain.checkers.violation import Violation

_OPERATION_NAMES = {"r": "read", "w": "write", "append": "add"}
_PARSERS: dict[str, Callable[[Operation], list[TransactionStep]]] = {
    LIST_APPEND: partial(steps_with_raw_reads, are_lists=True),
    RW_REGISTER: partial(steps_with_raw_reads, are_lists=False),
    PREDICATE: parse_predicate_steps,
}


def find_lost_writes(history: History, isolation: Isolation, meter: Meter, fault_times: Sequence[float]) -> Violations:
    """Return the lost writes or appends, and the dirty reads. There are none at levels that ignore real time.

    The result is incomplete if the budget runs out, or if a transaction is malformed and so counts as indeterminate.
    """
    if not respects_real_time(isolation.level):
        return Violations((), is_complete=True)
    transactions = []
    is_well_formed = True
    try:
        with interruptible_by(meter):
            for op in interruptible(history):
                try:
                    if op.status != "fail":
                        transactions.append((op, _list_external_steps(op, isolation.model)))
                except ModelError:
                    is_well_formed = False
                    transactions.append(_as_indeterminate(op, isolation.model))
    except BudgetExceededError:
        return Violations((), is_complete=False)
    width = max((len(steps) for _, steps in transactions), default=1)
    ops = [op for transaction, steps in transactions for op in _as_operations(transaction, steps, width)]
    result = check(History(ops, history.source), "register" if isolation.model == RW_REGISTER else "set", meter=meter)
    if result.violation is None:
        return Violations((), is_complete=is_well_formed and result.verdict is Verdict.VALID)
    violations, is_complete = find_all_violations(result, meter, fault_times)
    lost = [violation for violation in violations if violation.anomaly in LOSSES]
    return Violations([_with_transaction_ranks(violation, width) for violation in lost], is_well_formed and is_complete)


def _as_indeterminate(transaction: Operation, model: str) -> tuple[Operation, list[TransactionStep]]:
    """Return a malformed transaction as indeterminate, with the writes that it requested if those can be read.

    Leaving out a write cannot make another one look lost. A read of its value is unexpected, which is not a loss.
    """
    indeterminate = structs.replace(transaction, status="info", result=None, return_time=None, return_rank=NEVER)
    try:
        return indeterminate, _list_external_steps(indeterminate, model)
    except ModelError:
        return indeterminate, []


def _as_operations(transaction: Operation, steps: Sequence[TransactionStep], width: int) -> Iterator[Operation]:
    """Yield the steps as concurrent operations. Ranks are multiplied by `width`, which makes room for all of them."""
    for index, (action, key, value) in enumerate(steps):
        yield structs.replace(
            transaction,
            f=_OPERATION_NAMES[action],
            key=key if isinstance(key, int | str) else format_key(key),
            value=None if action == "r" else value,
            result=value if action == "r" else None,
            echoed=False,
            call_rank=transaction.call_rank * width + index,
            return_rank=transaction.return_rank * width + index if transaction.returned else NEVER,
        )


def _with_transaction_ranks(violation: Violation, width: int) -> Violation:
    """Return the violation with the ranks of the original history, by which reports find its transactions."""

    def restore(op: Operation) -> Operation:
        return_rank = op.return_rank // width if op.returned else NEVER
        return structs.replace(op, call_rank=op.call_rank // width, return_rank=return_rank)

    window = tuple(map(restore, violation.window))
    prefix = list(map(restore, violation.prefix))
    return replace(violation, blocked=restore(violation.blocked), window=window, prefix=prefix)


def _list_external_steps(transaction: Operation, model: str) -> list[TransactionStep]:
    """Return the externally visible steps: all appends, the last write of each key, and reads that precede either.

    In a history of lists, reads that returned something other than a list or null are omitted. Raises ModelError.
    """
    reads = []
    updates = {}
    written = set()
    are_lists = model != RW_REGISTER
    for step in _PARSERS[model](transaction):
        if step.action != "r":
            written.add(step.key)
            updates[step if are_lists else step.key] = step
        elif step.key not in written and step.value is not UNSET:
            if not are_lists or isinstance(step.value, tuple):
                reads.append(step)
            elif step.value is None:
                reads.append(step._replace(value=()))
    return [*reads, *updates.values()]
