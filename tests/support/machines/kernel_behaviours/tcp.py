"""Stream sockets."""

import fcntl
import os
import select
import socket
import stat
import time
from socket import IPPROTO_TCP, MSG_DONTWAIT, MSG_PEEK, MSG_WAITALL, SHUT_RD, SHUT_RDWR, SHUT_WR, SOL_SOCKET

from observe import (
    ANY_PORT,
    HOST,
    LONG_S,
    SHORT_S,
    accept,
    behaviour,
    bound,
    cleanup,
    connected,
    errno_name,
    in_thread,
    listening,
    outcome,
    own,
    pending_error,
    read_to_end,
    readable,
    refusing_address,
    regular_file,
    reset,
    soon,
    tcp_socket,
    wait_for_hang_up,
    waits,
)

# -- connecting


@behaviour
def exchange():
    client, server = connected()
    return client.send(b"ping"), server.recv(4, MSG_WAITALL), server.sendall(b"pong"), client.recv(4, MSG_WAITALL)


@behaviour
def refused():
    address = refusing_address()
    return outcome(tcp_socket().connect, address), outcome(socket.create_connection, address, LONG_S)


@behaviour
def connect_ex():
    return [errno_name(tcp_socket().connect_ex(address)) for address in (listening().getsockname(), refusing_address())]


def connect_without_blocking(address):
    client = tcp_socket()
    client.setblocking(False)
    started = outcome(client.connect, address)
    is_writable = bool(select.select([], [client], [], LONG_S)[1])
    return started, is_writable, pending_error(client), pending_error(client)


@behaviour
def non_blocking_connect():
    return connect_without_blocking(listening().getsockname())


@behaviour
def non_blocking_connect_refused():
    return connect_without_blocking(refusing_address())


@behaviour
def connect_twice():
    client, _ = connected()
    return outcome(client.connect, client.getpeername())


@behaviour
def accept_waits_for_a_client():
    listener = listening()
    soon(tcp_socket().connect, listener.getsockname())
    return accept(listener).getpeername()[0]


@behaviour
def accept_without_a_client():
    listener = listening()
    listener.setblocking(False)
    at_once = outcome(listener.accept)
    listener.settimeout(SHORT_S)
    return at_once, waits(listener.accept)


@behaviour
def data_and_close_before_accept():
    listener = listening()
    with socket.create_connection(listener.getsockname()) as client:
        client.sendall(b"early")
    return read_to_end(accept(listener))


@behaviour
def closing_a_listener_resets_waiting_clients():
    listener = listening()
    client = own(socket.create_connection(listener.getsockname(), LONG_S))
    readable(listener)
    listener.close()
    return outcome(client.recv, 1)


@behaviour
def create_server_and_connection():
    listener = own(socket.create_server(ANY_PORT))
    client = own(socket.create_connection(listener.getsockname(), LONG_S, source_address=ANY_PORT))
    return listener.getsockopt(SOL_SOCKET, socket.SO_REUSEADDR), client.gettimeout(), accept(listener).gettimeout()


# -- addresses and options


@behaviour
def addresses_of_a_connection():
    listener, client = listening(), tcp_socket()
    client.connect(listener.getsockname())
    server, peer = listener.accept()
    with server:
        clients_agree = client.getsockname() == server.getpeername() == peer
        servers_agree = client.getpeername() == server.getsockname() == listener.getsockname()
    return clients_agree, servers_agree, peer[0], peer != listener.getsockname()


@behaviour
def addresses_before_connecting():
    host, port = bound().getsockname()
    return tcp_socket().getsockname()[1], outcome(tcp_socket().getpeername), host, port > 0


