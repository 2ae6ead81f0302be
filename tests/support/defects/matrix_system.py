"""An adapter without `status` for all workloads and most faults. `--tuning defect=NAME` breaks the set-up."""

import json
import os
from functools import cached_property, partialmethod
from pathlib import Path

import gateway
from ailing_server import Connection, RefusedError
from matrix_faults import MAX_VALUE_BYTES, SERVER_FILES, SHARED_VARIABLE, VICTIM, Maintenance, Poison
from matrix_store import MemoryStore

from splitbrain import System
from splitbrain.harness.workloads import WORKLOADS

SETTINGS = {
    "defect": ("none", "bypass", "crash", "lost-update", "deaf", "refusal", "late-crash", "abort", "mute"),
    "poisoned": ("by-fault", "from-start"),
    "lifetime": ("from-ready", "from-launch"),
    "clusters": ("all", "first", "later"),
    "transactions": ("lists", "registers"),  # a step that reads does not say which it expects
    "isolation": ("strict-serializable",),
}


class Client:
    def __init__(self, connection):
        self._connection = connection
        self._cursors = {}

    def call(self, *request):
        return self._connection.call(*request)

    def erase(self, key):
        self.call("erase", key)

    def remove(self, key, element):
        self.call("remove", key, element)

    def watch(self, key, slot, after):
        if after is not None:
            self._cursors[slot] = after
        reply = self.call("changes", key, self._cursors[slot])
        self._cursors[slot] += len(reply["events"])
        return reply

    def close(self):
        self._connection.close()


# All other methods only pass their arguments on. A new one fails until `matrix_store.Operations` has it.
for workload in WORKLOADS:
    for method in WORKLOADS[workload].calls:
        if not hasattr(Client, method):
            setattr(Client, method, partialmethod(Client.call, method))


class Elsewhere(MemoryStore):
    """Stands for the connection of a client whose default endpoint is another, healthy cluster."""

    def call(self, method, *arguments):
        result, _ = self.execute(method, arguments)
        return result

    def close(self):
        pass


class Matrix(System):
    workloads = tuple(WORKLOADS)
    settings = SETTINGS
    max_value_bytes = MAX_VALUE_BYTES
    definite = (RefusedError,)
    faults = (Maintenance, Poison)
    tolerated_faults = ("wipe",)
    logs = ("node.log", "store")  # or the harness reports that power failures miss the store
    shares_store = False

    @property
    def _has_registers(self):
        return self.tuning["transactions"] == "registers"

    @cached_property
    def _elsewhere(self):
        return Elsewhere(self._has_registers)

    def files(self, node, nodes):
        return {name: Path(__file__).with_name(name).read_text() for name in SERVER_FILES}

    def command(self, node, nodes):
        parameters = {
            "name": node.name,
            "addresses": {peer.name: peer.address for peer in nodes},
            "port": node.port,
            "defect": self.tuning["defect"],
            "has_registers": self._has_registers,
            "is_poisoned": node.name == VICTIM and self.tuning["poisoned"] == "from-start",
            "counts_from_launch": self.tuning["lifetime"] == "from-launch",
            "shared": os.environ.get(SHARED_VARIABLE),
            "has_failover": self.shares_store,
            "clusters": self.tuning["clusters"],
            "helpers": [f"{helper.address}:{helper.port}" for helper in node.helpers.values()],
        }
        return [node.python, "-B", "matrix_server.py", json.dumps(parameters)]

    def upgrade_command(self, node, nodes):
        return ["env", "VERSION=2", *self.command(node, nodes)]

    def client(self, node, nodes):
        if self.tuning["defect"] == "bypass":
            return Client(self._elsewhere)
        return Client(Connection(node.address, node.port))

    def add_member(self, node, nodes):
        """The nodes need no list of members, and have no leader."""

    def remove_member(self, node, nodes):
        pass

    def transfer(self, environment, member, timeout_s):
        return True


class FixedPrimary(Matrix):
    """Keeps the episodes of `explore` from waiting for an update while the first node is away."""

    has_failover = False
    faults = ()


class FailingOver(Matrix):
    shares_store = True
    exclude_faults = ("disk",)  # a power failure would miss the shared store, which makes a run inconclusive
    faults = ()


class Reporting(Matrix):
    """The nodes keep writing to a helper, which gives the fault `link` something to act on."""

    has_failover = False
    helpers = gateway.Volatile.helpers


class Unpromising(Matrix):
    tolerated_faults = ()
