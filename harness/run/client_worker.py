"""A worker executes the operations of one client thread, with a new client for each logical process."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from splitbrain.checkers.history import Event
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.systems.client import Client, Definite


class Worker:
    """Owns one thread's client, which is opened on demand and discarded after an indeterminate operation."""

    def __init__(
        self, new_client: Callable[[], Client], carry_out: Callable[[Client, Event], Awaitable[Completion]]
    ) -> None:
        self._new_client = new_client
        self._carry_out = carry_out
        self._client: Client | None = None
        self._open_error = ""

    @property
    def is_prepared(self) -> bool:
        """Whether a client is open."""
        return self._client is not None and getattr(self._client, "is_open", True)

    async def prepare(self) -> None:
        """Open a client if none is open. This can be slow, so it is not counted as part of an operation.

        A `Definite` error is not raised, but makes the next operation fail.
        """
        if self.is_prepared:
            return
        self.close()
        client = self._new_client()
        try:
            await client.open()
        except Definite as error:
            client.close()
            self._open_error = f"no client: {error}"
        else:
            self._client = client

    async def handle(self, operation: Event) -> Completion:
        """Carry out the operation and return its completion: `fail` if no client could be opened.

        Opens a client if necessary, and closes it after an `info` completion.
        """
        if self._client is None and not self._open_error:
            await self.prepare()
        problem, self._open_error = self._open_error, ""
        if self._client is None:
            return Completion("fail", error=problem)
        completion = await self._carry_out(self._client, operation)
        if completion.type == "info":
            self.close()
        return completion

    def close(self) -> None:
        """Close the worker's client, if one is open."""
        if self._client is not None:
            self._client.close()
            self._client = None
