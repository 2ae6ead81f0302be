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
    """A socket at the node's address, and one for IPv6.

    A token identifies each round of probes, so late datagrams do no harm.
    """

    def __init__(self, address: str, port: int) -> None:
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.setblocking(False)
        self.is_at_address = True
        """Whether the machine has that address itself. One behind a NAT does not."""
        try:
            self._socket.bind((address, port))
        except OSError as error:
            if error.errno != errno.EADDRNOTAVAIL:
                raise
            self.is_at_address = False
            self._socket.bind(("", port))
        self._ipv6 = _ipv6_socket(port)
        self._heard: defaultdict[str, set[str]] = defaultdict(set)

    def send(self, token: str, targets: list[tuple[str, int]]) -> None:
        """Send the token to each address. Errors are ignored, because a probe that is not sent is not heard either."""
        for address, port in targets * _COPIES:
            if sender := self._ipv6 if is_ipv6(address) else self._socket:
                with suppress(OSError):
                    sender.sendto(token.encode(), (address, port))

    def heard(self, token: str) -> list[str]:
        """Return the addresses from which the token has arrived so far."""
        for receiver in filter(None, (self._socket, self._ipv6)):
            with suppress(BlockingIOError):
                while True:
                    data, (address, *_) = receiver.recvfrom(256)
                    self._heard[data.decode(errors="replace")].add(address)
        while len(self._heard) > _MAX_TOKENS:
            del self._heard[next(iter(self._heard))]
        return sorted(self._heard.get(token, ()))


def _ipv6_socket(port: int) -> socket.socket | None:
    """Return None if the kernel has no IPv6, or if another node on this machine has the port."""
    with suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as made:
        made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, True)
        made.setblocking(False)
        made.bind(("::", port))
        return made.dup()
    return None
