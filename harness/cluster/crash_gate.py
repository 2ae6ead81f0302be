"""Keep an operator's action from starting or wiping nodes while a crash interrupts it.

Faults normally never share a node. But a crash may hit the nodes of an action that runs in the background. An upgrade
would then take the kill for the end of the old version, and start the new version in the middle of the power failure.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from splitbrain.harness.nodes.runtime import Runtime

_POLL_S = 0.02


class CrashGate:
    """A gate for actions. It is closed from just before a crash until the crashed nodes have been started again."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._crashes: set[str] = set()
        self._entered_count = 0

    @property
    def is_closed(self) -> bool:
        return bool(self._crashes)

    def is_closed_by(self, fault: str) -> bool:
        return fault in self._crashes

    async def close(self, fault: str) -> None:
        """Close the gate for this fault, and wait for those who have entered. Their calls all have timeouts."""
        self._crashes.add(fault)
        while self._entered_count:
            await self._runtime.sleep(_POLL_S)

    def open(self, fault: str) -> None:
        """Note that the fault no longer keeps the gate closed, if it did."""
        self._crashes.discard(fault)

    async def wait_until_open(self) -> None:
        while self.is_closed:
            await self._runtime.sleep(_POLL_S)

    @asynccontextmanager
    async def enter(self) -> AsyncIterator[None]:
        """Run the block before or after a crash. It must not enter again, nor wait for a node that may be held."""
        await self.wait_until_open()
        self._entered_count += 1
        try:
            yield
        finally:
            self._entered_count -= 1
