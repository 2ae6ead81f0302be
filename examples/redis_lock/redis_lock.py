"""The usual lock on one Redis server: `SET lock owner NX PX lease`, without a fencing token.

splitbrain run --system examples/redis_lock/redis_lock.py --env local --nodes 1 --nemesis pause --interval 2

That run is valid. With `--nemesis restart --tuning persistence=none`, the server forgets its locks when it restarts,
and grants them again while their leases are still running.
"""

import socket

from splitbrain import System

# Both scripts look at the owner first. A plain DEL or PEXPIRE could hit the lock of the next holder.
RELEASE = 'return redis.call("GET", KEYS[1]) == ARGV[1] and redis.call("DEL", KEYS[1]) or 0'
RENEW = 'return redis.call("GET", KEYS[1]) == ARGV[1] and redis.call("PEXPIRE", KEYS[1], ARGV[2]) or 0'


class RedisLock(System):
    about = "locks with leases on a single Redis server"
    workloads = ["lock"]
    lease_s = 2
    settings = {"persistence": ["log", "none"]}
    packages = ["redis-server"]
    definite = (ConnectionRefusedError,)

    def command(self, node, nodes):
        has_log = "yes" if self.tuning["persistence"] == "log" else "no"
        storage = ["--dir", "data", "--save", "", "--appendonly", has_log, "--appendfsync", "always"]
        return ["redis-server", "--port", str(node.port), "--bind", "*", "--protected-mode", "no", *storage]

    def client(self, node, nodes):
        return LockClient(nodes[0], round(self.lease_s * 1000))  # any further nodes stay idle


class LockClient:
    def __init__(self, server, lease_ms):
        self.lease_ms = lease_ms
        self.socket = socket.create_connection((server.address, server.port), timeout=5)
        self.replies = self.socket.makefile()

    def acquire(self, lock, owner):
        return self.ask("SET", lock, owner, "NX", "PX", self.lease_ms) == "+OK"

    def renew(self, lock, owner):
        return self.ask("EVAL", RENEW, 1, lock, owner, self.lease_ms) == ":1"

    def release(self, lock, owner):
        return self.ask("EVAL", RELEASE, 1, lock, owner) == ":1"

    def ask(self, *words):
        """Send a command, and return its reply, which is a single line for these commands."""
        request = f"*{len(words)}\r\n" + "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)
        self.socket.sendall(request.encode())
        reply = self.replies.readline()
        if not reply.endswith("\n") or reply.startswith("-"):
            raise OSError(reply.strip() or "connection closed")
        return reply.strip()

    def close(self):
        self.replies.close()
        self.socket.close()
