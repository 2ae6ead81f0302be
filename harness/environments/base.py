"""The interfaces of an environment, which runs the nodes of a test and injects faults into them.

    interface     provides                  used by
    Runtime       time and tasks            the driver, and all code that waits
    Connections   requests to nodes         clients
    FaultActions  fault injection, repair   faults
    Machines      setup, teardown, logs     the runner
    Programs      files, roles, upgrades    faults, if the nodes are programs
    Helpers       services that nodes use   faults, if the system has helpers
    Deployment    a project's own start     the runner, if a team's own project is tested

`Runtime` and `Connections` are in `nodes.runtime`. Most interfaces extend `Runtime`, because any interaction with a
node involves waiting. Code takes the smallest interface that it needs; only the runner and the live cluster take an
`Environment`.

The suite in tests/conformance runs against every implementation.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar, NamedTuple, TypeVar

import msgspec

from splitbrain.harness.agent.log_search.stream import SearchedLog
from splitbrain.harness.agent.measurements import (
    Listener,
    Measurement,
    PortUse,
    ProcessCounts,
    ProcessExit,
    ProcessSample,
    SchedulerSample,
)
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.environments.crash_recorder import CrashRecorder
from splitbrain.harness.environments.digest import Digest
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.environments.points import CrashPoints, PointNames, PointWatch, RequestProxies
from splitbrain.harness.environments.settings import ClockSetting as ClockSetting
from splitbrain.harness.environments.settings import DiskSetting as DiskSetting
from splitbrain.harness.environments.settings import PacketFilter as PacketFilter
from splitbrain.harness.environments.stray_data import StrayDataSearch
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.capabilities import Capability as Capability
from splitbrain.harness.nodes.location import SHUTDOWN_TIMEOUT_S
from splitbrain.harness.nodes.runtime import Connections, Runtime
from splitbrain.harness.nodes.runtime import Node as Node
from splitbrain.harness.nodes.warnings import Warnings

Pair = tuple[Node, Node]
"""A direction of the network: (source, destination)."""

Grudge = Mapping[Node, frozenset[Node]]
"""Whose packets each node drops: destination -> sources (Jepsen's grudge)."""

FaultControl = Callable[..., Coroutine[Any, Any, object]]
"""Carries out `NodeLocation.stop` or the like, given the names of the fault, node and method, and its arguments."""

StartNode = Callable[[Node], Awaitable[None]]
"""Starts a node through the cluster, which records that."""

M = TypeVar("M", bound=Measurement)


class NodeObservation(msgspec.Struct, frozen=True):
    """The state of a node as seen from outside, without sending a request to its service."""

    pid: int | None = None
    """None if the process is not running. In the simulator, the number of its starts."""
    paused: bool = False
    """Whether all of its processes are stopped, including all that listen on its port (`PortUse`)."""
    caught: Mapping[PacketFilter, int] = {}
    """The active packet filters, each with the number of packets that it has dropped or queued, excluding probes."""
    probes: int = 0
    """How many probes (`FaultActions.probe_links`) a partition has dropped at this node."""
    measured: tuple[Measurement, ...] = ()
    """Evidence that is specific to one kind of fault."""
    member: str = ""
    """The name of the cluster member whose data the node holds."""
    roles: Mapping[str, NodeObservation] = {}
    """The processes of each role, if the node has roles. The node's own `pid` is then that of any running role."""
    is_upgraded: bool = False

    def get(self, kind: type[M]) -> M:
        """Return the measurement of that kind; its default value if none was taken."""
        return next((measurement for measurement in self.measured if isinstance(measurement, kind)), kind())


class Obstacle(NamedTuple):
    """A reason why even a correct cluster may not have served its clients since a given time."""

    reason: str
    since_ns: int = 0


class Doubt(NamedTuple):
    """A reason why the clients of even a correct system may get wrong answers or no answers.

    If `reaches_nodes` is set, the nodes may fail for that reason too.
    """

    reason: str
    reaches_nodes: bool


class Dependency(NamedTuple):
    """A helper that a node connects to, or that the project declares as its dependency.

    `dropped` counts the packets between the two that the current partition has dropped.
    """

    helper: str
    is_declared: bool
    dropped: int


class Shutdown(NamedTuple):
    """The outcome of a graceful stop. A node `was_killed` if it did not exit in time."""

    was_running: bool
    was_killed: bool = False


class HelperProcess(ABC):
    """The process of one helper. Every method may raise `EnvironmentFailure`."""

    @abstractmethod
    async def start(self) -> None:
        """Start the helper on its existing data, unless it is running."""

    @abstractmethod
    async def kill(self) -> bool:
        """SIGKILL the helper. Return whether it was running."""

    @abstractmethod
    async def pause(self) -> None:
        """SIGSTOP the helper, if it is running."""

    @abstractmethod
    async def resume(self) -> None:
        """SIGCONT the helper, if it is paused."""

    @abstractmethod
    async def sample(self) -> ProcessSample:
        """Return whether the helper is running, and whether it is paused."""

    @abstractmethod
    async def is_ready(self) -> bool:
        """Return whether the helper can serve requests, as far as that can be told."""


class Helpers(ABC):
    """The helpers of a run: services that the nodes use, and that are not under test. See `FaultActions` for errors."""

    proxies: RequestProxies | None = None
    """None if the run has no link layer. Final after `Machines.setup`."""

    @abstractmethod
    def list_separable(self) -> tuple[str, ...]:
        """Return the helpers that a network fault can separate from the nodes."""

    @abstractmethod
    async def list_dependencies(self, node: Node) -> Sequence[Dependency]:
        """Return the helpers on which the node depends. One that only connects to the node is not among them."""

    @abstractmethod
    async def list_unused(self) -> Collection[str]:
        """Return the helpers to which no node has connected, even through another helper, as far as that is known."""

    @abstractmethod
    async def cut(self, helpers: Collection[str], deaf: Collection[Node], mute: Collection[Node]) -> None:
        """Drop the packets from the helpers to exactly the `deaf` nodes, and from exactly the `mute` ones to them."""

    @abstractmethod
    async def shape(self, helpers: Collection[str], traffic: Mapping[Node, Traffic]) -> None:
        """Do what `FaultActions.shape` does, but to the packets from these helpers. Either call replaces the other."""

    @abstractmethod
    def find_process(self, helper: str) -> HelperProcess:
        """Return the helper's process. To kill it or to start it, use the methods below."""

    @abstractmethod
    async def kill(self, helper: str) -> bool:
        """Kill the helper, whose absence is then no failure of the environment. Return whether it was running."""

    @abstractmethod
    async def start(self, helper: str) -> None:
        """Start a helper that was killed."""


class FaultActions(Runtime):
    """The primitives that inject and undo faults. Every action may raise `EnvironmentFailure`.

    All are idempotent except `redeliver_packets`, and `wipe`, which picks a new member name each time. Only `start`,
    `stop` and `kill` start or end a process, and only `cluster.nodes` calls them after the setup.
    """

    nodes: tuple[Node, ...]
    capabilities: frozenset[Capability]
    """The faults that can be injected. Final after `Machines.setup`, which removes those that the machines lack."""
    helpers: Helpers | None = None
    """None if the system has no helpers."""

    async def find_obstacles(self) -> Mapping[str, str]:
        """Return the capabilities, and the kinds such as `disk:full`, that do not work here, each with the reason."""
        return {}

    def follow(self, kinds: Collection[str], notify: Callable[[Node, str, int], None]) -> None:
        """Call `notify(node, kind, time_ns)` for each new trace event of these kinds. Replaces the previous
        subscription.
        """

    def follow_logs(self, patterns: Collection[str], notify: Callable[[Node, str, str], None]) -> None:
        """Call `notify(node, pattern, line)` when a node logs a line that matches one of these regular expressions.

        Replaces the previous subscription. Of several matches in quick succession, only the last may be reported.
        """

    # -- processes

    @abstractmethod
    async def start(self, node: Node) -> None:
        """Start the node on its existing data, unless it is running. Of a node with roles, start those that are not."""

    @abstractmethod
    async def stop(self, node: Node, timeout_s: float = SHUTDOWN_TIMEOUT_S) -> Shutdown:
        """Shut the node down gracefully, and kill it if it has not exited after `timeout_s`."""

    @abstractmethod
    async def kill(self, node: Node) -> bool:
        """SIGKILL the node; what it had written stays. Return whether it was running."""

    @abstractmethod
    async def pause(self, node: Node) -> bool:
        """SIGSTOP the node, which keeps its memory and sockets. Return whether it was running."""

    @abstractmethod
    async def resume(self, node: Node) -> None:
        """SIGCONT the node, if it is paused."""

    def roles(self) -> Collection[str]:
        """Return the roles that any node has. Final after `Machines.setup`."""
        return ()

    @abstractmethod
    async def slow(self, node: Node, share: float) -> None:
        """Stop the node for this fraction of every 100 ms; 0 removes the fault."""

    async def throttle(self, node: Node, quota_ms: float) -> None:
        """Limit the CPU time of the node's machine to `quota_ms` in every 100 ms; 0 removes the limit."""
        raise EnvironmentFailure(f"{node}: CPU quotas are not supported here")

    @abstractmethod
    async def consume_memory(self, node: Node, megabytes: int) -> None:
        """Allocate this much memory on the node's machine; 0 releases it."""

    # -- network

    @abstractmethod
    async def cut(self, grudge: Grudge) -> None:
        """Drop packets along `grudge`, which replaces the previous one."""

    async def heal(self) -> None:
        """Remove the partition, so that all nodes can reach each other."""
        await self.cut({})

    async def isolate(self, node: Node | None) -> None:
        """Drop all packets between the node and its peers, independently of the grudge; None removes the isolation."""
        raise EnvironmentFailure(f"{node}: cannot be isolated here")

    async def redeliver_packets(self, node: Node, within_s: float) -> bool:
        """Redeliver old packets to the node at random times within `within_s`. Return whether there were any."""
        raise EnvironmentFailure(f"{node}: packets cannot be replayed here")

    @abstractmethod
    async def cut_clients(self, nodes: Iterable[Node]) -> None:
        """Make exactly these nodes drop the packets to their service's port that do not come from their peers."""

    @abstractmethod
    async def shape(self, traffic: Mapping[Node, Traffic]) -> None:
        """Shape the packets that exactly these nodes receive from their peers."""

    @abstractmethod
    async def probe_links(self, pairs: Iterable[Pair]) -> frozenset[Pair]:
        """Send probes, which bypass shaping, and return the pairs that no partition separates."""

    async def find_active_links(self) -> frozenset[Pair] | None:
        """Watch traffic briefly, and return the pairs between which the system sent a packet; None if unsupported."""
        return None

    async def find_nodes_with_clients(self) -> frozenset[Node]:
        """Watch traffic briefly, and return the nodes at which `cut_clients` would have dropped a client's packet."""
        return frozenset(self.nodes)

    # -- clocks and disks

    @abstractmethod
    async def set_clock(self, node: Node, setting: ClockSetting) -> None:
        """Set the node's clock, running or not. Like a real clock it survives a restart of the node."""

    @abstractmethod
    async def set_disk(self, node: Node, setting: DiskSetting) -> None:
        """Set how the node's disk behaves from the next write on, whether the node is running or not.

        With the disk layer, the node must be down when a corruption begins, and when a fault ends that is `volatile`
        or `causes_errors`.
        """

    @property
    def points(self) -> CrashPoints | None:
        """The points of the nodes; None without the disk layer and the link layer. Final after `Machines.setup`."""
        return None

    # -- members

    @abstractmethod
    async def wipe(self, node: Node) -> None:
        """Remove the data of a node that is down. It next starts as a new member of the cluster."""

    @abstractmethod
    def member(self, node: Node) -> tuple[str, str]:
        """Return the name and `host:port` of the node's member. A founding or simulated member has an empty address."""


class Machines(Runtime):
    """The machines of a run: setup, observation, logs and teardown."""

    name: ClassVar[str]
    nodes: tuple[Node, ...]
    is_formed: bool = False
    """Whether the nodes are a cluster already, which must not be formed again."""
    first_start_watch: PointWatch | None = None
    """Set this before `setup` to test the first start: only a node's setup is made durable, and a node may be held."""

    @classmethod
    @abstractmethod
    def why_unavailable(cls) -> str | None:
        """Return in one line why this environment cannot be used here; None if it can. Quick, and changes nothing."""

    @abstractmethod
    async def setup(self) -> None:
        """Clean up after dead harnesses, prepare the machines and start every node, without waiting for a leader.

        Raises `UsageError` if that is impossible here, `EnvironmentFailure` if it failed.
        """

    async def continue_startup(self, restart: StartNode) -> str | None:
        """After `setup`, start what had to wait for the nodes. Return what is not ready yet; None if all is."""
        return None

    async def restart_exited(self, nodes: Collection[Node], restart: StartNode, is_startup: bool = False) -> bool:
        """Restart those of the nodes that have exited, if their deployment does so. Return whether it does for any."""
        return False

    @property
    def may_have_old_data(self) -> bool:
        """Whether the nodes may begin with keys that an earlier run has written."""
        return self.is_formed

    @classmethod
    def why_no_layers(cls, service: str | None) -> str | None:
        """Return why nodes can never have a disk or clock layer here; None if they may. `service` is the system's."""
        return None

    @classmethod
    def why_no_data(cls, service: str | None) -> str | None:
        """Return why faults must not touch the nodes' data here; None if the run creates their directories."""
        return None

    stray_data: StrayDataSearch | None = None
    """None if the nodes' files cannot be seen."""

    async def sync_baseline(self) -> None:
        """Have the layers forget the start: no clock was read and, without `first_start_watch`, all is durable."""

    async def find_layer_failure(self, needs_disk: bool = False) -> str | None:
        """Return how a layer or a helper has failed, so that the run says nothing about the system; else None.

        At the end of a run, `needs_disk` also asks whether the disk faults could reach the system at all.
        """
        return None

    async def describe_stray_data(self) -> str | None:
        """Describe data that the power failures did not reach, because it is outside `node.data`; else None."""
        files = self.stray_data and await self.stray_data.find()
        return str(files) if files else None

    async def find_recovery_obstacle(self, served_ns: int) -> Obstacle | None:
        """Return what may keep even a correct cluster from recovering, given when it last served a client."""
        return None

    async def find_unused(self) -> Mapping[str, str]:
        """Return the faults that act on something that the nodes have never used, each with the evidence of that."""
        return {}

    @abstractmethod
    async def teardown(self) -> bool:
        """Stop and remove everything that `setup` made, and return whether all of it is gone.

        Safe after a failed `setup`, and twice. What cannot be removed is a warning, not an error.
        """

    @abstractmethod
    def cleanup_record(self) -> Mapping[str, object] | None:
        """Return the JSON that `reclaim` needs if this process dies; None if no undo log is needed."""

    @classmethod
    async def reclaim(cls, record: Mapping[str, object], say: Callable[[str], None]) -> None:
        """Remove the resources of a dead run, given its `cleanup_record`, and report each removal in one line.

        The record also has the key `stopped`, with the nodes that the run has shut down and not started again.
        Raises `EnvironmentFailure` if something could not be removed; the call may then be repeated.
        """

    @classmethod
    async def reclaim_unrecorded(cls, say: Callable[[str], None]) -> None:
        """Remove resources of dead harnesses that have no undo log, and report each removal in one line."""

    @abstractmethod
    async def observe(self, node: Node) -> NodeObservation:
        """Return the current externally visible state of the node."""

    async def is_running(self, node: Node) -> bool:
        """Return whether the node's process exists, or that of each of its roles; a paused one does."""
        observation = await self.observe(node)
        return all(process.pid is not None for process in (observation, *observation.roles.values()))

    async def find_port_use(self, node: Node) -> PortUse:
        """Return what listens on the port of the node's service, or where the node listens instead."""
        return (await self.observe(node)).get(PortUse)

    async def orphaned_listeners(self, node: Node) -> Sequence[Listener]:
        """Return the processes that still listen on the node's port after the node's main process has exited."""
        return ()

    async def unexpected_exits(self, node: Node) -> Sequence[ProcessExit]:
        """Return the exits of the node's process that the harness did not cause."""
        return ()

    @abstractmethod
    async def count_processes(self, node: Node) -> Mapping[str, ProcessCounts]:
        """Return the starts and stops that the harness has caused, as their supervisor saw them, by role."""

    async def last_log_line(self, node: Node) -> str | None:
        """Return the last line that the node printed; None if it printed nothing."""
        return None

    async def count_printed_bytes(self, node: Node) -> int:
        """Return exactly how much the node has printed so far."""
        return (await self.sample_process(node)).log_bytes

    async def sample_process(self, node: Node) -> ProcessSample:
        """Return the state of the node's process and the length of its log. On real nodes, cheaper than `observe`."""
        observation = await self.observe(node)
        return ProcessSample(observation.pid is not None, observation.paused)

    async def sample_scheduler(self, node: Node) -> SchedulerSample | None:
        """Return how long the node has waited for a processor; None if it is down, or if that cannot be measured."""
        return None

    @abstractmethod
    async def fetch(self, directory: Path) -> None:
        """Copy each node's log and trace to `directory/<node>/`; what is missing is a warning."""

    async def search_logs(self, node: Node) -> Mapping[str, SearchedLog] | None:
        """Return the reports and the fatal lines that the node has logged so far, by log. Call `fetch` first.

        A log that is not in the result has not been searched. The result is None if the node has never been a program.
        """
        return None

    def get_log_times(self) -> Mapping[Node, LogTimes]:
        """Return when the nodes' logs grew, unless `fetch` saves that."""
        return {}


class Programs(ABC):
    """The actions that are possible only if the nodes are programs with files. Each may raise `EnvironmentFailure`."""

    crashes: CrashRecorder
    upgrade_timeout_s = 30.0
    """How long the old version may take to exit before an upgrade kills it. Kubernetes allows the same."""

    @abstractmethod
    async def kill_role(self, node: Node, role: str) -> bool:
        """SIGKILL only the processes of this role. Return whether the node was running it."""

    @abstractmethod
    async def pause_role(self, node: Node, role: str) -> bool:
        """SIGSTOP only the processes of this role. Return whether the node was running it."""

    @abstractmethod
    async def upgrade(self, node: Node) -> None:
        """Let a node that is down run the new version, on the same data, from its next start on."""

    @abstractmethod
    def describe_version(self, node: Node) -> str:
        """Return the command or the image with which the node was last started."""

    @abstractmethod
    async def clear(self, node: Node) -> int:
        """Delete the data of a node that is down. Return the number of files. Needs `Capability.DATA`."""

    @abstractmethod
    async def prepare(self, node: Node) -> None:
        """After `clear`, write the node's files and run its setup commands again."""

    @abstractmethod
    async def find_files(self, node: Node, kind: str, pattern: str) -> Sequence[str]:
        """Return the files that `damage_file` may choose; see `agent.data_files`. Needs `Capability.DATA`."""

    @abstractmethod
    async def copy_files(self, node: Node, pattern: str) -> None:
        """Save the copies to which `damage_file` rolls back."""

    @abstractmethod
    async def damage_file(self, node: Node, kind: str, pattern: str, seed: int) -> str | None:
        """Durably damage one file of a node that is down, and describe that. Return None if there is no such file."""

    @abstractmethod
    async def read_file(self, node: Node, name: str) -> bytes | None:
        """Return the content of a file in the node's directory; None if there is no such file."""

    @abstractmethod
    async def write_file(self, node: Node, name: str, data: bytes) -> None:
        """Create or overwrite a file in the node's directory."""

    @abstractmethod
    async def call_fault(self, name: str, method: str, node: Node, control: FaultControl) -> object:
        """Call `start` or `stop` of a custom fault where the adapter runs; see `systems.fault_methods`."""

    async def identify_images(self) -> Sequence[str]:
        """Return a digest of the content of each of the system's own images."""
        return ()


class Deployment(ABC):
    """The interface of an environment whose nodes are services of a team's project. The other services are helpers."""

    @abstractmethod
    def take_startup_exits(self) -> Sequence[tuple[Node, ProcessExit]]:
        """Return the exits before any fault after which a restart policy starts the node again, with their times.

        Each is returned only once. They all remain among the `unexpected_exits`.
        """

    @abstractmethod
    def abandon_jobs(self) -> bool:
        """Let `continue_startup` no longer wait for helpers that may never finish. Return whether it did for any."""

    @abstractmethod
    async def find_distortion(self) -> str | None:
        """Return how the run's changes to the project may have broken a correct system; None if nothing shows that."""

    @abstractmethod
    async def list_doubts(self) -> Sequence[Doubt]:
        """Return the run's changes to the project that may explain a failure, but take nothing from a pass."""


class Environment(Machines, FaultActions, Connections):
    """The place where the nodes of a test run, such as the simulator, containers or SSH hosts.

    An environment starts and observes the nodes, connects clients to them, and provides the primitives from which
    faults are made. Create a new environment for each run. Call `setup` before using it, and `teardown` afterwards.
    """

    capabilities = frozenset(Capability) - {Capability.PACKET_REPLAY, Capability.LINK}
    images: Mapping[str, str] = {}
    """After `setup`: the ids of the images that nodes and helpers run in, by name, by service or by node."""
    passed_variables: Sequence[str] | None = None
    """The names of the shell's variables that nodes and helpers get; None if the nodes are not programs."""

    def __init__(self, nodes: tuple[Node, ...], say: Callable[[str], None]) -> None:
        """`say` takes one-line notices of progress, such as what is being built. Problems go to `warnings`."""
        self.nodes = nodes
        self.say = say
        self.warnings = Warnings(say)
        self.point_names = PointNames()
        """A run that may have secrets replaces this before `setup`."""
        self.address_changes = 0
        """How often a node's address has changed. Clients that were created earlier may have the wrong one."""

    @property
    def admin_connections(self) -> Connections:
        """Connections for the harness's own requests to nodes, as opposed to those of clients."""
        return self

    @property
    def digest(self) -> Digest | None:
        """Return the digest of everything that happened, if a seed reproduces the run; None on real time."""
        return None

    def list_versions(self) -> Mapping[str, str]:
        """After teardown, return the versions of Python and of the libraries on which the digest depends, by name."""
        return {}

    def find_outside_state(self) -> str | None:
        """Return a file in which a simulated node keeps state from one run to the next, if there is one."""
        return None
