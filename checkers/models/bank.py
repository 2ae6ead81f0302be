"""The model of a bank: transfers move money between accounts, and never create or destroy any.

It says nothing of single balances, so that it also suits databases whose reads may be old, as long as each is of one
moment (snapshot isolation). After Jepsen's `tests.bank`.
"""

from collections.abc import Mapping, Sequence
from decimal import Decimal
from fractions import Fraction
from math import isfinite

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.display import shown
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, ModelError, State, frozen_initial
from splitbrain.checkers.models.stale_reads import FindAnomaly

EXACT_DIGITS = 14  # of a float that was written as a decimal; sums of floats have more
SMALLEST_COIN, ROUNDING_ERROR = Fraction(1, 10**4), Fraction(1, 10**6)


class Amount(Fraction):
    """An amount with a fraction, printed as a decimal."""

    def __repr__(self) -> str:
        return f"{Decimal(self.numerator) / self.denominator:f}"

    __str__ = __repr__


def bank(initial: object = None, *, overdrafts: bool = False) -> Model:
    """Return a bank with `transfer`, and `read` of all balances: as a map, a list, or a list of [account, balance].

    `initial` is the total, or all balances. By default, the first read determines it. No balance may be negative,
    unless `overdrafts`.
    """
    start = frozen_initial("bank", initial)
    total = (
        None
        if start is None
        else total_of((start,) if isinstance(start, int | float | Decimal) else start, overdrafts=True)
    )
    if isinstance(total, str):
        raise ModelError(f"model bank: the initial value must be the total or all balances: {total}")

    def step(total: State, operation: Operation) -> State | Illegal:
        if operation.f == "transfer" or operation.status != "ok":
            return total
        observed = total_of(operation.result, overdrafts)
        return observed if not isinstance(observed, str) and total in (None, observed) else ILLEGAL

    return Model(
        "bank",
        total,
        step,
        operations=frozenset({"transfer", "read"}),
        reads=frozenset({"read"}),
        reads_change_state=True,
        likely_order=lambda operations: operations,  # if one order is legal, all are
        find_anomaly=_wrong_total(total, overdrafts),
    )


def total_of(balances: State, overdrafts: bool) -> int | Fraction | str:
    """Return the sum of the balances, or what is wrong with one of them."""
    named: Sequence[tuple[State, State]]
    if isinstance(balances, Mapping):
        named = [*balances.items()]
    elif isinstance(balances, tuple):
        is_named = all(isinstance(one, tuple) and len(one) == 2 for one in balances)
        named = balances if is_named else [*enumerate(balances)]
    else:
        return f"{shown(balances)} is no list or map of balances"
    total: int | Fraction = 0
    for account, balance in named:
        if balance is None:
            return f"account {shown(account)} has null, which is no amount"
        amount = balance if type(balance) is int else _exact(balance)
        if amount < 0 and not overdrafts:
            return f"account {shown(account)} has {balance}, which is less than nothing"
        total += amount
    return total.numerator if total.denominator == 1 else Amount(total)


def _exact(balance: object) -> Fraction:
    """Return the amount that a balance stands for: 0.30000000000000004 is 30 cents. Raises ModelError."""
    number = getattr(balance, "value", balance)  # of a decimal in EDN
    if not isinstance(number, float | Decimal | Fraction) or not isfinite(number) or (number and not float(number)):
        raise ModelError(f"a balance must be a number, not {shown(balance)}; convert it where it is recorded")
    if not isinstance(number, float):
        return Fraction(number)
    written = Decimal(repr(float(number)))
    coins = round(Fraction(written) / SMALLEST_COIN) * SMALLEST_COIN
    if len(written.as_tuple().digits) <= EXACT_DIGITS and (Fraction(written) * 10**8).denominator == 1:
        return Fraction(written)
    if abs(coins - Fraction(written)) > ROUNDING_ERROR:
        raise ModelError(f"the balance {number} was rounded, so that totals cannot be compared; record whole cents")
    return coins


def _wrong_total(initial: State, overdrafts: bool) -> FindAnomaly:
    """Return the rule that finds the first read with an impossible balance or another total."""

    def found(operations: Sequence[Operation]) -> Anomaly | None:
        first: tuple[Operation, ...] = ()
        expected = initial
        reads = (one for one in operations if one.f == "read" and one.status == "ok" and one.returned)
        for one in paced(sorted(reads, key=lambda one: one.return_rank)):
            total = total_of(one.result, overdrafts)
            if isinstance(total, str):
                return Anomaly((one,), one, f", but {total}")
            if expected is None:
                first, expected = (one,), total
            if total != expected:
                than = f"process {first[0].process} found" if first else "there was"
                core = tuple(sorted((*first, one), key=lambda one: one.call_rank))
                return Anomaly(core, one, f", a total of {total}, but {than} {expected}")
        return None

    return found
