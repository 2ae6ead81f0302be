"""The containers, networks and volumes of one run: blocking calls of the Docker SDK, each given a client.

See `engine` for threads and deadlines, and `environment` for how a run uses its containers.

Everything created here is labelled with its run and its owner, and found by label only.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.environments.docker.resource_owner import RUN_LABEL, Owner
from splitbrain.harness.errors import UsageError

if TYPE_CHECKING:
    from docker import DockerClient

VOLUME = "/var/lib/splitbrain"
"""Where a container's volume is mounted. It holds the node's data: a container's own file system may sync slowly."""

_STDOUT = 1
_FRAME_HEADER = struct.Struct(">BxxxL")
_PERIOD_US = 100_000
_SUBNET_ATTEMPTS = 8
_SUBNET_POOLS = tuple(map(IPv4Network, ("10.213.0.0/16", "172.28.0.0/14", "192.168.128.0/17")))
_SUBNET_BITS = 24
_SUBNET_IN_USE_ERRORS = ("overlaps", "already used on the host")
"""How Docker and Podman say that a subnet is not free."""


def run_labels(run: str) -> dict[str, str]:
    """Return the labels of everything that belongs to `run`."""
    return Owner.current().labels() | {RUN_LABEL: run}


# -- networks


def create_network(client: DockerClient, run: str, requested: IPv4Network | None, internal: bool) -> IPv4Network:
    """Create a network named after the run, and return its subnet: `requested`, or a free one."""
    from docker.errors import APIError
    from docker.types import IPAMConfig, IPAMPool

    candidates = [requested] if requested else _candidate_subnets(client)
    for subnet in candidates:
        ipam = IPAMConfig(pool_configs=[IPAMPool(subnet=str(subnet), gateway=str(subnet[1]))])
        try:
            client.networks.create(run, driver="bridge", internal=internal, labels=run_labels(run), ipam=ipam)
        except APIError as error:
            if not any(phrase in str(error) for phrase in _SUBNET_IN_USE_ERRORS):
                raise
        else:
            return subnet
    tried = ", ".join(map(str, candidates))
    raise UsageError(f"no free subnet for the nodes ({tried} overlap existing Docker networks): choose one, --subnet")


def _candidate_subnets(client: DockerClient) -> list[IPv4Network]:
    """Return several candidates, since another harness may take the first."""
    taken = _read_routed_networks()
    for network in client.networks.list():
        for pool in (network.attrs["IPAM"] or {}).get("Config") or []:
            if ":" not in pool.get("Subnet", ":"):
                taken.append(IPv4Network(pool["Subnet"]))
    return list(islice(free_subnets(taken), _SUBNET_ATTEMPTS))


def free_subnets(taken: Iterable[IPv4Network]) -> Iterator[IPv4Network]:
    """Return the private /24 networks that overlap none of `taken`, in a fixed order."""
    used = tuple(taken)
    for pool in _SUBNET_POOLS:
        for subnet in pool.subnets(new_prefix=_SUBNET_BITS):
            if not any(subnet.overlaps(network) for network in used):
                yield subnet


def is_routed(address: str) -> bool:
    """Return whether this machine has a specific route to the address. The default route could lead to any host."""
    return any(IPv4Address(address) in network for network in _read_routed_networks())


def _read_routed_networks() -> list[IPv4Network]:
    return parse_routed_networks(Path("/proc/net/route").read_text(encoding="ascii"))


def parse_routed_networks(table: str) -> list[IPv4Network]:
    """Return the networks in the text of /proc/net/route, without the default route."""
    networks = []
    for line in table.splitlines()[1:]:
        fields = line.split()
        network = IPv4Network((_parse_hex_address(fields[1]), _parse_hex_address(fields[7])), strict=False)
        if network.prefixlen > 0:
            networks.append(network)
    return networks


def _parse_hex_address(hexadecimal: str) -> str:
    """Return the dotted form of an address that the kernel printed as a number in host byte order."""
    return socket.inet_ntoa(struct.pack("=L", int(hexadecimal, 16)))


# -- containers


@dataclass(frozen=True, slots=True)
class ContainerSpec:
    """The settings of one node's container."""

    name: str
    hostname: str
    image: str
    network: str
    address: str
    labels: Mapping[str, str]
    disks: Mapping[str, int] = field(default_factory=dict)
    """Paths where a tmpfs is mounted, each with its size in bytes."""
    published: Mapping[int, str] = field(default_factory=dict)
    """Ports of the container, each with the address of the engine's machine on which it is published."""
    may_change_users: bool = False
    """Whether it keeps the usual capabilities, because programs such as PostgreSQL refuse to run as root."""


def create_container(client: DockerClient, spec: ContainerSpec) -> None:
    """Create and start a container with the capability NET_ADMIN: enough to filter its own packets."""
    from docker.types import Mount

    volume = Mount(target=VOLUME, source=None, labels=dict(spec.labels))
    disks = [Mount(path, source=None, type="tmpfs", tmpfs_size=size) for path, size in spec.disks.items()]
    client.containers.create(
        spec.image,
        name=spec.name,
        hostname=spec.hostname,
        labels=dict(spec.labels),
        cap_drop=None if spec.may_change_users else ["ALL"],
        cap_add=["NET_ADMIN"],
        security_opt=["no-new-privileges"],
        network=spec.network,
        networking_config={spec.network: client.api.create_endpoint_config(ipv4_address=spec.address)},
        ports={f"{port}/tcp": (address, 0) for port, address in spec.published.items()},
        mounts=[volume, *disks],
    ).start()


