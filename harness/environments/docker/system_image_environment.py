"""The `docker` environment for systems that name an image, which runs unmodified beside a container for the agent.

The network belongs to the agent's container, so packet filters survive when the node is killed and restarted.
"""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace

from splitbrain.harness.environments.base import Capability, Node, NodeObservation
from splitbrain.harness.environments.docker import container_control, run_resources
from splitbrain.harness.environments.docker.base_image import require_image
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.unmodified_image import UnmodifiedImageEnvironment


class PodEnvironment(UnmodifiedImageEnvironment, DockerEnvironment):
    """Two containers for each node, like a pod of Kubernetes: the agent's, which has the network, and the node's."""

    capabilities = UnmodifiedImageEnvironment.capabilities | {Capability.CPU_QUOTA}
    _throttled: frozenset[Node] = frozenset()
    """The nodes whose throttling has to be measured, which is slow."""

    def _node_container(self, node: Node) -> str:
        return f"{self._agent_container(node)}-program"

    async def _create_resources(self, image: str, published_on: str | None) -> None:
        """Pull the system's image if necessary, then create the network and the agents' containers."""
        assert self._system.image is not None
        await require_image(self._engine, self.say, self._system.image)
        await super()._create_resources(image, published_on)

    async def _start_first_time(self, node: Node) -> None:
        """Create the node's container, with its files, and start it."""
        location, locations = self._adapter_arguments(node)
        await self._call_agent(node, "share")
        await self._write_files(node)
        spec = container_control.NodeContainerSpec(
            name=self._node_container(node),
            image=str(self._system.image),
            pod=self._agent_container(node),
            command=self._system.checked_command(location, locations),
            variables=self._system.described("variables", location, locations),
            directory=location.directory,
            labels=run_resources.run_labels(self._run_name),
        )
        create = partial(container_control.create_node_container, spec=spec)
        await self._engine.call(f"create the container of {node}", create, creates=True)
        await self.start(node)

    async def throttle(self, node: Node, quota_ms: float) -> None:
        """Set the quota of the node's own container, and make `observe` measure it."""
        limit = partial(run_resources.limit_cpu, quota_us=int(quota_ms * 1000) or -1)
        try:
            await self._call_engine("limit the CPU time of", node, limit)
        finally:
            self._throttled |= {node}

    async def observe(self, node: Node) -> NodeObservation:
        """Add the CPU quota to the observation of a throttled node, and stop measuring it once it is lifted."""
        observation = await super().observe(node)
        if node not in self._throttled:
            return observation
        quota = await self._call_engine("measure", node, container_control.read_cpu_quota)
        if not quota.quota_ms:
            self._throttled -= {node}
        return replace(observation, measured=(*observation.measured, quota))
