"""The packet filters of a run's nodes: which filters each network fault needs, and which are installed.

The agents turn them into rules of iptables; see `agent.network`.
"""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext

import msgspec
from msgspec.structs import replace

from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.environments.base import Grudge, Node, PacketFilter
from splitbrain.harness.environments.real.network import AddressBook
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.run_state import create_random

_CUT_LEAD_NS = 50_000_000
"""How far ahead a cut is scheduled, so that every agent has received its part by then."""

_CountsByKind = dict[str, dict[str, int]]
"""Numbers of packets, by the kind of their filter and then by address."""


class _Request(msgspec.Struct, frozen=True):
    """A request to an agent for a packet filter. `timed` filters take effect on all nodes at the same moment."""

    verb: str
    arguments: Mapping[str, object]
    timed: bool = True


class HelperTraffic(msgspec.Struct, frozen=True):
    """The addresses to which a node has tried to connect, and how many packets the current cut has dropped of each."""

    contacted: Collection[str]
    dropped: Mapping[str, int]


class NodeFilters:
    """The filters of an environment's nodes. Each fault replaces all earlier filters of its kind."""

    def __init__(
        self, nodes: Sequence[Node], locations: Mapping[Node, NodeLocation], call_agent: AgentCall, system: System
    ) -> None:
        """The environment fills `locations` later, and keeps it up to date."""
        self.lock: AbstractAsyncContextManager[None] = nullcontext()
        """Held while a fault changes filters. An environment that calls `reinstall` sets a real lock here."""
        self._nodes = nodes
        self._locations = locations
        self._call_agent = call_agent
        self._system = system
        self._installed: dict[PacketFilter, dict[Node, _Request]] = {}

    async def cut(self, grudge: Grudge, addresses: AddressBook) -> None:
        """Let each node drop the packets from every address of its sources in the grudge."""
        requests = {
            node: _Request("drop", {"sources": addresses.source_addresses(sources)})
            for node, sources in grudge.items()
            if sources
        }
        await self._replace(PacketFilter.CUT, requests)

    async def isolate(self, node: Node | None, addresses: AddressBook) -> None:
        """Drop the packets between the node and its peers, without delay. None ends the isolation."""
        grudge = {}
        if node is not None:
            peers = [peer for peer in self._nodes if peer != node]
            grudge = {node: peers} | {peer: [node] for peer in peers}
        requests = {
            destination: _Request("drop", {"sources": addresses.source_addresses(sources)}, timed=False)
            for destination, sources in grudge.items()
        }
        await self._replace(PacketFilter.ISOLATE, requests)

    async def cut_clients(self, nodes: Iterable[Node], helpers: Sequence[str] = ()) -> None:
        """Let only peers reach the service port of these nodes. `helpers` are addresses for `measure_clients`."""
        peers = [location.address for location in self._locations.values()]
        requests = {}
        for node in nodes:
            arguments = {"peers": peers, "helpers": list(helpers), "port": self._locations[node].port}
            requests[node] = _Request("drop_clients", arguments)
        await self._replace(PacketFilter.CUT_CLIENTS, requests)

    async def cut_helpers(self, addresses: list[str], deaf: Collection[Node], mute: Collection[Node]) -> None:
        """Drop the packets from these addresses to the `deaf` nodes, and from the `mute` nodes to these addresses."""
        requests = {}
        for node in (*deaf, *mute):
            sources = addresses if node in deaf else []
            destinations = addresses if node in mute else []
            requests[node] = _Request("drop_helpers", {"sources": sources, "destinations": destinations})
        await self._replace(PacketFilter.CUT_HELPERS, requests)

    async def watch_contacts(self, addresses: list[str]) -> None:
        """From now on, notice which nodes connect to these addresses."""
        request = _Request("watch_contacts", {"destinations": addresses}, timed=False)
        await self._replace(PacketFilter.CONTACTS, dict.fromkeys(self._nodes, request))

    async def measure_helpers(self, node: Node) -> HelperTraffic:
        observed, dropped = await self._count_by_address(node)
        # A cut comes first, and hides the packets that it drops from the other filter.
        contacted = {*observed.get(PacketFilter.CONTACTS, ()), *observed.get(PacketFilter.CUT_HELPERS, ())}
        return HelperTraffic(contacted, dropped.get(PacketFilter.CUT_HELPERS, {}))

    async def measure_clients(self, node: Node) -> Mapping[str, int]:
        """Return how many packets `cut_clients` has dropped of each helper. The rest are under the node's address."""
        _, dropped = await self._count_by_address(node)
        return dropped.get(PacketFilter.CUT_CLIENTS, {})

    async def _count_by_address(self, node: Node) -> tuple[_CountsByKind, _CountsByKind]:
        reply = await self._call_agent(node, "count_by_address")
        return msgspec.convert(reply, tuple[_CountsByKind, _CountsByKind])

    async def shape(self, traffic: Mapping[Node, Traffic], helpers: Sequence[str] = ()) -> None:
        """Disturb the packets that these nodes receive from their peers, or from the addresses `helpers` instead."""
        requests = {}
        for node, shaping in traffic.items():
            sources = [*helpers] or [location.address for peer, location in self._locations.items() if peer != node]
            seed = create_random(self._system, f"packets/{node}").getrandbits(32)  # a new one would restart the filter
            arguments = {"sources": sources, "traffic": dataclasses.asdict(shaping), "seed": seed}
            requests[node] = _Request("shape", arguments, timed=False)
        await self._replace(PacketFilter.SHAPE, requests)

    async def reinstall(self, moved: Node, renamed: Mapping[str, str]) -> None:
        """Restore the filters of a node in a new network namespace, and update changed addresses in all filters.

        The caller holds `lock`.
        """
        for kind, installed in self._installed.items():
            for node, request in list(installed.items()):
                updated = _rename_addresses(request, renamed)
                if updated != request or node == moved:
                    await self._set_on_node(kind, node, updated, at_ns=0)

    async def _replace(self, kind: PacketFilter, requests: Mapping[Node, _Request]) -> None:
        """Install these filters of one kind, and remove that kind from all other nodes.

        Nodes whose filter is unchanged are left alone. The `timed` filters take effect simultaneously.
        """
        async with self.lock:
            installed = self._installed.setdefault(kind, {})
            at_ns = time.time_ns() + _CUT_LEAD_NS
            changed = [node for node in self._nodes if requests.get(node) != installed.get(node)]
            await gather_all(self._set_on_node(kind, node, requests.get(node), at_ns) for node in changed)

    async def _set_on_node(self, kind: PacketFilter, node: Node, request: _Request | None, at_ns: int) -> None:
        """Install a filter on one node, or remove it if `request` is None."""
        if request is None:
            await self._call_agent(node, "unfilter", kind=kind)
            del self._installed[kind][node]
            return
        # Recorded first, because a filter that was installed only in part has to be removed as well.
        self._installed[kind][node] = request
        timing = {"at_ns": at_ns} if request.timed else {}
        await self._call_agent(node, request.verb, kind=kind, **request.arguments, **timing)


def _rename_addresses(request: _Request, renamed: Mapping[str, str]) -> _Request:
    """Return the request with new addresses in its arguments, whose only lists are those of addresses."""
    arguments = {
        name: [renamed.get(address, address) for address in value] if isinstance(value, list) else value
        for name, value in request.arguments.items()
    }
    return replace(request, arguments=arguments)
