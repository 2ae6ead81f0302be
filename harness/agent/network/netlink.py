"""Encode and parse netlink messages, as defined in `<linux/netlink.h>`.

Every message begins with a header, and may have attributes:

    struct nlmsghdr    length, type, flags, sequence, port                 in host byte order
    struct nlattr      length, type; then the value, padded to 4 bytes
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from collections.abc import Iterator

_NLMSG_ERROR = 0x2
_NLMSG_DONE = 0x3
NLM_F_REQUEST = 0x1

NLMSGHDR = struct.Struct("=IHHII")
_NLATTR = struct.Struct("=HH")
_NLMSGERR = struct.Struct("=i")  # the first field is the negated errno; 0 acknowledges
DUMP = 0x1 | 0x300  # NLM_F_REQUEST | NLM_F_DUMP
_DUMP_BYTES = 1 << 16
REPLY_TIMEOUT_S = 5.0


def parse_error_code(datagram: bytes) -> int:
    """Return the errno in the kernel's reply, 0 for an acknowledgement, ENOMSG if it is not a reply."""
    _, kind, *_ = NLMSGHDR.unpack_from(datagram)
    if kind != _NLMSG_ERROR:
        return errno.ENOMSG
    return -int(_NLMSGERR.unpack_from(datagram, NLMSGHDR.size)[0])


def receive_dump(kernel: socket.socket) -> Iterator[bytes]:
    """Return the bodies of the messages that answer a request with NLM_F_DUMP. Raises OSError if it is refused."""
    while True:
        datagram = kernel.recv(_DUMP_BYTES)
        offset = 0
        while offset < len(datagram):
            length, kind, *_ = NLMSGHDR.unpack_from(datagram, offset)
            if kind == _NLMSG_DONE:
                return
            if kind == _NLMSG_ERROR:
                code = parse_error_code(datagram[offset:])
                raise OSError(code, os.strerror(code))
            yield datagram[offset + NLMSGHDR.size : offset + length]
            offset += length + -length % 4


def encode_message(kind: int, flags: int, *body: bytes) -> bytes:
    """Return a netlink message of any protocol: a header with this type and these flags, then the payload."""
    return b"".join((NLMSGHDR.pack(NLMSGHDR.size + sum(map(len, body)), kind, flags, 0, 0), *body))


def encode_attribute(kind: int, value: bytes) -> bytes:
    """Return a netlink attribute with this type and value, padded for alignment."""
    length = _NLATTR.size + len(value)
    return _NLATTR.pack(length, kind) + value + bytes(-length % 4)


def parse_attributes(datagram: bytes, offset: int) -> Iterator[tuple[int, int, int]]:
    """Return the type of each attribute from that offset on, and where its value starts and ends."""
    while offset + _NLATTR.size <= len(datagram):
        length, kind = _NLATTR.unpack_from(datagram, offset)
        if length < _NLATTR.size:
            return
        yield kind, offset + _NLATTR.size, offset + length
        offset += length + -length % 4
