"""A MongoDB replica set. Needs `mongod` and the Python package `pymongo`.

MONGOD names the server's binary, if it is not on the path. MONGOD_UPGRADE names a newer one for `--nemesis upgrade`.
"""

import os

from pymongo import MongoClient, ReadPreference, WriteConcern
from pymongo.errors import PyMongoError
from pymongo.read_concern import ReadConcern

from splitbrain import NodeStatus, System

MAJORITY = WriteConcern("majority")
WRITE_CONFLICT = 112


class MongoDB(System):
    about = "a MongoDB replica set"
    workloads = ["cas-register", "register", "list-append"]
    # `isolation` is only the level that `list-append` is checked against. MongoDB promises only snapshot isolation.
    settings = {"reads": ["strict", "weak"], "isolation": ["snapshot-isolation", "serializable"]}
    port = 27017
    has_leader = True
    operation_timeout_s = 2
    status_timeout_s = 2
    keep_data = False  # each node preallocates 200 MB for its journal
    fatal_log_patterns = [r'"s":"F"']  # a log entry with the severity "fatal"

    def command(self, node, nodes):
        return [os.environ.get("MONGOD", "mongod"), *server_options(node)]

    def upgrade_command(self, node, nodes):
        binary = os.environ.get("MONGOD_UPGRADE")
        return [binary, *server_options(node)] if binary else None

    def form(self, nodes):
        members = [{"_id": number, "host": host(node)} for number, node in enumerate(nodes)]
        # By default, an election takes more than 10 s, which is longer than most faults last.
        settings = {"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 500}
        with connect(nodes[0], timeout_s=20) as server:
            if "setName" not in server.admin.command("hello"):  # `form` is retried
                server.admin.command("replSetInitiate", {"_id": "rs", "members": members, "settings": settings})

    def add_member(self, node, nodes):
        return self.reconfigure(nodes, absent=None)

    def remove_member(self, node, nodes):
        return self.reconfigure(nodes, absent=node)

    def reconfigure(self, nodes, absent):
        """Make all nodes but `absent` the members. Repeating this changes only the configuration's version."""
        with MongoClient([host(node) for node in nodes], replicaSet="rs", timeoutMS=5000) as cluster:
            if absent and cluster.admin.command("hello")["me"] == host(absent):
                cluster.admin.command("replSetStepDown", 10)  # a primary cannot remove itself
                return False  # the call is repeated, and then finds the next primary
            config = cluster.admin.command("replSetGetConfig")["config"]
            members = [{"_id": number, "host": host(node)} for number, node in enumerate(nodes) if node != absent]
            cluster.admin.command("replSetReconfig", config | {"members": members, "version": config["version"] + 1})
            return True

    def status(self, node, nodes):
        with connect(node, self.status_timeout_s) as server:
            hello = server.admin.command("hello")
        if not (hello["isWritablePrimary"] or hello["secondary"]):
            return None  # it is starting, or rolling back
        leader = next((peer.name for peer in nodes if host(peer) == hello.get("primary")), None)
        hosts = hello.get("hosts", []) + hello.get("passives", [])  # a passive member cannot be elected
        members = tuple(peer.name for peer in nodes if host(peer) in hosts)
        term = hello["lastWrite"]["opTime"]["t"]
        return NodeStatus(leads=hello["isWritablePrimary"], leader=leader, term=term, members=members)

    def client(self, node, nodes):
        # The driver times out first, so that the history has its error message.
        return Client(node, nodes, self.tuning["reads"], timeout_s=0.9 * self.operation_timeout_s)


class Client:
    def __init__(self, node, nodes, reads, timeout_s):
        hosts = [host(peer) for peer in nodes]
        self.cluster = MongoClient(hosts, replicaSet="rs", timeoutMS=1000 * timeout_s, retryWrites=False)
        self.own_node = connect(node, timeout_s)
        self.registers = self.cluster.test.get_collection("registers", write_concern=MAJORITY)
        if reads == "strict":  # from the primary, which confirms with a majority that it still is the primary
            self.reads_from = self.registers.with_options(read_concern=ReadConcern("linearizable"))
        else:  # from the client's own node, however far behind that is
            self.reads_from = self.own_node.test.get_collection("registers", read_preference=ReadPreference.NEAREST)

    def read(self, key):
        document = self.reads_from.find_one({"_id": key})
        return document and document.get("value")

    # An update that changes nothing is not replicated, so even a deposed primary could acknowledge it. Counting the
    # updates makes each of them change the document.

    def write(self, key, value):
        self.registers.update_one({"_id": key}, {"$set": {"value": value}, "$inc": {"updates": 1}}, upsert=True)

    def cas(self, key, old, new):
        value = {"$cond": [{"$eq": [{"$ifNull": ["$value", None]}, old]}, new, "$value"]}
        update = [{"$set": {"value": value, "updates": {"$sum": ["$updates", 1]}}}]
        before = self.registers.find_one_and_update({"_id": key}, update, upsert=True)
        return (before and before.get("value")) == old

    def transact(self, steps):
        """Run a transaction on a snapshot of the primary, whatever the setting `reads` is."""
        try:
            with self.cluster.start_session() as session, session.start_transaction(ReadConcern("snapshot"), MAJORITY):
                return [self.run_step(session, *step) for step in steps]
        except PyMongoError as error:
            if getattr(error, "code", None) == WRITE_CONFLICT:
                return False  # aborted
            raise

    def run_step(self, session, action, key, value):
        lists = self.cluster.test.lists
        if action == "r":
            document = lists.find_one({"_id": key}, session=session)
            return action, key, document["elements"] if document else []
        lists.update_one({"_id": key}, {"$push": {"elements": value}}, upsert=True, session=session)
        return action, key, value

    def close(self):
        self.cluster.close()
        self.own_node.close()


def server_options(node):
    address = ["--bind_ip", node.address, "--port", str(node.port)]
    return ["--replSet", "rs", "--dbpath", node.data, *address, "--wiredTigerCacheSizeGB", "0.25", "--quiet"]


def host(node):
    return f"{node.address}:{node.port}"


def connect(node, timeout_s):
    """Return a connection to this node alone."""
    return MongoClient(host(node), directConnection=True, timeoutMS=1000 * timeout_s)
