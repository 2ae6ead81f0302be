"""Replicated registers without a leader, after Attiya, Bar-Noy and Dolev (ABD). This server has one bug.

    python server.py NAME PORT DIRECTORY HOST:PEER_PORT [PEER:PEER_PORT...]

A client connects to any node and sends one line of JSON: `[key]` to read, or `[key, value]` to write. The node asks a
majority for the newest value, and stores that value or the new one on a majority. Nodes talk to each other over UDP.
"""

import asyncio
import json
import os
import sys
from contextlib import closing, suppress
from uuid import uuid4

RESEND_S = 0.1
GIVE_UP_S = 0.9
UNWRITTEN = [0, ""], None


class Registers:
    """This node's timestamp and value for each key, with a log on disk."""

    def __init__(self, directory):
        self.entries, path = {}, f"{directory}/log"
        # A power failure may have torn the last record, which was not acknowledged. So copy the rest to a new log.
        with suppress(FileNotFoundError, ValueError), open(path) as old:
            for key, timestamp, value in map(json.loads, old):
                self.entries[key] = timestamp, value
        self.log = open(f"{path}.new", "w")
        self.append([key, *entry] for key, entry in self.entries.items())
        os.replace(f"{path}.new", path)
        descriptor = os.open(directory, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)

    def append(self, records):
        try:
            self.log.writelines(json.dumps(record) + "\n" for record in records)
            self.log.flush()
            os.fsync(self.log.fileno())
        except OSError as error:
            sys.exit(f"cannot write the log: {error}")

    def merge(self, key, timestamp, value):
        """Store the value unless a newer one is here, and return the newer of the two with its timestamp."""
        if timestamp > self.entries.get(key, UNWRITTEN)[0]:
            self.append([[key, timestamp, value]])
            self.entries[key] = timestamp, value
        return self.entries.get(key, UNWRITTEN)


class Node(asyncio.DatagramProtocol):
    def __init__(self, name, registers, addresses):
        self.name, self.registers, self.addresses = name, registers, addresses
        self.majority = len(addresses) // 2 + 1
        self.inboxes = {}

    def connection_made(self, transport):
        self.transport = transport

    def datagram_received(self, data, sender):
        message = json.loads(data)
        if "merge" in message:
            answer = {"id": message["id"], "node": self.name, "entry": self.registers.merge(*message["merge"])}
            self.transport.sendto(json.dumps(answer).encode(), sender)
        elif message["id"] in self.inboxes:
            self.inboxes[message["id"]].put_nowait(message)

    async def ask_majority(self, key, timestamp, value):
        """Have a majority merge a value, and return their answers. Datagrams get lost, so ask until it has."""
        request = {"id": uuid4().hex, "merge": [key, timestamp, value]}
        inbox = self.inboxes[request["id"]] = asyncio.Queue()
        answers = []
        try:
            while True:
                for address in self.addresses:
                    self.transport.sendto(json.dumps(request).encode(), address)
                with suppress(TimeoutError):
                    async with asyncio.timeout(RESEND_S):
                        while len(answers) < self.majority:
                            answers.append(await inbox.get())
                        return answers
        finally:
            del self.inboxes[request["id"]]

    async def execute(self, key, *new):
        """Read the key, or write it if a new value is given. Return its value."""
        answers = await self.ask_majority(key, *UNWRITTEN)  # older than any write, so this only asks
        timestamp, value = max((answer["entry"] for answer in answers), key=lambda entry: entry[0])
        if new:
            # The random part keeps apart writes that saw the same counter, even on one node or across a restart.
            timestamp, value = [timestamp[0] + 1, uuid4().hex], new[0]
        # A read stores its result too. Otherwise a later read could ask another majority and return an older value.
        answers = await self.ask_majority(key, timestamp, value)
        nodes = ", ".join(answer["node"] for answer in answers)
        print(f"{'write' if new else 'read'} key {key} = {value}, confirmed by {nodes}", flush=True)
        return value

    async def serve_client(self, reader, writer):
        with closing(writer), suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(GIVE_UP_S):
                if line := await reader.readline():
                    writer.write(json.dumps(await self.execute(*json.loads(line))).encode() + b"\n")


async def serve(name, port, directory, *members):
    """Serve registers until the process is killed. The first member is this node."""
    addresses = [(host, int(peer_port)) for host, peer_port in (member.split(":") for member in members)]
    node = Node(name, Registers(directory), addresses)
    print(f"recovered {len(node.registers.entries)} keys", flush=True)
    await asyncio.get_running_loop().create_datagram_endpoint(lambda: node, local_addr=addresses[0])
    server = await asyncio.start_server(node.serve_client, addresses[0][0], int(port))
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
