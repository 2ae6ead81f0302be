"""The helpers of real nodes: the filters between nodes and helpers, and the helpers that an adapter lists.

Each of an adapter's helpers has a machine and an agent, as a node does. But the environment does not list it among its
`nodes`, so it gets no clients, audits or layers. `compose.running.helpers` has the helpers of a Compose project.
"""

from __future__ import annotations

import asyncio
import secrets
from abc import abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.agent.measurements import PortUse, ProcessSample
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.agent.processes.exec_supervisor import CommandResult
from splitbrain.harness.environments.base import Dependency, Environment, HelperProcess, Helpers, Node
from splitbrain.harness.environments.real.commands import execute, require_setup_success
from splitbrain.harness.environments.real.evidence import read_observation
from splitbrain.harness.environments.real.filters import NodeFilters
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.environments.real.transfer import FileTransfer
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.location import to_argv
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.nodes.variables import add_passed_variables
from splitbrain.harness.nodes.warnings import EVIDENCE, EVIDENCE_ADVICE
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import HELPER_LOGS
from splitbrain.harness.systems.helpers import Helper

_POLL_S = 0.05
_READY_COMMAND_TIMEOUT_S = 10.0


class FilteredHelpers(Helpers):
    """Helpers whose packets the nodes' agents filter. `get_addresses` returns the address of each helper."""

    def __init__(self, filters: NodeFilters, get_addresses: Callable[[], Mapping[str, str]]) -> None:
        self.killed: set[str] = set()
        """The helpers that a fault has killed, and that have not been started again."""
        self._process_lock = asyncio.Lock()
        """Held during a look at a helper's process, so that no kill can pass for an exit."""
        self._filters = filters
        self._get_addresses = get_addresses

    async def kill(self, helper: str) -> bool:
        async with self._process_lock:
            self.killed.add(helper)
        return await self.find_process(helper).kill()

    async def start(self, helper: str) -> None:
        await self.find_process(helper).start()
        self.killed.discard(helper)

    async def cut(self, helpers: Collection[str], deaf: Collection[Node], mute: Collection[Node]) -> None:
        await self._filters.cut_helpers(self._find_addresses(helpers), deaf, mute)

    async def shape(self, helpers: Collection[str], traffic: Mapping[Node, Traffic]) -> None:
        await self._filters.shape(traffic, self._find_addresses(helpers))

    def _find_addresses(self, helpers: Collection[str]) -> list[str]:
        known = self._get_addresses()
        if unknown := {*helpers} - known.keys():
            raise EnvironmentFailure(f"the system has no helper {short(min(unknown))}")
        return sorted({known[name] for name in helpers})


class HelperProgram(HelperProcess):
    """The process of one of an adapter's helpers. The agent on its machine writes its files, and watches its port."""

    def __init__(self, name: str, helper: Helper, call_agent: AgentCall) -> None:
        self.name = name
        self.helper = helper
        self._call_agent = call_agent

    async def is_ready(self) -> bool:
        if not await self._call_agent(self.name, "is_port_open"):
            return False
        if not self.helper.ready_command:
            return True
        result = await self.execute(to_argv(self.helper.ready_command), "", _READY_COMMAND_TIMEOUT_S)
        return result.status == 0

    async def describe_wait(self) -> str:
        """Return what a running helper still lacks to be ready."""
        if await self._call_agent(self.name, "is_port_open"):
            return "its `ready_command` still fails"
        observation = await read_observation(self._call_agent, self.name)
        if elsewhere := observation.get(PortUse).elsewhere:
            return f"it listens on {', '.join(elsewhere)}, but the nodes need it on 0.0.0.0:{self.helper.port}"
        return f"nothing listens on its port {self.helper.port}"

    @abstractmethod
    async def execute(self, command: list[str], stdin: str, timeout_s: float) -> CommandResult:
        """Run a command in the helper's directory, with its variables."""

    @abstractmethod
    async def read_last_line(self) -> str | None:
        """Return the last line that the helper has printed, if any."""

    @abstractmethod
    async def save_log(self, target: Path) -> None:
        """Copy what the helper has printed to a file. May also raise OSError."""


class AgentProgram(HelperProgram):
    """A helper that its agent runs as it would run a node."""

    def __init__(
        self, name: str, helper: Helper, command: list[str], call_agent: AgentCall, environment: Environment
    ) -> None:
        super().__init__(name, helper, call_agent)
        self._command = command
        self._environment = environment

    async def start(self) -> None:
        variables = add_passed_variables(self.helper.variables)
        await self._call_agent(self.name, "start", command=self._command, variables=variables)

    async def kill(self) -> bool:
        return await self._call_agent(self.name, "kill", request=secrets.token_hex(8)) is not None

    async def pause(self) -> None:
        await self._call_agent(self.name, "pause")

    async def resume(self) -> None:
        await self._call_agent(self.name, "resume")

    async def sample(self) -> ProcessSample:
        return msgspec.convert(await self._call_agent(self.name, "sample"), ProcessSample)

    async def execute(self, command: list[str], stdin: str, timeout_s: float) -> CommandResult:
        variables = dict(self.helper.variables)
        return await execute(self._environment, self._call_agent, self.name, command, variables, stdin, timeout_s)

    async def read_last_line(self) -> str | None:
        return msgspec.convert(await self._call_agent(self.name, "last_words"), str | None)

    async def save_log(self, target: Path) -> None:
        await FileTransfer(self._call_agent).download(self.name, "node.log", target)


