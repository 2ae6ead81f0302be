"""Executes the operations of the nemesis through the fault controller, and records them in the history.

An invocation is recorded only when the operation is about to change the cluster. Waiting for a target and checking
whether a fault may end are not recorded, because the replay of a schedule does neither and must produce the same
history.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping

from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.background import BackgroundAction
from splitbrain.harness.nemesis.controller import Announce, FaultController, NoteWait
from splitbrain.harness.nemesis.history import (
    ONLY_IF_PROVED,
    OVERTIME,
    RESOLVED,
    Begun,
    Continued,
    FaultOutcome,
    Skipped,
    extract_request,
    start_operation,
    stop_operation,
)
from splitbrain.harness.nemesis.targets import Trigger
from splitbrain.harness.nodes.runtime import Runtime

_POLL_S = 0.1
_PENDING_UNDO_TIMEOUT_S = 10.0
"""How long a scheduled fault waits for the cluster to complete the undo of the previous fault of its type."""


class Nemesis:
    """The worker that executes nemesis operations.

    An operation completes with an error if its fault cannot be applied or undone.
    """

    def __init__(
        self,
        runtime: Runtime,
        controller: FaultController,
        record: Callable[[Event], None],
        custom: Collection[str] = (),
    ) -> None:
        """`custom` names the adapter's custom faults."""
        self._custom = custom
        self._runtime = runtime
        self._controller = controller
        self._record = record
        self.idle_since_ns: int | None = None
        """When a scenario has ended the workload of the current round, if it has."""
        self._is_closed = False
        self._pending_undos: dict[str, Continued] = {}
        """Faults that were lifted, but whose effect remains until the cluster completes the undo."""

    async def handle(self, planned: Event) -> Completion:
        """Carry out a generator's operation: start or stop a fault, or just record the overtime."""
        if planned.f == OVERTIME:
            for _ in ("invocation", "completion"):
                self._record(planned)
            return Completion("info")
        name = planned.f.partition("-")[2]
        if planned.f == stop_operation(name):
            return await self.stop(name, planned.value == ONLY_IF_PROVED)
        return await self.start(name, extract_request(planned), planned.value.get(RESOLVED))

    async def start(
        self,
        name: str,
        asked: Mapping[str, object],
        resolved: Mapping[str, object] | None = None,
        trigger: Trigger | None = None,
        background: BackgroundAction | None = None,
        note_wait: NoteWait = lambda reason: None,
    ) -> Completion:
        """Start a fault. Repeat the injection `resolved` if there is one; otherwise resolve the request `asked`.

        If an earlier fault of this type is only lifted, wait for all pending undos, and skip this one on a timeout.
        """
        kind = fault_type(name, self._custom)
        limit_s = _PENDING_UNDO_TIMEOUT_S if kind.needs_majority else _POLL_S
        if name in self._pending_undos:
            note_wait(f"the previous {name} has not ended")
            if remains := await self.settle(limit_s):
                return Completion("info", value=Skipped(asked, remains))
        fault = kind.from_request(asked)
        recorded = None if resolved is None else kind.decode_injection(resolved)

        async def begin(announce: Announce) -> FaultOutcome:
            outcome = await self._controller.begin(fault, recorded, announce, trigger, background, note_wait)
            if isinstance(outcome, Begun) and self.idle_since_ns is not None:
                outcome = replace(outcome, idle_since_ns=self.idle_since_ns)
            if recorded is not None:
                announce()  # if it could not be repeated, the history says why
            return replace(outcome, asked=asked)

        return await self._run_operation(start_operation(name), asked, begin)

    async def stop(self, name: str, only_if_proved: bool = False) -> Completion:
        """Stop a fault. If the cluster has to complete the undo, a background task waits for it."""
        if name in self._pending_undos:
            return Completion("info", value=self._pending_undos[name])
        completion = await self._end(name, only_if_proved)
        if lifted := _lifted_outcome(completion):
            self._pending_undos[name] = lifted
            self._runtime.spawn(self._finish_undo(name))
        return completion

    async def settle(self, limit_s: float) -> str | None:
        """Wait up to `limit_s` for all lifted faults to be fully undone. Describe one that remains, or return None."""
        deadline_ns = self._runtime.now_ns() + int(limit_s * 1e9)
        while self._pending_undos and self._runtime.now_ns() < deadline_ns:
            await self._runtime.sleep(_POLL_S)
        return next((f"{name} is {outcome.reason}" for name, outcome in self._pending_undos.items()), None)

    def close(self) -> None:
        """Skip all further operations, because the cluster is about to be torn down."""
        self._is_closed = True

    async def _finish_undo(self, name: str) -> None:
        """Keep trying to end a lifted fault until its effect is gone."""
        await self._runtime.sleep(_POLL_S)
        while lifted := _lifted_outcome(await self._end(name)):
            self._pending_undos[name] = lifted
            await self._runtime.sleep(_POLL_S)
        del self._pending_undos[name]

    async def _end(self, name: str, only_if_proved: bool = False) -> Completion:
        """Make one attempt to end the named fault, as a stop operation, and return its completion."""

        def end(announce: Announce) -> Awaitable[FaultOutcome]:
            return self._controller.end(name, announce, only_if_proved=only_if_proved)

        return await self._run_operation(stop_operation(name), None, end)

    async def _run_operation(
        self, f: str, value: object, action: Callable[[Announce], Awaitable[FaultOutcome]]
    ) -> Completion:
        """Run `action`, and record an invocation and a completion if it announces itself or fails.

        An `EnvironmentFailure` becomes the completion's error. After `close`, nothing runs and the outcome is
        `Skipped`.
        """
        if self._is_closed:
            return Completion("info", value=Skipped(reason="the run is over"))
        event = Event(type="info", process=NEMESIS, f=f, value=value)
        is_invoked = False

        def invoke() -> None:
            nonlocal is_invoked
            if not is_invoked:
                is_invoked = True
                self._record(replace(event, time=self._runtime.now_ns()))

        try:
            completion = Completion("info", value=await action(invoke))
        except EnvironmentFailure as failure:
            invoke()
            completion = Completion("info", error=str(failure))
        if is_invoked:
            self._record(
                replace(event, time=self._runtime.now_ns(), value=completion.value or value, error=completion.error)
            )
        return completion


def _lifted_outcome(completion: Completion) -> Continued | None:
    """Return the outcome of a stop operation if the fault was only lifted, else None."""
    outcome = completion.value
    return outcome if isinstance(outcome, Continued) and outcome.lifted else None