def limit_cpu(client: DockerClient, container: str, quota_us: int) -> None:
    """Limit the container's CPU time in every 100 ms; -1 lifts the limit."""
    client.api.update_container(container, cpu_period=_PERIOD_US, cpu_quota=quota_us)


def published_port(client: DockerClient, container: str, port: int) -> int:
    """Return the port of the engine's machine that leads to `port` of the container."""
    return int(client.containers.get(container).attrs["NetworkSettings"]["Ports"][f"{port}/tcp"][0]["HostPort"])


class ExecChannel:
    """The stdin and stdout of a program that runs beside a container's main process; see `agent_rpc_client.Channel`."""

    def __init__(self, client: DockerClient, container: str, command: Iterable[str]) -> None:
        execution = client.api.exec_create(container, list(command), stdin=True)["Id"]
        self._client = client
        self._stream = client.api.exec_start(execution, socket=True)
        self._socket: socket.socket = getattr(self._stream, "_sock", None) or self._stream  # type: ignore[assignment]
        self._socket.settimeout(None)
        self._stderr = b""

    def send(self, data: bytes) -> None:
        self._socket.sendall(data)

    def receive(self) -> bytes:
        """Return the next chunk of stdout. At the end, return nothing, or raise if the command wrote to stderr."""
        try:
            while header := self._read(_FRAME_HEADER.size):
                stream, size = _FRAME_HEADER.unpack(header)
                if not (data := self._read(size)):
                    continue
                if stream == _STDOUT:
                    return data
                self._stderr = data
        except ValueError as error:  # closed meanwhile
            raise ConnectionResetError(str(error)) from error
        if self._stderr:
            raise ConnectionResetError(self._stderr.decode(errors="replace").strip().splitlines()[-1])
        return b""

    def _read(self, size: int) -> bytes:
        """Return that many bytes, or none at the end. The SDK's own reader polls, and misses what TLS has buffered."""
        data = b""
        while len(data) < size:
            if not (chunk := self._socket.recv(size - len(data))):
                return b""
            data += chunk
        return data

    def close(self) -> None:
        with suppress(OSError):  # already closed by the other end
            self._socket.shutdown(socket.SHUT_RDWR)
        self._stream.close()
        self._client.close()


# -- what belongs to a run


def list_containers(client: DockerClient, run: str) -> list[str]:
    """Return the ids of the run's containers, running or not."""
    return [resource["Id"] for resource in client.api.containers(all=True, filters=_run_filter(run))]


def list_networks(client: DockerClient, run: str) -> list[str]:
    """Return the ids of the run's networks."""
    return [resource["Id"] for resource in client.api.networks(filters=_run_filter(run))]


def list_volumes(client: DockerClient, run: str) -> list[str]:
    """Return the names of the run's volumes."""
    return [resource["Name"] for resource in client.api.volumes(filters=_run_filter(run))["Volumes"] or []]


def remove_container(client: DockerClient, name: str) -> None:
    """Remove the container with its volume, whatever its state; it may be gone already, or being removed."""
    from docker.errors import APIError, NotFound

    try:
        client.api.remove_container(name, v=True, force=True)
    except NotFound:
        return
    except APIError as error:
        if "already in progress" not in str(error):
            raise
        with suppress(NotFound):
            client.api.wait(name, condition="removed")


def remove_network(client: DockerClient, name: str) -> None:
    """Remove the network, if it still exists; its containers must be gone."""
    from docker.errors import NotFound

    with suppress(NotFound):
        client.api.remove_network(name)


def remove_volume(client: DockerClient, name: str) -> None:
    """Remove the volume, if it still exists; its containers must be gone."""
    from docker.errors import NotFound

    with suppress(NotFound):
        client.api.remove_volume(name)


RESOURCE_KINDS = (
    ("container", list_containers, remove_container),
    ("network", list_networks, remove_network),
    ("volume", list_volumes, remove_volume),
)
"""A run's resources in order of removal: the kind, a function that lists them, and a function that removes one."""


def find_abandoned_runs(client: DockerClient) -> dict[str, Owner]:
    """Return the runs whose harness has died, each with its owner."""
    filters = {"label": RUN_LABEL}
    resources = [*client.api.containers(all=True, filters=filters), *client.api.networks(filters=filters)]
    resources += client.api.volumes(filters=filters)["Volumes"] or []
    owners = {resource["Labels"][RUN_LABEL]: Owner.from_labels(resource["Labels"]) for resource in resources}
    return {run: owner for run, owner in sorted(owners.items()) if owner.is_dead()}


def _run_filter(run: str) -> dict[str, str]:
    """Return the Docker API filter that selects the run's resources by label."""
    return {"label": f"{RUN_LABEL}={run}"}
