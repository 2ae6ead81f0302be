"""The clients of the built-in databases report what the server did, and never an error as a result."""

from __future__ import annotations

import asyncio
import shutil
import socket
import subprocess
from contextlib import AsyncExitStack, closing, contextmanager

import pytest

from splitbrain import Definite, Mismatch, NodeLocation
from splitbrain.harness.systems.builtin.nats import Nats, NatsClient
from splitbrain.harness.systems.builtin.redis import Redis, RedisClient, RedisConnection
from support.processes.waiting import eventually


@contextmanager
def serving(directory, program, options, ready):
    """Yield the location of a server on the loopback interface, once its log has the text `ready`."""
    path = (
        shutil.which(program) or shutil.which(program, path="/usr/sbin") or pytest.skip(f"{program} is not installed")
    )
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    log = directory / "log"
    with log.open("wb") as output:
        server = subprocess.Popen([path, "--port", str(port), *options], cwd=directory, stdout=output, stderr=output)
    try:
        eventually(f"{program} is ready", lambda: ready in log.read_text(), 60)
        yield NodeLocation("n1", "127.0.0.1", port, str(directory))
    finally:
        server.kill()
        server.wait(60)


@pytest.fixture
def nats_node(tmp_path):
    with serving(tmp_path, "nats-server", ["-a", "127.0.0.1", "-js", "-sd", "."], "Server is ready") as node:
        yield node


def call_nats(node, operation, *arguments, direct=False):
    async def call():
        client = NatsClient(node, direct=direct)
        try:
            return await getattr(client, operation)(*arguments)
        finally:
            await client.close()

    return asyncio.run(call())


@pytest.mark.parametrize("operation", [("read", 1), ("cas", 1, 2, 3), ("cas", 1, None, 3)])
def test_a_missing_stream_of_nats_is_not_a_missing_key(nats_node, operation):
    with pytest.raises(Definite, match="stream not found"):
        call_nats(nats_node, *operation)


@pytest.mark.integration
def test_direct_reads_and_writes_of_nats_fail_without_a_stream(nats_node):
    from nats.errors import NoRespondersError
    from nats.js.errors import NoStreamResponseError

    with pytest.raises((NoRespondersError, Definite)):
        call_nats(nats_node, "read", 1, direct=True)
    with pytest.raises(NoStreamResponseError):
        call_nats(nats_node, "write", 1, 2)


@pytest.mark.parametrize("reads", ["leader", "direct"])
def test_a_key_of_nats_is_null_until_it_is_written(nats_node, reads):
    Nats(tuning={"reads": reads}).form([nats_node])
    operations = [("read", 1), ("cas", 1, 2, 3), ("cas", 1, None, 3), ("read", 1), ("cas", 1, 3, 4), ("read", 1)]
    results = [call_nats(nats_node, *operation, direct=reads == "direct") for operation in operations]
    assert results == [None, Mismatch(None), True, 3, True, 4]


@pytest.mark.parametrize("reads", ["leader", "direct"])
def test_the_logs_of_nats_share_the_sequence_numbers_of_a_stream(nats_node, reads):
    system = Nats(tuning={"reads": reads})
    system.workload_calls = ("append", "poll")
    system.form([nats_node])
    operations = [("poll", 1, 0), ("append", 1, "a"), ("append", 2, "b"), ("append", 1, "c")]
    operations += [("poll", 1, 0), ("poll", 1, 2), ("poll", 1, 4)]
    results = [call_nats(nats_node, *operation, direct=reads == "direct") for operation in operations]
    assert results == [[], 1, 2, 3, [(1, "a"), (3, "c")], [(3, "c")], []]


async def watch_across_a_lost_consumer(node, early_count):
    """Return the revisions of a watch after revision 3, which loses its consumer after that many events."""
    import nats

    revisions = []
    client = NatsClient(node, direct=False)

    async def poll(after=None):
        reply = await client.watch(0, 0, after)
        revisions.extend(revision for revision, _, _ in reply["events"])

    async def put_and_await_event():
        revision = await client.put(0, "a", "new")
        while revision not in revisions:
            await poll()

    async with asyncio.timeout(60), AsyncExitStack() as stack:
        stack.push_async_callback(client.close)
        connection = await stack.enter_async_context(await nats.connect(f"nats://{node.address}:{node.port}"))
        jetstream = connection.jetstream()
        await jetstream.add_stream(name="logs", subjects=["logs.>"])
        for value in range(3):
            await client.put(0, "a", value)
        await poll(after=3)
        for _ in range(early_count):
            await put_and_await_event()
        for consumer in await jetstream.consumers_info("logs"):
            await jetstream.delete_consumer("logs", consumer.name)
        await put_and_await_event()
    return revisions


@pytest.mark.slow
@pytest.mark.parametrize(("early_count", "revisions"), [(0, [4]), (1, [4, 5])])
def test_a_watch_of_nats_resumes_where_it_was(nats_node, early_count, revisions):
    assert asyncio.run(watch_across_a_lost_consumer(nats_node, early_count)) == revisions


