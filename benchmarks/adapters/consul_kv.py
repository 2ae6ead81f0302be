"""The key-value store of Consul, with consistent reads."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence
from contextlib import closing
from http.client import HTTPConnection
from typing import Any, ClassVar

from splitbrain import NodeLocation, NodeStatus, System

_FREQUENT_SNAPSHOTS = {"raft_snapshot_threshold": 20, "raft_snapshot_interval": "1s", "raft_trailing_logs": 10}


class Consul(System):
    about = "the key-value store of Consul"
    has_leader = True
    port = 8500
    operation_timeout_s, status_timeout_s, recovery_timeout_s = 2, 1, 30
    settings: ClassVar[Mapping[str, Sequence[str]]] = {"snapshots": ("default", "frequent")}
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {"snapshots": ("frequent",)}

    def files(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> dict[str, str]:
        config = {
            "server": True,
            "node_name": node.name,
            "data_dir": node.data,
            "bind_addr": node.address,
            "client_addr": node.address,
            "bootstrap_expect": len(nodes),
            "disable_update_check": True,
            "retry_join": [peer.address for peer in nodes if peer != node],
            "retry_interval": "1s",
            "performance": {"raft_multiplier": 1},
            "ports": {"dns": -1, "serf_wan": -1},
            **(_FREQUENT_SNAPSHOTS if self.tuning["snapshots"] == "frequent" else {}),
        }
        return {"consul.json": json.dumps(config)}

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        return ["consul", "agent", "-config-file=consul.json"]

    def status(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> NodeStatus:
        with closing(Client(node, self.status_timeout_s)) as client:
            address = client.ask("GET", "status/leader").partition(":")[0]
            client.read("status")  # a node knows its leader before that can serve
        leader = {peer.address: peer.name for peer in nodes}.get(address)
        return NodeStatus(leads=leader == node.name, leader=leader)

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Client:
        return Client(node, 0.9 * self.operation_timeout_s)


class Client:
    def __init__(self, node: NodeLocation, timeout_s: float) -> None:
        self._connection = HTTPConnection(node.address, node.port, timeout=timeout_s)

    def read(self, key: object) -> object:
        entries = self.ask("GET", f"kv/{key}?consistent")
        return json.loads(base64.b64decode(entries[0]["Value"])) if entries else None

    def write(self, key: object, value: object) -> None:
        if self.ask("PUT", f"kv/{key}", json.dumps(value)) is not True:
            raise OSError("the write was not confirmed")

    def ask(self, method: str, path: str, body: str | None = None) -> Any:  # noqa: ANN401 - any JSON value
        self._connection.request(method, f"/v1/{path}", body)
        response = self._connection.getresponse()
        text = response.read()
        if response.status not in (200, 404):
            raise OSError(text.decode()[:200])
        return json.loads(text) if response.status == 200 else None

    def close(self) -> None:
        self._connection.close()
