"""Adapters of `paxos_server`, for tests of the faults that stop, wipe, damage, add and remove nodes."""

import json
import os
import socket
import time
from contextlib import suppress
from pathlib import Path

from splitbrain import Fault, NodeStatus, SkipFault, System


def call(node, *request):
    with socket.create_connection((node.address, node.port), 0.8) as connection:
        connection.sendall(json.dumps(request).encode() + b"\n")
        with connection.makefile() as answers:
            answer = json.loads(answers.readline())
    if answer is None:
        raise ConnectionError("no majority")
    return answer


class Client:
    def __init__(self, node):
        self.node = node

    def read(self, key):
        return call(self.node, "propose", str(key))[0]

    def write(self, key, value):
        call(self.node, "propose", str(key), value)


class Paxos(System):
    settings = {
        "missing-log": ["recover", "vote"],
        "short-log": ["recover", "refuse", "serve"],
        "intact-log": ["serve", "recover"],
        "sigterm": ["exit", "ignore", "crash", "panic", "fail"],
    }
    fatal_log_patterns = ["FATAL"]
    recovery_timeout_s = 20

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("paxos_server.py").read_text(), "data/identity": node.name}

    def command(self, node, nodes):
        settings = [self.tuning[name] for name in Paxos.settings]
        return [node.python, "server.py", str(nodes.index(node)), *settings, *(peer.address for peer in nodes)]

    def status(self, node, nodes):
        return call(node, "status") and NodeStatus()

    def client(self, node, nodes):
        return Client(node)


class Blind(Paxos):
    status = System.status


class Tolerant(Paxos):
    tolerated_faults = ["wipe"]


class WithSetup(Paxos):
    def setup_commands(self, node, nodes):
        script = "import os; print('setup finds', *sorted(os.listdir('data'))); open('data/ready', 'w')"
        return [[node.python, "-c", script]]


# -- custom faults


class Offline(Fault):
    """Leaves it to the harness to start the node."""

    def start(self, node, nodes):
        stopped = node.stop()
        with suppress(FileNotFoundError):
            node.read_file("data/note")
        node.write_file(f"{node.data}/note", "written while down")
        return [stopped, node.stop(), node.read_file("data/note").decode()]


class Bounce(Fault):
    def start(self, node, nodes):
        return [node.kill(), node.start(), node.start()]


class Inspect(Fault):
    def start(self, node, nodes):
        node.kill()
        done = node.run("cat - data/identity; echo problem >&2; exit 3", input="I am ", check=False)
        return [done.returncode, done.stdout, done.stderr]


class Escape(Fault):
    def start(self, node, nodes):
        return node.read_file("../n1/data/log")


class Crash(Fault):
    def start(self, node, nodes):
        with suppress(OSError, ValueError):
            call(node, "crash")
        return True


class DeclaredCrash(Crash):
    may_crash = True


class Shorten(Fault):
    may_crash = True

    def start(self, node, nodes):
        node.kill()
        self.log = node.read_file("data/log")
        node.write_file("data/log", self.log[:-5])
        return node.start()

    def stop(self, node, nodes):
        node.write_file("data/log", self.log)


class Reluctant(Fault):
    calls = 0

    def start(self, node, nodes):
        self.calls += 1
        if self.calls % 2:
            raise SkipFault("not now")
        return self.calls


class Controlled(Paxos):
    faults = [Offline, Bounce, Inspect, Escape, Crash, DeclaredCrash, Shorten, Reluctant]


def create_namesake(fault_name):
    return type("Namesake", (Fault,), {"name": fault_name, "start": lambda self, node, nodes: "my own"})


class Namesakes(Paxos):
    faults = [create_namesake(name) for name in ("shutdown", "wipe", "damage", "explore")]


# -- members. Those of the server are fixed, and a new one recovers like a wiped one, so the list is only here.


def is_listening(node):
    with suppress(OSError):
        return call(node, "dump") is not None
    return False


class Members(Paxos):
    """A removed node crashes. The log shows how each node was started."""

    def setup_commands(self, node, nodes):
        return [[node.python, "-c", f"print('joins: {node.joins}')"]]

    def add_member(self, node, nodes):
        assert node.joins
        assert is_listening(node) != self.add_before_start

    def remove_member(self, node, nodes):
        with suppress(OSError, ValueError):
            call(node, "crash")

    def transfer(self, environment, member, timeout_s):
        return call(environment.location(member), "status")


class Everything(Members):
    faults = Controlled.faults


class EverythingInImage(Everything):
    image = os.environ.get("PAXOS_IMAGE")


class LateMembers(Members):
    add_before_start = False


class SlowMembers(Members):
    """Every other removal takes effect only after its timeout."""

    member_timeout_s = 0.5
    calls = 0

    def remove_member(self, node, nodes):
        self.calls += 1
        time.sleep(1.2 * (self.calls % 2))
        super().remove_member(node, nodes)


class FailingMembers(Members):
    recovery_timeout_s = 5

    def add_member(self, node, nodes):
        raise OSError("the wrong port")


class UnrepeatableMembers(Members):
    recovery_timeout_s = 5
    added = ()

    def add_member(self, node, nodes):
        assert node.member not in self.added, "a member already"
        self.added = (*self.added, node.member)


class HalfMembers(Paxos):
    add_member = Members.add_member
