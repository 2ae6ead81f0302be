"""Excuse the nodes of a deployment that exit until their peers or helpers are up, and rely on their restart policy.

The policy excuses no crash. But many programs report a missing peer by a panic or an uncaught exception.
"""

from __future__ import annotations

import re

from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.cluster.ledger import DELIBERATE_SIGNALS
from splitbrain.harness.cluster.nodes import LiveNodes
from splitbrain.harness.environments.base import Deployment

# For example `panic: dial tcp 10.0.0.2:2379: connect: connection refused` or `java.net.UnknownHostException: db`.
_UNREACHABLE = (
    r"(?i)connection ?(refused|reset)|connect(ion)? timed out|ConnectException|no route to ?host"
    r"|dial (tcp|udp)|no such host|unknown ?host|name or service not known|failure in name resolution|gaierror"
)


async def excuse_startup_exits(nodes: LiveNodes) -> None:
    """Write an excuse for each exit to which a restart policy has applied while the cluster formed."""
    if not isinstance(nodes.environment, Deployment):
        return
    restarted = nodes.environment.take_startup_exits()
    for node, ending in restarted:
        assert ending.time_ns is not None
        if _has_missed_peer(ending):
            reason = "it could not reach another service yet, and has a restart policy"
            nodes.ledger.excuse_past_exit(node, ending.time_ns, reason, DELIBERATE_SIGNALS)
        else:
            reason = "it exited before the cluster had formed, and has a restart policy"
            nodes.ledger.excuse_past_exit(node, ending.time_ns, reason, signals=())
    # An exit that is first seen later would seem to have interrupted the test.
    await nodes.on_all(sorted({node for node, _ in restarted}), nodes.exits.poll_node)


def _has_missed_peer(ending: ProcessExit) -> bool:
    """Return whether the process has ended with a panic or an uncaught exception about a connection that failed."""
    if ending.panic is None:  # a process that a signal has ended has none
        return False
    causes = [line for line in ending.last_lines if line.startswith("Caused by: ")]  # the JVM wraps such errors
    return any(re.search(_UNREACHABLE, text) for text in (ending.panic.message, *causes))
