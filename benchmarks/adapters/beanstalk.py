"""beanstalkd on one node, with a binlog that is synced at every write."""

from __future__ import annotations

import json
import socket
from collections.abc import Mapping, Sequence
from typing import ClassVar

from splitbrain import NodeLocation, System


class Beanstalk(System):
    about = "the tubes of beanstalkd"
    workloads: ClassVar[Sequence[str]] = ("at-least-once-queue",)
    recovery_timeout_s = 15
    settings: ClassVar[Mapping[str, Sequence[str]]] = {"binlog": ("10485760", "8192")}
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {"binlog": ("8192",)}

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        binlog = ["-b", node.data, "-f0", "-s", str(self.tuning["binlog"])]
        return ["beanstalkd", "-p", str(node.port), "-z", "512", *binlog]

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Client:
        return Client(node)


class Client:
    """Deletes a job only with its next operation, when the history has recorded the delivery."""

    def __init__(self, node: NodeLocation) -> None:
        with socket.create_connection((node.address, node.port), 0.9) as connection:
            self._stream = connection.makefile("rwb")
        self._watched, self._reserved = "default", ""

    def enqueue(self, key: int, value: object) -> None:
        self._delete_reserved()
        body = json.dumps(value)
        self._ask(f"use q{key}", "USING")
        self._ask(f"put 0 0 5 {len(body)}\r\n{body}", "INSERTED")

    def dequeue(self, key: int) -> object:
        self._delete_reserved()
        if self._watched != f"q{key}":
            self._ask(f"watch q{key}", "WATCHING")
            self._ask(f"ignore {self._watched}", "WATCHING")
            self._watched = f"q{key}"
        outcome, *job = self._ask("reserve-with-timeout 0", "RESERVED", "TIMED_OUT")
        if outcome == "TIMED_OUT":
            return None
        value, self._reserved = json.loads(self._stream.readline()), job[0]
        return value

    def close(self) -> None:
        self._stream.close()

    def _delete_reserved(self) -> None:
        job, self._reserved = self._reserved, ""
        if job:
            self._ask(f"delete {job}", "DELETED", "NOT_FOUND")

    def _ask(self, request: str, *expected: str) -> list[str]:
        self._stream.write(f"{request}\r\n".encode())
        self._stream.flush()
        words = self._stream.readline().decode().split()
        if not words or words[0] not in expected:
            raise OSError(f"unexpected reply {words}")
        return words
