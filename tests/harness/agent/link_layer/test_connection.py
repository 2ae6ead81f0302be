"""What a node and its helper receive through the proxy, with and without a disturbance."""

import asyncio
import socket
import tracemalloc
from contextlib import asynccontextmanager
from typing import NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.agent.link_layer.connection import CHUNK_BYTES, Connection
from splitbrain.harness.agent.link_layer.points import RequestPoints

PUT = b"PUT /a/1 HTTP/1.1\r\nContent-Length: 1\r\n\r\nx"
GET = b"GET /a/1 HTTP/1.1\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
CONFLICT = b"HTTP/1.1 412 Precondition Failed\r\nContent-Length: 0\r\n\r\n"


class End(NamedTuple):
    socket: socket.socket

    async def send(self, data):
        await asyncio.get_running_loop().sock_sendall(self.socket, data)

    async def receive(self, size=CHUNK_BYTES):
        return await asyncio.get_running_loop().sock_recv(self.socket, size)

    async def receive_all(self):
        chunks = []
        while chunk := await self.receive():
            chunks.append(chunk)
        return b"".join(chunks)


class Link(NamedTuple):
    node: End
    helper: End
    points: RequestPoints
    carried: asyncio.Task

    async def exchange(self, request, reply):
        """Let the helper answer the request."""
        await self.node.send(request)
        assert await self.helper.receive() == request
        await self.helper.send(reply)

    async def claim(self):
        while (point := self.points.claim_point()) is None:
            await asyncio.sleep(0)
        return point


def connect_pair():
    with socket.create_server(("127.0.0.1", 0)) as server:
        pair = socket.create_connection(server.getsockname()), server.accept()[0]
    for each in pair:
        each.setblocking(False)
    return pair


@asynccontextmanager
async def open_link():
    (node, near), (far, helper) = connect_pair(), connect_pair()
    points = RequestPoints()
    async with asyncio.timeout(30):
        with node, helper:
            carried = asyncio.create_task(Connection(near, far, "s3", points).run())
            yield Link(End(node), End(helper), points, carried)
        await carried


def play(steps):
    async def main():
        async with open_link() as link:
            await steps(link)

    asyncio.run(main())


@settings(max_examples=25)
@given(st.lists(st.tuples(st.booleans(), st.sampled_from([PUT, GET, OK]) | st.binary(min_size=1)), max_size=8))
def test_an_idle_proxy_changes_no_byte(messages):
    async def steps(link):
        for is_request, data in messages:
            await (link.node if is_request else link.helper).send(data)
            await asyncio.sleep(0)
        link.node.socket.shutdown(socket.SHUT_WR)
        assert await link.helper.receive_all() == b"".join(data for is_request, data in messages if is_request)
        link.helper.socket.shutdown(socket.SHUT_WR)
        assert await link.node.receive_all() == b"".join(data for is_request, data in messages if not is_request)

    play(steps)


def test_a_reply_is_lost_only_after_a_write_that_took_effect():
    async def steps(link):
        link.points.arm("1", "lose-reply", None, 0)
        for request, reply in [(GET, OK), (PUT, CONFLICT)]:
            await link.exchange(request, reply)
            assert await link.node.receive() == reply
        await link.exchange(PUT, OK)
        assert await link.node.receive_all() == b""
        await link.carried
        hit = link.points.read_disturbance()
        assert (hit["point"], hit["request"], hit["reply"]) == ("after s3: PUT /a/#", "PUT /a/1", "HTTP/1.1 200 OK")

    play(steps)


def test_a_lost_request_never_arrives():
    async def steps(link):
        link.points.arm("1", "lose-request", "s3", 0)
        await link.node.send(PUT)
        assert await link.helper.receive_all() == await link.node.receive_all() == b""

    play(steps)


@pytest.mark.parametrize("size", [1, 5 * CHUNK_BYTES])
def test_a_late_request_is_complete_only_after_the_reset(size):
    request = b"PUT /a HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % size + bytes(size)

    async def steps(link):
        link.points.arm("1", "late", None, 0.01)
        sending = asyncio.create_task(link.node.send(request))
        received = b""
        while len(received) < len(request):
            received += await link.helper.receive()
        await sending
        assert received == request
        with pytest.raises(ConnectionResetError):
            link.node.socket.recv(1)
        await link.helper.send(OK)
        await link.carried
        assert link.points.read_disturbance()["reply"] == "HTTP/1.1 200 OK"

    play(steps)


def test_an_error_replaces_the_reply_of_http():
    async def steps(link):
        link.points.arm("1", "error", None, 0)
        await link.exchange(PUT, OK)
        assert (await link.node.receive_all()).split()[1] == b"500"

    play(steps)


@pytest.mark.parametrize(("outcome", "helper"), [("error", None), ("lose-reply", "other")])
def test_another_protocol_or_helper_is_spared(outcome, helper):
    async def steps(link):
        link.points.arm("1", outcome, helper, 0)
        await link.exchange(b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n", b":1\r\n")
        assert await link.node.receive() == b":1\r\n"
        assert link.points.read_disturbance()["point"] is None

    play(steps)


@pytest.mark.parametrize("is_released", [True, False])
def test_a_held_reply_is_released_or_disturbed(is_released):
    async def steps(link):
        link.points.watch_points("after PUT")
        await link.exchange(PUT, OK)
        assert (await link.claim())["name"] == "after s3: PUT /a/#"
        with pytest.raises(BlockingIOError):
            link.node.socket.recv(1)
        if is_released:
            link.points.release_point()
        else:
            link.points.arm("1", "lose-reply", None, 0)
        assert await link.node.receive() == (OK if is_released else b"")

    play(steps)


def test_a_large_body_takes_little_memory():
    block, count = bytes(CHUNK_BYTES), 500

    async def send(node):
        await node.send(b"PUT /a HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % (count * len(block)))
        for _ in range(count):
            await node.send(block)
        node.socket.shutdown(socket.SHUT_WR)

    async def steps(link):
        link.points.arm("1", "lose-reply", None, 0)
        sending = asyncio.create_task(send(link.node))
        size = 0
        while chunk := await link.helper.receive():
            size += len(chunk)
        await sending
        assert size > count * len(block) > 20 * tracemalloc.get_traced_memory()[1]

    tracemalloc.start()
    try:
        play(steps)
    finally:
        tracemalloc.stop()
