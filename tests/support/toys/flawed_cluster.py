"""A correct cluster of a primary, which is the last node, and its followers; with adapters and a client process.

A node refuses to start if its file `identity` is damaged. The `flaw` shows only in a node that has restarted or joined:

    mute          it listens, but never answers
    stuck         it serves, but never reports that it is ready
    dead          it exits before it listens
    listens       it listens, and exits a second later without having answered
    aborts        it aborts at the first operation
    exits         it exits with status 3 at the first operation
    exits-once    the same, but only after its first restart
    crashes       it serves, and dies of SIGSEGV four seconds later
    fades         it takes two seconds to start, serves, and exits a second later
    fades-later   the same, but only if a crash has interrupted its first start

With `bypassed`, the clients never reach the nodes. With `unsynced`, the primary never syncs its log.
"""

import json
import os
import signal
import socket
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import ClassVar

FLAWS = ("none", "mute", "stuck", "dead", "listens", "aborts", "exits", "exits-once", "crashes", "bypassed")
FLAWS += ("fades", "fades-later", "unsynced")
READS = ("read", "members", "poll")
UPDATES = ("write", "add", "append", "enqueue", "dequeue", "acquire", "release")
EXIT_STATUS = 3


def apply(objects, f, key, value=None):
    items = objects.setdefault(key, [])
    if f in READS:
        return {"read": [None, *items][-1], "members": [*items], "poll": [*enumerate(items)][value:]}[f]
    if f == "dequeue":
        return items.pop(0) if items else None
    if f in ("acquire", "release"):
        has_effect = items == ([] if f == "acquire" else [value])
        if has_effect:
            items[:] = [] if items else [value]
        return has_effect
    items.append(value)
    return len(items) - 1 if f == "append" else None


def ask(address, *request, timeout_s=None):
    with socket.create_connection(address, timeout_s) as connection, connection.makefile() as replies:
        connection.sendall(json.dumps(request).encode() + b"\n")
        reply = json.loads(replies.readline())
    if reply == "refused":
        raise ConnectionRefusedError("not the primary")
    return reply


class Server:
    def __init__(self, port, data, primary, followers, flaw, joins=""):
        self.port, self.primary, self.followers = int(port), primary, followers
        self.objects, self.lock = {}, threading.Lock()
        with open("starts", "ab", buffering=0) as starts:  # outside the data, so that it survives a wipe
            restarts = starts.tell()
            starts.write(b".")
        is_flawed = restarts == 1 if flaw == "exits-once" else restarts or joins or flaw in ("bypassed", "unsynced")
        self.flaw = flaw if is_flawed else "none"
        if self.flaw == "fades-later":
            self.flaw = "none" if Path("loaded").exists() else "fades"
        self.load(Path(data))
        Path("loaded").touch()

    def load(self, data):
        data.mkdir(exist_ok=True)
        if not (data / "identity").exists():
            with (data / "identity.new").open("wb", buffering=0) as file:
                file.write(b"intact" * 10)
                os.fsync(file.fileno())
            (data / "identity.new").rename(data / "identity")
        if (data / "identity").read_bytes() != b"intact" * 10 or self.flaw == "dead":
            sys.exit("cannot load the data")
        self.log = (data / "log").open("ab", buffering=0)
        os.fsync(os.open(data, os.O_RDONLY))
        for line in (data / "log").read_bytes().splitlines():
            with suppress(ValueError):  # a torn write
                apply(self.objects, *json.loads(line))

    def serve(self):
        if self.flaw == "fades":
            time.sleep(2)
        listener = socket.create_server(("", self.port))
        if self.flaw in ("listens", "crashes", "bypassed", "fades", "unsynced"):
            threading.Thread(target=self.misbehave, daemon=True).start()
        while True:
            threading.Thread(target=self.handle, args=[listener.accept()[0]], daemon=True).start()

    def misbehave(self):
        # Like most databases it writes while idle, so power failures have evidence.
        while self.flaw in ("bypassed", "unsynced"):
            self.log.write(b"\n")
            time.sleep(0.05)
        time.sleep(4 if self.flaw == "crashes" else 1)
        if self.flaw != "crashes":
            os._exit(1)
        print("FATAL: null pointer", flush=True)
        os.kill(os.getpid(), signal.SIGSEGV)

    def handle(self, connection):
        with connection, connection.makefile() as requests, suppress(OSError, ValueError):
            request = json.loads(requests.readline())
            if self.flaw in ("mute", "listens"):
                requests.read()
            else:
                connection.sendall(json.dumps(self.execute(*request)).encode() + b"\n")

    def execute(self, f, *arguments):
        if f == "leave":
            os._exit(arguments[0])
        if f == "status":
            return {"leads": True, "leader": "n1"}  # only for a cluster of one node
        if f == "ready":
            return self.flaw != "stuck"
        if self.flaw in ("aborts", "exits", "exits-once"):
            os.abort() if self.flaw == "aborts" else os._exit(EXIT_STATUS)
        if self.primary:
            forwards = self.followers == "forward" or (self.followers == "read" and f in READS)
            return ask((self.primary, self.port), f, *arguments) if forwards else "refused"
        with self.lock:
            if f in UPDATES:
                self.log.write(b"\n" + json.dumps([f, *arguments]).encode())
                if self.flaw != "unsynced":
                    os.fsync(self.log.fileno())
            return apply(self.objects, f, *arguments)


