"""select, poll, level-triggered epoll, and selectors."""

import os
import select
import selectors
import socket
from select import EPOLLIN, EPOLLOUT, POLLIN, POLLOUT, POLLRDHUP

from observe import (
    LONG_S,
    SHORT_S,
    accept,
    behaviour,
    connected,
    listening,
    outcome,
    own,
    own_descriptor,
    readable,
    refusing_address,
    regular_file,
    reset,
    soon,
    tcp_socket,
    wait_for_hang_up,
    waits,
)

FLAGS = ("IN", "OUT", "ERR", "HUP", "RDHUP", "NVAL")


def flags(events):
    """Return the flags of each event by name. poll and epoll use the same bits."""
    return [[name for name in FLAGS if mask & getattr(select, f"POLL{name}")] for _, mask in events]


def state(source):
    """Return what select, poll and epoll report about a descriptor, without waiting."""
    poll, epoll = select.poll(), own(select.epoll())
    for poller in (poll, epoll):
        poller.register(source, POLLIN | POLLOUT | POLLRDHUP)
    selected = [bool(ready) for ready in select.select([source], [source], [source], 0)]
    return {"select": selected, "poll": flags(poll.poll(0)), "epoll": flags(epoll.poll(0))}


def with_unread_data():
    client, server = connected()
    client.sendall(b"x")
    readable(server)
    return server


def closed_descriptor():
    with socket.socket() as sock:
        return sock.fileno()


@behaviour
def idle_and_readable_connections():
    return state(connected()[0]), state(with_unread_data())


@behaviour
def unconnected_socket():
    return state(tcp_socket())


@behaviour
def listener_with_and_without_a_client():
    listener = listening()
    tcp_socket().connect(listener.getsockname())
    readable(listener)
    with_client = state(listener)
    accept(listener)
    return with_client, state(listener)


@behaviour
def hang_up():
    client, server = connected()
    server.close()
    readable(client)
    half_closed = state(client)
    client.shutdown(socket.SHUT_WR)
    return half_closed, state(client)


@behaviour
def reset_connection():
    client, server = connected()
    reset(server)
    wait_for_hang_up(client)
    return state(client)


@behaviour
def refused_connection():
    client = tcp_socket()
    client.setblocking(False)
    client.connect_ex(refusing_address())
    wait_for_hang_up(client)
    return state(client)


@behaviour
def timeouts():
    listener, poll, epoll = listening(), select.poll(), own(select.epoll())
    poll.register(listener, POLLIN)
    epoll.register(listener, EPOLLIN)
    selects = [waits(select.select, sources, [], [], SHORT_S) for sources in ([listener], [])]
    return selects, waits(poll.poll, SHORT_S * 1000), waits(epoll.poll, SHORT_S)


@behaviour
def select_returns_what_it_was_given():
    first, second = with_unread_data(), with_unread_data()
    return select.select([first, listening(), second.fileno()], [], [], 0)[0] == [first, second.fileno()]


@behaviour
def select_errors():
    sources = [outcome(select.select, [source], [], [], 0) for source in (closed_descriptor(), -1, "text")]
    return sources, outcome(select.select, [], [], [], -1)


@behaviour
def poll_registration():
    sock, poll = with_unread_data(), select.poll()
    poll.register(sock)
    seen = [flags(poll.poll(0))]
    poll.register(sock, POLLIN)
    seen.append(flags(poll.poll(0)))
    poll.modify(sock, POLLOUT)
    seen.append(flags(poll.poll(0)))
    poll.unregister(sock)
    return seen, poll.poll(0), outcome(poll.unregister, sock), outcome(poll.modify, sock, POLLIN)


@behaviour
def poll_closed_descriptor():
    poll = select.poll()
    poll.register(closed_descriptor())
    return flags(poll.poll(0))


@behaviour
def epoll_is_level_triggered():
    sock, epoll = with_unread_data(), own(select.epoll())
    epoll.register(sock, EPOLLIN)
    repeated = [flags(epoll.poll(0)) for _ in range(2)]
    sock.recv(1)
    drained = epoll.poll(0)
    epoll.modify(sock, EPOLLIN | EPOLLOUT)
    return repeated, drained, flags(epoll.poll(0))


