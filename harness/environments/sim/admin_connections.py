"""The harness's own connections to simulated nodes, which bypass the simulated network.

A recorded schedule reproduces its run only if observing the run does not change it. So an admin request arrives
instantly, and neither the request nor its reply consumes random numbers.
"""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.environments.base import CallFailed, ConnectFailed, Connection, Connections, Node
from splitbrain.harness.environments.sim.loop import Loop, SimFuture
from splitbrain.harness.environments.sim.network import SimNetwork
from splitbrain.harness.environments.sim.raft_server import SimServer
from splitbrain.harness.environments.sim.runtime import SimRuntime


class AdminConnections(SimRuntime, Connections):
    """Connections for status requests and administrative commands."""

    def __init__(self, loop: Loop, network: SimNetwork, servers: Mapping[Node, SimServer]) -> None:
        super().__init__(loop)
        self.nodes = tuple(servers)
        self._network = network
        self._servers = servers

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        if not self._servers[node].is_running:
            raise ConnectFailed(f"{node}: connection refused")
        return _AdminConnection(self._loop, self._network, self._servers[node])


class _AdminConnection:
    """A direct connection to a node. A call to a node that is down, paused or cut off fails without waiting."""

    def __init__(self, loop: Loop, network: SimNetwork, server: SimServer) -> None:
        self._loop = loop
        self._network = network
        self._server = server

    async def call(self, frame: bytes, timeout_s: float) -> bytes:
        """Pass a request directly to the server, without network delay, and return the reply. Raises `CallFailed`."""
        server, outcome = self._server, SimFuture()
        if not server.is_running or server.paused or self._network.is_cut_from_clients(server.name):
            raise CallFailed(f"{server.name}: no answer")
        server.handle(frame, outcome.offer)
        if not outcome.done():
            self._loop.after(int(timeout_s * 1e9), outcome.offer, None)
        reply = await outcome
        if reply is None:
            raise CallFailed(f"{server.name}: no answer")
        assert isinstance(reply, bytes)
        return reply

    def close(self) -> None:
        """Do nothing: nothing was opened."""
