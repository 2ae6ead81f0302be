"""SSH authentication: private keys and host keys.

Host keys are always checked. A key that differs from the known one is rejected regardless of the options. An unknown
key is rejected unless the user gave a file that contains it, or --accept-unknown-hosts.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from splitbrain.harness.environments.ssh.hosts_option import SshHost
from splitbrain.harness.errors import UsageError

if TYPE_CHECKING:
    from paramiko import SSHClient

_KNOWN_HOSTS = (Path("/etc/ssh/ssh_known_hosts"), Path("~/.ssh/known_hosts"))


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
    from paramiko import MissingHostKeyPolicy, PKey, SSHClient

    # Every failure raises an exception, which is reported once; paramiko would also print its traceback.
    logging.getLogger("paramiko").addHandler(logging.NullHandler())

    class UnknownHostPolicy(MissingHostKeyPolicy):
        def missing_host_key(self, client: SSHClient, hostname: str, key: PKey) -> None:
            unknown = f"{host.node}: unknown host key of {hostname}, {key.get_name()} {key.fingerprint}"
            if not access.accept_unknown_hosts:
                raise UsageError(f"{unknown}: use --known-hosts FILE, or accept any key with --accept-unknown-hosts")
            say(f"{unknown}: accepted")
            client.get_host_keys().add(hostname, key.get_name(), key)

    client = SSHClient()
    # All are loaded as system keys, because paramiko writes other ones back to their file.
    for path in (*_KNOWN_HOSTS, *filter(None, [access.known_hosts])):
        if path.expanduser().exists():
            client.load_system_host_keys(str(path.expanduser()))
    client.set_missing_host_key_policy(UnknownHostPolicy())
    return client
