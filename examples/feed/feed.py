"""How splitbrain tests the change feed of server.py, which is correct unless a bug is chosen:

splitbrain run --system examples/feed/feed.py --env local --nodes 3 --nemesis none --tuning bug=lost-event
"""

import json
import socket
from pathlib import Path

from splitbrain import System

BUGS = (
    *("lost-event", "lost-delete-event", "repeated-event", "reordered-event", "invented-event", "split-revision"),
    *("early-progress", "stalled-stream", "stale-scan", "torn-scan", "revision-goes-back"),
)


class Feed(System):
    about = "a primary with revisions, and followers that serve watches"
    workloads = ("watch", "scan", "feed")
    settings = {"bug": ("none", *BUGS)}
    has_failover = False

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("server.py").read_text()}

    def command(self, node, nodes):
        primary = [] if node == nodes[0] else [nodes[0].address, str(nodes[0].port)]
        return [node.python, "server.py", str(node.port), node.data, self.tuning["bug"], *primary]

    def client(self, node, nodes):
        return FeedClient((node.address, node.port))


class FeedClient:
    def __init__(self, address):
        self.connection = socket.create_connection(address, timeout=5)
        self.replies = self.connection.makefile()

    def put(self, key, name, value):
        return self.ask("write", key, [[name, value]])

    def put_many(self, key, items):
        return self.ask("write", key, items)

    def delete(self, key, name):
        return self.ask("write", key, [[name, None]])

    def scan(self, key):
        return self.ask("scan", key)

    def watch(self, key, slot, after):
        return self.ask("watch", key, slot, after)

    def ask(self, *request):
        self.connection.sendall(json.dumps(request).encode() + b"\n")
        if not (reply := self.replies.readline()):
            raise ConnectionError("the node closed the connection without a reply")
        return json.loads(reply)

    def close(self):
        self.replies.close()
        self.connection.close()
