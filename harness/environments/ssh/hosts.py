"""Parsing of `--hosts`: the machines that the user chose.

    --hosts n1=admin@10.0.0.1,n2=admin@10.0.0.2:2222    or a file with one of these per line; # starts a comment
    n1=admin@gateway.example:2201/10.0.0.1              ssh connects to the gateway, other nodes to 10.0.0.1

See `login` for the defaults from ~/.ssh/config.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Address
from pathlib import Path

import msgspec

from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord

EXAMPLE = "n1=admin@10.0.0.1:22"

_MAX_FILE_BYTES = 1 << 20

NODE_NAME = r"[A-Za-z0-9][A-Za-z0-9_-]*"
_MACHINE = (
    r"(?:(?P<user>[^@\s]+)@)?"
    r"(?P<host>\[[0-9A-Fa-f:.]+\]|[^@:/\[\]\s]+)"
    r"(?::(?P<port>[0-9]+))?"
    r"(?:/(?P<address>[^/\s]+))?"
)
"""Such as `root@db1:2222/10.0.0.1` or `[::1]`. Only the host is required."""


class SshHost(msgspec.Struct, frozen=True):
    """One machine. Fields that are None were not given, and come from ~/.ssh/config or the host name."""

    node: Node
    host: str
    user: str | None = None
    port: int | None = None
    address: str | None = None
    """The IPv4 address at which the other nodes reach it, if ssh uses another one."""


def parse_ssh_hosts(option: str) -> tuple[SshHost, ...]:
    """Return the hosts in the option: a list if it contains an equals sign, else a file with one host per line.

    Raises `UsageError`, which lists all mistakes in one line.
    """
    hosts: list[SshHost] = []
    errors: list[str] = []
    for position, text in read_host_entries(option):
        try:
            hosts.append(_parse_host(text))
        except ValueError as error:
            errors.append(f"{position}{error}")
    errors += describe_duplicates("name", [host.node for host in hosts])
    errors += describe_duplicates("address", [host.address or host.host for host in hosts])
    if not hosts and not errors:
        errors.append("no hosts given")
    if errors:
        raise UsageError(f"--hosts: {'; '.join(errors)}; use, for example, {EXAMPLE}")
    return tuple(hosts)


def validate_host(host: SshHost) -> None:
    """Validate a host that was read from an undo log. Raises ValueError if no `--hosts` could have produced it."""
    user = "" if host.user is None else f"{host.user}@"
    name = f"[{host.host}]" if ":" in host.host else host.host
    port = "" if host.port is None else f":{host.port}"
    address = "" if host.address is None else f"/{host.address}"
    if _parse_host(f"{host.node}={user}{name}{port}{address}") != host:
        raise ValueError(f"{host.node!r} is not a valid host")


def read_host_entries(option: str, example: str = EXAMPLE) -> Iterable[tuple[str, str]]:
    """Return (position, text) for each host. The position, such as `line 3: `, is a prefix for error messages.

    `option` is a comma-separated list if it has an equals sign, else a file. An unreadable file raises `UsageError`,
    which suggests `example`.
    """
    if not option.strip():
        return []  # Path would treat it as the current directory
    if "=" in option:
        return [("", entry.strip()) for entry in option.split(",") if entry.strip()]
    try:
        lines = untrusted.read(Path(option), max_bytes=_MAX_FILE_BYTES, follow=True).decode().splitlines()
    except (BadRecord, ValueError) as error:
        reason = error.reason if isinstance(error, BadRecord) else error
        raise UsageError(f"--hosts {option}: {reason}; use a file, or a list such as {example}") from error
    stripped = [line.partition("#")[0].strip() for line in lines]
    return [(f"line {number}: ", line) for number, line in enumerate(stripped, 1) if line]


def _parse_host(text: str) -> SshHost:
    """Return the host that the text describes. Raises ValueError that says what is wrong."""
    name, separator, machine = (part.strip() for part in text.partition("="))
    if not separator:
        raise ValueError(f"{text!r} has no node name, as in NAME=USER@HOST:PORT")
    if not re.fullmatch(NODE_NAME, name):
        raise ValueError(f"{name!r} is not a valid node name: use letters, digits, - and _")
    match = re.fullmatch(_MACHINE, machine)
    if match is None:
        raise ValueError(f"{name}: {machine!r} is not USER@HOST:PORT")
    return SshHost(
        name, match["host"].strip("[]"), match["user"], _parse_port(name, match["port"]), _parse_address(name, match)
    )


def _parse_port(name: str, digits: str | None) -> int | None:
    if digits is None:
        return None
    if not 0 < int(digits.lstrip("0")[:6] or 0) < 65536:
        raise ValueError(f"{name}: {digits} is not a port, 1 to 65535")
    return int(digits)


def _parse_address(name: str, match: re.Match[str]) -> str | None:
    if match["address"] is None:
        return None
    try:
        return str(IPv4Address(match["address"]))
    except ValueError:
        raise ValueError(f"{name}: {match['address']!r} is not an IPv4 address") from None


def describe_duplicates(field: str, values: Sequence[str]) -> list[str]:
    """Return an error message for each value that occurs more than once."""
    return [f"duplicate {field} {value}" for value in dict.fromkeys(values) if values.count(value) > 1]
