"""Perform single operations through the clients of chosen nodes. Audits need that, and generators know no nodes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

import msgspec

from splitbrain.checkers.history import Event
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.generator import Template
from splitbrain.harness.nodes.runtime import Runtime
from splitbrain.harness.run.operations.driver import Driver, Worker
from splitbrain.harness.workloads.auditable import NoSuccess

T = TypeVar("T")
R = TypeVar("R")

_BUSY_POLL_S = 0.002
_MIN_PAUSE_S = 0.01
_PAUSE_SHARE = 0.1
"""The pause between attempts, as a share of the time so far. A long wait thus adds few operations to the history."""


class NodeClients:
    """The client threads of a run, by node, for use while no generator runs."""

    def __init__(self, test: Test, runtime: Runtime, driver: Driver, workers: Sequence[Worker]) -> None:
        self.driver = driver
        self._test = test
        self._runtime = runtime
        self._workers = workers
        self._busy: set[int] = set()
        self._is_cancelled = False

    def list_threads(self, node: Node) -> list[int]:
        """Return the threads of the node. The first is the least likely to have open streams, which errors end."""
        return list(reversed(self._test.list_threads([node])))

    def find_thread(self, node: Node) -> int:
        """Return the thread for the node's operations, where one is enough."""
        return self.list_threads(node)[0]

    async def wait_until_free(self, thread: int) -> None:
        while thread in self._busy:
            await self._runtime.sleep(_BUSY_POLL_S)

    async def perform(self, thread: int, operation: Template) -> Event:
        """Return the completion of the operation, as the history has it. Raises `NoSuccess` unless it is `ok`."""
        await self.wait_until_free(thread)
        if self._is_cancelled:
            raise EnvironmentFailure("the run was interrupted")
        self._busy.add(thread)
        try:
            completion = await self.driver.perform(thread, operation)
        finally:
            self._busy.remove(thread)
        if completion.type != "ok":
            raise NoSuccess(completion)
        return msgspec.json.decode(msgspec.json.encode(completion), type=Event)  # sets and tuples become lists

    def reconnect(self, thread: int) -> None:
        """Give a free thread a new client. The old one may be stuck on a connection from before the faults."""
        self._workers[thread].close()

    async def on_all(self, items: Sequence[T], action: Callable[[T], Awaitable[R]]) -> dict[T, R]:
        """Run the action for all items concurrently. If the caller is cancelled, no further operation begins."""
        try:
            return await self._runtime.on_all(items, action)
        except BaseException:
            self._is_cancelled = True
            raise

    def now_s(self) -> float:
        return self._runtime.now_ns() / 1e9

    async def back_off(self, began_s: float) -> None:
        """Pause before the next of the attempts that began at that time."""
        await self._runtime.sleep(max(_MIN_PAUSE_S, _PAUSE_SHARE * (self.now_s() - began_s)))
