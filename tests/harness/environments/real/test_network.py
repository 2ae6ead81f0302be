"""Framed connections to real nodes."""

from __future__ import annotations

import asyncio

import pytest

from splitbrain.harness.environments.real.network import connect
from splitbrain.harness.nodes.runtime import CallFailed, ConnectFailed


def converse(serve, talk, is_forwarded=False):
    """Return what `talk(connection)` returns, connected to a server that runs `serve(reader, writer)`."""

    async def main():
        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        async with server:
            return await talk(await connect("n1", server.sockets[0].getsockname(), 5.0, is_forwarded))

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("reply", "problem"),
    [(b"", "connection closed"), (b"\x00\x00\x00\x09cut", "connection closed"), (b"\xff\xff\xff\xff", "a frame of")],
    ids=["empty", "half a frame", "oversized frame"],
)
def test_an_invalid_reply_fails_the_call_and_closes_the_connection(reply, problem):
    async def serve(reader, writer):
        await reader.readexactly(4 + 5)
        writer.write(reply)
        writer.close()

    async def talk(connection):
        with pytest.raises(CallFailed, match=problem):
            await connection.call(b"hello", 5.0)
        with pytest.raises(CallFailed):
            await connection.call(b"hello", 5.0)

    converse(serve, talk)


@pytest.mark.parametrize(("reply", "is_unreachable"), [(b"", True), (b"\x00\x00\x00\x09cut", False)])
def test_a_forwarder_that_closes_a_connection_without_any_reply_has_not_reached_the_node(reply, is_unreachable):
    async def serve(reader, writer):
        await reader.readexactly(4 + 5)
        writer.write(reply)
        writer.close()

    async def talk(connection):
        with pytest.raises(CallFailed) as raised:  # and not `ConnectFailed`: the node may have crashed on the request
            await connection.call(b"hello", 5.0)
        return str(raised.value)

    assert converse(serve, talk, is_forwarded=True).endswith("unreachable") == is_unreachable


def test_a_call_without_reply_times_out():
    async def serve(reader, writer):
        await reader.read()
        writer.close()

    async def talk(connection):
        with pytest.raises(CallFailed, match="timed out"):
            await connection.call(b"hello", 0.05)

    converse(serve, talk)


def test_frames_of_any_size_are_echoed():
    async def serve(reader, writer):
        for _ in range(2):
            length = await reader.readexactly(4)
            writer.write(length + await reader.readexactly(int.from_bytes(length, "big")))
        writer.close()

    async def talk(connection):
        replies = [await connection.call(frame, 5.0) for frame in (b"", b"x" * 100_000)]
        connection.close()
        connection.close()
        return [len(reply) for reply in replies]

    assert converse(serve, talk) == [0, 100_000]


def test_connecting_fails_where_nobody_listens():
    with pytest.raises(ConnectFailed, match=r"n1 at 127.0.0.1:1"):
        asyncio.run(connect("n1", ("127.0.0.1", 1), 5.0))


def test_a_connection_that_times_out_says_so(monkeypatch):
    async def never_connect(host, port):
        await asyncio.Event().wait()

    monkeypatch.setattr(asyncio, "open_connection", never_connect)
    with pytest.raises(ConnectFailed, match=r"n1 at 127.0.0.1:1: timed out"):
        asyncio.run(connect("n1", ("127.0.0.1", 1), 0.0))
