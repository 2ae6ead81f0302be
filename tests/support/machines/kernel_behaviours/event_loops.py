"""asyncio."""

import asyncio
import contextvars
import functools
import os
import signal
import socket
import threading

from observe import (
    ANY_PORT,
    HOST,
    LONG_S,
    SHORT_S,
    behaviour,
    bound,
    connected,
    describe,
    in_thread,
    listening,
    outcome,
    own,
    refusing_address,
    reset,
    soon,
    tcp_socket,
    waits,
)


def async_behaviour(function):
    """Register a coroutine function, which gets a new running loop."""

    async def bounded():
        async with asyncio.timeout(LONG_S):
            return await function(asyncio.get_running_loop())

    return behaviour(functools.wraps(function)(lambda: asyncio.run(bounded())))


async def awaited(awaitable):
    """Return the result of an awaitable, or the type and errno of its exception."""
    (result,) = await asyncio.gather(awaitable, return_exceptions=True)
    return describe(result) if isinstance(result, BaseException) else result


def non_blocking(sock):
    sock.setblocking(False)
    return sock


@async_behaviour
async def streams(loop):
    async def shout(reader, writer):
        writer.write((await reader.read()).upper())
        writer.close()

    async def ask(address, text):
        reader, writer = await asyncio.open_connection(*address)
        writer.writelines([text, b"\nrest"])
        writer.write_eof()
        await writer.drain()
        answer = await reader.readline(), await awaited(reader.readexactly(9)), reader.at_eof()
        writer.close()
        await writer.wait_closed()
        return answer

    async with await asyncio.start_server(shout, *ANY_PORT) as server:
        return await asyncio.gather(*(ask(server.sockets[0].getsockname(), text) for text in (b"one", b"two")))


@async_behaviour
async def refused_and_reset_streams(loop):
    client, server = connected()
    reader, writer = await asyncio.open_connection(sock=client)
    reset(server)
    broken = await awaited(reader.read()), await awaited(writer.wait_closed())
    return broken, await awaited(asyncio.open_connection(*refusing_address()))


@async_behaviour
async def protocol_callbacks(loop):
    calls, lost = [], loop.create_future()

    class Recorder(asyncio.Protocol):
        def connection_made(self, transport):
            no_delay = transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
            calls.append(["made", transport.get_extra_info("peername")[0], no_delay])

        def data_received(self, data):
            calls.append(data)

        def eof_received(self):
            calls.append("eof")

        def connection_lost(self, error):
            lost.set_result(error and describe(error))

    async with await loop.create_server(Recorder, *ANY_PORT) as server:
        transport, _ = await loop.create_connection(asyncio.Protocol, *server.sockets[0].getsockname())
        transport.write(b"x")
        transport.close()
        return calls, await lost


@async_behaviour
async def datagram_endpoints(loop):
    answer = loop.create_future()

    class Server(asyncio.DatagramProtocol):
        def datagram_received(self, data, sender):
            server.sendto(data.upper(), sender)

    class Client(asyncio.DatagramProtocol):
        def datagram_received(self, data, sender):
            answer.set_result([data, sender == server.get_extra_info("sockname")])

    server, _ = await loop.create_datagram_endpoint(Server, local_addr=ANY_PORT)
    client, _ = await loop.create_datagram_endpoint(Client, remote_addr=server.get_extra_info("sockname"))
    client.sendto(b"ping")
    await answer
    client.close()
    server.close()
    return answer.result()


@async_behaviour
async def stream_socket_methods(loop):
    listener, client, buffer = non_blocking(listening()), non_blocking(tcp_socket()), bytearray(2)
    (server, _), _ = await asyncio.gather(loop.sock_accept(listener), loop.sock_connect(client, listener.getsockname()))
    first, _ = await asyncio.gather(loop.sock_recv(own(server), 1), loop.sock_sendall(client, b"abc"))
    return first, await loop.sock_recv_into(server, buffer), buffer


