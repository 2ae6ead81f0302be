"""Clients pass a corrupt stored value on to the checker, and no conditional update overwrites it."""

from __future__ import annotations

import asyncio
from base64 import b64encode
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec import json

from splitbrain import Definite, Indefinite, Mismatch, NodeLocation, Versioned
from splitbrain.harness.clients import cas_objects
from splitbrain.harness.systems.builtin import etcd, postgresql, values
from splitbrain.harness.systems.builtin.values import decode_stored
from splitbrain.harness.systems.builtin.zookeeper import ZooKeeperClient

NODE = NodeLocation("n1", "127.0.0.1", 1, "data")
CORRUPT = ["\0\0", "ab", True]
READS = [("members", 1), ("total", 1), ("dequeue", 1), ("balances",)]
UPDATES = [("add", 1, 2), ("enqueue", 1, 2), ("increase", 1, 2), ("acquire", 1, "a"), ("release", 1, "a")]
UPDATES += [("generate",), ("transfer", "a", "b", 1)]


@pytest.mark.parametrize("decode", [decode_stored, values.decode_value])
def test_bytes_that_are_not_json_are_read_as_text(decode):
    assert [decode(raw) for raw in (None, b"0", b'"a"', b"[1]")] == [None, 0, "a", [1]]
    assert [decode(raw) for raw in (b"", b"\0\0", b",1,\0", b'"\xff"')] == ["", "\0\0", ",1,\0", '"\ufffd"']
    assert decode(b"[" * 100_000) == "[" * 100_000


@pytest.mark.parametrize("raw", [b"\0\0", b""])
def test_etcd_returns_a_corrupt_value(raw, monkeypatch):
    entries = {"kvs": [{"version": "3", **({"value": b64encode(raw).decode()} if raw else {})}]}
    body = json.encode({**entries, "responses": [{"response_range": entries}]})
    connection = Mock(getresponse=lambda: SimpleNamespace(status=200, read=lambda: body))
    monkeypatch.setattr(etcd, "HTTPConnection", Mock(return_value=connection))
    client = etcd.EtcdClient(NODE)
    assert client.read(1) == Versioned(raw.decode(), 3)
    assert client.cas(1, 2, 3) == Mismatch(raw.decode(), 3)
    assert client.transact([("r", 1, None)]) == [("r", 1, raw.decode())]
    if raw:  # an update treats an empty value as a missing one
        with pytest.raises(Definite, match="corrupt"):
            client.transact([("append", 1, 2)])
        assert b"request_put" not in connection.request.call_args.args[2]


@pytest.mark.parametrize("raw", [b"1x", b""])
def test_postgresql_returns_a_corrupt_value(raw, monkeypatch):
    monkeypatch.setattr(postgresql, "Session", lambda *_: Mock(query=lambda _: [[raw, b"3"]]))
    client = postgresql.PostgresClient(NODE, NODE)
    assert client.read(1) == Versioned(raw.decode(), 3)
    assert client.transact([("r", 1, None)]) == [("r", 1, raw.decode())]


@pytest.mark.parametrize(("raw", "text"), [(b"\0\0", "\0\0"), (b"", ""), (None, "")])
def test_zookeeper_returns_a_corrupt_value(raw, text, monkeypatch):
    kazoo = Mock()
    kazoo.get_async.return_value.get.return_value = raw, SimpleNamespace(version=2)
    kazoo.set_async.return_value.get.return_value = SimpleNamespace(version=3)
    monkeypatch.setattr("kazoo.client.KazooClient", Mock(return_value=kazoo))
    client = ZooKeeperClient(NODE, syncs=False)
    assert client.read(1) == Versioned(text, 3)
    assert [client.cas(1, old, 5) for old in (None, 1, text)] == [Mismatch(text, 3)] * 3
    kazoo.set_async.assert_not_called()
    kazoo.get_async.return_value.get.return_value = b"1", SimpleNamespace(version=2)
    assert client.cas(1, 1, 5) == Versioned(5, 4)


def carry_out(stored, operation):
    async def call(method, *_):
        assert method == "read", "nothing may be written"
        return stored

    return asyncio.run(cas_objects.execute_with_cas(call, *operation))


@pytest.mark.parametrize("operation", READS)
def test_a_recipe_that_reads_returns_a_corrupt_value_unchanged(operation):
    for stored in CORRUPT:
        assert carry_out(stored, operation) is stored


@pytest.mark.parametrize("operation", UPDATES)
def test_a_recipe_that_updates_fails_on_a_corrupt_value(operation):
    for stored in [*CORRUPT, {"a": "\0"}]:
        with pytest.raises(Definite, match="corrupt"):
            carry_out(stored, operation)


@pytest.mark.parametrize("stored", [[None], [None, "1"], [1, 1], [None, 1, 2]])
def test_a_malformed_lock_is_not_acquired(stored):
    with pytest.raises(Definite, match="corrupt"):
        carry_out(stored, ("acquire", 1, "a"))


@pytest.mark.parametrize(("replies", "outcome"), [([["\0"]], Definite), ([[[1]], ["\0", None]], Indefinite)])
def test_an_append_on_raft_fails_definitely_only_before_it_is_committed(replies, outcome):
    remaining = iter(replies)

    async def transaction(_):
        return next(remaining)

    with pytest.raises(outcome, match="corrupt"):
        asyncio.run(values.transact_with_cas(transaction, [("append", 1, 2)]))
