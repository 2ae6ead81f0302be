"""A bank built on the transactions of the built-in Raft. Each account is a register, and another lists the accounts.

The total is constant only if transactions are atomic, including those that fail at their second step.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from splitbrain.harness.systems.cas_objects import CONTENDED, MAX_CAS_ATTEMPTS
from splitbrain.harness.systems.client import Definite

Steps = Sequence[Sequence[object]]
_ACCOUNT_LIST_KEY = "accounts"


class RaftBank:
    """One client's access to the bank, by `RaftClient.transaction`."""

    def __init__(self, transaction: Callable[[Steps], Awaitable[list[Any] | None]]) -> None:
        self._transaction = transaction
        self._names: list[str] = []

    async def transfer(self, source: str, target: str, amount: int) -> None:
        """Move the amount atomically, opening accounts as needed. Raises `Definite` after too many conflicts."""
        changes = {source: -amount, target: amount} if source != target else {source: 0}
        for _ in range(MAX_CAS_ATTEMPTS):
            names, balances = await self._read([*changes])
            steps: list[Sequence[object]] = [
                ("cas", _account_key(name), balance, (balance or 0) + changes[name])
                for name, balance in balances.items()
            ]
            if opened := [name for name in changes if name not in (names or ())]:
                steps.append(("cas", _ACCOUNT_LIST_KEY, names, [*(names or ()), *opened]))
            if await self._transaction(steps) is not None:
                return
        raise Definite(CONTENDED)

    async def balances(self) -> dict[str, int | None]:
        """Return an atomic snapshot of all balances. Raises `Definite` if the account list keeps changing."""
        for _ in range(MAX_CAS_ATTEMPTS):
            names, balances = await self._read(self._names)
            self._names = names or []
            if self._names == [*balances]:
                return balances
        raise Definite(CONTENDED)

    async def _read(self, accounts: Sequence[str]) -> tuple[list[str] | None, dict[str, int | None]]:
        """Atomically read the list of all accounts and the balances of the given ones."""
        values = await self._transaction([("read", key) for key in (_ACCOUNT_LIST_KEY, *map(_account_key, accounts))])
        if values is None:
            raise Definite("a mismatch in a transaction that only reads")
        return values[0], dict(zip(accounts, values[1:], strict=True))


def _account_key(account: str) -> str:
    """Return the key under which an account's balance is stored."""
    return f"account/{account}"
