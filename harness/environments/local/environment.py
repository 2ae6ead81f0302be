"""The `local` environment: nodes are processes of this machine, in a private namespace (`namespaces`).

Each node, with its agent, has a network namespace of its own in there (`network`), so it can run any program. It also
has a private /tmp (`mounts`).
"""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import ClassVar, TypeVar

import msgspec

from splitbrain.harness.agent.deadline import Deadline
from splitbrain.harness.agent.layers import remove_leftovers
from splitbrain.harness.agent.mounts import unmount
from splitbrain.harness.agent.processes.exec_supervisor import CommandResult
from splitbrain.harness.agent.processes.supervisor import read_log, shorten_log
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.environments.local import mounts, namespaces, staging, users
from splitbrain.harness.environments.local.network import NodeNetworks
from splitbrain.harness.environments.real.environment import AgentEnvironment
from splitbrain.harness.environments.real.helpers import HelperProgram
from splitbrain.harness.environments.real.rpc import Channel
from splitbrain.harness.environments.real.tasks import gather_all, run_in_thread, run_program
from splitbrain.harness.environments.temporary import ScratchDirectory, remove_abandoned
from splitbrain.harness.errors import HEAL_HINT, EnvironmentFailure, UsageError
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.variables import list_local_names
from splitbrain.harness.nodes.warnings import EVIDENCE, EVIDENCE_ADVICE, TEARDOWN
from splitbrain.harness.store import HELPER_DIRECTORIES
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.commands import read_setup_commands, read_start_commands

T = TypeVar("T")

_PREFIX = "splitbrain-local-"
_SHARED_MEMORY = "/dev/shm"
"""Nodes with libfaketime get their own, because it leaves files there when a process is killed."""
_SHARED_MEGABYTES = 64
_MOUNT_TIMEOUT_S = 10.0
_EXIT_TIMEOUT_S = 1.0
_NAMESPACE_TIMEOUT_S = 30.0

_PROBES = ("capabilities", "layer_obstacles")
"""The requests that try what the machine can do. They take half of the setup, and a run may have many clusters."""
_probe_replies: dict[str, object] = {}


