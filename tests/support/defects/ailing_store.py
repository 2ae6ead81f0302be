"""A store for most workloads whose nodes may stop doing part of their job. With the default settings, it is correct."""

import json
from contextlib import closing
from functools import partialmethod
from pathlib import Path

import ailing_server
from ailing_server import Connection, RefusedError

from splitbrain import NodeStatus, System


class AilingStore(System):
    workloads = (
        *("register", "cas-register", "set", "set-full", "counter", "log", "lock"),
        *("watch", "scan", "feed", "list-append", "rw-register", "predicate"),
    )
    settings = ailing_server.SETTINGS
    definite = (RefusedError,)
    expected_exits = (ailing_server.EXIT_STATUS,)
    has_failover = False

    def files(self, node, nodes):
        return {"server.py": Path(ailing_server.__file__).read_text()}

    def command(self, node, nodes):
        configuration = {name: self.tuning[name] for name in ("roles", "ailment", "onset", "transactions")}
        configuration |= {"name": node.name, "port": node.port, "data": node.data}
        configuration["addresses"] = {peer.name: peer.address for peer in nodes}
        return [node.python, "server.py", json.dumps(configuration)]

    def client(self, node, nodes):
        return Client(node.address, node.port)


class WithLeader(AilingStore):
    has_leader = True

    def status(self, node, nodes):
        with closing(Connection(node.address, node.port)) as connection:
            status = connection.call("status")
        return NodeStatus(leads=status["leader"] == node.name, **status)


class Eventual(AilingStore):
    promised_consistency = "eventual"
    convergence_s = 0.1


class SessionScans(AilingStore):
    """A node that lags keeps this promise only if its clients do not write, as with `roles=followers-read`."""

    session_scans = True


class Client(Connection):
    def __init__(self, address, port):
        super().__init__(address, port)
        self._cursors = {}

    read = partialmethod(Connection.call, "read")
    write = partialmethod(Connection.call, "write")
    cas = partialmethod(Connection.call, "cas")
    add = partialmethod(Connection.call, "add")
    members = partialmethod(Connection.call, "members")
    increase = partialmethod(Connection.call, "increase")
    total = partialmethod(Connection.call, "total")
    append = partialmethod(Connection.call, "append")
    poll = partialmethod(Connection.call, "poll")
    acquire = partialmethod(Connection.call, "acquire")
    release = partialmethod(Connection.call, "release")
    put = partialmethod(Connection.call, "put")
    delete = partialmethod(Connection.call, "delete")
    scan = partialmethod(Connection.call, "scan")
    transact = partialmethod(Connection.call, "transact")

    def watch(self, key, slot, after):
        if after is not None:
            self._cursors[slot] = after
        reply = self.call("changes", key, self._cursors[slot])
        self._cursors[slot] += len(reply["events"])
        return reply
