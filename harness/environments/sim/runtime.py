"""Time and tasks in the simulator."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from splitbrain.harness.environments.base import Runtime
from splitbrain.harness.environments.policy import VIRTUAL_TIME
from splitbrain.harness.environments.sim.loop import Loop, SimFuture

T = TypeVar("T")


class SimRuntime(Runtime):
    """A runtime on virtual time, in which sleeping takes no real time."""

    is_simulated = True
    policy = VIRTUAL_TIME

    def __init__(self, loop: Loop) -> None:
        self._loop = loop

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return self._loop.run(main)

    def now_ns(self) -> int:
        return self._loop.now_ns

    def call_at(self, time_ns: int, callback: Callable[[], None]) -> None:
        self._loop.at(time_ns, lambda _: callback())

    def spawn(self, task: Coroutine[Any, Any, None]) -> None:
        self._loop.spawn(task)

    def future(self) -> SimFuture:
        return SimFuture()

    def sleep(self, seconds: float) -> SimFuture:
        return self._loop.sleep(seconds)
