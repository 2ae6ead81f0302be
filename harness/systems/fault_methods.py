"""Call the methods of an adapter's custom faults in threads, and convert what they return to evidence."""

from __future__ import annotations

import asyncio
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from inspect import iscoroutine, isgenerator

import msgspec

from splitbrain.harness.clients.threads import in_client_thread
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.location import NodeControl, attach_control
from splitbrain.harness.nodes.runtime import Connections, Node
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import System, format_error_location
from splitbrain.harness.systems.faults import Fault, SkipFault, create_custom_faults

_MAX_EVIDENCE_BYTES = 2000
_MAX_EVIDENCE_BRACKETS = 50
"""Results that are nested too deeply could not be read back from the store."""


class FaultMethods:
    """The instances of an adapter's custom faults, whose methods run in threads."""

    def __init__(self, environment: Connections, system: System) -> None:
        self._environment = environment
        self._faults = create_custom_faults(system)
        self._starting: set[tuple[str, Node]] = set()
        """The calls of `start` that are still running, even after their timeout. They could undo the work of `stop`."""

    async def call(self, name: str, method: str, node: Node, control: NodeControl) -> object:
        """Call `start` and return its evidence as JSON, or call `stop`. Raises `EnvironmentFailure` if that fails.

        `control` leads to `CustomFaults.control`, and blocks its thread.
        """
        fault = self._faults[name]
        key = (name, node)
        if method == "stop":
            if key in self._starting:
                raise EnvironmentFailure(f"{node}: `start` is still running, so `stop` was not called")
            await self._call_in_thread(fault, method, node, control)
            return None
        self._starting.add(key)
        result = await self._call_in_thread(fault, method, node, control, on_return=lambda: self._starting.discard(key))
        if isinstance(result, SkipFault):
            return SkipFault(short(str(result)))  # the user's own subclass could not be pickled
        if result is None or result is False:
            raise EnvironmentFailure(f"{node}: `start` returned {result}, not evidence that the fault took effect")
        if isinstance(result, subprocess.CompletedProcess) and result.returncode:
            raise EnvironmentFailure(f"{node}: `start` returned a command that failed: {_convert_to_json(result)}")
        return _convert_to_json(result)

    async def _call_in_thread(
        self, fault: Fault, method: str, node: Node, control: NodeControl, on_return: Callable[[], None] = lambda: None
    ) -> object:
        """Return the result of a method of the fault. Raises `EnvironmentFailure` if it raises or takes too long."""
        locations = {
            name: attach_control(self._environment.location(name), partial(control, fault.name, name))
            for name in self._environment.nodes
        }
        call: Callable[..., object] = getattr(fault, method)

        def run() -> object:
            threading.current_thread().name = f"the custom fault {fault.name}"
            try:
                result = call(locations[node], list(locations.values()))
                if isgenerator(result):  # none of its code has run, so it must not pass for evidence
                    raise TypeError("it must not be a generator")
                return asyncio.run(result) if iscoroutine(result) else result
            except BaseException as error:
                if isinstance(error, SkipFault) and method == "start":
                    return error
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