class LocalEnvironment(AgentEnvironment):
    """An environment of real processes behind a real packet filter, without root and without containers."""

    name: ClassVar[str] = "local"
    capabilities = AgentEnvironment.capabilities - {Capability.CPU_QUOTA} | {Capability.LINK}
    _private_directory = "/tmp"

    def __init__(
        self,
        nodes: tuple[Node, ...],
        say: Callable[[str], None],
        system: System,
        directory: Path | None = None,
        disk_megabytes: int | None = None,
        clock: str = "node",
        layers: Collection[str] = (),
    ) -> None:
        """Nodes keep their files under `directory`, which stays; by default in a temporary one, which is removed."""
        super().__init__(nodes, say, system, disk_megabytes, clock, layers)
        self.passed_variables = list_local_names()
        self._directory = directory
        self._scratch: ScratchDirectory | None = None
        self._disks: list[str] = []
        self._networks: NodeNetworks | None = None
        self._private_tmps: dict[Node, mounts.PrivateTmp] = {}
        self._staged: staging.StagedDirectories | None = None
        self._aliases: Path | None = None
        """The directory in which the nodes' directories are mounted a second time, if other users need that."""

    @classmethod
    def why_unavailable(cls) -> str | None:
        return namespaces.why_unavailable()

    async def setup(self) -> None:
        """See `Machines.setup`. Raises `UsageError` outside the private namespace, or if the program is missing."""
        if not namespaces.is_inside():
            raise UsageError(
                "the local environment only works in its own namespace: start it with namespaces.reexecute"
            )
        await self.reclaim_unrecorded(self.say)
        self._networks = await self._create_networks()
        directories = await asyncio.to_thread(self._prepare_directories)
        for name, address in zip(self._machine_names, self._networks.addresses, strict=True):
            helper = self._listed_helpers.get(name)
            port = helper.port if helper else self._system.port
            locations = self._helper_locations if helper else self._locations
            locations[name] = NodeLocation(name, address, port, str(directories[name]), sys.executable)
        self._require_programs()
        if self._disk_megabytes is not None:
            await gather_all(
                self._mount_disk(location.data, self._disk_megabytes) for location in self._locations.values()
            )
        if self._clocks.uses_faketime:
            await self._mount_disk(_SHARED_MEMORY, _SHARED_MEGABYTES)
        await gather_all(map(self._create_private_tmp, self._machine_names))
        await self._connect_agents()
        await self._start_helpers()
        await self._layers.install()
        if self._layers.has_disk:
            await gather_all(map(self._share_disk, self.nodes))
        await gather_all(self._start_first_time(node) for node in self.nodes)

    def _require_programs(self) -> None:
        """Raise `UsageError` if a node's program is not installed. Unlike containers, this machine may lack it.

        Setup commands may create any program, so with them only the first of these is checked.
        """
        location, locations = self._adapter_arguments(self.nodes[0])
        setup = read_setup_commands(self._system, location, locations)
        for program, *_ in setup[:1] or read_start_commands(self._system, location, locations).values():
            self._require_program(program, location.directory)

    def _require_program(self, program: str, directory: str, path: str | None = None) -> None:
        if shutil.which(program, path=f"{path or os.environ.get('PATH', os.defpath)}:{directory}") is None:
            packages = " ".join(self._system.packages)
            hint = f": install it; Debian has it in {packages}" if packages else ""
            raise UsageError(f"--system {self._system.name}: {program} is not installed{hint}")

    async def _create_helper_program(self, name: str, command: list[str]) -> HelperProgram:
        helper = self._listed_helpers[name]
        if not command:
            raise UsageError(f"--system {self._system.name}: the helper {name} has only an image; use --env docker")
        if not helper.setup_commands and "/" not in command[0]:
            self._require_program(command[0], self._machines[name].directory, helper.variables.get("PATH"))
        await self._show_machine_tmp(name)
        return await super()._create_helper_program(name, command)

    async def _create_networks(self) -> NodeNetworks:
        """Create a network namespace for each node, joined by a bridge. Raises `UsageError` if the kernel refuses."""
        try:
            return await run_in_thread(
                "networks", lambda: NodeNetworks(len(self._machine_names)), Deadline(_NAMESPACE_TIMEOUT_S)
            )
        except OSError as error:
            reason = f"the kernel provides no bridge with {len(self.nodes)} network namespaces ({error.strerror})"
            raise UsageError(f"{reason}: load its modules bridge and veth, or choose another environment") from error

    def _prepare_directories(self) -> dict[str, Path]:
        """Create the machines' directories, in a scratch directory if none was given. Return where each sees its own.

        A program that switches to another user could not reach a directory below a private one, such as /root. If
        `mounts.mount_aliases` finds no place for an alias, `--store` must name a directory that all users can reach.
        """
        if self._directory is None:
            self._scratch = ScratchDirectory(_PREFIX)
            root = self._scratch.path
        else:
            root = self._directory.resolve()
        directories = self._list_directories(root)
        # The built-in Raft never switches.
        may_switch_user = users.has_other_users() and not self._system.supports_simulation
        try:
            for directory in directories:
                directory.mkdir(parents=True, exist_ok=True)
            if not staging.can_hold_sockets(root):
                self._staged = staging.StagedDirectories(directories, _PREFIX)
            if may_switch_user and not mounts.is_reachable_by_all(directories[0]):
                self._aliases = mounts.mount_aliases(directories)
        except OSError as error:
            raise EnvironmentFailure(f"cannot prepare the nodes' directories in {root}: {error.strerror}") from error
        return {path.name: self._aliases / path.name if self._aliases else path for path in directories}

    def _list_directories(self, root: Path) -> list[Path]:
        of_helpers = [root / HELPER_DIRECTORIES / name for name in self._listed_helpers]
        return [*(root / node for node in self.nodes), *of_helpers]

    async def _create_private_tmp(self, node: Node) -> None:
        """Create the node's mount namespace. It copies the current mounts, so all others must exist already."""
        self._private_tmps[node] = await _change_mounts(node, mounts.PrivateTmp)
        await self._show_machine_tmp(node)

    async def _show_machine_tmp(self, node: Node) -> None:
        """Show the node what is in the machine's /tmp now. The adapter may have put something there for it."""
        if (private_tmp := self._private_tmps.get(node)) is not None:
            await _change_mounts(node, private_tmp.show_machine_entries)

    async def _call_agent(self, node: Node, verb: str, **arguments: object) -> object:
        if verb not in _PROBES or self._directory is None:
            return await super()._call_agent(node, verb, **arguments)
        if (key := f"{self._directory / node} {verb} {arguments}") not in _probe_replies:
            _probe_replies[key] = await super()._call_agent(node, verb, **arguments)
        return _probe_replies[key]

    async def start(self, node: Node) -> None:
        await self._show_machine_tmp(node)
        await super().start(node)

    async def _execute(self, node: Node, command: list[str], stdin: str, timeout_s: float) -> CommandResult:
        await self._show_machine_tmp(node)
        return await super()._execute(node, command, stdin, timeout_s)

    async def _open_channel(self, node: Node, command: list[str]) -> Channel:
        log = Path(self._machines[node].directory, "agent.log")
        return await asyncio.to_thread(PipeChannel, [*self._command_prefix(node), *command], log, self._join_stop)

    def _join_stop(self) -> None:
        """Stop the run, because an agent got SIGTERM. A service manager may signal this process last."""
        self.has_stop_reached_nodes = True
        os.kill(os.getpid(), signal.SIGTERM)

    def _command_prefix(self, node: Node) -> list[str]:
        """Return the words that run a command in the node's namespaces."""
        assert self._networks is not None
        network = self._networks.command_prefix(self._machines[node].address)
        return [*network, *self._private_tmps[node].command_prefix()]

    async def _mount_disk(self, data: str, megabytes: int) -> None:
        """Mount a tmpfs, visible only in the namespace; the kernel removes it with the namespace."""
        await asyncio.to_thread(Path(data).mkdir, parents=True, exist_ok=True)
        options = f"size={megabytes}m,mode=0700"
        await run_program("mount", "-t", "tmpfs", "-o", options, "splitbrain", data, deadline_s=_MOUNT_TIMEOUT_S)
        self._disks.append(data)

    async def _share_disk(self, node: Node) -> None:
        """Show the node's disk layer to this process too, since an adapter may open the files of a local node."""
        await self._call_agent(node, "share_disk", pid=os.getpid())
        self._disks.append(self._locations[node].data)

    async def _unmount_disks(self) -> None:
        while self._disks:
            await asyncio.to_thread(unmount, Path(self._disks.pop()))

    async def _release_directories(self) -> None:
        """Close the nodes' mount namespaces, remove the aliases, and make the nodes' files removable for the user."""
        while self._private_tmps:
            self._private_tmps.popitem()[1].close()
        if self._aliases is not None:
            aliases = self._aliases
            self._aliases = None
            unmount(aliases)
        if self._staged is not None:
            staged = self._staged
            self._staged = None
            await asyncio.to_thread(staged.restore)
        await self.reclaim(self.cleanup_record(), self.say)

    def _kept_directories(self) -> list[str]:
        """Return the directories of the nodes and the helpers, if they stay after the run."""
        return [] if self._directory is None else [*map(str, self._list_directories(self._directory.resolve()))]

    async def teardown(self) -> bool:
        await self._begin_teardown()
        clean = True
        for step in (self._clean_up_nodes, self._unmount_disks, self._release_directories, self._remove_scratch):
            try:
                await step()
            except (EnvironmentFailure, OSError) as error:
                self.warnings.add(TEARDOWN, f"teardown: {error}", HEAL_HINT)
                clean = False
        self._disconnect_agents()
        if self._networks is not None:
            self._networks.close()
            self._networks = None
        return clean

    async def _describe_leftovers(self) -> str:
        return f"its processes end with this process, and {HEAL_HINT}"

    def cleanup_record(self) -> Mapping[str, object]:
        return {"directories": self._kept_directories()}  # the kernel removes the namespace and everything in it

    @classmethod
    async def reclaim(cls, record: Mapping[str, object], say: Callable[[str], None]) -> None:
        directories = msgspec.convert(record.get("directories", []), list[str])
        await asyncio.to_thread(users.restore_ownership, directories)
        for directory in directories:
            await asyncio.to_thread(remove_leftovers, Path(directory))
            await asyncio.to_thread(shorten_log, Path(directory, "node.log"))

    @classmethod
    async def reclaim_unrecorded(cls, say: Callable[[str], None]) -> None:
        await asyncio.to_thread(remove_abandoned, _PREFIX, say)

    async def _remove_scratch(self) -> None:
        if self._scratch is not None:
            scratch = self._scratch
            self._scratch = None
            await asyncio.to_thread(scratch.remove)

    async def fetch(self, directory: Path) -> None:
        """See `Machines.fetch`. Usually the files have been in the right place from the start."""
        await self._adapter_helpers.save_logs(directory)
        if self._adapter_helpers.has_failed_setup:
            return
        for node in self._list_connected_nodes():
            location = self._locations[node]
            (directory / node).mkdir(parents=True, exist_ok=True)
            for source in (Path(location.directory, name) for name in self._system.logs):
                try:
                    await asyncio.to_thread(_copy_log, source, directory / node / source.name)
                except shutil.SameFileError:
                    continue
                except OSError as error:
                    self.warnings.add(EVIDENCE, f"{node}: no {source.name}: {error.strerror}", EVIDENCE_ADVICE)
            await self._fetch_times(node, directory)


