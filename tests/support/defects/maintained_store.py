"""The adapter of one node of `maintained_server`. `--tuning bug=ACTION` loses all data if that action is crashed."""

from contextlib import closing
from pathlib import Path

from ailing_server import Connection

from splitbrain import Fault, SkipFault, System


class Client(Connection):
    def add(self, key, element):
        self.call("add", key, element)

    def members(self, key):
        return self.call("members", key)


class Compact(Fault):
    """Blocks while the node is held, and raises an exception when it is killed."""

    def start(self, node, nodes):
        with closing(Connection(node.address, node.port)) as connection:
            connection.call(self.name)
        return "done"


class Schedule(Compact):
    """Returns before the work begins."""


class Bounce(Fault):
    may_crash = True

    def start(self, node, nodes):
        return [node.stop(), node.start()]


class Backup(Compact):
    """Only its end rewrites the log."""

    def start(self, node, nodes):
        return "begun"

    def stop(self, node, nodes):
        super().start(node, nodes)


class Offline(Fault):
    """Its end restarts the node."""

    may_crash = True

    def start(self, node, nodes):
        return "begun"

    def stop(self, node, nodes):
        node.stop()
        node.start()


class Broken(Fault):
    def start(self, node, nodes):
        raise ValueError("it never works")


class Refused(Fault):
    def start(self, node, nodes):
        raise SkipFault("not now")


class Maintained(System):
    workloads = ("set",)
    settings = {"bug": ("none", "compact", "schedule", "backup", "shutdown", "upgrade", "forget")}  # noqa: RUF012
    faults = (Compact, Schedule, Bounce, Backup, Offline, Broken, Refused)
    exclude_faults = ("disk", "backup", "offline", "broken", "refused")  # the server syncs nothing
    operation_timeout_s = 5

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("maintained_server.py").read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), self.tuning["bug"], "1"]

    def upgrade_command(self, node, nodes):
        return [*self.command(node, nodes)[:-1], "2"]

    def client(self, node, nodes):
        return Client(node.address, node.port)
