"""What the simulators of the built-in Raft and of users' programs share: virtual time, and the network's faults."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping
from typing import ClassVar

from msgspec.structs import replace

from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.environments.base import Environment, Grudge, Node, NodeObservation, Pair
from splitbrain.harness.environments.digest import Digest
from splitbrain.harness.environments.sim.loop import Loop, SimRuntime
from splitbrain.harness.environments.sim.network import SimNetwork
from splitbrain.harness.environments.sim.recording import Recording
from splitbrain.harness.errors import EnvironmentFailure


class SimulatedEnvironment(SimRuntime, Environment):
    """An environment in which `seed` determines everything that happens. Subclasses provide the nodes."""

    name: ClassVar[str] = "sim"

    def __init__(self, nodes: tuple[Node, ...], say: Callable[[str], None], seed: int) -> None:
        SimRuntime.__init__(self, Loop())
        Environment.__init__(self, nodes, say)
        self._seed = seed
        self._digest = Digest()
        self.network = SimNetwork(self._loop, seed)

    @property
    def digest(self) -> Digest:
        return self._digest

    @abstractmethod
    def record(self, times_ns: Iterable[int]) -> Recording:
        """Record the run up to the last of these times, without changing it. Call this before `setup`."""

    def cleanup_record(self) -> None:
        return None

    async def consume_memory(self, node: Node, megabytes: int) -> None:
        raise EnvironmentFailure("memory pressure cannot be simulated")

    async def cut(self, grudge: Grudge) -> None:
        self.network.cut(grudge)

    async def isolate(self, node: Node | None) -> None:
        self.network.isolate(node, self.nodes)

    async def cut_clients(self, nodes: Iterable[Node]) -> None:
        self.network.cut_clients(nodes)

    async def shape(self, traffic: Mapping[Node, Traffic]) -> None:
        """See `FaultActions.shape`. While any node is shaped, some packets of Raft's clients also arrive late."""
        for node in self.nodes:
            peers = [peer for peer in self.nodes if peer != node]
            self.network.shape(node, peers, traffic.get(node, Traffic()))
        self.network.loses_requests = any(shaping != Traffic() for shaping in traffic.values())

    async def probe_links(self, pairs: Iterable[Pair]) -> frozenset[Pair]:
        return frozenset(pair for pair in sorted(pairs) if self.network.probe(*pair))

    def _add_network_evidence(self, node: Node, observation: NodeObservation) -> NodeObservation:
        return replace(
            observation,
            caught=self.network.caught(node),
            probes=self.network.counts[node].probes,
            measured=(*observation.measured, self.network.queue_counts(node)),
        )