@async_behaviour
async def datagram_socket_methods(loop):
    sender, receiver = (non_blocking(bound(socket.SOCK_DGRAM)) for _ in range(2))
    calls = loop.sock_recvfrom(receiver, 9), loop.sock_sendto(sender, b"abc", receiver.getsockname())
    (data, address), count = await asyncio.gather(*calls)
    return data, address == sender.getsockname(), count


@async_behaviour
async def add_reader(loop):
    (client, server), received = connected(), loop.create_future()
    loop.add_reader(server, lambda: received.set_result(server.recv(1)))
    client.sendall(b"x")
    return await received, loop.remove_reader(server), loop.remove_reader(server)


@async_behaviour
async def to_thread(loop):
    variable = contextvars.ContextVar("variable")
    variable.set("inherited")
    calls = variable.get, asyncio.get_running_loop, lambda: threading.current_thread() is threading.main_thread()
    (*_, address), *_ = await loop.getaddrinfo("localhost", 0, family=socket.AF_INET)
    return [await awaited(asyncio.to_thread(call)) for call in calls], address[0] == HOST


@async_behaviour
async def call_soon_threadsafe(loop):
    woken = loop.create_future()
    soon(loop.call_soon_threadsafe, woken.set_result, "woken")
    return await woken


@async_behaviour
async def two_loops_in_two_threads(loop):
    async def running_loop():
        await asyncio.sleep(0.001)
        return asyncio.get_running_loop()

    async def other():
        first = await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(running_loop(), loop))
        return first is loop, await running_loop() is loop

    return await asyncio.to_thread(in_thread(asyncio.run, other())), await running_loop() is loop


@async_behaviour
async def order_of_callbacks(loop):
    calls, start = [], loop.time()
    for step in (3, 1, 2):
        loop.call_at(start + step / 1000, calls.append, step)
    loop.call_later(0.001, calls.append, "cancelled").cancel()
    loop.call_soon(calls.append, "first")
    loop.call_soon(calls.append, "second")
    await asyncio.sleep(0.005)
    return calls


@behaviour
def timeouts():
    async def wait_for():
        await asyncio.wait_for(asyncio.Event().wait(), SHORT_S)

    async def timeout():
        async with asyncio.timeout(SHORT_S):
            await asyncio.sleep(LONG_S)

    return waits(asyncio.run, wait_for()), waits(asyncio.run, timeout())


@async_behaviour
async def task_group_cancels_the_rest(loop):
    async def fail():
        raise ValueError

    async def run_group():
        async with asyncio.TaskGroup() as group:
            tasks.extend(map(group.create_task, (asyncio.sleep(LONG_S), fail())))

    tasks = []
    return await awaited(run_group()), [task.cancelled() for task in tasks]


@behaviour
def async_generators_close_with_their_own_loop():
    """The hooks that tell a loop about its generators belong to a thread."""
    closed, unfinished = [], []

    async def generate(name):
        try:
            yield
        finally:
            await asyncio.sleep(0)
            closed.append(name)

    async def begin(name):
        unfinished.append(generate(name))
        await anext(unfinished[-1])

    async def main():
        began, finish = threading.Event(), threading.Event()

        async def other():
            await begin("other")
            began.set()
            finish.wait(LONG_S)

        join = in_thread(asyncio.run, other())
        began.wait(LONG_S)
        await begin("main")
        finish.set()
        join()
        closed.append("other loop ended")

    asyncio.run(main())
    return closed


@async_behaviour
async def signal_handler(loop):
    handled = loop.create_future()
    loop.add_signal_handler(signal.SIGUSR1, handled.set_result, "handled")
    soon(os.kill, os.getpid(), signal.SIGUSR1)
    uncatchable = outcome(loop.add_signal_handler, signal.SIGKILL, int)
    return await handled, loop.remove_signal_handler(signal.SIGUSR1), uncatchable
