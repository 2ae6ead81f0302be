"""The TCP ports that services declare, and which port is most likely the port for clients."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from splitbrain.harness.compose.model.program import Model

_CLIENT_PORTS = (2181, 2379, 3306, 4222, 5432, 5672, 6379, 6650, 8500, 9042, 9080, 9092, 9200, 26257, 27017)
"""The usual ports of databases, which files often list after those for monitoring."""
_TOOL_PORTS = (22, 4369, 5005, 6060, 7199, 9090, 9100, 9404)
"""The usual ports of SSH, Erlang's port mapper, debuggers, JMX and metrics."""
_FIRST_EPHEMERAL_PORT = 32768
"""A port from here on was probably chosen by the kernel, and so differs after a restart."""


def parse_exposed(entries: Iterable[object]) -> list[int]:
    """Return the distinct TCP ports of entries such as 7000 and `7000/tcp`. Of `7000-7005`, only the first counts."""
    matches = [re.fullmatch(r"(\d+)(-\d+)?(/tcp)?", str(entry).lower()) for entry in entries]
    return list(dict.fromkeys(int(match[1]) for match in matches if match))


def list_declared(service: Model) -> list[int]:
    """Return the TCP ports inside the container that the file publishes or exposes."""
    published = [port["target"] for port in service.get("ports", ()) if port.get("protocol", "tcp") == "tcp"]
    return parse_exposed([*published, *service.get("expose", ())])


class _Rank(NamedTuple):
    """How unlikely a port is to be the port for clients. Earlier fields matter more."""

    is_for_tools: bool
    is_unusual: bool
    is_undeclared: bool
    is_ephemeral: bool
    is_unlike_usual: bool
    position: int


def sort_ports(ports: Collection[int], declared: Sequence[int]) -> list[int]:
    """Return the ports, beginning with the one that most likely serves clients."""

    def rank(port: int) -> _Rank:
        is_declared = port in declared
        is_like_usual = any((port - usual) % 10_000 < 5 for usual in _CLIENT_PORTS)  # as 9093 and 19092 are like 9092
        return _Rank(
            is_for_tools=port in _TOOL_PORTS,
            is_unusual=port not in _CLIENT_PORTS,
            is_undeclared=not is_declared,
            is_ephemeral=port >= _FIRST_EPHEMERAL_PORT and not is_declared,
            is_unlike_usual=not is_like_usual,
            position=declared.index(port) if is_declared else port,
        )

    return sorted(ports, key=rank)


class PortChoice(NamedTuple):
    """The value of the key `port`, and the other candidates."""

    value: int | dict[str, int]
    others: list[int]


def choose_port(ports: Mapping[str, Sequence[int]]) -> PortChoice | None:
    """Choose the first port of each service. Returns None if no service has one."""
    chosen = {service: own[0] for service, own in ports.items() if own}
    if not chosen:
        return None

    candidates = {port for own in ports.values() for port in own}
    distinct = set(chosen.values())
    if len(distinct) > 1 and chosen.keys() == ports.keys():
        return PortChoice(chosen, sorted(candidates - distinct))
    first = next(iter(chosen.values()))
    return PortChoice(first, sorted(candidates - {first}))
