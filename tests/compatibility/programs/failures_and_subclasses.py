"""Checks list their failures, built-in adapters have public names, and `check` takes a workload."""
from pathlib import Path

from splitbrain import Failure, Result, System, Verdict
from splitbrain.systems import Etcd, Nats, PostgreSQL, Raft, Redis, ZooKeeper
from splitbrain.systems import EtcdClient, NatsClient, PostgresClient, PostgresError, RedisClient, Session, ZooKeeperClient

from kit import cli_json

assert all(issubclass(adapter, System) for adapter in (Etcd, Nats, PostgreSQL, Raft, Redis, ZooKeeper))
failure = Failure(rule="lost", message="key 1")
assert Result(verdict=Verdict.VALID, reason="", engine="own", operations=1, failures=[failure]).verdict == "invalid"

Path("own.py").write_text('''
from splitbrain import Failure, ObjectWorkload, Result, Verdict
from splitbrain.systems import Raft, RaftClient

class Client(RaftClient):
    async def peek(self, key):
        return await self.read(key)

class Own(Raft):
    def open_client(self, environment, node, timeout_s):
        return Client(environment, node, timeout_s)

class Peeks(ObjectWorkload):
    calls = reads = ["peek", "read"]

    def choose(self, random, thread, number):
        return "peek", None

    def check(self, history, budget):
        failures = [Failure("lost", "key 1\\nevidence"), Failure("torn")]
        return Result(verdict=Verdict.INVALID, reason="two", engine="own", operations=len(history), failures=failures)
''')
code = ["--system", "own.py", "--workload", "own.py"]
checks = cli_json("run", "--env", "sim", "--nodes", 3, "--nemesis", "none", "--time-limit", 1, *code, code=1)["checks"]
first = checks["linearizable"]
assert [found["violation"]["rule"] for found in (first, *first["others"])] == ["lost", "torn"]
(row,) = cli_json("check", "store/latest", *code, code=1)["files"]
assert [(found["rule"], found["detail"]) for found in row["failures"]] == [("lost", "evidence"), ("torn", "")]
assert "key 1" in row["failures"][0]["reason"]
