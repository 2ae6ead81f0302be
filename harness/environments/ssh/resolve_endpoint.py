"""Resolve a host to its address, port, user and keys, with the defaults from ~/.ssh/config."""

from __future__ import annotations

import getpass
import os
import re
import shutil
import socket
import subprocess
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness.environments.ssh.hosts_option import SshHost
from splitbrain.harness.environments.ssh.identities_and_host_keys import SshAccess
from splitbrain.harness.errors import UsageError

_CONFIG = Path("~/.ssh/config")
_SSH_PORT = 22
_CONFIG_DEADLINE_S = 10.0


class Endpoint(msgspec.Struct, frozen=True):
    """Where to connect, as which user, and with which private keys."""

    user: str
    host: str
    port: int
    identities: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.user}@{self.host}:{self.port}"


def resolve_endpoint(host: SshHost, access: SshAccess) -> Endpoint:
    """Return where `host` is. ~/.ssh/config fills in what the user did not give: HostName, Port, User, IdentityFile.

    Proxies are not supported, because the clients of the nodes must reach them too. Raises `UsageError` if the file
    cannot be read.
    """
    from paramiko import SSHConfig, SSHException

    path = _CONFIG.expanduser()
    try:
        config = SSHConfig.from_text(_read_ssh_config(path, host.host)).lookup(host.host)
    except (SSHException, OSError, ValueError, subprocess.TimeoutExpired) as error:
        raise UsageError(f"{path} cannot be read: {error}") from error
    configured = [os.path.expanduser(name) for name in config.get("identityfile", [])]
    identities = [str(access.identity)] if access.identity else configured
    return Endpoint(
        user=host.user or config.get("user") or getpass.getuser(),
        host=config["hostname"],
        port=host.port or int(config.get("port", _SSH_PORT)),
        identities=tuple(name for name in identities if Path(name).exists()),
    )


def _read_ssh_config(path: Path, host: str) -> str:
    """Return the text of the SSH configuration. paramiko ignores `Include`, so `ssh -G` resolves files that use it."""
    text = path.read_text(encoding="utf-8") if path.exists() else ""
    if not re.search(r"(?im)^\s*include[\s=]", text):
        return text
    if shutil.which("ssh") is None:
        raise UsageError(f"{path} has an Include, which only ssh can follow: install the package openssh-client")
    command = ["ssh", "-G", "-T", "-F", str(path), "--", host]
    result = subprocess.run(command, input="", capture_output=True, text=True, timeout=_CONFIG_DEADLINE_S, check=False)
    if result.returncode:
        raise ValueError(" ".join(result.stderr.split()))
    return "\n".join(re.findall(r"(?m)^(?:hostname|port|user|identityfile) .*", result.stdout))


def resolve_node_address(host: SshHost, endpoint: Endpoint) -> str:
    """Return the IPv4 address at which other nodes reach the host. Raises `UsageError`. Blocks on the resolver."""
    if host.address:
        return host.address
    with suppress(OSError):
        return socket.gethostbyname(endpoint.host)
    raise UsageError(
        f"{host.node}: no IPv4 address for {endpoint.host}: add the one that other nodes use after a slash"
    )
