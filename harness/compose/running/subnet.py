"""Give a run the subnet of the Compose file, since it cannot replace the addresses that are inside images.

An engine has each subnet only once. If another run has it, this run waits if its images need that subnet, and otherwise
moves to another subnet.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Network
from itertools import chain
from typing import TYPE_CHECKING

from splitbrain.harness.compose.model import network
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.running.calls import COPY_TIMEOUT_S, inspect_image
from splitbrain.harness.environments.docker import resources
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.nodes.warnings import Warnings

if TYPE_CHECKING:
    from docker import DockerClient

MAX_WAIT_S = 3600.0
"""How long a run waits for others to release the subnet."""
_POLL_S = 0.5
_MAX_LOST_RACES = 6
_TOPIC = "subnet"
_OVERLAP_BYTES = 32
"""More than any address has, so that one is found even across two chunks."""


@dataclass
class FileSubnet:
    """The claim of one run to the subnet of its `model`. `images` has the image of each service."""

    engine: DockerEngine
    run: str
    model: Model
    images: Mapping[str, str]
    warnings: Warnings

    async def create_network(self, pool: network.Pool, is_internal: bool, is_requested: bool) -> bool:
        """Create the run's network in the pool, and return whether that was free. `is_requested` by `--subnet`."""
        create = partial(_create_if_free, run=self.run, pool=pool, is_internal=is_internal)
        is_held = partial(_is_held_by_run, subnet=pool.subnet)
        deadline_s = time.monotonic() + MAX_WAIT_S
        is_needed = is_requested
        lost_races = 0
        while not await self.engine.call("create a network", create, creates=True):
            if time.monotonic() > deadline_s:
                return False
            if await self.engine.call("list the networks", is_held):
                lost_races = 0
                if not is_needed and not await self._find_mention(network.list_fixed(self.model)):
                    return False
                is_needed = True
                message = f"runs that need the subnet {pool.subnet} take turns, so this run waits"
                self.warnings.add(_TOPIC, message, "to run them at once, replace fixed addresses with service names")
            else:
                # The engine does not list the network of a run while it creates or removes it.
                lost_races += 1
                if lost_races > _MAX_LOST_RACES:
                    return False
            await asyncio.sleep(_POLL_S)
        return True

    async def check_moved(self, moved: Collection[str], is_requested: bool) -> str | None:
        """Warn that the run has replaced these addresses and subnets. Return a doubt if an image has one of them."""
        if not moved:
            return None
        advice = "name the subnet to keep with --subnet; by default, a run keeps the nodes' subnet if it is free"
        if mention := await self._find_mention(moved):
            message = f"{mention}, which this run had to change"
            self.warnings.add(_TOPIC, message, advice)
            return f"{message}; {advice}"
        if not is_requested:  # the search cannot see into compressed files
            self.warnings.add(_TOPIC, f"this run has changed {min(moved)}, but not inside images", advice)
        return None

    async def _find_mention(self, addresses: Collection[str]) -> str | None:
        """Describe an image whose settings or files have one of these addresses or subnets."""
        services = {image: service for service, image in self.images.items()}
        for image, service in services.items():
            search = partial(_search_image, run=self.run, image=image, addresses=addresses)
            if found := await self.engine.call(f"search the image of {service}", search, COPY_TIMEOUT_S, creates=True):
                return f"the image of {service} mentions {found}"
        return None


def _create_if_free(client: DockerClient, run: str, pool: network.Pool, is_internal: bool) -> bool:
    # The engine would accept a subnet that overlaps a route, and so cut this machine off from the hosts there.
    if any(map(pool.subnet.overlaps, resources.list_taken_subnets(client))):
        return False
    return resources.try_create_network(client, run, pool.subnet, pool.gateway, is_internal)


def _is_held_by_run(client: DockerClient, subnet: IPv4Network) -> bool:
    for details in client.api.networks(filters={"label": resources.RUN_LABEL}):
        is_alive = not resources.Owner.from_labels(details["Labels"]).is_dead()
        if is_alive and any(map(subnet.overlaps, resources.list_subnets(details))):
            return True
    return False


def _search_image(client: DockerClient, run: str, image: str, addresses: Collection[str]) -> str | None:
    settings = repr(inspect_image(client, image)["Config"]).encode()
    # The layers of an image may be compressed, but the export of a container is not. It never starts.
    container = client.containers.create(image, ["unused"], labels=resources.run_labels(run), network_mode="none")
    try:
        return find_address([settings], addresses) or find_address(client.api.export(str(container.id)), addresses)
    finally:
        resources.remove_container(client, str(container.id))


def find_address(chunks: Iterable[bytes], addresses: Collection[str]) -> str | None:
    """Return one of the addresses or subnets that the data has, or a template for one, such as `172.20.0.$N`."""
    prefixes = {address.rpartition(".")[0].encode() for address in addresses}
    exact = [re.escape(address).encode() + rb"(?=\D)" for address in addresses]
    templates = [re.escape(prefix) + rb"\.\d*[$%{]" for prefix in prefixes]
    pattern = re.compile(rb"[^\d.](%b)" % b"|".join([*exact, *templates]))

    data = b" "
    for chunk in chain(chunks, [b" "]):
        data = data[-_OVERLAP_BYTES:] + chunk
        is_candidate = any(prefix in data for prefix in prefixes)  # much faster than the pattern
        if is_candidate and (match := pattern.search(data)):
            return match[1].decode()
    return None
