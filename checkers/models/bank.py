"""The bank model: transfers move money between accounts and never change the total.

The model does not track individual balances, so it also suits databases whose reads may be stale, as long as each read
sees a consistent snapshot (snapshot isolation). Based on Jepsen's `tests.bank`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from fractions import Fraction
from math import isfinite
from typing import ClassVar

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.hints import FindAnomaly
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, ModelError, State, freeze_initial
from splitbrain.checkers.models.multi_register import are_pairs
from splitbrain.checkers.models.schema import LIST, MAP, NULL, NUMBER, Field, Schema, type_of

MAX_EXACT_DIGITS = 14  # a float with more digits is treated as the result of arithmetic, not as a decimal literal
SMALLEST_UNIT = Fraction(1, 10**4)
MAX_ROUNDING_ERROR = Fraction(1, 10**6)


class Amount(Fraction):
    """A non-integer amount, printed as a decimal."""

    def __repr__(self) -> str:
        return f"{Decimal(self.numerator) / self.denominator:f}"

    __str__ = __repr__

    def __format__(self, format_spec: str) -> str:
        return format(str(self), format_spec)  # from Python 3.13, `Fraction` would ignore `__str__`


def bank(initial: object = None, *, overdrafts: bool = False) -> Model:
    """Return a bank with the operations `transfer` and `read`.

    A read returns all balances: as a map from accounts to balances, a list of balances, or a list of [account, balance]
    pairs.

    `initial` is either the total amount of money or the balances of all accounts. By default, the first read determines
    the total. No balance may be negative, unless `overdrafts` is true.

    The model does not compute each balance, so it cannot detect a transfer that is lost completely. If no read
    succeeded, the verdict is unknown. A balance such as 100.50 is an exact decimal amount, and 0.30000000000000004 is
    read as 0.3.
    """
    start = freeze_initial("bank", initial)
    total = None
    if start is not None:
        balances = (start,) if isinstance(start, int | float | Decimal) else start
        total = sum_balances(balances, overdrafts=True)
    if isinstance(total, str):
        raise ModelError(f"model bank: the initial value must be the total or all balances: {total}")

    return Model(
        "bank",
        total,
        _step_with_overdrafts if overdrafts else _step,
        operations=frozenset({"transfer", "read"}),
        reads=frozenset({"read"}),
        reads_change_state=True,
        likely_order=lambda operations: operations,  # if one order is legal, all are
        find_anomaly=_make_wrong_total_finder(total, overdrafts),
    )


def _step(total: State, operation: Operation, overdrafts: bool = False) -> State | Illegal:
    if operation.f == "transfer" or operation.status != "ok":
        return total
    observed = sum_balances(operation.result, overdrafts)
    return observed if not isinstance(observed, str) and total in (None, observed) else ILLEGAL


def _step_with_overdrafts(total: State, operation: Operation) -> State | Illegal:
    return _step(total, operation, overdrafts=True)


def sum_balances(balances: State, overdrafts: bool) -> int | Fraction | str:
    """Return the sum of the balances, or a string that describes the first invalid balance.

    Raises ModelError for a balance that is neither null nor a number, or that was rounded.
    """
    accounts: Sequence[tuple[State, State]]
    if isinstance(balances, Mapping):
        accounts = [*balances.items()]
    elif isinstance(balances, tuple):
        has_names = all(isinstance(entry, tuple) and len(entry) == 2 for entry in balances)
        accounts = balances if has_names else [*enumerate(balances)]
    else:
        return f"{format_value(balances)} is not a list or map of balances"
    total: int | Fraction = 0
    for account, balance in accounts:
        if balance is None:
            return f"account {format_value(account)} has null, which is not an amount"
        amount = balance if type(balance) is int else _convert_to_exact_amount(balance)
        if amount < 0 and not overdrafts:
            return f"account {format_value(account)} has {balance}, which is negative"
        total += amount
    return total.numerator if total.denominator == 1 else Amount(total)


def _convert_to_exact_amount(balance: object) -> Fraction:
    """Convert a balance to an exact amount: 0.30000000000000004 is 30 cents. Raises ModelError."""
    number = getattr(balance, "value", balance)  # of a decimal in EDN
    if not isinstance(number, float | Decimal | Fraction) or not isfinite(number) or (number and not float(number)):
        raise ModelError(f"a balance must be a number, not {format_value(balance)}; convert it where it is recorded")
    if not isinstance(number, float):
        return Fraction(number)
    written = Decimal(repr(float(number)))
    rounded = round(Fraction(written) / SMALLEST_UNIT) * SMALLEST_UNIT
    if len(written.as_tuple().digits) <= MAX_EXACT_DIGITS and (Fraction(written) * 10**8).denominator == 1:
        return Fraction(written)
    if abs(rounded - Fraction(written)) > MAX_ROUNDING_ERROR:
        raise ModelError(f"the balance {number} was rounded, so that totals cannot be compared; record whole cents")
    return rounded


def _make_wrong_total_finder(initial: State, overdrafts: bool) -> FindAnomaly:
    """Return a `find_anomaly` hint that finds the first read with an invalid balance or a wrong total."""

    def find_anomaly(operations: Sequence[Operation]) -> Anomaly | None:
        first: tuple[Operation, ...] = ()
        expected = initial
        reads = (op for op in operations if op.f == "read" and op.status == "ok" and op.returned)
        for op in interruptible(sorted(reads, key=lambda op: op.return_rank)):
            total = sum_balances(op.result, overdrafts)
            if isinstance(total, str):
                return Anomaly((op,), op, f", but {total}")
            if expected is None:
                first = (op,)
                expected = total
            if total != expected:
                source = f"process {first[0].process} found" if first else "there was"
                core = tuple(sorted((*first, op), key=lambda op: op.call_rank))
                return Anomaly(core, op, f", a total of {total}, but {source} {expected}")
        return None

    return find_anomaly


class _BankSchema(Schema):
    result_types: ClassVar = {"read": (MAP, LIST)}

    def list_typed_fields(self, op: Operation) -> Iterator[tuple[Field, Iterable[object]]]:
        if op.f == "read" and type_of(op.result) in (MAP, LIST):
            yield Field(op.f, (NUMBER, NULL)), dict(op.result).values() if are_pairs(op.result) else op.result

    def may_be_spelling(self, op: Operation, is_numeral: bool) -> bool:
        return is_numeral  # decimals have many spellings


def _explain_vacuity(history: History) -> str:
    has_read = any(op.f == "read" and op.status == "ok" for op in history.columns.examples)
    return "" if has_read else "no read succeeded, so a wrong total would go undetected"


def _make_hooks(invariant: str) -> Hooks:
    claim = f"every read has {invariant}; the effects of transfers were not checked"
    return Hooks(schema=_BankSchema(), explain_vacuity=_explain_vacuity, claim=claim)


_make_hooks("the same total and no negative balance").attach_to(_step)
_make_hooks("the same total").attach_to(_step_with_overdrafts)