def run_client(timeout_s, marker=None):
    """Speak the protocol of client processes. With a long timeout, the process hangs whenever its node does.

    Given a `marker` file, it offers `status`. Once a node has refused an operation, it exits and never starts again.
    """
    if marker and Path(marker).exists():
        return
    address = os.environ["SPLITBRAIN_ADDRESS"], int(os.environ["SPLITBRAIN_PORT"])
    operations = ["read", "write", "status"] if marker else ["read", "write"]
    print(json.dumps({"type": "ready", "operations": operations}), flush=True)
    for request in map(json.loads, sys.stdin):
        try:
            reply = {"type": "ok", "value": ask(address, request["f"], *request["args"], timeout_s=float(timeout_s))}
        except (OSError, ValueError) as error:
            reply = {"type": "info", "error": str(error)}
            if marker and request["f"] != "status":
                Path(marker).touch()
        if marker and Path(marker).exists():
            return
        print(json.dumps({"id": request["id"], **reply}), flush=True)


if __name__ == "__main__":
    sys.exit(run_client(*sys.argv[2:]) if sys.argv[1] == "client" else Server(*sys.argv[1:]).serve())

from splitbrain import NodeStatus, System  # noqa: E402 - the nodes do not need it
from splitbrain.harness.nodes.location import member_node  # noqa: E402


class Client:
    def __init__(self, call):
        vars(self).update({f: partial(call, f) for f in (*READS, *UPDATES)})


class Plain(System):
    """Without `status`, only its open port says that a node is ready."""

    workloads = ("register", "queue", "lock", "log", "set")
    settings: ClassVar = {"flaw": FLAWS, "followers": ["forward", "read", "refuse"]}
    definite = (ConnectionRefusedError,)
    fatal_log_patterns = ("FATAL",)
    recovery_timeout_s = 3
    elsewhere: ClassVar = {}

    def files(self, node, nodes):
        return {"server.py": Path(__file__).read_text()}

    def command(self, node, nodes):
        primary = "" if node.name == nodes[-1].name else nodes[-1].address
        settings = self.tuning["followers"], self.tuning["flaw"], "joins" * node.joins
        return [node.python, "-S", "server.py", str(node.port), node.data, primary, *settings]

    def client(self, node, nodes):
        if self.tuning["flaw"] == "bypassed":
            return Client(partial(apply, self.elsewhere))
        return Client(partial(ask, (node.address, node.port), timeout_s=0.9))


class Restarted(Plain):
    expected_exits = (EXIT_STATUS,)


class Reporting(Plain):
    has_leader = True

    def status(self, node, nodes):
        if ask((node.address, node.port), "ready", timeout_s=0.4):
            return NodeStatus(leads=node.name == nodes[-1].name, leader=nodes[-1].name, members=self.list_members())
        return None

    def list_members(self):
        return ()


class Tolerant(Reporting):
    tolerated_faults = ("wipe", "damage")


class Unconfirmed(Reporting):
    """Its members change only on its word."""

    def add_member(self, node, nodes):
        pass

    def remove_member(self, node, nodes):
        pass


class Confirmed(Reporting):
    members: ClassVar = {"n1", "n2", "n3"}

    def add_member(self, node, nodes):
        self.members.add(node.name)

    def remove_member(self, node, nodes):
        self.members.discard(node.name)

    def list_members(self):
        return tuple(sorted(self.members))


class Leaving(Reporting):
    """A member exits with the given status as soon as it learns of its removal, before `change_members` returns."""

    settings: ClassVar = {**Plain.settings, "status": ["1", "139"]}
    node_exit_is_failure = True
    members = ("n1", "n2", "n3")

    def status(self, node, nodes):
        ask((node.address, node.port), "ready", timeout_s=0.4)
        member = next((member for member in self.members if member.startswith(node.name)), "")
        return NodeStatus(leads=node.name == "n3", leader="n3", applied=1, member=member, members=self.members)

    async def change_members(self, environment, first, members, timeout_s):
        for name in {*map(member_node, self.members)} - {*map(member_node, members)}:
            node = environment.location(name)
            with suppress(OSError, ValueError):
                ask((node.address, node.port), "leave", int(self.tuning["status"]))
        await environment.sleep(0.2)
        self.members = tuple(members)
        return True


class Raising(Leaving):
    async def change_members(self, environment, first, members, timeout_s):
        await environment.sleep(2)  # so that a call is in progress nearly all the time
        raise ConnectionRefusedError


class Refusing(Leaving):
    async def change_members(self, environment, first, members, timeout_s):
        return False


class WithRoles(Plain):
    def role_commands(self, node, nodes):
        return {"server": self.command(node, nodes), "idle": [node.python, "-c", "import time; time.sleep(1e6)"]}


class Clockless(Plain):
    """A single node that runs clockless.c, which must be compiled into the current directory."""

    def command(self, node, nodes):
        return [str(Path("clockless").resolve()), str(node.port)]
