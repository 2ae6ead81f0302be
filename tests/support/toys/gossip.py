"""A system that binds no address, as most programs do: it listens everywhere, and dials from wherever the kernel likes.

Its nodes send each other datagrams all the time, and answer any frame with the addresses they have heard lately.
"""

from __future__ import annotations

import json
from collections.abc import Sequence

from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.runtime import CallFailed, ConnectFailed
from splitbrain.harness.systems.base import System

_PROGRAM = """
import asyncio, json, socket, struct, sys, time

port, peers, heard = int(sys.argv[1]), sys.argv[2:], {}

class Listener(asyncio.DatagramProtocol):
    def datagram_received(self, data, sender):
        heard[sender[0]] = time.monotonic()

async def serve(reader, writer):
    while header := await reader.read(4):
        await reader.readexactly(*struct.unpack(">I", header))
        reply = json.dumps([peer for peer in peers if time.monotonic() - heard.get(peer, 0) < 0.3]).encode()
        writer.write(struct.pack(">I", len(reply)) + reply)

async def main():
    server = await asyncio.start_server(serve, "0.0.0.0", port)
    await asyncio.get_running_loop().create_datagram_endpoint(Listener, ("0.0.0.0", port))
    gossip = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    while True:
        for peer in peers:
            gossip.sendto(b"!", (peer, port))
        await asyncio.sleep(0.05)

asyncio.run(main())
"""


class Gossip(System):
    """The system, which has neither leaders nor registers."""

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        return [node.python, "-c", _PROGRAM, str(node.port), *(peer.address for peer in nodes if peer != node)]


class StaticGossip(Gossip):
    """The same program in C (gossip.c), alone in an image, where it runs as a user without privileges."""

    image = "splitbrain-test-gossip:latest"

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        return [str(node.port), *(peer.address for peer in nodes if peer != node)]


async def heard_by(environment: Environment, node: Node) -> frozenset[str] | None:
    """Return the addresses that the node has heard lately; None if it does not answer."""
    try:
        connection = await environment.connect(node, 1.0)
    except ConnectFailed:
        return None
    try:
        return frozenset(json.loads(await connection.call(b"?", 1.0)))
    except CallFailed:
        return None
    finally:
        connection.close()
