"""The containers, networks and volumes of one run: blocking calls of the Docker SDK, each given a client.

See `engine` for threads and deadlines, and `environment` for how a run uses its containers.

Everything created here is labelled with its run and with the harness process that created it, and is found by label
only. A label that a container has merely inherited from its image does not count.

A process id is not enough: ids are reused, and restart after a boot and in each PID namespace, such as a container's.
Together with the start time, the namespace and the boot id it is unique on its host. A process in another namespace is
invisible from here and must not be treated as dead. Only its undo log shows that its run has ended, because a live run
keeps the log locked (`harness.cleanup.undo_log`).
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields
from ipaddress import IPv4Address, IPv4Network
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.harness.agent.processes.procfs import read_process_state
from splitbrain.harness.environments.real.runtime import boot_id
from splitbrain.harness.errors import UsageError

if TYPE_CHECKING:
    from docker import DockerClient

LABEL = "splitbrain"
RUN_LABEL = f"{LABEL}.run"

VOLUME = "/var/lib/splitbrain"
"""Where a container's volume is mounted. It holds the node's data: a container's own file system may sync slowly."""
FUSE_DEVICE = "/dev/fuse"
NO_FUSE = f"the machine of the Docker Engine has no {FUSE_DEVICE}: run `modprobe fuse` there"
PERIOD_US = 100_000
_SUBNET_IN_USE_ERRORS = ("overlaps", "overlapping", "already used on the host")
"""How Docker and Podman say that a subnet is not free."""

_SUBNET_ATTEMPTS = 8
_SUBNET_POOLS = tuple(map(IPv4Network, ("10.213.0.0/16", "172.28.0.0/14", "192.168.128.0/17")))
_SUBNET_BITS = 24


@dataclass(frozen=True, slots=True)
class Owner:
    """A harness process."""

    host: str
    boot: str
    namespace: str
    pid: str
    started: str

    @classmethod
    def current(cls) -> Owner:
        """Return the owner that identifies this process."""
        pid = str(os.getpid())
        return cls(os.uname().nodename, boot_id(), _read_pid_namespace(), pid, _read_start_time(pid) or "")

    @classmethod
    def from_labels(cls, labels: Mapping[str, str]) -> Owner:
        """Return the owner that `labels` name. A missing label becomes an empty field, which matches no host."""
        return cls(*(labels.get(f"{LABEL}.{field.name}", "") for field in fields(cls)))

    def labels(self) -> dict[str, str]:
        """Return the labels by which `from_labels` recognises this owner."""
        return {f"{LABEL}.{name}": value for name, value in asdict(self).items()}

    def is_dead(self) -> bool:
        """Return whether the process has certainly ended; False for one that cannot be seen from here."""
        if self.host != os.uname().nodename:
            return False
        if self.boot != boot_id():
            return True
        return self.namespace == _read_pid_namespace() and _read_start_time(self.pid) != self.started


def _read_pid_namespace() -> str:
    """Return the process namespace, in which our process ids are valid."""
    return os.readlink("/proc/self/ns/pid")


def _read_start_time(pid: str) -> str | None:
    """Return when the process started, in clock ticks since the boot; None if there is no such process."""
    state = read_process_state(int(pid))
    return None if state is None else str(state.started)


def run_labels(run: str) -> dict[str, str]:
    """Return the labels of everything that belongs to `run`."""
    return Owner.current().labels() | {RUN_LABEL: run}


# -- networks


def create_network(client: DockerClient, run: str, requested: IPv4Network | None, internal: bool) -> IPv4Network:
    """Create a network named after the run, and return its subnet: `requested`, or a free one.

    Raises `UsageError` if `requested`, or else every candidate, is in use.
    """
    candidates = [requested] if requested else _candidate_subnets(client)
    for subnet in candidates:
        if try_create_network(client, run, subnet, str(subnet[1]), internal):
            return subnet
    tried = ", ".join(map(str, candidates))
    raise UsageError(
        f"no free subnet for the nodes ({tried} overlap existing Docker networks): choose a subnet with --subnet"
    )


