"""The system and the custom workload of the pinned histories. A change here, or in the server, changes those."""

from functools import partialmethod
from pathlib import Path

import pinned_server

from splitbrain import ObjectWorkload, System, check


class Client:
    def __init__(self, node):
        self._address = (node.address, node.port)

    def _call(self, *request):
        return pinned_server.send(self._address, request)

    read = partialmethod(_call, "read")
    write = partialmethod(_call, "write")
    erase = partialmethod(_call, "erase")
    add = partialmethod(_call, "add")
    remove = partialmethod(_call, "remove")
    members = partialmethod(_call, "members")
    enqueue = partialmethod(_call, "enqueue")
    dequeue = partialmethod(_call, "dequeue")


class Store(System):
    workloads = ("register", "queue")
    definite = (ConnectionRefusedError,)
    has_failover = False

    def files(self, node, nodes):
        return {"server.py": Path(pinned_server.__file__).read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", node.address, str(node.port), nodes[0].address, node.data]

    def client(self, node, nodes):
        return Client(node)


class EventualStore(Store):
    workloads = ("set",)
    promised_consistency = "eventual"
    convergence_s = 0.5


class Overwrites(ObjectWorkload):
    calls = ("read", "write")
    is_repeatable = True

    def choose(self, random, thread, number):
        return random.choice([("write", number), ("read", None)])

    def check(self, history, budget):
        return check(history, "register", budget=budget)
