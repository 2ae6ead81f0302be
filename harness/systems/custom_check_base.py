"""The base class of custom checks, which an adapter lists in `System.checks`. `run.custom_checks` runs them."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from splitbrain.harness.errors import UsageError

if TYPE_CHECKING:
    from splitbrain.checkers.history import History
    from splitbrain.harness.environments.node_location import NodeLocation


class Check:
    """A custom check of a whole run. It gets its own row in the results and its own failure signature.

    Subclass it, implement `check`, and list the class or an instance in `System.checks`.
    """

    name: str
    """The name of the check in the results. Defaults to the class name: `replicas-agree` for `ReplicasAgree`."""
    timeout_s: float = 60.0
    """How long `check` may take before its verdict is unknown."""
    system: Any
    """The instance of the adapter that is being run. It is set before `check` is called."""

    def __init_subclass__(cls) -> None:
        if "name" not in vars(cls):
            cls.name = format_default_name(cls)

    def check(
        self, history: History, logs: Mapping[str, str], nodes: Sequence[NodeLocation]
    ) -> bool | str | Awaitable[bool | str | None] | None:
        """Return None or True to pass. Return False or a message, or raise `AssertionError`, to fail.

        Any other exception makes the verdict unknown.

        The harness calls this method in a separate thread after the final reads, while the nodes still run.

        - `history` has the operations of the clients.
        - `logs` maps each node's name to the text of its `node.log`.
        - `nodes` has a `NodeLocation` for each node. You can use this list only if the cluster has recovered from the
          faults. Otherwise, any use of the list, such as a loop over it, ends the check with an unknown verdict.
        """
        raise UsageError(f"{type(self).__name__} has no method `check`")


def format_default_name(cls: type) -> str:
    """Return the name of a custom check or fault that sets none: `replicas-agree` for the class `ReplicasAgree`."""
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", cls.__name__).lower().lstrip("_")


def accepts_arguments(cls: type, method: str, count: int) -> bool:
    """Return whether an instance of the class can call the method with this many positional arguments."""
    import inspect

    function = inspect.getattr_static(cls, method)
    try:
        if inspect.isfunction(function):
            inspect.signature(function, follow_wrapped=False).bind(*range(1 + count))
    except TypeError:
        return False
    return True
