"""A check with a custom model, as a user would write it: `python account_model.py FILE...` prints each verdict."""

import sys

from splitbrain.checkers import ILLEGAL, Model, Operation, check, formats


def step(balance: int, operation: Operation) -> object:
    """Return the balance after the operation. A withdrawal of more than the balance is refused."""
    if operation.f == "balance":
        return balance if operation.status != "ok" or operation.result == balance else ILLEGAL
    if operation.f == "deposit":
        return balance + operation.value
    if balance >= operation.value:
        return ILLEGAL if operation.result == "refused" else balance - operation.value
    return ILLEGAL if operation.result == "done" else balance


if __name__ == "__main__":
    for path in sys.argv[1:]:
        print(check(formats.read(path), Model("account", 0, step, reads=frozenset({"balance"}))).verdict)
