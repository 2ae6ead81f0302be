"""The harness' own way to simulated nodes, which the simulated world does not notice.

A recorded schedule repeats its run only if whoever observes the run changes nothing in it. So what an operator asks
arrives at once, and neither its way nor that of the answer draws from a random stream.
"""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.environments.base import CallFailed, ConnectFailed, Connection, Connections, Node
from splitbrain.harness.environments.sim.loop import Loop, SimFuture
from splitbrain.harness.environments.sim.network import SimNetwork
from splitbrain.harness.environments.sim.runtime import SimRuntime
from splitbrain.harness.environments.sim.server import SimServer


class Operator(SimRuntime, Connections):
    """Asks nodes for their status, and has them carry out what an operator would."""

    def __init__(self, loop: Loop, network: SimNetwork, servers: Mapping[Node, SimServer]) -> None:
        super().__init__(loop)
        self.nodes = tuple(servers)
        self._network = network
        self._servers = servers

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        if not self._servers[node].running:
            raise ConnectFailed(f"{node}: connection refused")
        return _Question(self._loop, self._network, self._servers[node])


class _Question:
    """A connection to a node. Who will not answer before it is woken up is not waited for."""

    def __init__(self, loop: Loop, network: SimNetwork, server: SimServer) -> None:
        self._loop = loop
        self._network = network
        self._server = server

    async def call(self, frame: bytes, timeout_s: float) -> bytes:
        server, outcome = self._server, SimFuture()
        if not server.running or server.paused or self._network.is_deaf(server.name):
            raise CallFailed(f"{server.name}: no answer")
        server.handle(frame, outcome.offer)
        if not outcome.done():
            self._loop.after(int(timeout_s * 1e9), outcome.offer, None)
        answer = await outcome
        if answer is None:
            raise CallFailed(f"{server.name}: no answer")
        assert isinstance(answer, bytes)
        return answer

    def close(self) -> None:
        """Do nothing: nothing was opened."""
