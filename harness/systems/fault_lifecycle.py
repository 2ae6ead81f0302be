"""Call the methods of an adapter's custom faults, and keep track of the nodes at which each must still be stopped."""

from __future__ import annotations

import asyncio
import subprocess
import threading
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from inspect import iscoroutine, isgenerator

import msgspec

from splitbrain.harness.environments.base import Connections, Environment, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.escape import short
from splitbrain.harness.systems.base import System, format_error_location
from splitbrain.harness.systems.faults import Fault, create_custom_faults
from splitbrain.harness.systems.threads import in_client_thread

_RETRY_S = 0.5
_POLL_S = 0.02
_MAX_EVIDENCE_BYTES = 2000
_MAX_EVIDENCE_BRACKETS = 50
"""Results that are nested too deeply could not be read back from the store."""


class _Pending(msgspec.Struct):
    """A fault that must still be stopped at one node. `error` says why that has not succeeded yet."""

    is_stopping: bool = False
    error: str | None = None


class CustomFaultCalls:
    """The custom faults of one run; see `CustomFaultActions`.

    `stop` runs in the background. It may need a node that another fault has killed or paused, and the nemesis must
    remain free to end that fault.
    """

    def __init__(self, environment: Environment, call: Callable[[str, str, Node], Awaitable[object]]) -> None:
        """`call` leads to `FaultMethods.call`."""
        self._environment = environment
        self._call = call
        self._pending: dict[tuple[str, Node], _Pending] = {}
        self._deadline_ns: int | None = None
        """When to stop retrying. It is set once no further fault may start."""

    async def start(self, name: str, node: Node) -> object:
        if self._deadline_ns is not None:
            raise EnvironmentFailure("the run is over")
        self._pending[name, node] = _Pending()
        return await self._call(name, "start", node)

    def stop(self, name: str, node: Node) -> None:
        if (pending := self._pending.get((name, node))) is not None and not pending.is_stopping:
            pending.is_stopping = True
            self._environment.spawn(self._stop_with_retries(name, node, pending))

    def find_unfinished_stop(self, name: str) -> str | None:
        entries = {node: pending for (fault, node), pending in self._pending.items() if fault == name}
        if stopping := [node for node, pending in entries.items() if pending.is_stopping]:
            return f"`stop` has not succeeded at {', '.join(stopping)}"
        if entries:
            raise EnvironmentFailure("; ".join(str(pending.error) for pending in entries.values()))
        return None

    async def finish(self, limit_s: float) -> Mapping[str, str]:
        self._deadline_ns = self._environment.now_ns() + int(limit_s * 1e9)
        for name, node in list(self._pending):
            self.stop(name, node)
        while any(pending.is_stopping for pending in self._pending.values()):  # each call has its own timeout
            await self._environment.sleep(_POLL_S)
        return {name: str(pending.error) for (name, _), pending in self._pending.items()}

    def reopen(self) -> None:
        self._deadline_ns = None

    @property
    def is_any_active(self) -> bool:
        return bool(self._pending)

    async def _stop_with_retries(self, name: str, node: Node, pending: _Pending) -> None:
        """Call `stop` until it succeeds or the deadline has passed. Any other fault may be why it fails until then."""
        environment = self._environment
        try:
            while True:
                try:
                    await self._call(name, "stop", node)
                except EnvironmentFailure as failure:
                    pending.error = str(failure)
                else:
                    del self._pending[name, node]
                    return
                if self._deadline_ns is not None and environment.now_ns() >= self._deadline_ns:
                    return
                await environment.sleep(_RETRY_S)
        finally:
            pending.is_stopping = False


class FaultMethods:
    """The instances of an adapter's custom faults, whose methods run in threads."""

    def __init__(self, environment: Connections, system: System) -> None:
        self._environment = environment
        self._faults = create_custom_faults(system)
        self._starting: set[tuple[str, Node]] = set()
        """The calls of `start` that are still running, even after their timeout. They could undo the work of `stop`."""

    async def call(self, name: str, method: str, node: Node) -> object:
        """Call `start` and return its evidence as JSON, or call `stop`. Raises `EnvironmentFailure` if that fails."""
        fault, key = self._faults[name], (name, node)
        if method == "stop":
            if key in self._starting:
                raise EnvironmentFailure(f"{node}: `start` is still running, so `stop` was not called")
            await self._call_in_thread(fault, method, node)
            return None
        self._starting.add(key)
        result = await self._call_in_thread(fault, method, node, on_return=lambda: self._starting.discard(key))
        if result is None or result is False:
            raise EnvironmentFailure(f"{node}: `start` returned {result}, not evidence that the fault took effect")
        if isinstance(result, subprocess.CompletedProcess) and result.returncode:
            raise EnvironmentFailure(f"{node}: `start` returned a command that failed: {_convert_to_json(result)}")
        return _convert_to_json(result)

    async def _call_in_thread(
        self, fault: Fault, method: str, node: Node, on_return: Callable[[], None] = lambda: None
    ) -> object:
        """Return the result of a method of the fault. Raises `EnvironmentFailure` if it raises or takes too long."""
        locations = {name: self._environment.location(name) for name in self._environment.nodes}
        call: Callable[..., object] = getattr(fault, method)

        def run() -> object:
            threading.current_thread().name = f"the custom fault {fault.name}"
            try:
                result = call(locations[node], list(locations.values()))
                if isgenerator(result):  # none of its code has run, so it must not pass for evidence
                    raise TypeError("it must not be a generator")
                return asyncio.run(result) if iscoroutine(result) else result
            except BaseException as error:
                description = f"{type(error).__name__}: {short(str(error))}{format_error_location(error, type(fault))}"
                raise EnvironmentFailure(f"{node}: `{method}` raised {description}") from error
            finally:
                on_return()

        try:
            return await in_client_thread(run, fault.timeout_s)
        except TimeoutError:
            limit = f"{fault.timeout_s:g} s, the `timeout_s` of the fault"
            raise EnvironmentFailure(f"{node}: `{method}` did not return within {limit}") from None


def _convert_to_json(result: object) -> object:
    """Return what `start` returned as JSON of a bounded size. Values that JSON lacks are described in text."""
    if isinstance(result, subprocess.CompletedProcess):
        output = "".join(map(_describe, filter(None, (result.stdout, result.stderr))))
        result = {"status": result.returncode, "output": short(output.strip(), _MAX_EVIDENCE_BYTES // 4)}
    with suppress(TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError):
        text = msgspec.json.encode(_describe(result) if isinstance(result, bytes) else result, enc_hook=_describe)
        if len(text) <= _MAX_EVIDENCE_BYTES and text.count(b"[") + text.count(b"{") <= _MAX_EVIDENCE_BRACKETS:
            return msgspec.json.decode(text)
    return short(_describe(result), _MAX_EVIDENCE_BYTES)


def _describe(value: object) -> str:
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return value if isinstance(value, str) else repr(value)
