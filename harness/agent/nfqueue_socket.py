"""The netlink socket of a kernel packet queue: bind the queue, receive packets, and send verdicts.

Its messages are defined in `nfnetlink.h` and `nfnetlink_queue.h` of `<linux/netfilter/>`. The netlink header is
followed by `struct nfgenmsg` (family, version, number of the queue) and by attributes, all with values in network byte
order.

NET_ADMIN in the user namespace that owns the network namespace is sufficient. When the socket is closed, even because
its owner was killed, the kernel drops all queued packets, and rules with `--queue-bypass` let later ones pass.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from .netlink_messages import (
    NLM_F_REQUEST,
    NLMSGHDR,
    REPLY_TIMEOUT_S,
    encode_attribute,
    encode_message,
    parse_attributes,
    parse_error_code,
)

_NETLINK_NETFILTER = 12
_SOL_NETLINK = 270
_NETLINK_NO_ENOBUFS = 5
_SO_RCVBUFFORCE = 33
_NLM_F_ACK = 0x4
_NFNL_SUBSYS_QUEUE = 3 << 8
_NFQNL_MSG_PACKET = _NFNL_SUBSYS_QUEUE | 0
_NFQNL_MSG_VERDICT = _NFNL_SUBSYS_QUEUE | 1
_NFQNL_MSG_CONFIG = _NFNL_SUBSYS_QUEUE | 2

_NFQA_CFG_CMD = 1
_NFQA_CFG_PARAMS = 2
_NFQA_CFG_QUEUE_MAXLEN = 3
_NFQA_CFG_MASK = 4
_NFQA_CFG_FLAGS = 5
_NFQNL_CFG_CMD_BIND = 1
_NFQNL_COPY_PACKET = 2
_NFQA_CFG_F_FAIL_OPEN = 0x1

_NFQA_PACKET_HDR = 1
_NFQA_VERDICT_HDR = 2
_NFQA_MARK = 3
_NFQA_PAYLOAD = 10
_NFQA_CAP_LEN = 13

DROP = 0
"""NF_DROP: discard the packet."""
ACCEPT = 1
"""NF_ACCEPT: let it leave the table; the rules after the queue's do not see it."""
REPEAT = 4
"""NF_REPEAT: let it enter the chain again from its first rule, with the mark of the verdict."""
_NFGENMSG = struct.Struct("!BBH")
_U32 = struct.Struct("!I")
_CFG_CMD = struct.Struct("!BxH")  # struct nfqnl_msg_config_cmd: command, protocol family (ignored since Linux 3.8)
_CFG_PARAMS = struct.Struct("!IB")  # struct nfqnl_msg_config_params: bytes to copy, mode
_VERDICT_HDR = struct.Struct("!II")  # struct nfqnl_msg_verdict_hdr: verdict, packet id
_ATTRIBUTES_OFFSET = NLMSGHDR.size + _NFGENMSG.size

_COPIED_BYTES = 1  # The payload is not used, and the kernel reports the length only of truncated packets.
_RECEIVE_BUFFER_BYTES = 16 << 20
_DATAGRAM_BYTES = 8192


class Packet(NamedTuple):
    """A packet that is waiting in the kernel for its verdict."""

    id: int
    size: int
    """In bytes, including the IP header."""
    mark: int


class PacketVerdict(NamedTuple):
    """The decision on a packet, DROP, ACCEPT or REPEAT, and its new firewall mark."""

    id: int
    verdict: int
    mark: int


