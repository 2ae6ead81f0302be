import socket

from splitbrain import NodeStatus, System


class RunningRedis(System):
    about = "a Redis primary with replicas that is already running"
    port = 6379
    has_leader = True
    has_failover = False

    def status(self, node, nodes):
        RedisClient(node).close()
        return NodeStatus(leads=node == nodes[0], leader=nodes[0].name)

    def client(self, node, nodes):
        return RedisClient(nodes[0])


class RedisClient:
    def __init__(self, node):
        self.socket = socket.create_connection((node.address, node.port), timeout=1)
        self.answers = self.socket.makefile()

    def read(self, key):
        length = self.ask(f"GET {key}")
        return None if length == "$-1" else int(self.answers.readline())

    def write(self, key, value):
        self.ask(f"SET {key} {value}")

    def ask(self, command):
        self.socket.sendall(f"{command}\r\n".encode())
        answer = self.answers.readline()
        if not answer.startswith(("$", "+")):
            raise OSError(answer or "connection closed")
        return answer.strip()

    def close(self):
        self.socket.close()
