"""The adapters of `lazy_server`, whose followers may catch up only with the next update."""

import json
from contextlib import closing
from functools import partialmethod
from pathlib import Path

import shaped_store
from ailing_server import EXIT_STATUS, Connection
from lazy_server import SHAPES

from splitbrain import NodeStatus, System
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.register import Register

SOURCES = ("lazy_server.py", "ailing_server.py", "matrix_store.py")


class Client(shaped_store.Client):
    generate = partialmethod(Connection.call, "generate")


class Store(System):
    workloads = tuple(WORKLOADS)
    settings = {"shape": SHAPES, "workload": workloads}  # noqa: RUF012
    has_leader = True
    has_failover = False
    convergence_s = 1
    recovery_timeout_s = 15
    tolerated_faults = ("wipe",)

    def files(self, node, nodes):
        return {name: Path(__file__).with_name(name).read_text() for name in SOURCES}

    def command(self, node, nodes):
        configuration = {"name": node.name, "primary": [nodes[0].address, node.port], "data": node.data}
        configuration |= {"shape": self.tuning["shape"], "workload": self.tuning["workload"]}
        configuration["max_requests"] = self.limit_requests(node)
        return [node.python, "lazy_server.py", json.dumps(configuration)]

    def limit_requests(self, node):
        return None

    def client(self, node, nodes):
        return Client(node.address, node.port)

    def status(self, node, nodes):
        with closing(Connection(node.address, node.port)) as connection:
            status = connection.call("status")
        return NodeStatus(leads=status["leader"] == node.name, **status)


class Keys1(Store):
    max_keys = 1


class Keys5(Store):
    max_keys = 5


class Replacing(Store):
    """A node that does not catch up after a loss of data is replaced."""

    def add_member(self, node, nodes):
        pass

    def remove_member(self, node, nodes):
        pass


class Transferring(Store):
    def transfer(self, environment, member, timeout_s):
        node = environment.location(member)
        with closing(Connection(node.address, node.port)) as connection:
            return connection.call("lead")


class Exiting(Store):
    """Once it has restarted, n2 never stays up for a whole audit."""

    expected_exits = (EXIT_STATUS,)

    def limit_requests(self, node):
        return 25 if node.name == "n2" else None


class Unaudited(Register):
    is_auditable = False
