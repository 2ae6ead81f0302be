"""How to log in to a host: its address, port, user and keys, with the defaults from ~/.ssh/config.

Host keys are always checked. A key that is revoked, or differs from the known key, is always rejected. An unknown
key is rejected unless the user gave a file that contains it, or --accept-unknown-hosts.
"""

from __future__ import annotations

import getpass
import logging
import os
import re
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from splitbrain.harness.agent.deadline import run_patiently
from splitbrain.harness.environments.ssh.hosts import SshHost
from splitbrain.harness.errors import UsageError

if TYPE_CHECKING:
    from paramiko import PKey, SSHClient

_KNOWN_HOSTS = (Path("/etc/ssh/ssh_known_hosts"), Path("~/.ssh/known_hosts"))

_CONFIG = Path("~/.ssh/config")
_SSH_PORT = 22
_CONFIG_DEADLINE_S = 10.0


class SshAccess(msgspec.Struct, frozen=True):
    """The user's options, which apply to all hosts."""

    identity: Path | None = None
    """A private key, tried in addition to those of the ssh agent; without it, those in ~/.ssh are tried."""
    known_hosts: Path | None = None
    """A file of host keys, used in addition to the system's and the user's own."""
    accept_unknown_hosts: bool = False

    @classmethod
    def from_names(cls, identity: str | None, known_hosts: str | None, accept_unknown_hosts: bool) -> SshAccess:
        """Build the options from file names, as stored in a test definition or an undo log."""
        key, hosts = (None if name is None else Path(name) for name in (identity, known_hosts))
        return cls(key, hosts, accept_unknown_hosts)

    def __post_init__(self) -> None:
        for option, path in (("--identity", self.identity), ("--known-hosts", self.known_hosts)):
            if path is not None and not os.access(path, os.R_OK):
                raise UsageError(f"{option} {path}: no such file, or not readable")


def new_client(host: SshHost, access: SshAccess, say: Callable[[str], None]) -> SSHClient:
    """Return a client that checks host keys. It may connect repeatedly; a key once accepted must stay the same.

    An unknown key raises `UsageError` on connecting or, with `accept_unknown_hosts`, is reported through `say`.
    """
    from paramiko import MissingHostKeyPolicy, SSHClient

    # Every failure raises an exception, which is reported once; paramiko would also print its traceback.
    logging.getLogger("paramiko").addHandler(logging.NullHandler())

    lines = [line for path in (*_KNOWN_HOSTS, *filter(None, [access.known_hosts])) for line in _read_known_hosts(path)]
    revoked = {key for marker, _, key in lines if marker == "@revoked"}

    class UnknownHostPolicy(MissingHostKeyPolicy):
        def missing_host_key(self, client: SSHClient, hostname: str, key: PKey) -> None:
            if key in revoked:
                raise UsageError(f"{host.node}: the host key of {hostname} is revoked, {key.fingerprint}: replace it")
            unknown = f"{host.node}: unknown host key of {hostname}, {key.get_name()} {key.fingerprint}"
            if not access.accept_unknown_hosts:
                raise UsageError(f"{unknown}: use --known-hosts FILE, or accept any key with --accept-unknown-hosts")
            say(f"{unknown}: accepted")
            client.get_host_keys().add(hostname, key.get_name(), key)

    client = SSHClient()
    # paramiko cannot verify certificates, so a `@cert-authority` vouches for no host. The first line for a host wins.
    for marker, names, key in reversed(lines):
        if marker or key in revoked:
            continue
        for name in names:
            client.get_host_keys().add(name, key.get_name(), key)
    client.set_missing_host_key_policy(UnknownHostPolicy())
    return client


def _read_known_hosts(path: Path) -> Iterator[tuple[str, list[str], PKey]]:
    """Yield the marker, if any, the host names and the key of each line. Like ssh, skip malformed lines."""
    from paramiko import SSHException
    from paramiko.hostkeys import HostKeyEntry, InvalidHostKey

    path = path.expanduser()
    try:
        text = path.read_text(errors="replace") if path.exists() else ""
    except OSError as error:  # it may revoke a key
        raise UsageError(f"{path} cannot be read: {error.strerror}") from error
    for words in map(str.split, text.splitlines()):
        marker = words.pop(0) if words and words[0].startswith("@") else ""
        with suppress(SSHException, InvalidHostKey, ValueError):
            if words and not words[0].startswith("#") and (entry := HostKeyEntry.from_line(" ".join(words))):
                yield marker, entry.hostnames, entry.key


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
    result = run_patiently(command, _CONFIG_DEADLINE_S, text=True)
    if result.returncode:
        raise ValueError(" ".join(result.stderr.split()))
    # ssh prints every setting. Keep the lines that say where and how to log in, such as `port 2222`.
    return "\n".join(re.findall(r"(?m)^(?:hostname|port|user|identityfile) .*", result.stdout))


def resolve_node_address(host: SshHost, endpoint: Endpoint) -> str:
    """Return the IPv4 address at which other nodes reach the host. Raises `UsageError`. Blocks on the resolver."""
    if host.address:
        return host.address
    with suppress(OSError):
        return socket.gethostbyname(endpoint.host)
    raise UsageError(
        f"{host.node}: no IPv4 address for {endpoint.host}: after a slash, add the address that other nodes use"
    )
