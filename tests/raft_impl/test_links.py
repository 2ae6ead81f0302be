"""The connections that a node dials to its peers."""

import asyncio
import socket
from unittest.mock import Mock

import pytest

from splitbrain.raft_impl.links import PeerLink, Receiver
from splitbrain.raft_impl.types import Hello

HOST = "127.0.0.1"
DEADLINE_S = 20


@pytest.mark.parametrize("is_closed", [False, True], ids=["open", "closed"])
def test_another_node_can_listen_on_the_source_port_of_a_link(is_closed):
    async def dial_and_listen(peer):
        loop = asyncio.get_running_loop()
        hello = Hello("n1", "cluster", "n2")
        link = PeerLink(Mock(Receiver), hello, "n2", peer.getsockname(), HOST, heartbeat_s=DEADLINE_S, tick_s=1)
        connection, source = await loop.sock_accept(peer)
        with connection:
            assert await loop.sock_recv(connection, 1024)  # the link is up once it says hello
            if is_closed:
                await link.close()  # the kernel keeps the port of the side that closes first
                assert await loop.sock_recv(connection, 1024) == b""
            with socket.create_server(source) as other_node:
                assert other_node.getsockname() == source
            await link.close()

    with socket.create_server((HOST, 0)) as peer:
        peer.setblocking(False)
        asyncio.run(asyncio.wait_for(dial_and_listen(peer), DEADLINE_S))
