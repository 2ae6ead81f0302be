"""Share the client threads of each node among the duties of an audit."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from splitbrain.harness.nodes.runtime import Future, Runtime


class Threads:
    """The threads of one node. Those who wait are served in order, so that an update soon follows its key's read."""

    def __init__(self, runtime: Runtime, threads: Sequence[int]) -> None:
        self._runtime = runtime
        self._threads = threads
        self._busy: set[int] = set()
        self._waiting = deque[Future[int]]()

    def __len__(self) -> int:
        return len(self._threads)

    @property
    def is_in_use(self) -> bool:
        return bool(self._busy)

    @asynccontextmanager
    async def take(self) -> AsyncIterator[int]:
        """Hold the first free thread during the block. The wait ends, since each request has a timeout."""
        thread = next((each for each in self._threads if each not in self._busy), None)
        if thread is None:
            turn = self._runtime.future()
            self._waiting.append(turn)
            thread = await turn
        self._busy.add(thread)
        try:
            yield thread
        finally:
            self._pass_on(thread)

    def _pass_on(self, thread: int) -> None:
        while self._waiting:
            turn = self._waiting.popleft()
            if not turn.done():  # or else its wait was cancelled
                turn.set_result(thread)
                return
        self._busy.remove(thread)
