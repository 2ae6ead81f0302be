"""The link layer of a run's nodes: a proxy beside each node, which carries its connections to the helpers.

The proxies are daemons; see `agent.link_layer`. A run has them only if it may aim a fault at a request.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping

import msgspec

from splitbrain.harness.agent.layers import LINK
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.environments.points import Disturbance, RequestProxies
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.environments.real.tasks import gather_all


class NodeProxies(RequestProxies):
    """The proxies of the nodes. If they are wanted but cannot be installed, `obstacle` says why."""

    def __init__(self, environment: Environment, call_agent: AgentCall, is_wanted: bool) -> None:
        self.is_installed = False
        self.obstacle: str | None = None
        self._environment = environment
        self._nodes = environment.nodes
        self._call_agent = call_agent
        self._is_wanted = is_wanted

    async def install(self, addresses: Mapping[str, str]) -> None:
        """Start the proxies for the helpers with these addresses. A proxy must see a connection from its beginning."""
        if not self._is_wanted:
            return
        if not addresses:
            self.obstacle = "no helper has an address of its own"
            return
        for node in self._nodes:
            if not await self._call_agent(node, "can_redirect"):
                self.obstacle = f"{node}: the kernel cannot redirect connections; load its modules for NAT and NFQUEUE"
                return
        names = {address: name for name, address in addresses.items()}
        await gather_all(self._call_agent(node, "install_proxy", helpers=names) for node in self._nodes)
        self.is_installed = True

    async def call(self, node: str, verb: str, arguments: Mapping[str, object]) -> object:
        return await self._call_agent(node, "call_layer", layer=LINK, method=verb, arguments=arguments)

    async def arm(self, node: str, outcome: str, helper: str | None, delay_s: float) -> None:
        arguments = {"request": secrets.token_hex(8), "outcome": outcome, "helper": helper, "delay_s": delay_s}
        await self.call(node, "arm", arguments)

    async def read_disturbance(self, node: str) -> Disturbance | None:
        disturbance = msgspec.convert(await self.call(node, "read_disturbance", {}), Disturbance | None)
        if disturbance is None or disturbance.point is None:
            return None
        hide = self._environment.point_names.hide
        return msgspec.structs.replace(disturbance, point=hide(disturbance.point), context=hide(disturbance.context))

    async def disarm(self, node: str) -> None:
        await self.call(node, "disarm", {})
