"""Detect problems that the system did not cause: stray processes, external kills, and failures of the fault layers.

They must not be blamed on the system under test, nor let a run pass.
"""

from __future__ import annotations

from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.escape import short
from splitbrain.harness.systems.form_and_observe_cluster import MUST_STAY_IN_FOREGROUND

_POLL_S = 1.0


async def watch_ports(environment: Environment) -> None:
    """Poll forever, and raise `EnvironmentFailure` if a process listens on a node's port after its command exited.

    Faults would not reach that process, and it may not be the node at all. It must be seen in two consecutive polls.
    """
    suspected: set[Node] = set()
    while True:
        serving = await environment.on_all(environment.nodes, environment.orphaned_listeners)
        for node in [node for node, listeners in serving.items() if listeners and node in suspected]:
            raise EnvironmentFailure(
                await _describe_stray_listener(environment, node, ", ".join(map(str, serving[node])))
            )
        suspected = {node for node, listeners in serving.items() if listeners}
        await environment.sleep(_POLL_S)


async def watch_layers(environment: Environment) -> None:
    """Poll forever, and raise `EnvironmentFailure` once the disk or clock layer has failed. Going on is pointless."""
    while (failure := await environment.find_layer_failure()) is None:
        await environment.sleep(_POLL_S)
    raise EnvironmentFailure(failure)


async def _describe_stray_listener(environment: Environment, node: Node, listeners: str) -> str:
    """Return the error message for a port that is still in use after the node's command has exited."""
    *_, last = await environment.unexpected_exits(node)
    port = environment.location(node).port
    if last.code == 0:
        return (
            f"the command of {node} has ended, but {listeners} is still serving port {port}: {MUST_STAY_IN_FOREGROUND}"
        )
    last_line = short(await environment.last_log_line(node) or "nothing", 500)
    outcome = f"was ended by {last.signal}" if last.signal else f"ended with exit code {last.code}"
    return f"{node} {outcome}, and last printed: {last_line}; port {port} is taken by {listeners}"


async def describe_external_kills(environment: Environment) -> str | None:
    """Describe the nodes that were killed by a signal from outside the harness. Return None if there are none."""
    endings = await environment.on_all(environment.nodes, environment.unexpected_exits)
    signals = {
        node: ending.signal for node, node_endings in endings.items() for ending in node_endings if ending.is_foreign
    }
    if not signals:
        return None
    description = ", ".join(f"{node} was ended by {name}" for node, name in signals.items())
    return f"{description}, which the harness did not send: perhaps the machine ran out of memory"
