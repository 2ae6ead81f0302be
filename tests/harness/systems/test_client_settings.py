"""`--tuning` reaches a client that replaces the built-in one, or is refused."""

import asyncio
from contextlib import closing, nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from splitbrain import NodeLocation
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.errors import UsageError
from splitbrain.harness.systems.builtin import etcd, postgresql, redis
from splitbrain.harness.systems.builtin.raft import Raft

NODES = {name: NodeLocation(name, "127.0.0.1", port, "data") for name, port in (("n1", 1), ("n2", 2))}


def read(base, create, tuning, **attributes):
    """Read a key at n2, through a subclass of the adapter that creates its own client."""
    adapter = type("Own", (base,), {"__module__": __name__, "client": staticmethod(create), **attributes})
    environment = SimpleNamespace(nodes=list(NODES), location=NODES.get)

    async def call():
        with closing(adapter(tuning=tuning).open_client(environment, "n2", 10)) as client:
            return await client.call("read", 1)

    return asyncio.run(call())


@pytest.mark.parametrize("reads", ["linearizable", "serializable"])
@pytest.mark.parametrize("is_async", [False, True])
def test_etcd_sends_the_kind_of_read_that_was_asked_for(monkeypatch, reads, is_async):
    connection = Mock(getresponse=lambda: SimpleNamespace(status=200, read=lambda: b"{}"))
    monkeypatch.setattr(etcd, "HTTPConnection", Mock(return_value=connection))

    async def create(node, nodes):
        return etcd.EtcdClient(node)

    read(etcd.Etcd, create if is_async else lambda node, nodes: etcd.EtcdClient(node), {"reads": reads})
    assert (b'"serializable":true' in connection.request.call_args.args[2]) == (reads == "serializable")


@pytest.mark.parametrize(("reads", "port"), [("primary", 1), ("standby", 2)])
def test_postgresql_reads_where_it_was_asked_to(monkeypatch, reads, port):
    monkeypatch.setattr(postgresql, "Session", lambda node, _: Mock(query=lambda _: [[b"%d" % node.port, b"1"]]))
    answer = read(
        postgresql.PostgreSQL, lambda _, nodes: postgresql.PostgresClient(nodes[0], nodes[0]), {"reads": reads}
    )
    assert answer.value == port


def test_a_client_of_another_class_needs_an_adapter_that_declares_the_setting():
    def create(node, nodes):
        return SimpleNamespace(read=lambda key: 7)

    assert read(redis.Redis, create, {"sync": "no"}) == 7
    assert read(redis.Redis, create, {"reads": "replica"}, settings=redis.Redis.settings) == 7
    with pytest.raises(UsageError, match="reads=replica"):
        read(redis.Redis, create, {"reads": "replica"})


@pytest.mark.parametrize(
    ("system", "tuning"),
    [
        ("etcd", "reads=serializable"),
        ("redis", "reads=replica"),
        ("postgresql", "reads=standby"),
        ("nats", "padding=300"),
    ],
)
def test_a_client_program_cannot_have_a_setting_of_the_built_in_client(system, tuning):
    options = Options(system=system, env="local", workload="register", client="true", tuning=tuning)
    with pytest.raises(UsageError, match=tuning):
        define(options, 1)


ADAPTER = """
from splitbrain.systems import Etcd, Redis

class Own({base}):
    def {method}(self, node, nodes):
        return {answer}
"""


@pytest.mark.parametrize(
    ("base", "method", "answer", "tuning", "is_refused"),
    [
        ("Etcd", "command", "['etcd']", "sync=no", True),
        ("Etcd", "command", "['etcd']", "sync=yes,reads=serializable,snapshots=frequent", False),
        ("Etcd", "command", "['etcd', self.tuning['sync']]", "sync=no", False),
        ("Etcd", "command", "[*super().command(node, nodes), '--quiet']", "sync=no", False),
        ("Redis", "files", "{}", "sync=no", True),
        ("Redis", "command", "['redis-server', 'redis.conf']", "sync=no", False),
    ],
)
def test_a_setting_that_would_not_reach_the_server_is_refused(tmp_path, base, method, answer, tuning, is_refused):
    (tmp_path / "own.py").write_text(ADAPTER.format(base=base, method=method, answer=answer))
    with pytest.raises(UsageError, match=tuning) if is_refused else nullcontext():
        assert define(Options(system=str(tmp_path / "own.py"), env="local", tuning=tuning), 1).settings()


def test_raft_refuses_a_client_that_it_would_not_call():
    with pytest.raises(UsageError, match="open_client"):
        type("Own", (Raft,), {"client": lambda self, node, nodes: None})
