"""How splitbrain tests the locks of server.py. Leases by the wall clock survive kills and pauses, but not this:

splitbrain run --system examples/lease_lock/lease_lock.py --env local --nodes 1 --nemesis clock:step --interval 1

With `--tuning clock=monotonic`, the same run is valid.
"""

import json
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from splitbrain import System


class LeaseLock(System):
    about = "locks with leases and fencing tokens over HTTP on a single node"
    workloads = ["lock"]
    settings = {"clock": ["wall", "monotonic"]}
    definite = (ConnectionRefusedError,)  # a client connects before it sends anything

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("server.py").read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), self.tuning["clock"]]

    def client(self, node, nodes):
        server = nodes[0]  # nothing is replicated, so any further nodes stay idle
        return LockClient(f"{server.address}:{server.port}")


class LockClient:
    def __init__(self, address):
        self.address = address

    def acquire(self, lock, owner):
        return self.ask("POST", lock, owner)

    def release(self, lock, owner):
        return self.ask("DELETE", lock, owner)

    def ask(self, method, lock, owner):
        with closing(HTTPConnection(self.address, timeout=1)) as connection:
            connection.request(method, f"/{lock}", json.dumps(owner))
            return json.load(connection.getresponse())
