"""Datagram sockets."""

import socket

from observe import LONG_S, SHORT_S, behaviour, bound, outcome, own, readable, soon, waits


def endpoint():
    sock = bound(socket.SOCK_DGRAM)
    sock.settimeout(LONG_S)
    return sock


def receiver_of(*datagrams):
    sender, receiver = endpoint(), endpoint()
    for datagram in datagrams:
        sender.sendto(datagram, receiver.getsockname())
    return receiver


@behaviour
def boundaries():
    receiver = receiver_of(b"a", b"bc", b"def")
    return sorted(receiver.recv(9) for _ in range(3))


@behaviour
def truncation():
    receiver = receiver_of(b"abcdef", b"abcdef")
    first = receiver.recv(2)
    second, _, flags, _ = receiver.recvmsg(3)
    return first, second, bool(flags & socket.MSG_TRUNC)


@behaviour
def empty_datagram():
    receiver = receiver_of(b"")
    return readable(receiver), receiver.recv(9)


@behaviour
def peek():
    receiver = receiver_of(b"abc")
    return receiver.recv(1, socket.MSG_PEEK), receiver.recv(9)


@behaviour
def recvfrom_into():
    buffer = bytearray(b".....")
    count, (host, _) = receiver_of(b"abc").recvfrom_into(buffer)
    return count, host, buffer


@behaviour
def reply_to_the_sender():
    client, server = endpoint(), endpoint()
    soon(client.sendto, b"ping", server.getsockname())
    request, sender = server.recvfrom(9)
    return request, sender == client.getsockname(), server.sendto(b"pong", sender), client.recv(9)


@behaviour
def connected_socket_hears_only_its_peer():
    sock, peer, stranger = endpoint(), endpoint(), endpoint()
    sock.connect(peer.getsockname())
    stranger.sendto(b"stranger", sock.getsockname())
    peer.sendto(b"peer", sock.getsockname())
    return sock.recv(9), sock.send(b"reply"), peer.recv(9), sock.getpeername() == peer.getsockname()


@behaviour
def connected_socket_is_refused():
    sock, target = endpoint(), endpoint()
    target.connect(endpoint().getsockname())  # it holds its port, but is closed to everybody else
    sock.connect(target.getsockname())
    return sock.send(b"x"), outcome(sock.recv, 1)


@behaviour
def nothing_to_receive():
    sock = endpoint()
    sock.setblocking(False)
    at_once = outcome(sock.recvfrom, 1)
    sock.settimeout(SHORT_S)
    return at_once, waits(sock.recvfrom, 1)


@behaviour
def invalid_calls():
    sock = endpoint()
    too_long = outcome(sock.sendto, bytes(65508), sock.getsockname())
    in_use = outcome(own(socket.socket(type=socket.SOCK_DGRAM)).bind, sock.getsockname())
    return too_long, in_use, outcome(sock.send, b"x"), outcome(sock.listen), outcome(sock.getpeername)


@behaviour
def datagram_socketpair():
    left, right = map(own, socket.socketpair(type=socket.SOCK_DGRAM))
    for datagram in (b"abc", b"", b"de"):
        left.send(datagram)
    return right.type.name, right.recv(2), right.recv(9), right.recv(9)