class QueueSocket:
    """The socket that owns queue `number` of this network namespace.

    Never blocks. If packets arrive faster than they are read, the kernel lets the rest pass; gaps in their ids show how
    many. Raises OSError with the kernel's reason, such as EPERM or EBUSY if another process owns the queue.
    """

    def __init__(self, number: int, max_length: int) -> None:
        self.number = number
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
        try:
            self._enlarge_receive_buffer()
            # Do not report a full buffer as an error: the packets have passed, and their missing ids show it.
            self._socket.setsockopt(_SOL_NETLINK, _NETLINK_NO_ENOBUFS, 1)
            self._configure(configuration_message(number, max_length))
        except OSError:
            self._socket.close()
            raise

    def _enlarge_receive_buffer(self) -> None:
        """Request a large receive buffer, beyond the system's limit if the process has the privilege."""
        try:
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _RECEIVE_BUFFER_BYTES)
        except PermissionError:  # root only in a private user namespace, where net.core.rmem_max is the limit
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER_BYTES)

    def _configure(self, message: bytes) -> None:
        """Send the message and wait for the acknowledgement. No packet can arrive before, since nothing is bound."""
        self._socket.settimeout(REPLY_TIMEOUT_S)
        self._socket.sendto(message, (0, 0))
        code = parse_error_code(self._socket.recv(_DATAGRAM_BYTES))
        if code:
            raise OSError(code, f"packet queue {self.number}: {os.strerror(code)}")
        self._socket.setblocking(False)

    def fileno(self) -> int:
        return self._socket.fileno()

    def receive(self, limit: int) -> Iterator[Packet]:
        """Return the packets that are ready, at most `limit`."""
        for _ in range(limit):
            try:
                datagram = self._socket.recv(_DATAGRAM_BYTES)
            except BlockingIOError:
                return
            if (packet := parse_packet(datagram)) is not None:
                yield packet

    def send_verdicts(self, verdicts: Iterable[PacketVerdict]) -> None:
        """Send the verdicts, in this order, with one system call."""
        self._socket.sendto(b"".join([verdict_message(self.number, verdict) for verdict in verdicts]), (0, 0))

    def close(self) -> None:
        """Close the queue; the kernel drops the packets in it."""
        self._socket.close()


def configuration_message(number: int, max_length: int) -> bytes:
    """Return the message that binds and configures the queue.

    It does not request large segments (GSO), so the kernel splits them first: packets are as they would be on the wire.
    """
    return _queue_message(
        _NFQNL_MSG_CONFIG,
        NLM_F_REQUEST | _NLM_F_ACK,
        number,
        encode_attribute(_NFQA_CFG_CMD, _CFG_CMD.pack(_NFQNL_CFG_CMD_BIND, socket.AF_INET)),
        encode_attribute(_NFQA_CFG_PARAMS, _CFG_PARAMS.pack(_COPIED_BYTES, _NFQNL_COPY_PACKET)),
        encode_attribute(_NFQA_CFG_QUEUE_MAXLEN, _U32.pack(max_length)),
        encode_attribute(_NFQA_CFG_MASK, _U32.pack(_NFQA_CFG_F_FAIL_OPEN)),
        encode_attribute(_NFQA_CFG_FLAGS, _U32.pack(_NFQA_CFG_F_FAIL_OPEN)),
    )


def verdict_message(number: int, verdict: PacketVerdict) -> bytes:
    """Return the message with the verdict on one packet."""
    return _queue_message(
        _NFQNL_MSG_VERDICT,
        NLM_F_REQUEST,
        number,
        encode_attribute(_NFQA_VERDICT_HDR, _VERDICT_HDR.pack(verdict.verdict, verdict.id)),
        encode_attribute(_NFQA_MARK, _U32.pack(verdict.mark)),
    )


def parse_packet(datagram: bytes) -> Packet | None:
    """Return the packet in a kernel message; None for other messages.

    The only other message is ENOENT in reply to a verdict, if the kernel has dropped the packet together with its
    device.
    """
    _, kind, *_ = NLMSGHDR.unpack_from(datagram)
    if kind != _NFQNL_MSG_PACKET:
        return None
    packet_id, size, mark = 0, 0, 0
    for attribute, start, end in parse_attributes(datagram, _ATTRIBUTES_OFFSET):
        if attribute == _NFQA_PACKET_HDR:  # struct nfqnl_msg_packet_hdr: id, protocol, hook
            (packet_id,) = _U32.unpack_from(datagram, start)
        elif attribute == _NFQA_MARK:
            (mark,) = _U32.unpack_from(datagram, start)
        elif attribute == _NFQA_CAP_LEN:
            size = max(size, *_U32.unpack_from(datagram, start))
        elif attribute == _NFQA_PAYLOAD:  # the whole packet, unless there is a CAP_LEN
            size = max(size, end - start)
    return Packet(packet_id, size, mark)


def _queue_message(kind: int, flags: int, number: int, *attributes: bytes) -> bytes:
    """Return a netlink message addressed to netfilter queue `number`."""
    return encode_message(kind, flags, _NFGENMSG.pack(socket.AF_UNSPEC, 0, number), *attributes)