@behaviour
def epoll_limits_events():
    epoll = own(select.epoll())
    for _ in range(3):
        epoll.register(with_unread_data(), EPOLLIN)
    return len(epoll.poll(0, 2)), len(epoll.poll(0)), outcome(epoll.poll, 0, 0)


@behaviour
def epoll_errors():
    sock, epoll = listening(), own(select.epoll())
    unknown = outcome(epoll.modify, sock, EPOLLIN), outcome(epoll.unregister, sock)
    epoll.register(sock)
    file = regular_file()
    refused = [outcome(epoll.register, source) for source in (sock, file, closed_descriptor())]
    epoll.close()
    return unknown, refused, epoll.closed, outcome(epoll.poll, 0)


@behaviour
def one_shot_epoll_reports_once_until_it_is_modified():
    sock, epoll = with_unread_data(), own(select.epoll())
    epoll.register(sock, mask := EPOLLIN | select.EPOLLONESHOT)
    counts = [len(epoll.poll(0)), len(epoll.poll(0))]
    epoll.modify(sock, mask)
    return counts, len(epoll.poll(0)), outcome(epoll.register, sock), outcome(epoll.unregister, sock)


@behaviour
def epoll_forgets_a_closed_socket():
    sock, epoll = with_unread_data(), own(select.epoll())
    epoll.register(sock)
    descriptor = sock.fileno()
    sock.close()
    return epoll.poll(0), outcome(epoll.unregister, descriptor)


@behaviour
def epoll_sees_a_registration_by_another_thread():
    epoll = own(select.epoll())
    soon(epoll.register, with_unread_data(), EPOLLIN)
    return flags(epoll.poll(LONG_S))


@behaviour
def regular_file_is_always_ready():
    file, poll = regular_file(), select.poll()
    poll.register(file)
    return [len(ready) for ready in select.select([file], [file], [], 0)], flags(poll.poll(0))


@behaviour
def pipe_wakes_a_poll():
    (reader, writer), poll = map(own_descriptor, os.pipe()), select.poll()
    poll.register(reader, POLLIN)
    soon(os.write, writer, b"x")
    return flags(poll.poll(LONG_S * 1000)), os.read(reader, 9), state(reader), state(writer)


@behaviour
def pipe_wakes_a_read_and_hangs_up():
    reader, writer = os.pipe()
    own_descriptor(reader)
    written = soon(os.write, writer, b"x")
    data = os.read(reader, 9)
    written()
    soon(os.close, writer)
    return data, os.read(reader, 9), state(reader)


@behaviour
def eventfd_wakes_an_epoll():
    counter, epoll = own_descriptor(os.eventfd(0, os.EFD_NONBLOCK)), own(select.epoll())
    epoll.register(counter, EPOLLIN)
    soon(os.eventfd_write, counter, 2)
    woken = flags(epoll.poll(LONG_S))
    os.eventfd_write(counter, 3)
    return woken, os.eventfd_read(counter), outcome(os.eventfd_read, counter)


def exercise_selector(selector):
    client, server = connected()
    selector.register(server, selectors.EVENT_READ, "reading")
    seen = [selector.select(0), outcome(selector.register, server, selectors.EVENT_READ)]
    soon(client.sendall, b"x")
    seen.append([(key.data, mask) for key, mask in selector.select(LONG_S)])
    selector.modify(server, selectors.EVENT_READ | selectors.EVENT_WRITE, "both")
    seen.append([(key.data, mask) for key, mask in selector.select(LONG_S)])
    server.close()
    return seen, selector.unregister(server).data, selector.select(0)


@behaviour
def each_selector():
    kinds = selectors.SelectSelector, selectors.PollSelector, selectors.EpollSelector
    return selectors.DefaultSelector.__name__, [exercise_selector(own(kind())) for kind in kinds]
