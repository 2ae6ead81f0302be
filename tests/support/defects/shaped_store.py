"""The adapters of `shaped_server`. Each shape and each flaw is a setting. `shaped_cases` chooses them."""

import json
from functools import partialmethod
from pathlib import Path

import ailing_store
import shaped_rules as rules
from ailing_server import Connection, RefusedError

from splitbrain import System
from splitbrain.harness.workloads import WORKLOADS

SOURCES = ("shaped_server.py", "shaped_rules.py", "ailing_server.py", "matrix_store.py")


class Client(ailing_store.Client):
    enqueue = partialmethod(Connection.call, "enqueue")
    dequeue = partialmethod(Connection.call, "dequeue")
    transfer = partialmethod(Connection.call, "transfer")
    balances = partialmethod(Connection.call, "balances")

    # The harness recognizes the deletes by their parameters.
    def erase(self, key):
        self.call("erase", key)

    def remove(self, key, element):
        self.call("remove", key, element)


class Store(System):
    """It declares nothing about its shape. The subclasses declare what no history can show."""

    workloads = tuple(WORKLOADS)
    settings = {  # noqa: RUF012
        **dict.fromkeys([*rules.SHAPES, *rules.FLAWS, "one-error"], ("off", "on")),
        "workload": workloads,
        "isolation": ("strict-serializable", "serializable"),
        "salt": tuple(map(str, range(rules.SALTS))),
        "work-s": tuple(map(str, rules.WORK_S)),
    }
    definite = (RefusedError,)
    max_value_bytes = 4096
    convergence_s = 1
    last_write_wins = True

    def files(self, node, nodes):
        return {name: Path(__file__).with_name(name).read_text() for name in SOURCES}

    def command(self, node, nodes):
        cluster = {
            "workload": self.tuning["workload"],
            "shapes": [name for name in rules.SHAPES if self.tuning[name] == "on"],
            "flaws": [name for name in rules.FLAWS if self.tuning[name] == "on"],
            "has_one_error": self.tuning["one-error"] == "on",
            "salt": int(self.tuning["salt"]),
            "work_s": int(self.tuning["work-s"]),
        }
        configuration = {"name": node.name, "primary": [nodes[0].address, node.port], "cluster": cluster}
        return [node.python, "shaped_server.py", json.dumps(configuration)]

    def client(self, node, nodes):
        return Client(node.address, node.port)


class Standby(Store):
    may_rejoin_as_standby = True


class Quota(Store):
    max_keys = rules.MAX_KEYS


class Eventual(Store):
    promised_consistency = "eventual"


class StandbyQuota(Standby, Quota):
    pass


class StandbyEventual(Standby, Eventual):
    pass


class QuotaEventual(Quota, Eventual):
    pass
