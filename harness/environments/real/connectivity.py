"""Measure the network between real nodes: their addresses, which links work, and which links are in use.

Nothing here changes the network; `filters` does that.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Mapping, Sequence
from itertools import compress

import msgspec

from splitbrain.harness.agent.network.addresses import Addresses, is_routable_ipv6
from splitbrain.harness.environments.base import Node, Pair
from splitbrain.harness.environments.real.network import AddressBook
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.runtime import Runtime

_PROBE_TIMEOUT_S = 0.05
_PROBE_POLL_S = 0.005


_TRAFFIC_SAMPLE_S = 0.25
"""How long to watch traffic to find out which nodes communicate."""

_LAST_PACKET_S = 0.1
"""How long the harness's own requests for a status may keep sending packets, such as a delayed ACK."""


class Connectivity:
    """The network between an environment's nodes, as their agents see it."""

    def __init__(
        self, runtime: Runtime, nodes: Sequence[Node], locations: Mapping[Node, NodeLocation], call_agent: AgentCall
    ) -> None:
        """The environment fills `locations` later, and keeps it up to date."""
        self.addresses = AddressBook({}, {})
        """The nodes' addresses at the last `refresh_addresses`."""
        self._runtime = runtime
        self._nodes = nodes
        self._locations = locations
        self._call_agent = call_agent

    async def refresh_addresses(self) -> None:
        """Query the current addresses of all nodes. IPv6 addresses can change during a run."""
        discovered = msgspec.convert(
            await gather_all(self._call_agent(node, "addresses") for node in self._nodes), list[Addresses]
        )
        primary = {node: location.address for node, location in self._locations.items()}
        self.addresses = AddressBook(primary, dict(zip(self._nodes, discovered, strict=True)))

    async def find_ipv6_leak(self) -> str | None:
        """Return why partitions would leak: a node cannot filter its peers' IPv6. None if they would not."""
        for node in self._nodes:
            peer_addresses = self.addresses.source_addresses(set(self._nodes) - {node})
            ipv6_address = next(filter(is_routable_ipv6, peer_addresses), None)
            if ipv6_address is not None and not await self._call_agent(node, "filters_ipv6"):
                problem = f"a peer of {node} has the IPv6 address {ipv6_address}, but ip6tables does not work on {node}"
                return f"{problem}: install it there, or turn IPv6 off"
        return None

    async def probe_links(self, pairs: Iterable[Pair]) -> frozenset[Pair]:
        """Send probes, and return the pairs for which one arrives within `_PROBE_TIMEOUT_S`."""
        expected = frozenset(pairs)
        token = secrets.token_hex(8)
        targets: dict[Node, list[tuple[str, int]]] = {}
        for source, destination in sorted(expected):
            port = self._locations[destination].probe_port
            targets.setdefault(source, []).extend(
                (address, port) for address in self.addresses.probe_addresses(destination)
            )
        await gather_all(
            self._call_agent(node, "send", token=token, targets=endpoints) for node, endpoints in targets.items()
        )
        deadline_ns = self._runtime.now_ns() + int(_PROBE_TIMEOUT_S * 1e9)
        while True:
            arrived = await self._collect_probes(token, expected)
            if arrived == expected or self._runtime.now_ns() >= deadline_ns:
                return arrived
            await self._runtime.sleep(_PROBE_POLL_S)

    async def find_active_links(self) -> frozenset[Pair]:
        """Return the pairs of nodes between which packets flow now."""
        await self.refresh_addresses()
        return await self._query_incoming_links(
            self._nodes, "senders", sources=self.addresses.source_addresses(self._nodes), seconds=_TRAFFIC_SAMPLE_S
        )

    async def find_nodes_with_clients(self, ignored: Sequence[str]) -> frozenset[Node]:
        """Return the nodes whose port receives packets from other addresses than the `ignored` ones."""
        await self._runtime.sleep(_LAST_PACKET_S)
        replies = await gather_all(
            self._call_agent(node, "has_clients", ignored=ignored, port=location.port, seconds=_TRAFFIC_SAMPLE_S)
            for node, location in self._locations.items()
        )
        return frozenset(compress(self._locations, replies))

    async def _collect_probes(self, token: str, expected: frozenset[Pair]) -> frozenset[Pair]:
        """Return the expected pairs whose probe with this token has arrived."""
        return expected & await self._query_incoming_links(sorted({node for _, node in expected}), "heard", token=token)

    async def _query_incoming_links(self, nodes: Sequence[Node], verb: str, **arguments: object) -> frozenset[Pair]:
        """Send each node's agent a request that returns source addresses, and return them as (peer, node) pairs."""
        replies = await gather_all(self._call_agent(node, verb, **arguments) for node in nodes)
        return frozenset(
            (peer, node)
            for node, addresses in zip(nodes, replies, strict=True)
            for peer in self.addresses.owners(msgspec.convert(addresses, list[str])) - {node}
        )
