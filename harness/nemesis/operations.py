"""The operations of the nemesis: has the controller carry them out, and writes them to the history.

An operation is invoked when it is about to touch the cluster. Waiting for a target, or looking whether a fault may end,
leaves no trace: a recorded schedule does neither, and must give the same history.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.environments.base import Runtime
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.controller import Announce, FaultController
from splitbrain.harness.nemesis.record import (
    ONLY_IF_PROVED,
    OVERTIME,
    RESOLVED,
    Continued,
    FaultOutcome,
    Skipped,
    request_in,
    start_of,
    stop_of,
)
from splitbrain.harness.nemesis.targets import Trigger

_POLL_S = 0.1
_LINGER_S = 10.0
"""How long a fault of a schedule waits for what is left of the one before it."""


class Nemesis:
    """A fault that could not be applied or undone completes with an error."""

    def __init__(self, runtime: Runtime, controller: FaultController, record: Callable[[Event], None]) -> None:
        self._runtime = runtime
        self._controller = controller
        self._record = record
        self._is_closed = False
        self._lingering: dict[str, Continued] = {}
        """The faults that were lifted, but are not gone until the cluster has done its part."""

    async def handle(self, planned: Event) -> Completion:
        """Carry out an operation of a generator."""
        if planned.f == OVERTIME:
            for _ in ("invocation", "completion"):
                self._record(planned)
            return Completion("info")
        name = planned.f.partition("-")[2]
        if planned.f == stop_of(name):
            return await self.stop(name, planned.value == ONLY_IF_PROVED)
        return await self.start(name, request_in(planned), planned.value.get(RESOLVED))

    async def start(
        self,
        name: str,
        asked: Mapping[str, object],
        resolved: Mapping[str, object] | None = None,
        trigger: Trigger | None = None,
    ) -> Completion:
        """Begin a fault: as it was `resolved` in another run, or else as it is `asked`."""
        if name in self._lingering and (remains := await self.settle(_LINGER_S)):
            return Completion("info", value=Skipped(asked, remains))
        fault, recorded = FAULTS[name].requested(asked), None if resolved is None else FAULTS[name].recorded(resolved)

        async def begin(announce: Announce) -> FaultOutcome:
            outcome = await self._controller.begin(fault, recorded, announce, trigger)
            if recorded is not None:
                announce()  # if it could not be repeated, the history says why
            return replace(outcome, asked=asked)

        return await self._operate(start_of(name), asked, begin)

    async def stop(self, name: str, only_if_proved: bool = False) -> Completion:
        """End a fault. If that needs the cluster, it goes on in the background."""
        if name in self._lingering:
            return Completion("info", value=self._lingering[name])
        completion = await self._end(name, only_if_proved)
        if lifted := _lifted(completion):
            self._lingering[name] = lifted
            self._runtime.spawn(self._see_off(name))
        return completion

    async def settle(self, limit_s: float) -> str | None:
        """Wait until all faults that were lifted are gone. Return None, or what is left of one after that time."""
        deadline_ns = self._runtime.now_ns() + int(limit_s * 1e9)
        while self._lingering and self._runtime.now_ns() < deadline_ns:
            await self._runtime.sleep(_POLL_S)
        return next((f"{name} is {left.reason}" for name, left in self._lingering.items()), None)

    def close(self) -> None:
        """Begin no further operation, whoever asks for it: the cluster is about to be torn down."""
        self._is_closed = True

    async def _see_off(self, name: str) -> None:
        await self._runtime.sleep(_POLL_S)
        while lifted := _lifted(await self._end(name)):
            self._lingering[name] = lifted
            await self._runtime.sleep(_POLL_S)
        del self._lingering[name]

    async def _end(self, name: str, only_if_proved: bool = False) -> Completion:
        def end(announce: Announce) -> Awaitable[FaultOutcome]:
            return self._controller.end(name, announce, only_if_proved=only_if_proved)

        return await self._operate(stop_of(name), None, end)

    async def _operate(self, f: str, value: object, act: Callable[[Announce], Awaitable[FaultOutcome]]) -> Completion:
        if self._is_closed:
            return Completion("info", value=Skipped(reason="the run is over"))
        event, is_invoked = Event(type="info", process=NEMESIS, f=f, value=value), False

        def invoke() -> None:
            nonlocal is_invoked
            if not is_invoked:
                is_invoked = True
                self._record(replace(event, time=self._runtime.now_ns()))

        try:
            completion = Completion("info", value=await act(invoke))
        except EnvironmentFailure as failure:
            invoke()
            completion = Completion("info", error=str(failure))
        if is_invoked:
            self._record(
                replace(event, time=self._runtime.now_ns(), value=completion.value or value, error=completion.error)
            )
        return completion


def _lifted(completion: Completion) -> Continued | None:
    outcome = completion.value
    return outcome if isinstance(outcome, Continued) and outcome.lifted else None