def try_create_network(client: DockerClient, run: str, subnet: IPv4Network, gateway: str, internal: bool) -> bool:
    """Create a network named after the run. Return False if the engine finds the subnet in use."""
    from docker.errors import APIError
    from docker.types import IPAMConfig, IPAMPool

    ipam = IPAMConfig(pool_configs=[IPAMPool(subnet=str(subnet), gateway=gateway)])
    # An internal network cannot publish ports. Without masquerading, other networks still cannot answer the nodes.
    options = None if internal else {"com.docker.network.bridge.enable_ip_masquerade": "false"}
    labels = run_labels(run)
    try:
        client.networks.create(run, driver="bridge", internal=internal, labels=labels, ipam=ipam, options=options)
    except APIError as error:
        if not any(phrase in str(error) for phrase in _SUBNET_IN_USE_ERRORS):
            raise
        return False
    return True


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
    """Whether it keeps the usual capabilities, because the node's processes and files may belong to other users."""
    capabilities: Collection[str] = ()
    """The Linux capabilities that it gets in addition to NET_ADMIN."""
    mounts_fuse: bool = False
    aliases: Sequence[str] = ()
    """Its other names in the network."""
    options: Mapping[str, Any] = field(default_factory=dict)
    """More keywords for the SDK."""


def create_container(client: DockerClient, spec: ContainerSpec) -> None:
    """Create and start a container. It always has the capability NET_ADMIN, to filter its own packets."""
    from docker.types import Mount

    volume = Mount(target=VOLUME, source=None, labels=dict(spec.labels))
    disks = [Mount(path, source=None, type="tmpfs", tmpfs_size=size) for path, size in spec.disks.items()]
    endpoint = client.api.create_endpoint_config(ipv4_address=spec.address, aliases=list(spec.aliases) or None)
    options: dict[str, Any] = {"hostname": spec.hostname, **spec.options}
    security_options = ["no-new-privileges"]
    if "SYS_ADMIN" in spec.capabilities:  # Docker's AppArmor profile forbids all mounts
        security_options.append("apparmor=unconfined")
    client.containers.create(
        spec.image,
        name=spec.name,
        labels=dict(spec.labels),
        cap_drop=None if spec.may_change_users else ["ALL"],
        cap_add=["NET_ADMIN", *sorted(spec.capabilities)],
        devices=[FUSE_DEVICE] if spec.mounts_fuse else None,
        security_opt=security_options,
        network=spec.network,
        networking_config={spec.network: endpoint},
        ports={f"{port}/tcp": (address, 0) for port, address in spec.published.items()},
        mounts=[volume, *disks],
        use_config_proxy=False,
        **options,
    ).start()


def limit_cpu(client: DockerClient, container: str, quota_us: int) -> None:
    """Limit the container's CPU time in every 100 ms; -1 lifts the limit."""
    client.api.update_container(container, cpu_period=PERIOD_US, cpu_quota=quota_us)


def published_port(client: DockerClient, container: str, port: int) -> int:
    """Return the port of the engine's machine that leads to `port` of the container."""
    return int(client.containers.get(container).attrs["NetworkSettings"]["Ports"][f"{port}/tcp"][0]["HostPort"])


# -- what belongs to a run


def list_containers(client: DockerClient, run: str) -> list[str]:
    """Return the ids of the run's containers, running or not."""
    labelled = client.api.containers(all=True, filters=_run_filter(run))
    return [container["Id"] for container in labelled if _has_own_label(client, container)]


def _has_own_label(client: DockerClient, container: Mapping[str, Any]) -> bool:
    """Return whether a run has labelled the container itself.

    `docker commit` copies the labels of a node to an image, from which the user's own containers inherit them.
    """
    from docker.errors import NotFound

    run = container["Labels"][RUN_LABEL]
    try:
        inherited = client.images.get(container["ImageID"]).labels
    except NotFound:  # containerd deletes an image that loses its tag, but no container inherits a name
        return any(name.startswith(f"/{run}") for name in container["Names"])
    return bool(inherited.get(RUN_LABEL) != run)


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


def _candidate_subnets(client: DockerClient) -> list[IPv4Network]:
    """Return several candidates, since another harness may take the first."""
    return list(islice(free_subnets(list_taken_subnets(client)), _SUBNET_ATTEMPTS))


def list_taken_subnets(client: DockerClient) -> list[IPv4Network]:
    """Return the subnets of this machine's routes, and of the engine's networks."""
    of_engine = [subnet for network in client.networks.list() for subnet in list_subnets(network.attrs)]
    return _read_routed_networks() + of_engine


def list_subnets(network: Mapping[str, Any]) -> list[IPv4Network]:
    """Return the IPv4 subnets of a network that the engine describes."""
    pools = (network["IPAM"] or {}).get("Config") or []
    return [IPv4Network(pool["Subnet"], strict=False) for pool in pools if ":" not in pool.get("Subnet", ":")]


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
