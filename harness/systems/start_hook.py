"""Make one call of an adapter's `after_start`. `cluster.start_hooks` decides when."""

from __future__ import annotations

import inspect
from typing import NamedTuple

from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.runtime import Connections, Node
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import System, choose_attempt_limit_s, format_error_location


class HookError(NamedTuple):
    """How a call has failed, in words that follow the method's name. It `is_bug` if it looks like a typing mistake."""

    description: str
    is_bug: bool = False


def has_start_hook(system: System) -> bool:
    """Return whether the adapter defines `after_start`. Raises `UsageError` if the instance hides that method."""
    if "after_start" in vars(system):
        problem = "`after_start` must be a method of the class"
        raise UsageError(f"--system {system.name}: {problem}; if the attribute has another purpose, rename it")
    return type(system).after_start is not System.after_start


async def call_start_hook(system: System, connections: Connections, node: Node) -> HookError | None:
    """Call `after_start` in a thread, and return None if it succeeds. Must run in `Connections.call_adapter`."""
    import asyncio  # simulated runs need it only in the adapter's process

    from splitbrain.harness.clients.threads import in_client_thread
    from splitbrain.harness.clients.wrapper import PROGRAMMING_ERRORS

    def call() -> HookError | None:
        try:
            nodes = [connections.location(name) for name in connections.nodes]
            result: object = system.after_start(connections.location(node), nodes)  # type: ignore[func-returns-value]
            if inspect.isgenerator(result):  # none of its code has run
                raise TypeError("it must not be a generator")
            if inspect.iscoroutine(result):
                asyncio.run(result)
        except BaseException as error:  # noqa: BLE001 - the adapter's own code, which may need a node that is not ready
            location = format_error_location(error, type(system))
            description = f"raised {type(error).__name__}: {short(str(error))}{location}"
            return HookError(description, is_bug=isinstance(error, PROGRAMMING_ERRORS))
        return None

    limit_s = choose_attempt_limit_s(system)
    try:
        return await in_client_thread(call, limit_s)
    except TimeoutError:
        return HookError(f"did not return within {limit_s:g} s")
