"""What the environments with real nodes share: an agent beside each node carries out everything that is done to it.

Not responsible for providing machines, or for reaching their agents: that is what `local`, `docker` and `ssh` add.
"""

from __future__ import annotations

import base64
import dataclasses
import json
import secrets
import time
from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path, PurePosixPath

import msgspec
from msgspec.structs import asdict, replace

from splitbrain.harness.agent.addresses import Addresses, is_routable_ipv6
from splitbrain.harness.agent.faketime import FILE as FAKETIME_FILE
from splitbrain.harness.agent.measurements import KINDS, Ending, Listener
from splitbrain.harness.agent.traffic_shaping import Traffic
from splitbrain.harness.environments import faketime
from splitbrain.harness.environments.address_book import AddressBook
from splitbrain.harness.environments.agent_link import AgentLink, Channel
from splitbrain.harness.environments.base import (
    Capability,
    ClockSetting,
    Connection,
    DiskSetting,
    Environment,
    Grudge,
    Node,
    NodeObservation,
    PacketFilter,
    Pair,
)
from splitbrain.harness.environments.concurrency import all_of
from splitbrain.harness.environments.location import NodeLocation
from splitbrain.harness.environments.members import Members, successor
from splitbrain.harness.environments.realtime import AsyncioRuntime
from splitbrain.harness.environments.tcp import connect
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.systems.base import System

PREFIX = "SB"
"""The prefix of all our iptables chains."""

_CUT_LEAD_NS = 50_000_000
"""How far ahead a cut is scheduled, so that every agent has received its part by then."""

_FIRST_QUEUE = 7000
"""Queues are numbered by node, because nodes may share a network namespace; nobody else should use such numbers."""

_FIRST_ANSWER_S = 60.0

_LISTEN_S = 0.25
"""How long to watch which nodes talk to each other."""

_FOLLOW_S = 0.02
"""How long an agent waits for a record of the trace. Other requests wait meanwhile."""

_PROBE_S = 0.05
_PROBE_POLL_S = 0.005


class _Filter(msgspec.Struct, frozen=True):
    """A request to an agent for a packet filter. `timed` filters take effect on all nodes at the same moment."""

    verb: str
    arguments: Mapping[str, object]
    timed: bool = True


