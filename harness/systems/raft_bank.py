"""A bank on the transactions of the built-in Raft: each account is a register, and one more lists the accounts.

Its total stays the same only if transactions are atomic, also those that fail at their second step.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from splitbrain.harness.systems.cas_objects import ATTEMPTS, CONTENDED
from splitbrain.harness.systems.client import Definite

Steps = Sequence[Sequence[object]]
_NAMES = "accounts"


class RaftBank:
    """One client's access to the bank, by `RaftClient.transaction`."""

    def __init__(self, transaction: Callable[[Steps], Awaitable[list[Any] | None]]) -> None:
        self._transaction = transaction
        self._names: list[str] = []

    async def transfer(self, source: str, target: str, amount: int) -> None:
        changes = {source: -amount, target: amount} if source != target else {source: 0}
        for _ in range(ATTEMPTS):
            names, held = await self._read([*changes])
            steps: list[Sequence[object]] = [
                ("cas", _key(name), balance, (balance or 0) + changes[name]) for name, balance in held.items()
            ]
            if opened := [name for name in changes if name not in (names or ())]:
                steps.append(("cas", _NAMES, names, [*(names or ()), *opened]))
            if await self._transaction(steps) is not None:
                return
        raise Definite(CONTENDED)

    async def balances(self) -> dict[str, int | None]:
        for _ in range(ATTEMPTS):
            names, held = await self._read(self._names)
            self._names = names or []
            if self._names == [*held]:
                return held
        raise Definite(CONTENDED)

    async def _read(self, accounts: Sequence[str]) -> tuple[list[str] | None, dict[str, int | None]]:
        """Return the names of all accounts and the balances of these, as of one moment."""
        values = await self._transaction([("read", key) for key in (_NAMES, *map(_key, accounts))])
        if values is None:
            raise Definite("a mismatch in a transaction that only reads")
        return values[0], dict(zip(accounts, values[1:], strict=True))


def _key(account: str) -> str:
    return f"account/{account}"
