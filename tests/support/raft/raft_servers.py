"""Real servers on loopback, and clients to use them."""

import asyncio
import json
import os
import signal
import subprocess
import sys

from splitbrain.raft_impl.client import Client, OperationFailedError, OperationUnknownError
from support.processes.waiting import eventually

DEADLINE_S = 20


class Servers:
    """Nodes n1 .. nN, each on a loopback address of its own that nobody else uses."""

    def __init__(self, directory, count=3):
        network = f"127.{os.urandom(1)[0] % 200 + 20}.{os.urandom(1)[0]}"
        self.directory = directory
        self.addresses = {f"n{number}": (f"{network}.{number}", 7000) for number in range(1, count + 1)}
        self.processes = {}

    def command(self, name, *extra):
        host, port = self.addresses[name]
        command = [sys.executable, "-m", "splitbrain.raft_impl", "--id", name, "--listen", f"{host}:{port}"]
        for peer, (host, port) in self.addresses.items():
            if peer != name:
                command += ["--peer", f"{peer}={host}:{port}"]
        files = ["--data", f"{self.directory}/{name}", "--log", f"{self.directory}/{name}.log"]
        return [*command, *files, "--trace", f"{self.directory}/{name}.trace", *extra]

    def start(self, *names, extra=()):
        for name in names or self.addresses:
            self.processes[name] = subprocess.Popen(
                self.command(name, *extra), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
            )
        for name in names or self.addresses:
            pid = self.processes[name].pid
            eventually(f"{name} listens", lambda n=name, p=pid: self.events(n, "listening", pid=p), DEADLINE_S)

    def events(self, name, event, **fields):
        """Return the log's lines of that event."""
        try:
            lines = (self.directory / f"{name}.log").read_text().splitlines()
        except FileNotFoundError:
            return []
        found = [json.loads(line) for line in lines]
        return [one for one in found if one["event"] == event and fields.items() <= one.items()]

    def stop(self, name, number=signal.SIGTERM):
        process = self.processes.pop(name)
        process.send_signal(number)
        try:
            _, stderr = process.communicate(timeout=DEADLINE_S)
        finally:
            process.kill()
        return process.returncode, stderr

    def run(self, *names):
        """Return (exit status, stderr) of a node that is expected to end by itself."""
        done = subprocess.run(self.command(*names), capture_output=True, text=True, timeout=DEADLINE_S)
        return done.returncode, done.stderr

    def client(self, *names):
        addresses = {name: self.addresses[name] for name in names or self.addresses}
        return Client(addresses, timeout_s=DEADLINE_S)

    def leader(self):
        """Return the node that leads now."""
        return asyncio.run(self._leader())

    async def _leader(self):
        async with self.client() as client:
            return await leader_of(client, self.processes)


def stopping(servers):
    yield servers
    for name in list(servers.processes):
        servers.stop(name, signal.SIGKILL)


async def leader_of(client, names):
    """Return the name of a node that leads."""
    for _ in range(DEADLINE_S * 20):
        for name in names:
            try:
                if (await client.status(name)).role == "leader":
                    return name
            except (OperationFailedError, OperationUnknownError):
                continue
        await asyncio.sleep(0.05)
    raise AssertionError("no leader")


def write(servers, key, **client):
    async def use():
        async with Client(servers.addresses, **client) as one:
            return await one.write(key, key)

    return asyncio.run(use())


def read(servers, key):
    async def use():
        async with servers.client() as client:
            return (await client.read(key))[0]

    return asyncio.run(use())