def _copy_log(source: Path, target: Path) -> None:
    """Copy a log as `shutil.copyfile` does, but leave out the freed middle of a node's output."""
    is_same_file = target.exists() and source.samefile(target)
    if source.name == "node.log" and not is_same_file:
        target.write_bytes(read_log(source))
    else:
        shutil.copyfile(source, target)


async def _change_mounts(node: Node, work: Callable[[], T]) -> T:
    """Return the result of `work`, which moves its thread into the node's mount namespace."""
    try:
        return await run_in_thread("mounts", work, Deadline(_NAMESPACE_TIMEOUT_S))
    except OSError as error:
        raise EnvironmentFailure(f"{node}: cannot prepare a private /tmp: {error.strerror or 'timeout'}") from error


class PipeChannel:
    """The stdin and stdout of an agent that is a child of this process; see `rpc.Channel`."""

    def __init__(self, command: list[str], log: Path, on_sigterm: Callable[[], None] = lambda: None) -> None:
        """Start the agent with `command`, appending its stderr to `log`. `on_sigterm` is called if SIGTERM ends it."""
        self._on_sigterm = on_sigterm
        with log.open("ab") as errors:
            # In its own session, because Ctrl-C in a terminal is for the harness, which needs the agent to clean up.
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, start_new_session=True, bufsize=0
            )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._input = self._process.stdin
        self._output = self._process.stdout.fileno()

    def send(self, data: bytes) -> None:
        try:
            self._input.write(data)
        except ValueError as error:  # closed meanwhile
            raise BrokenPipeError(str(error)) from error

    def receive(self) -> bytes:
        data = os.read(self._output, 1 << 16)
        if not data:
            with suppress(subprocess.TimeoutExpired):
                if self._process.wait(_EXIT_TIMEOUT_S) == -signal.SIGTERM:
                    self._on_sigterm()
        return data

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._input.close()