class AdapterHelpers(FilteredHelpers):
    """The helpers that an adapter lists. Every node depends on each of them.

    `machine_filters` reach the helpers' machines as well as the nodes, since a helper may be a proxy for another.
    """

    def __init__(
        self,
        environment: Environment,
        filters: NodeFilters,
        machine_filters: NodeFilters,
        get_addresses: Callable[[], Mapping[str, str]],
        transfer: FileTransfer,
    ) -> None:
        super().__init__(filters, get_addresses)
        self.programs: dict[str, HelperProgram] = {}
        """The helpers whose setup has begun."""
        self._started: set[str] = set()
        self._ready: set[str] = set()
        self._environment = environment
        self._machine_filters = machine_filters
        self._is_watching = False
        self._transfer = transfer

    def list_separable(self) -> tuple[str, ...]:
        return tuple(sorted(self._get_addresses()))

    async def list_dependencies(self, node: Node) -> Sequence[Dependency]:
        dropped = (await self._filters.measure_helpers(node)).dropped
        return [Dependency(name, True, dropped.get(address, 0)) for name, address in self._get_addresses().items()]

    async def watch_contacts(self) -> None:
        """Notice who connects to each helper. A program may do that only once, as soon as it starts."""
        await self._machine_filters.watch_contacts(sorted(self._get_addresses().values()))
        self._is_watching = True

    async def list_unused(self) -> Collection[str]:
        if not self._is_watching:
            return ()
        unused = dict(self._get_addresses())
        users = list(self._environment.nodes)
        while users and unused:
            contacted = (await self._machine_filters.measure_helpers(users.pop())).contacted
            for helper in [name for name, address in unused.items() if address in contacted]:
                del unused[helper]
                users.append(helper)
        return unused.keys()

    def find_process(self, helper: str) -> HelperProcess:
        if helper not in self.programs:
            raise EnvironmentFailure(f"the system has no helper {short(helper)}")
        return self.programs[helper]

    async def set_up(self, program: HelperProgram, timeout_s: float) -> None:
        """Prepare a helper, start it, and wait until it is ready. Raises `EnvironmentFailure`."""
        environment = self._environment
        name = program.name
        self.programs[name] = program
        for file, text in program.helper.files.items():
            await self._transfer.write_text(name, file, text)
        for command in map(to_argv, program.helper.setup_commands):
            result = await program.execute(command, "", timeout_s)
            require_setup_success(f"the helper {name}", command, result, timeout_s)

        await program.start()
        self._started.add(name)
        deadline_ns = environment.now_ns() + int(timeout_s * 1e9)
        while not await program.is_ready():
            if failure := await self._describe_exit(program):
                raise EnvironmentFailure(failure)
            if environment.now_ns() >= deadline_ns:
                problem = f"the helper {name} was not ready within {timeout_s:g} s: {await program.describe_wait()}"
                raise EnvironmentFailure(f"{problem}; if it needs longer, raise {describe_setting('startup_timeout')}")
            await environment.sleep(_POLL_S)
        self._ready.add(name)

    @property
    def has_failed_setup(self) -> bool:
        """Whether a helper has never become ready, so that no node was started."""
        return not self._ready.issuperset(self.programs)

    async def find_failure(self) -> str | None:
        """Describe a helper that has exited by itself. The nodes cannot be blamed for what follows from that."""
        for program in self.programs.values():
            try:
                if failure := await self._describe_exit(program):
                    return failure
            except EnvironmentFailure as error:
                return f"the helper {program.name} could not be checked: {error}"
        return None

    async def _describe_exit(self, program: HelperProgram) -> str | None:
        name = program.name
        async with self._process_lock:
            if name in self.killed or name not in self._started or (await program.sample()).is_running:
                return None
        last_line = short(await program.read_last_line() or "nothing", 300)
        return f"the helper {name} has exited, and last printed: {last_line}; see {HELPER_LOGS}/{name}.log"

    async def save_logs(self, directory: Path) -> None:
        """Save the logs in the run's directory, and warn of each log that cannot be saved."""
        for name in sorted(self._started):
            target = directory / HELPER_LOGS / f"{name}.log"
            try:
                target.parent.mkdir(exist_ok=True)
                await self.programs[name].save_log(target)
            except (EnvironmentFailure, OSError) as error:
                self._environment.warnings.add(EVIDENCE, f"{name}: no log: {error}", EVIDENCE_ADVICE)