@behaviour
def address_in_use():
    address, reusing = listening().getsockname(), tcp_socket()
    reusing.setsockopt(SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return outcome(tcp_socket().bind, address), outcome(reusing.bind, address), outcome(bound().bind, ANY_PORT)


@behaviour
def boolean_options():
    sock = tcp_socket()
    options = (SOL_SOCKET, socket.SO_REUSEADDR), (SOL_SOCKET, socket.SO_KEEPALIVE), (IPPROTO_TCP, socket.TCP_NODELAY)
    return [(sock.getsockopt(*option), sock.setsockopt(*option, 1), sock.getsockopt(*option)) for option in options]


@behaviour
def descriptive_options():
    sock = tcp_socket()
    listens = [each.getsockopt(SOL_SOCKET, socket.SO_ACCEPTCONN) for each in (sock, listening())]
    has_buffers = [sock.getsockopt(SOL_SOCKET, option) > 0 for option in (socket.SO_SNDBUF, socket.SO_RCVBUF)]
    return sock.family.name, sock.type.name, sock.getsockopt(SOL_SOCKET, socket.SO_TYPE), listens, has_buffers


@behaviour
def timeout_modes():
    sock, seen = tcp_socket(), []
    for timeout in (1.5, 0, None):
        sock.settimeout(timeout)
        seen.append([sock.gettimeout(), sock.getblocking(), os.get_blocking(sock.fileno())])
    return seen


@behaviour
def default_timeout():
    listener = listening()
    cleanup.callback(socket.setdefaulttimeout, socket.getdefaulttimeout())
    socket.setdefaulttimeout(LONG_S)
    client = own(socket.create_connection(listener.getsockname()))
    return socket.getdefaulttimeout(), listener.gettimeout(), client.gettimeout(), accept(listener).gettimeout()


@behaviour
def invalid_arguments():
    client, _ = connected()
    addresses = [outcome(tcp_socket().bind, address) for address in (HOST, (HOST,), (HOST, "0"), (HOST, 65536))]
    buffers = outcome(client.send, "text"), outcome(client.recv, -1), outcome(client.recv_into, bytearray(1), 2)
    return addresses, buffers, outcome(client.settimeout, -1), outcome(client.shutdown, 7)


@behaviour
def calls_in_the_wrong_state():
    sock = tcp_socket()
    unconnected = outcome(sock.recv, 1), outcome(sock.send, b"x"), outcome(sock.shutdown, SHUT_RDWR)
    return unconnected, outcome(bound().accept), outcome(listening().recv, 1), outcome(connected()[0].listen)


# -- sending and receiving


@behaviour
def recv_without_data():
    client, _ = connected()
    with_flag = outcome(client.recv, 1, MSG_DONTWAIT)
    client.setblocking(False)
    return with_flag, outcome(client.recv, 1), client.recv(0), client.send(b"")


@behaviour
def connection_survives_a_timeout():
    client, server = connected()
    client.settimeout(SHORT_S)
    timed_out = waits(client.recv, 1)
    client.settimeout(LONG_S)
    server.sendall(b"x")
    return timed_out, client.recv(1)


@behaviour
def stream_has_no_boundaries():
    client, server = connected()
    for part in (b"ab", b"cd", b"ef"):
        client.sendall(part)
    return [server.recv(size, MSG_WAITALL) for size in (1, 4, 1)]


@behaviour
def peek():
    client, server = connected()
    client.sendall(b"abc")
    return server.recv(2, MSG_PEEK), server.recv(9, MSG_PEEK), server.recv(9)


@behaviour
def wait_all():
    client, server = connected()
    client.sendall(b"ab")
    sent = soon(client.sendall, b"cdef")
    complete = server.recv(4, MSG_WAITALL)
    sent()
    client.close()
    return complete, server.recv(4, MSG_WAITALL)


@behaviour
def recv_into():
    client, server = connected()
    client.sendall(memoryview(b"-abcde")[1:])
    buffer = bytearray(b"......")
    return server.recv_into(buffer, 2), server.recv_into(memoryview(buffer)[3:]), buffer


@behaviour
def sendmsg_and_recvmsg():
    client, server = connected()
    return client.sendmsg([b"ab", bytearray(b"cd"), memoryview(b"ef")]), server.recvmsg(4), server.recvfrom(4)


@behaviour
def sendfile():
    client, server = connected()
    file = regular_file()
    file.write(b"0123456789")
    file.flush()
    counts = client.sendfile(file, 2, 3), file.tell(), os.sendfile(client.fileno(), file.fileno(), 8, 9)
    client.close()
    return counts, read_to_end(server)


@behaviour
def a_blocked_reader_keeps_a_closed_socket_open():
    client, server = connected()
    client.settimeout(None)
    reader = in_thread(client.recv, 4)
    time.sleep(4 * SHORT_S)
    client.close()
    server.sendall(b"late")
    return reader(), read_to_end(server)


@behaviour
def large_transfer():
    client, server = connected()
    data, received = bytes(range(251)) * 8000, in_thread(read_to_end, server)
    client.sendall(data)
    client.close()
    return len(received()), received() == data


@behaviour
def makefile_keeps_the_connection_open():
    client, server = connected()
    with client.makefile("wb") as file:
        client.close()
        file.write(b"one\ntwo\nrest")
    return list(own(server.makefile("r"))), client.fileno()


@behaviour
def makefile_after_a_timeout():
    client, _ = connected()
    client.settimeout(SHORT_S)
    file = own(client.makefile("rb"))
    return outcome(file.readline), outcome(file.readline)


@behaviour
def makefile_shared_by_reading_threads():
    """The second reader waits for the file's lock, which the first holds while it is blocked."""
    client, server = connected()
    file = own(server.makefile("rb"))
    readers = [in_thread(file.read, 4) for _ in range(2)]
    soon(client.sendall, b"one\ntwo\n")
    return sorted(line() for line in readers)


@behaviour
def makefile_shared_by_writing_threads():
    client, server = connected()
    file = own(client.makefile("wb"))

    def write(line):
        for _ in range(5):
            file.write(line)
            file.flush()

    for join in [in_thread(write, line) for line in (b"a\n", b"b\n", b"c\n")]:
        join()
    client.shutdown(SHUT_WR)
    return sorted(read_to_end(server).split())


@behaviour
def stream_socketpair():
    left, right = map(own, socket.socketpair())
    left.sendall(b"ab")
    left.sendall(b"cd")
    left.close()
    return right.family.name, right.getsockname(), right.recv(9), right.recv(9), outcome(right.send, b"x")


# -- closing


@behaviour
def end_of_file():
    client, server = connected()
    client.sendall(b"x")
    soon(client.close)
    return [server.recv(9) for _ in range(3)]


@behaviour
def half_close():
    client, server = connected()
    client.shutdown(SHUT_WR)
    return outcome(client.send, b"x"), server.recv(1), server.send(b"y"), client.recv(1)


@behaviour
def shutdown_wakes_recv():
    seen = []
    for how in (SHUT_RD, SHUT_RDWR):
        client, _ = connected()
        soon(client.shutdown, how)
        seen.append(client.recv(1))
    return seen


@behaviour
def shutdown_wakes_accept():
    listener = listening()
    done = soon(listener.shutdown, SHUT_RDWR)
    return outcome(listener.accept), done()


@behaviour
def close_with_unread_data_resets():
    client, server = connected()
    client.sendall(b"unread")
    readable(server)
    server.close()
    return outcome(client.recv, 1), outcome(client.recv, 1), outcome(client.send, b"x")


@behaviour
def zero_linger_resets():
    client, server = connected()
    reset(server)
    wait_for_hang_up(client)
    sends = [outcome(client.send, b"x") for _ in range(2)]
    return sends, outcome(client.getpeername), outcome(client.shutdown, SHUT_RDWR)


@behaviour
def reset_is_a_pending_error():
    client, server = connected()
    reset(server)
    wait_for_hang_up(client)
    return pending_error(client), pending_error(client), client.recv(1)


@behaviour
def send_after_the_peer_closed():
    client, server = connected()
    server.close()
    end, first = client.recv(1), client.send(b"x")
    wait_for_hang_up(client)
    return end, first, outcome(client.send, b"x"), outcome(client.recv, 1)


@behaviour
def calls_after_close():
    client, _ = connected()
    client.close()
    transfers = outcome(client.recv, 1), outcome(client.send, b"x")
    return client.fileno(), transfers, outcome(client.getsockname), outcome(client.bind, ANY_PORT), client.close()


# -- descriptors


@behaviour
def duplicates_keep_the_connection_open():
    client, server = connected()
    copies = [client.dup(), socket.fromfd(client.fileno(), client.family, client.type)]
    copies.append(socket.socket(fileno=os.dup(client.fileno())))
    client.close()
    for copy in copies:
        with copy:
            copy.sendall(b"x")
    return read_to_end(server)


@behaviour
def detach():
    client, server = connected()
    adopted = own(socket.socket(fileno=client.detach()))
    client.close()
    adopted.sendall(b"x")
    return client.fileno(), adopted.family.name, adopted.type.name, server.recv(1)


@behaviour
def read_write_and_close_a_descriptor():
    client, server = connected()
    descriptor = client.detach()
    written = os.write(descriptor, b"abc")
    os.close(descriptor)
    return written, os.read(server.fileno(), 9), os.read(server.fileno(), 9), outcome(os.write, descriptor, b"x")


@behaviour
def status_of_a_descriptor():
    descriptor = tcp_socket().fileno()
    is_socket = stat.S_ISSOCK(os.fstat(descriptor).st_mode)
    return is_socket, os.get_inheritable(descriptor), fcntl.fcntl(descriptor, fcntl.F_GETFD), os.isatty(descriptor)


@behaviour
def set_blocking_on_a_descriptor():
    client, _ = connected()
    os.set_blocking(client.fileno(), False)
    has_flag = bool(fcntl.fcntl(client, fcntl.F_GETFL) & os.O_NONBLOCK)
    return has_flag, outcome(os.read, client.fileno(), 1), outcome(client.recv, 1)


@behaviour
def fcntl_on_a_descriptor():
    client, _ = connected()
    fcntl.fcntl(client, fcntl.F_SETFL, fcntl.fcntl(client, fcntl.F_GETFL) | os.O_NONBLOCK)
    return os.get_blocking(client.fileno()), outcome(client.recv, 1)


@behaviour
def file_is_not_a_socket():
    return outcome(socket.socket, fileno=regular_file().fileno())


# -- names


def resolve(host, port, **options):
    found = socket.getaddrinfo(host, port, socket.AF_INET, **options)
    return sorted({(family.name, kind.name, protocol, address) for family, kind, protocol, _, address in found})


@behaviour
def resolve_numeric_addresses():
    streams = [resolve(host, port, type=socket.SOCK_STREAM) for host, port in ((HOST, 0), (HOST, "0"), (None, 0))]
    return streams, resolve(HOST, None, type=socket.SOCK_DGRAM), socket.gethostbyname(HOST)


@behaviour
def resolve_localhost():
    listener, client = listening(), tcp_socket()
    client.connect(("localhost", listener.getsockname()[1]))
    return resolve("localhost", 0, type=socket.SOCK_STREAM), socket.gethostbyname("localhost"), client.getpeername()[0]


@behaviour
def resolve_invalid_arguments():
    return outcome(resolve, "localhost", 0, flags=socket.AI_NUMERICHOST), outcome(resolve, None, None)
