"""The base class of the faults that an adapter defines, which users know as `splitbrain.Fault`.

`nemesis.faults.custom` schedules them like built-in faults, and `environments.custom_fault_lifecycle` calls their
methods.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from splitbrain.harness.systems.custom_check_base import format_default_name

if TYPE_CHECKING:
    from splitbrain.harness.environments.node_location import NodeLocation
    from splitbrain.harness.systems.base import System


FAULT_NAME: Final = r"[A-Za-z][A-Za-z0-9_-]{0,39}"
"""The names that custom faults may have."""


class Fault:
    """A custom fault. List the class, or an instance, in `System.faults`. Each run makes its own instance or copy.

    The methods are called in a thread, once for each node that the fault targets. They may be coroutines.
    """

    name: str
    """The name in `--nemesis` and in the history. Defaults to the class name: `flush-cache` for `FlushCache`."""
    timeout_s: float = 30.0
    """How long one call of `start` or `stop` may take."""
    system: System
    """The adapter of the run, for example to read its `tuning`."""

    def __init_subclass__(cls) -> None:
        """Default `name` to the class name."""
        if "name" not in vars(cls):
            cls.name = format_default_name(cls)

    def start(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        """Inject the fault at `node`, one of `nodes`, and return evidence that it took effect, such as a response.

        If this raises an exception or returns None or False, there is no evidence, and the run is inconclusive.
        """
        return None

    def stop(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        """Undo the fault at `node`. The default does nothing, and the result is ignored.

        The harness calls `stop` after every call of `start`, even one that failed. If `stop` raises an exception, the
        harness retries, so make `stop` safe to call repeatedly.
        """
        return None