@pytest.mark.slow
def test_a_watch_of_nats_reports_the_events_that_the_server_repeats(nats_node, monkeypatch):
    from nats.js.manager import JetStreamManager

    add_consumer = JetStreamManager.add_consumer

    async def start_too_early(manager, stream, config, **options):
        return await add_consumer(manager, stream, config.evolve(opt_start_seq=config.opt_start_seq - 1), **options)

    monkeypatch.setattr(JetStreamManager, "add_consumer", start_too_early)
    assert asyncio.run(watch_across_a_lost_consumer(nats_node, early_count=1)) == [3, 4, 4, 5]


def test_a_watch_of_nats_reports_a_start_that_the_server_has_lowered(nats_node):
    """One node that is asked for a future revision stands for a replica that lags."""
    system = Nats()
    system.workload_calls = ("put", "watch")
    system.form([nats_node])

    async def watch_after_2():
        async with asyncio.timeout(60), AsyncExitStack() as stack:
            client = NatsClient(nats_node, direct=False)
            stack.push_async_callback(client.close)
            await client.put(0, "a", 1)
            events = (await client.watch(0, 0, 2))["events"]
            await client.put(0, "a", 2)
            await client.put(0, "a", 3)
            while [3, "a", 3] not in events:
                events += (await client.watch(0, 0, None))["events"]
            return [revision for revision, _, _ in events]

    version = tuple(map(int, system.query_version(nats_node).split(".")[:2]))
    assert asyncio.run(watch_after_2()) == ([2, 3] if version < (2, 11) else [3])


@pytest.mark.parametrize(("stored", "expected", "result", "after"), [(1, True, Mismatch(1), 1), ([1], (1,), True, 2)])
def test_a_cas_of_redis_succeeds_exactly_if_the_value_was_replaced(stored, expected, result, after, tmp_path):
    with (
        serving(tmp_path, "redis-server", ["--bind", "127.0.0.1"], "Ready to accept") as node,
        closing(RedisClient(node, reads_here=False)) as client,
    ):
        client.write("key", stored)
        assert client.cas("key", expected, 2) == result
        assert client.read("key") == after


def test_redis_returns_a_corrupt_value_and_no_cas_replaces_it(tmp_path):
    with (
        serving(tmp_path, "redis-server", ["--bind", "127.0.0.1"], "Ready to accept") as node,
        closing(RedisClient(node, reads_here=False)) as client,
        closing(RedisConnection(node.address, node.port)) as link,
    ):
        for text in ("\0\0", ""):
            link.execute("SET", "key", text)
            assert [client.cas("key", old, 2) for old in (None, 1, text)] == [Mismatch(text)] * 3
            assert client.read("key") == text
            assert client.transact([("r", "key", None)]) == [("r", "key", text)]


@pytest.mark.parametrize("reads", ["leader", "direct"])
def test_nats_returns_a_corrupt_value_and_no_cas_replaces_it(nats_node, reads):
    import nats

    async def store(text):
        async with await nats.connect(f"nats://{nats_node.address}:{nats_node.port}") as connection:
            await connection.jetstream().publish("$KV.registers.1", text.encode())

    Nats(tuning={"reads": reads}).form([nats_node])
    for text in ("\0\0", ""):
        asyncio.run(store(text))
        operations = [("cas", 1, None, 2), ("cas", 1, 1, 2), ("cas", 1, text, 2), ("read", 1)]
        results = [call_nats(nats_node, *operation, direct=reads == "direct") for operation in operations]
        assert results == [*[Mismatch(text)] * 3, text]


@pytest.mark.parametrize("program", ["redis-server", "valkey-server"])
def test_the_version_and_the_promotions_are_those_of_the_real_server(program, tmp_path):
    (directory := tmp_path / "n1").mkdir()
    options = ["--bind", "127.0.0.1", "--replicaof", "127.0.0.1", "0"]
    with (
        serving(directory, program, options, "Ready to accept") as node,
        closing(RedisConnection(node.address, node.port)) as connection,
    ):
        version = Redis().query_version(node)
        connection.execute("REPLICAOF", "NO", "ONE")
    banner = subprocess.check_output([program, "--version"], text=True)
    assert f"v={version.split()[-1]} " in banner
    assert ("Valkey" in version) == ("Valkey" in banner)
    (directory / "log").rename(directory / "node.log")
    assert Redis().leader_changes(tmp_path) == 1


def test_valkey_is_not_taken_for_the_redis_that_it_claims_to_be(monkeypatch, tmp_path):
    info = b"# Server\r\nredis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:9.1.0\r\n"
    monkeypatch.setattr(RedisConnection, "execute", lambda *_: info)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert Redis().query_version(NodeLocation("n1", *listener.getsockname(), "")) == "Valkey 9.1.0"
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/node.log").write_text("7:M 31 Dec 2026 00:30:00.000 * PRIMARY MODE enabled (user request from '')")
    assert Redis().leader_changes(tmp_path) == 1
