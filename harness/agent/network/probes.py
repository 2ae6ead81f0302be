"""Probes: datagrams that show whether one node's packets reach another."""

from __future__ import annotations

import errno
import socket
from collections import defaultdict
from contextlib import suppress

from .addresses import is_ipv6

_MAX_TOKENS = 64
_COPIES = 2
"""One datagram may get lost by accident; two rarely do."""


class Probe:
    """A socket at the node's address, and a second socket for IPv6.

    A token identifies each round of probes, so late datagrams do no harm.
    """

    def __init__(self, address: str, port: int) -> None:
        """Bind the sockets. If the machine does not have `address`, bind to all of its addresses."""
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.setblocking(False)
        self.has_address = True
        """Whether the machine has that address itself. One behind a NAT does not."""
        try:
            self._socket.bind((address, port))
        except OSError as error:
            if error.errno != errno.EADDRNOTAVAIL:
                raise
            self.has_address = False
            self._socket.bind(("", port))
        self._ipv6 = _bind_ipv6_socket(port)
        self._senders_by_token: defaultdict[str, set[str]] = defaultdict(set)

    def send(self, token: str, targets: list[tuple[str, int]]) -> None:
        """Send the token to each target. Errors are ignored: the probe then simply does not arrive."""
        for address, port in targets * _COPIES:
            if sender := self._ipv6 if is_ipv6(address) else self._socket:
                with suppress(OSError):
                    sender.sendto(token.encode(), (address, port))

    def senders(self, token: str) -> list[str]:
        """Read all waiting probes, and return the addresses that sent this token. Old tokens are forgotten."""
        for receiver in filter(None, (self._socket, self._ipv6)):
            with suppress(BlockingIOError):
                while True:
                    data, (address, *_) = receiver.recvfrom(256)
                    self._senders_by_token[data.decode(errors="replace")].add(address)
        while len(self._senders_by_token) > _MAX_TOKENS:
            del self._senders_by_token[next(iter(self._senders_by_token))]
        return sorted(self._senders_by_token.get(token, ()))


def _bind_ipv6_socket(port: int) -> socket.socket | None:
    """Return an IPv6 socket bound to the port; None without IPv6, or if another node on this machine has the port."""
    with suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sock:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, True)
        sock.setblocking(False)
        sock.bind(("::", port))
        return sock.dup()
    return None
