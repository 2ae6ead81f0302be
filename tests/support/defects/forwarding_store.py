"""A store whose followers forward all requests, so that only the leader's copy shows. By default, it is correct."""

import json
from contextlib import closing
from pathlib import Path

import ailing_server
import forwarding_server
from ailing_server import Connection, RefusedError
from ailing_store import Client

from splitbrain import NodeStatus, System


class WithoutTransfer(System):
    workloads = ("register", "set")
    settings = forwarding_server.SETTINGS
    definite = (RefusedError,)
    has_leader = True

    def files(self, node, nodes):
        modules = (ailing_server, forwarding_server)
        return {Path(module.__file__).name: Path(module.__file__).read_text() for module in modules}

    def command(self, node, nodes):
        configuration = {**self.tuning, "name": node.name, "port": node.port, "data": node.data}
        configuration["addresses"] = {peer.name: peer.address for peer in nodes}
        configuration["log"] = f"{node.directory}/../shared.log"  # in the directory of the run
        return [node.python, "forwarding_server.py", json.dumps(configuration)]

    def client(self, node, nodes):
        return Client(node.address, node.port)

    def status(self, node, nodes):
        leader = call(node, "status")
        return NodeStatus(leads=leader == node.name, leader=leader)


class ForwardingStore(WithoutTransfer):
    def transfer(self, environment, member, timeout_s):
        return call(environment.location(member), "lead") == member


class InMemory(ForwardingStore):
    exclude_faults = ("kill",)


class WithQuota(ForwardingStore):
    max_keys = 8


class WithoutFailover(WithoutTransfer):
    has_failover = False


def call(node, method):
    with closing(Connection(node.address, node.port)) as connection:
        return connection.call(method)