class AgentEnvironment(AsyncioRuntime, Environment):
    """Nodes with agents. A subclass fills `_locations` and opens the channels."""

    attempts = 5
    """How often a lost channel is reopened before the node's machine counts as lost (as in Jepsen)."""

    def __init__(
        self,
        nodes: tuple[Node, ...],
        say: Callable[[str], None],
        system: System,
        disk_megabytes: int | None = None,
        clock: str = "node",
    ) -> None:
        """`disk_megabytes`: the size of a tmpfs for each node's data, which a fault may fill.

        Without it, the file layer of the node pretends that its disk is full. `clock`: one of `faketime.CLOCKS`.
        """
        AsyncioRuntime.__init__(self)
        Environment.__init__(self, nodes, say)
        self._system = system
        self._disk_megabytes = disk_megabytes
        if clock not in faketime.CLOCKS:
            raise UsageError(f"--clock {clock}: unknown; choose from {', '.join(faketime.CLOCKS)}")
        self._faketime = clock == faketime.LIBFAKETIME
        if self._faketime:
            self.capabilities = self.capabilities - {Capability.CLOCK_RATE}
        self._faketime_variables: dict[Node, dict[str, str]] = {}
        self.members = Members(self, system)
        self._token = secrets.token_hex(4)
        self._locations: dict[Node, NodeLocation] = {}
        self._links: dict[Node, AgentLink] = {}
        self._filtered: dict[str, dict[Node, _Filter]] = {}
        self._book = AddressBook({}, {})
        self._grudge: Grudge = {}
        self._followed: list[str] = []

    @abstractmethod
    async def _open_channel(self, node: Node, command: list[str]) -> Channel:
        """Start the agent on the node's machine with this command, and return a channel to it."""

    async def _attach(self) -> None:
        """Connect to the agent of every node, and restrict `capabilities` to what is possible everywhere."""
        for node in self.nodes:
            self._links[node] = AgentLink(
                node, partial(self._open_channel, node, self._agent_command(node)), self.attempts
            )
        # The first answer takes long where many containers start at the same time.
        first = (link.ask("capabilities", {}, _FIRST_ANSWER_S) for link in self._links.values())
        answers = await all_of(first)
        for can in answers:
            assert isinstance(can, dict)
            self.capabilities -= frozenset(Capability(name) for name, possible in can.items() if not possible)
        await self._find_addresses()
        if self._faketime:
            await all_of(self._find_faketime(node) for node in self.nodes)

    async def _find_addresses(self) -> None:
        """Ask for the addresses that the nodes have now. Those of IPv6 come and go."""
        found = msgspec.convert(await all_of(self._ask(node, "addresses") for node in self.nodes), list[Addresses])
        known = {node: place.address for node, place in self._locations.items()}
        self._book = AddressBook(known, dict(zip(self.nodes, found, strict=True)))

    async def _find_faketime(self, node: Node) -> None:
        variables = await self._ask(node, "faketime")
        if variables is None:
            raise UsageError(f"--clock libfaketime: not found on {node}: install the package libfaketime there")
        self._faketime_variables[node] = msgspec.convert(variables, dict[str, str])

    async def obstacles(self) -> Mapping[Capability, str]:
        return {**await self._partition_obstacle(), **await self._clock_obstacle()}

    async def _partition_obstacle(self) -> Mapping[Capability, str]:
        await self._find_addresses()
        for node in self.nodes if Capability.PARTITION in self.capabilities else ():
            way = next(filter(is_routable_ipv6, self._book.of(set(self.nodes) - {node})), None)
            if way is not None and not await self._ask(node, "filters_ipv6"):
                problem = f"a peer of {node} has the IPv6 address {way}, but ip6tables does not work on {node}"
                return {Capability.PARTITION: f"{problem}: install it there, or turn IPv6 off"}
        return {}

    async def _clock_obstacle(self) -> Mapping[Capability, str]:
        if not self._faketime:
            return {}
        reasons = await self.on_all(self.nodes, lambda node: self._ask(node, "clock_obstacle"))
        found = [f"{node}: {reason}" for node, reason in reasons.items() if reason]
        return {Capability.CLOCK: found[0]} if found else {}

    def _agent_command(self, node: Node) -> list[str]:
        place = self._locations[node]
        return [
            *(place.python, "-P", "-m", "splitbrain.harness.agent", "--directory", place.directory),
            *("--prefix", self._prefix(node), "--control-port", str(self._control_port(node))),
            *("--address", place.address, "--port", str(place.port), "--probe-port", str(place.probe_port)),
            *("--queue-number", str(_FIRST_QUEUE + self.nodes.index(node))),
        ]

    def _prefix(self, node: Node) -> str:
        """Return the prefix of the node's iptables chains."""
        return f"{PREFIX}-{self._token}-{node}"

    def _control_port(self, node: Node) -> int:
        """Return the port through which the harness reaches the machine, which no rule may cut; 0 if there is none."""
        return 0

    def address(self, node: Node) -> tuple[str, int]:
        """Return the host and port at which the harness reaches the node."""
        return self._locations[node].address, self._locations[node].port

    def location(self, node: Node) -> NodeLocation:
        host, port = self.address(node)
        return replace(self._locations[node], address=host, port=port)

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        return await connect(node, self.address(node), timeout_s)

    async def _prepare(self, node: Node) -> None:
        """Start the node with its files, a correct clock and a healthy disk."""
        await self._write_files(node)
        await self.set_clock(node, ClockSetting())
        await self.set_disk(node, DiskSetting())
        await self.start(node)

    async def _write_files(self, node: Node) -> None:
        for name, text in self._system.described(
            "files", self._locations[node], list(self._locations.values())
        ).items():
            await self._ask(node, "write", name=name, text=text)

    async def _end_nodes(self) -> None:
        """Undo everything the agents did that would outlive them."""
        await all_of(self._ask(node, "end") for node in self._links)

    def _detach(self) -> None:
        for link in self._links.values():
            link.close()
        self._links.clear()

    async def _ask(self, node: Node, verb: str, **arguments: object) -> object:
        link = self._links.get(node)
        if link is None:
            raise EnvironmentFailure(f"{node}: {verb}: no agent is running there")
        return await link.ask(verb, arguments)

    # -- processes

    async def start(self, node: Node) -> None:
        command = self._system.checked_command(self._locations[node], list(self._locations.values()))
        await self._ask(node, "start", command=command, variables=self._variables(node))

    def _variables(self, node: Node) -> dict[str, str]:
        """Return the environment variables that the node's process gets in addition to those of its agent."""
        own = self._system.described("variables", self._locations[node], list(self._locations.values()))
        return {**own, **self._faketime_variables.get(node, {})}

    async def stop(self, node: Node) -> None:
        await self._ask(node, "stop")

    async def kill(self, node: Node) -> bool:
        # The agent can tell a repetition, after a lost reply, from a second kill, which finds nothing to hit.
        return await self._ask(node, "kill", request=secrets.token_hex(8)) is not None

    async def pause(self, node: Node) -> bool:
        return await self._ask(node, "pause") is not None

    async def resume(self, node: Node) -> None:
        await self._ask(node, "resume")

    async def slow(self, node: Node, share: float) -> None:
        await self._ask(node, "slow", share=share)

    async def consume_memory(self, node: Node, megabytes: int) -> None:
        await self._ask(node, "memory", megabytes=megabytes)

    # -- network

    async def cut(self, grudge: Grudge) -> None:
        self._grudge = grudge
        if grudge:
            await self._find_addresses()
        wanted = {node: self._book.of(sources) for node, sources in grudge.items() if sources}
        await self._filter(
            PacketFilter.CUT, {node: _Filter("drop", {"sources": sources}) for node, sources in wanted.items()}
        )

    async def isolate(self, node: Node | None) -> None:
        peers = [peer for peer in self.nodes if peer != node]
        grudge = {} if node is None else {node: peers, **{peer: [node] for peer in peers}}
        sources = {at: self._book.of(dropped) for at, dropped in grudge.items()}
        await self._filter(
            PacketFilter.ISOLATE, {at: _Filter("drop", {"sources": sources[at]}, timed=False) for at in sources}
        )

    async def cut_clients(self, nodes: Iterable[Node]) -> None:
        peers = [place.address for place in self._locations.values()]
        ports = {node: self._locations[node].port for node in nodes}
        await self._filter(
            PacketFilter.CUT_CLIENTS,
            {node: _Filter("drop_clients", {"peers": peers, "port": port}) for node, port in ports.items()},
        )

    async def shape(self, traffic: Mapping[Node, Traffic]) -> None:
        wanted = {}
        for node, what in traffic.items():
            sources = [place.address for peer, place in self._locations.items() if peer != node]
            request = {"sources": sources, "traffic": dataclasses.asdict(what), "seed": 0}
            wanted[node] = _Filter("shape", request, timed=False)
        await self._filter(PacketFilter.SHAPE, wanted)

    async def _filter(self, kind: PacketFilter, wanted: Mapping[Node, _Filter]) -> None:
        """Install these filters of one kind, all at the same moment, and remove those of all other nodes."""
        installed = self._filtered.setdefault(kind, {})
        at_ns = time.time_ns() + _CUT_LEAD_NS
        changed = [node for node in self.nodes if wanted.get(node) != installed.get(node)]
        await all_of(self._filter_node(kind, node, wanted.get(node), at_ns) for node in changed)

    async def _filter_node(self, kind: str, node: Node, wanted: _Filter | None, at_ns: int) -> None:
        if wanted is None:
            await self._ask(node, "unfilter", kind=kind)
            del self._filtered[kind][node]
            return
        # Recorded first, because a filter that was installed only in part has to be removed as well.
        self._filtered[kind][node] = wanted
        when = {"at_ns": at_ns} if wanted.timed else {}
        await self._ask(node, wanted.verb, kind=kind, **wanted.arguments, **when)

    # -- clocks and disks

    async def set_clock(self, node: Node, setting: ClockSetting) -> None:
        if self._faketime:
            await self._write(node, FAKETIME_FILE, faketime.text(setting))
        else:
            await self._write(node, self._locations[node].clock, json.dumps(asdict(setting)))

    async def set_disk(self, node: Node, setting: DiskSetting) -> None:
        if self._disk_megabytes is not None:
            await self._ask(node, "fill", full=setting.full)
            setting = replace(setting, full=False)
        await self._write(node, self._locations[node].disk, json.dumps(asdict(setting)))

    async def _write(self, node: Node, path: str, text: str) -> None:
        await self._ask(node, "write", name=PurePosixPath(path).name, text=text)

    # -- members

    async def wipe(self, node: Node) -> None:
        await self._ask(node, "wipe")
        self._locations[node] = replace(self._locations[node], member=successor(self.member(node)[0]))

    def member(self, node: Node) -> tuple[str, str]:
        place = self._locations[node]
        return (place.member, f"{place.address}:{place.port}") if place.member else (node, "")

    # -- evidence

    async def observe(self, node: Node) -> NodeObservation:
        seen = msgspec.convert(await self._ask(node, "observe"), _Observed)
        measured = tuple(msgspec.convert(values, KINDS[name]) for name, values in seen.measured.items())
        return NodeObservation(seen.pid, seen.paused, seen.caught, seen.probes, measured, self.member(node)[0])

    def follow(self, kinds: Collection[str], notify: Callable[[Node, str, int], None]) -> None:
        self._followed = followed = sorted(kinds)

        async def follow_trace(node: Node) -> None:
            with suppress(EnvironmentFailure):  # whoever observes the node reports it
                while followed and self._followed is followed:
                    records = await self._ask(node, "follow", kinds=followed, limit_s=_FOLLOW_S)
                    for kind, age_ns in msgspec.convert(records, list[tuple[str, int]]):
                        notify(node, kind, self.now_ns() - age_ns)
                    await self.sleep(_FOLLOW_S if records else 0)  # the agent must be free for a strike

        for node in self.nodes:
            self.spawn(follow_trace(node))

    async def heard(self, pairs: Iterable[Pair]) -> frozenset[Pair]:
        wanted, token = frozenset(pairs), secrets.token_hex(8)
        targets: dict[Node, list[tuple[str, int]]] = {}
        for source, destination in sorted(wanted):
            port = self._locations[destination].probe_port
            targets.setdefault(source, []).extend((address, port) for address in self._book.probed(destination))
        await all_of(self._ask(node, "send", token=token, targets=where) for node, where in targets.items())
        deadline_ns = self.now_ns() + int(_PROBE_S * 1e9)
        while (heard := await self._who_heard(token, wanted)) != wanted and self.now_ns() < deadline_ns:
            await self.sleep(_PROBE_POLL_S)
        return heard

    async def talking(self) -> frozenset[Pair]:
        await self._find_addresses()
        return await self._links_into(self.nodes, "senders", sources=self._book.of(self.nodes), seconds=_LISTEN_S)

    async def _who_heard(self, token: str, wanted: frozenset[Pair]) -> frozenset[Pair]:
        return wanted & await self._links_into(sorted({node for _, node in wanted}), "heard", token=token)

    async def _links_into(self, nodes: Sequence[Node], verb: str, **arguments: object) -> frozenset[Pair]:
        """Return the links to these nodes from the peers whose addresses their agents answer."""
        answers = await all_of(self._ask(node, verb, **arguments) for node in nodes)
        return frozenset(
            (peer, node)
            for node, addresses in zip(nodes, answers, strict=True)
            for peer in self._book.owners(msgspec.convert(addresses, list[str])) - {node}
        )

    # -- files

    async def unattended(self, node: Node) -> Sequence[Listener]:
        return msgspec.convert(await self._ask(node, "unattended"), tuple[Listener, ...])

    async def endings(self, node: Node) -> Sequence[Ending]:
        return msgspec.convert(await self._ask(node, "endings"), list[Ending])

    async def last_words(self, node: Node) -> str | None:
        words = await self._ask(node, "last_words")
        return None if words is None else str(words)

    async def fetch(self, directory: Path) -> None:
        for node in self._links:  # a node without an agent was never started
            (directory / node).mkdir(parents=True, exist_ok=True)
            for name in self._system.logs:
                try:
                    await self._fetch_file(node, name, directory / node / PurePosixPath(name).name)
                except (EnvironmentFailure, OSError) as error:
                    self.say(f"{node}: no {name}: {error}")

    async def _fetch_file(self, node: Node, name: str, target: Path) -> None:
        """Copy the file. It is created only once data has arrived, since an empty log would look like a real one."""
        piece = await self._read_piece(node, name, 0)
        with target.open("wb") as file:
            file.write(base64.b64decode(piece.data))
            while piece.next is not None:
                piece = await self._read_piece(node, name, piece.next)
                file.write(base64.b64decode(piece.data))

    async def _read_piece(self, node: Node, name: str, offset: int) -> _Piece:
        return msgspec.convert(await self._ask(node, "read", name=name, offset=offset), _Piece)


class _Observed(msgspec.Struct):
    pid: int | None
    paused: bool
    caught: dict[PacketFilter, int]
    probes: int
    measured: dict[str, list[object]]


class _Piece(msgspec.Struct):
    data: str
    next: int | None
