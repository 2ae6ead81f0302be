"""The `docker` environment for systems that name an image, which runs unmodified beside a container for the agent.

The network belongs to the agent's container, so packet filters survive when the node is killed and restarted.

Each setup command, each role and each version runs in a container of its own, and all of them share the node's volume.
They stay until the teardown, because the node's log is made of theirs.

With the disk layer or the clock layer, the two containers share a PID namespace, so the image's entry point does not
run as process 1. If the agent has `SYS_ADMIN`, `/proc/1` shows the entry point all the same, so that logs which are
written to `/proc/1/fd/1` are kept.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Any, ClassVar

from msgspec.structs import replace

from splitbrain.harness.agent.layers import CLOCK, DISK, LAUNCHER
from splitbrain.harness.agent.processes.exec_supervisor import CommandResult
from splitbrain.harness.environments.base import Capability, Node, NodeObservation
from splitbrain.harness.environments.docker import containers, resources
from splitbrain.harness.environments.docker.base_image import identify_content, require_image
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.whole_containers import ENGINE_DEADLINE_S, UnmodifiedImageEnvironment
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.nodes.capabilities import LAYER_CAPABILITIES
from splitbrain.harness.nodes.location import SHUTDOWN_TIMEOUT_S
from splitbrain.harness.systems import commands
from splitbrain.harness.systems.commands import ask_adapter
from splitbrain.harness.systems.support import declares


class PodEnvironment(UnmodifiedImageEnvironment, DockerEnvironment):
    """An environment in which each node is like a pod of Kubernetes.

    A pod is the agent's container, which has the network, and the node's own container.
    """

    capabilities = UnmodifiedImageEnvironment.capabilities | {
        *(Capability.CPU_QUOTA, Capability.UPGRADE, Capability.DATA, Capability.MEMBERSHIP, Capability.LINK)
    }
    _linux_capabilities: ClassVar[Mapping[str, Collection[str]]] = {
        DISK: ("SYS_ADMIN", "SYS_CHROOT"),
        CLOCK: ("SYS_PTRACE",),
    }
    _has_own_images = True
    upgrade_timeout_s = SHUTDOWN_TIMEOUT_S  # as with `docker stop`
    _versioned_images: Sequence[str] = ()
    """The ids of the images that make up the system's version. The images of the adapter's helpers do not."""
    _throttled: frozenset[Node] = frozenset()
    """The nodes whose throttling has to be measured, which is slow."""

    def __init__(self, *arguments: Any, **options: Any) -> None:  # noqa: ANN401  # passed to the base classes
        super().__init__(*arguments, **options)
        self.capabilities |= {capability for layer in self._layers.wanted for capability in LAYER_CAPABILITIES[layer]}
        self._current: dict[Node, dict[str, str]] = {node: {} for node in self.nodes}
        self._created: dict[Node, list[str]] = {node: [] for node in self.nodes}

    def _role_containers(self, node: Node) -> Mapping[str, str]:
        return self._current[node]

    def _log_containers(self, node: Node) -> Sequence[str]:
        return self._created[node]

    def _find_upgrade_obstacle(self) -> str | None:
        if self._system.upgrade_image is None and not commands.defines_upgrade_command(self._system):
            return f"{self._system.name} has no second version: set `upgrade_image`, or define `upgrade_command`"
        return None

    async def _lacks_program(self, node: Node, program: str) -> bool:
        return False  # a command holds only the arguments of the image's entry point

    async def _create_resources(self, image: str, published_on: str | None) -> None:
        """Pull the system's images if necessary, then create the network and the agents' containers."""
        self.images = await self._require_images()
        self._versioned_images = list(self.images.values())
        await super()._create_resources(image, published_on)

    async def _require_images(self) -> dict[str, str]:
        names = filter(None, (self._system.image, self._system.upgrade_image))
        return {name: await require_image(self._engine, self.say, name) for name in names}

    async def identify_images(self) -> Sequence[str]:
        contents = {image: await identify_content(self._engine, image) for image in {*self._versioned_images}}
        return [contents[image] for image in self._versioned_images]

    async def _start_nodes(self) -> None:
        await gather_all(self._call_agent(node, "share") for node in self.nodes)
        await self._layers.install(is_for_image=True, as_init=DISK in self._layers.wanted)
        await gather_all(map(self._start_first_time, self.nodes))

    def _find_launcher(self, node: Node) -> str | None:
        """Return the path of the program that runs a command under the layers; None if the node has none."""
        return f"{self._locations[node].directory}/{LAUNCHER}" if self._layers.wanted else None

    async def _execute(self, node: Node, command: list[str], stdin: str, timeout_s: float) -> CommandResult:
        """Run the command in the node's container or, while the node is down, in a new one on the same volume."""
        launcher = self._find_launcher(node)
        try:
            return await super()._execute(node, [launcher, *command] if launcher else command, stdin, timeout_s)
        except ProcessLookupError:  # the command has not started
            states = await self._inspect_running(node)
            if any(state.paused for state in states.values()):
                raise
        name = await self._create_node_container(node, f"command-{secrets.token_hex(4)}", command, is_command=True)
        run = partial(containers.run_to_completion, name=name, timeout_s=timeout_s, stdin=stdin)
        result = await self._engine.call(f"run a command on {node}", run, timeout_s + ENGINE_DEADLINE_S)
        await self._call_container(f"remove a container of {node}", name, resources.remove_container)
        return result

    async def _start_first_time(self, node: Node) -> None:
        """Write the node's files, run its setup commands, and create and start its containers."""
        await self._write_files(node)
        await self._run_setup_commands(node)
        await self._create_role_containers(node)
        await self._layers.prepare_first_start(node, may_be_awaited=declares(type(self._system), "setup_commands"))
        await self.start(node)

    async def prepare(self, node: Node) -> None:
        await super().prepare(node)
        await self._replace_containers(node)

    async def wipe(self, node: Node) -> None:
        await super().wipe(node)
        await self._replace_containers(node)  # a new member has another command

    async def _replace_containers(self, node: Node) -> None:
        """Give a node that is down new containers on the same volume."""
        await self.unexpected_exits(node)  # the old containers are not looked at again
        await self._create_role_containers(node)
        await self._stream_logs(node)

    async def _run_setup_command(self, node: Node, command: list[str], timeout_s: float) -> CommandResult:
        """Run the command in a new container, in place of the image's entry point."""
        name = await self._create_node_container(node, f"setup-{len(self._created[node])}", command, is_command=True)
        self._created[node].append(name)
        run = partial(containers.run_to_completion, name=name, timeout_s=timeout_s)
        return await self._engine.call(f"set up {node}", run, timeout_s + ENGINE_DEADLINE_S)

    async def _create_role_containers(self, node: Node) -> None:
        """Create a container for each role, with the node's current version."""
        version = "upgraded" if node in self._upgraded else "program"
        if self._current[node]:
            version += f"-{len(self._created[node])}"
        self._current[node] = {
            role: await self._create_node_container(node, f"{version}-{role}" if role else version, command)
            for role, command in self._read_commands(node).items()
        }
        self._created[node] += self._current[node].values()

    async def _create_node_container(
        self, node: Node, suffix: str, command: list[str], is_command: bool = False
    ) -> str:
        """Create a container of the node's current image, and return its name."""
        spec = self._describe_container(node, suffix, command, is_command)
        create = partial(containers.create_node_container, spec=spec)
        await self._engine.call(f"create the container of {node}", create, ENGINE_DEADLINE_S, creates=True)
        return spec.name

    def _describe_container(
        self, node: Node, suffix: str, command: list[str], is_command: bool
    ) -> containers.NodeContainerSpec:
        location, locations = self._adapter_arguments(node)
        return containers.NodeContainerSpec(
            name=f"{self._agent_container(node)}-{suffix}",
            image=self._image(node),
            pod=self._agent_container(node),
            command=command,
            variables=ask_adapter(self._system, "variables", location, locations),
            directory=location.directory,
            labels=resources.run_labels(self._run_name),
            replaces_entry_point=is_command,
            launcher=self._find_launcher(node),
        )

    def _image(self, node: Node) -> str:
        """Return the id of the node's image. A build may take its tag while the test runs."""
        return self.images[self._name_image(node)]

    def _name_image(self, node: Node) -> str:
        return str((node in self._upgraded and self._system.upgrade_image) or self._system.image)

    async def upgrade(self, node: Node) -> None:
        await super().upgrade(node)
        await self._replace_containers(node)

    def describe_version(self, node: Node) -> str:
        return f"{self._name_image(node)} {super().describe_version(node)}".strip()

    async def throttle(self, node: Node, quota_ms: float) -> None:
        """Set the quota of each of the node's own containers, and make `observe` measure it."""
        limit = partial(resources.limit_cpu, quota_us=int(quota_ms * 1000) or -1)
        try:
            await self._call_roles("limit the CPU time of", node, limit)
        finally:
            self._throttled |= {node}

    async def observe(self, node: Node) -> NodeObservation:
        """Add the CPU quota to the observation of a throttled node, and stop measuring it once it is lifted."""
        observation = await super().observe(node)
        if node not in self._throttled:
            return observation
        quotas = (await self._call_roles("measure", node, containers.read_cpu_quota)).values()
        quota = max(quotas)._replace(throttled_ms=sum(quota.throttled_ms for quota in quotas))
        if not quota.quota_ms:
            self._throttled -= {node}
        return replace(observation, measured=(*observation.measured, quota))
