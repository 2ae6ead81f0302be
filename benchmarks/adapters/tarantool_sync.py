"""Tarantool with synchronous replication. The first node is the master, and runs all operations."""

from __future__ import annotations

import json
import socket
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import ClassVar

from splitbrain import NodeLocation, NodeStatus, System

SERVER = Path(__file__).with_name("tarantool.lua")


class Tarantool(System):
    about = "registers in a synchronous space of Tarantool"
    workloads: ClassVar[Sequence[str]] = ("register",)
    has_leader = True
    has_failover = False
    recovery_timeout_s = 20
    settings: ClassVar[Mapping[str, Sequence[str]]] = {"checkpoints": ("default", "frequent")}
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {"checkpoints": ("frequent",)}

    def files(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> dict[str, str]:
        return {SERVER.name: SERVER.read_text()}

    def setup_commands(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[list[str]]:
        return [["mkdir", "-p", f"{node.data}/wal", f"{node.data}/snap", f"{node.data}/vinyl"]]

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        master = nodes[0]
        options = {
            "address": node.address,
            "port": node.port,
            "peer_address": f"{node.address}:{node.peer_port}",
            "master": f"{master.address}:{master.peer_port}",
            "quorum": len(nodes) // 2 + 1,
            "data": node.data,
            "checkpoints": self.tuning["checkpoints"],
        }
        return ["tarantool", SERVER.name, json.dumps(options)]

    def status(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> NodeStatus | None:
        with closing(Client(node)) as client:
            position = client.ask("position")
        if not isinstance(position, int):
            return None
        return NodeStatus(leads=node == nodes[0], leader=nodes[0].name, last=position)

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Client:
        return Client(nodes[0])


class Client:
    def __init__(self, node: NodeLocation) -> None:
        with socket.create_connection((node.address, node.port), 0.9) as connection:
            self._stream = connection.makefile("rw")

    def read(self, key: int) -> object:
        return self.ask("read", str(key))

    def write(self, key: int, value: object) -> None:
        self.ask("write", str(key), value)

    def ask(self, *request: object) -> object:
        print(json.dumps(request), file=self._stream, flush=True)
        reply = json.loads(self._stream.readline())
        if not reply["ok"]:
            raise OSError(reply["result"])
        return reply.get("result")

    def close(self) -> None:
        self._stream.close()
