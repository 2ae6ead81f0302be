"""A network namespace for each node, inside the private namespace of `namespaces.reexecute`, joined by a bridge.

    harness 10.0.0.1 ── bridge ─┬─ veth ── eth0 10.0.1.1  n1
                                └─ veth ── eth0 10.0.1.2  n2

So every packet of a node has the node's address, whatever its program binds, and clients have an address of their own.

Speaks rtnetlink itself, because it takes only two kinds of messages, which are defined in `<linux/if_link.h>` and
`if_addr.h`.
"""

from __future__ import annotations

import ctypes
import os
import socket
import struct
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network

from splitbrain.harness.agent.network.netlink import encode_attribute, encode_message, parse_error_code

_SUBNET = IPv4Network("10.0.0.0/16")
HARNESS_ADDRESS = _SUBNET[1]
_FIRST_NODE_ADDRESS = _SUBNET[257]
_BRIDGE = "nodes"

_CLONE_NEWNET = 0x40000000
_RTM_NEWLINK = 16
_RTM_DELLINK = 17
_RTM_NEWADDR = 20
_REQUEST = 0x1 | 0x4  # NLM_F_REQUEST | NLM_F_ACK
_CREATE = _REQUEST | 0x200 | 0x400  # NLM_F_EXCL | NLM_F_CREATE

_IFINFOMSG = struct.Struct("=BxHiII")  # family, device type, index, flags, which flags to change
_IFADDRMSG = struct.Struct("=BBBBI")  # family, length of the prefix, flags, scope, index
_INT = struct.Struct("=i")
_IFF_UP = 0x1
_IFLA_IFNAME = 3
_IFLA_MASTER = 10
_IFLA_LINKINFO = 18
_IFLA_NET_NS_FD = 28
_IFLA_INFO_KIND = 1
_IFLA_INFO_DATA = 2
_VETH_INFO_PEER = 1
_IFA_ADDRESS = 1
_IFA_LOCAL = 2

_LO = 1  # the index of the only device in a new namespace
_ETH0 = 2
_DATAGRAM_BYTES = 8192
_REPLY_TIMEOUT_S = 5.0


def list_node_addresses(count: int) -> tuple[str, ...]:
    return tuple(str(_FIRST_NODE_ADDRESS + number) for number in range(count))


class NodeNetworks:
    """The bridge and the namespaces of some nodes, until `close`.

    Create it in a thread that ends afterwards, because it moves the thread from namespace to namespace. Raises OSError
    if the kernel refuses.
    """

    def __init__(self, count: int) -> None:
        self.addresses = list_node_addresses(count)
        self._namespaces: dict[str, int] = {}  # an open descriptor keeps a namespace while no process is in it
        self._outside = _open_route_socket()
        try:
            _send_request(self._outside, _RTM_NEWLINK, _CREATE, _encode_device(_BRIDGE), _encode_link_info("bridge"))
            bridge = socket.if_nametoindex(_BRIDGE)
            _send_request(self._outside, _RTM_NEWADDR, _CREATE, _encode_address(bridge, str(HARNESS_ADDRESS)))
            for address in self.addresses:
                self._add_namespace(bridge, address)
        except OSError:
            self.close()
            raise

    def _add_namespace(self, bridge: int, address: str) -> None:
        """Create a namespace with that address, and connect it to the bridge."""
        _enter_new_namespace()
        namespace = self._namespaces[address] = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        peer = _encode_device("eth0", _ETH0, flags=0) + encode_attribute(_IFLA_NET_NS_FD, _INT.pack(namespace))
        veth = _encode_link_info("veth", encode_attribute(_VETH_INFO_PEER, peer))
        _send_request(
            self._outside,
            _RTM_NEWLINK,
            _CREATE,
            _encode_device(address),
            veth,
            encode_attribute(_IFLA_MASTER, _INT.pack(bridge)),
        )
        with _open_route_socket() as inside:
            for name, index in (("lo", _LO), ("eth0", _ETH0)):
                _send_request(inside, _RTM_NEWLINK, _REQUEST, _encode_device(name, index))
            _send_request(inside, _RTM_NEWADDR, _CREATE, _encode_address(_ETH0, address))

    def command_prefix(self, address: str) -> list[str]:
        """Return the command prefix that runs a program in the namespace with this address."""
        return ["nsenter", f"--net=/proc/{os.getpid()}/fd/{self._namespaces[address]}"]

    def close(self) -> None:
        """Remove everything. Processes that are left in the namespaces have no network any more."""
        for name in (*self._namespaces, _BRIDGE):
            with suppress(OSError):  # it was not created
                _send_request(self._outside, _RTM_DELLINK, _REQUEST, _encode_device(name))
        self._outside.close()
        while self._namespaces:
            os.close(self._namespaces.popitem()[1])


def _enter_new_namespace() -> None:
    """Move the calling thread, and no other, to a new network namespace."""
    library = ctypes.CDLL(None, use_errno=True)  # os.unshare is new in Python 3.12
    if library.unshare(_CLONE_NEWNET) != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


def _open_route_socket() -> socket.socket:
    """Return a socket for requests to the network namespace of the calling thread."""
    sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
    sock.settimeout(_REPLY_TIMEOUT_S)
    return sock


def _send_request(route: socket.socket, kind: int, flags: int, *body: bytes) -> None:
    """Send the request, and raise OSError if the kernel refuses it."""
    route.sendto(encode_message(kind, flags, *body), (0, 0))
    if code := parse_error_code(route.recv(_DATAGRAM_BYTES)):
        raise OSError(code, os.strerror(code))


def _encode_device(name: str, index: int = 0, flags: int = _IFF_UP) -> bytes:
    """Encode a device, by default one that is up. Without an index, the kernel finds it by name or assigns an index."""
    return _IFINFOMSG.pack(socket.AF_UNSPEC, 0, index, flags, _IFF_UP) + _encode_string(_IFLA_IFNAME, name)


def _encode_link_info(name: str, data: bytes = b"") -> bytes:
    """Encode the type of a new device, with its type-specific attributes."""
    return encode_attribute(
        _IFLA_LINKINFO, _encode_string(_IFLA_INFO_KIND, name) + encode_attribute(_IFLA_INFO_DATA, data)
    )


def _encode_address(index: int, address: str) -> bytes:
    """Encode the assignment of an address to the device with this index."""
    packed = IPv4Address(address).packed
    header = _IFADDRMSG.pack(socket.AF_INET, _SUBNET.prefixlen, 0, 0, index)
    return header + encode_attribute(_IFA_LOCAL, packed) + encode_attribute(_IFA_ADDRESS, packed)


def _encode_string(kind: int, text: str) -> bytes:
    """Encode a netlink attribute of type `kind` whose value is a NUL-terminated string."""
    return encode_attribute(kind, text.encode() + b"\0")
