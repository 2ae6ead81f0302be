"""Real processes on loopback: they elect, serve, redirect, survive kill -9, and refuse invalid arguments."""

import asyncio
import json
import os
import signal
import time

import msgspec
import pytest

from splitbrain.raft_impl.__main__ import main
from splitbrain.raft_impl.client import OperationFailedError
from splitbrain.raft_impl.codec import frame
from support.processes.waiting import eventually
from support.raft.raft_servers import DEADLINE_S, leader_of, read, write

HOUR_NS = 3600 * 10**9


async def exchange(address, *requests):
    """Return the answers to raw frames, decoded without raft_impl's own types."""
    reader, writer = await asyncio.open_connection(*address)
    answers = []
    for request in requests:
        writer.write(frame(request))
        size = int.from_bytes(await reader.readexactly(4), "big")
        answers.append(msgspec.msgpack.decode(await reader.readexactly(size)))
    writer.close()
    return answers


@pytest.mark.slow
def test_three_nodes_serve_and_survive_the_kill_of_each(servers):
    servers.start()

    async def use():
        async with servers.client() as client:
            await client.open_session()
            for number, name in enumerate(servers.addresses, 1):
                assert await client.write("x", number) == number
                servers.stop(name, signal.SIGKILL)
                assert await client.read("x") == (number, number)
                servers.start(name)
            assert await client.cas("x", 3, "done") == 4
            with pytest.raises(OperationFailedError) as failure:
                await client.cas("x", 3, "again")
            assert (failure.value.code, failure.value.reply.value) == ("mismatch", "done")

    asyncio.run(use())
    assert servers.events("n1", "listening", boot=2)


@pytest.mark.slow
def test_all_nodes_killed_at_once_remember_what_they_acknowledged(servers):
    servers.start()

    async def write():
        async with servers.client() as client:
            for number in range(50):
                await client.write(f"k{number}", number)

    async def read():
        async with servers.client() as client:
            return [await client.read(f"k{number}") for number in range(50)]

    asyncio.run(write())
    for name in servers.addresses:
        servers.stop(name, signal.SIGKILL)
    servers.start()
    assert asyncio.run(read()) == [(number, 1) for number in range(50)]


@pytest.mark.slow
def test_the_wire_protocol_is_what_the_documentation_says(servers):
    servers.start()

    async def use():
        async with servers.client() as client:
            leader = await leader_of(client, servers.addresses)
            await client.write("x", 1)
        follower = next(name for name in servers.addresses if name != leader)
        read = {"type": "request", "id": 7, "op": "read", "key": "x"}
        wait = asyncio.get_running_loop().time() + DEADLINE_S
        while asyncio.get_running_loop().time() < wait:
            status, redirect = await exchange(servers.addresses[follower], {"type": "status", "id": 3}, read)
            if status["leader"] == leader:
                break
        assert (redirect["error"], redirect["leader"], redirect["definite"]) == ("not_leader", leader, True)
        (reply,) = await exchange(servers.addresses[leader], read)
        assert reply == {
            "type": "reply", "id": 7, "ok": True, "value": 1, "version": 1, "session": None,
            "error": None, "definite": None, "message": None, "leader": None,
        }  # fmt: skip
        assert list(status) == [
            "type", "id", "node", "role", "term", "leader", "commit", "applied", "last", "clock_ns", "boot", "pid",
            "mutant", "snapshot", "voters", "outgoing", "learners",
        ]  # fmt: skip
        assert (status["type"], status["id"], status["node"], status["boot"]) == ("status", 3, follower, 1)
        assert status["pid"] == servers.processes[follower].pid
        (refusal,) = await exchange(servers.addresses[leader], {"type": "nonsense"})
        assert (refusal["ok"], refusal["error"]) == (False, "bad_request")

    asyncio.run(use())


@pytest.mark.slow
def test_a_silent_peer_is_dialled_anew_and_catches_up(servers):
    servers.start()

    async def use():
        async with servers.client() as client:
            leader = await leader_of(client, servers.addresses)
            paused = next(name for name in servers.addresses if name != leader)
            before = len(servers.events(leader, "link_up", peer=paused))
            servers.processes[paused].send_signal(signal.SIGSTOP)
            await client.write("x", 1)
            eventually(
                "the leader gives the connection up",
                lambda: servers.events(leader, "link_down", peer=paused),
                DEADLINE_S,
            )
            servers.processes[paused].send_signal(signal.SIGCONT)
            eventually(
                "it dials anew", lambda: len(servers.events(leader, "link_up", peer=paused)) > before, DEADLINE_S
            )
            for _ in range(DEADLINE_S * 20):
                if (await client.status(paused)).applied == (await client.status(leader)).applied:
                    return
                await asyncio.sleep(0.05)
            raise AssertionError("the follower did not catch up")

    asyncio.run(use())


@pytest.mark.slow
def test_a_paused_leader_is_replaced(servers):
    servers.start()

    async def use():
        async with servers.client() as client:
            leader = await leader_of(client, servers.addresses)
            await client.write("x", 1)
            servers.processes[leader].send_signal(signal.SIGSTOP)
            others = [name for name in servers.addresses if name != leader]
            async with servers.client(*others) as rest:
                assert await rest.write("x", 2) == 2
            servers.processes[leader].send_signal(signal.SIGCONT)
            assert await client.read("x") == (2, 2)

    asyncio.run(use())


@pytest.mark.integration
def test_the_clock_file_moves_the_nodes_clock(servers, tmp_path):
    clock = tmp_path / "clock"
    servers.start("n1", extra=("--clock", str(clock)))

    async def offset_s():
        (status,) = await exchange(servers.addresses["n1"], {"type": "status", "id": 1})
        return (status["clock_ns"] - time.monotonic_ns()) / 1e9

    eventually("the clock is right", lambda: abs(asyncio.run(offset_s())) < 5, DEADLINE_S)
    for offset_ms in (60_000, -60_000, 0):
        (tmp_path / "beside").write_text(json.dumps({"offset_ms": offset_ms, "rate": 1.0}))
        (tmp_path / "beside").rename(clock)
        eventually(
            f"the clock is off by {offset_ms} ms",
            lambda o=offset_ms: abs(asyncio.run(offset_s()) - o / 1000) < 5,
            DEADLINE_S,
        )
    clock.write_text(json.dumps({"offset_ms": 90_000}))
    eventually("the clock is off again", lambda: asyncio.run(offset_s()) > 50, DEADLINE_S)
    (tmp_path / "beside").write_text(json.dumps({"offset_ms": 60_000, "strobe_ms": 300}))
    (tmp_path / "beside").rename(clock)
    for wanted_s in (60, 0, 60, 0):
        eventually(
            f"the strobe shows {wanted_s} s", lambda o=wanted_s: abs(asyncio.run(offset_s()) - o) < 5, DEADLINE_S
        )
    clock.unlink()
    eventually("no file, no fault", lambda: abs(asyncio.run(offset_s())) < 5, DEADLINE_S)


@pytest.mark.integration
def test_a_drift_goes_on_over_a_restart(alone):
    clock = alone.directory / "clock"
    clock.write_text(json.dumps({"rate": 3.0}))
    written_ns = time.time_ns() - HOUR_NS
    os.utime(clock, ns=(written_ns, written_ns))
    for _ in range(2):
        alone.start(extra=("--clock", str(clock)))
        (status,) = asyncio.run(exchange(alone.addresses["n1"], {"type": "status", "id": 1}))
        assert round((status["clock_ns"] - time.monotonic_ns()) / HOUR_NS) == 2
        alone.stop("n1", signal.SIGKILL)


@pytest.mark.slow
def test_an_orderly_stop_exits_0_and_leaves_a_readable_trace(servers):
    servers.start()

    async def use():
        async with servers.client() as client:
            await client.write("x", 1)

    asyncio.run(use())
    for name in servers.addresses:
        assert servers.stop(name) == (0, "")
    for name in servers.addresses:
        records = [json.loads(line) for line in (servers.directory / f"{name}.trace").read_text().splitlines()]
        assert records[0]["kind"] == "boot"
        assert [record["seq"] for record in records] == list(range(1, len(records) + 1))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--mutant", "X9"], "unknown mutant 'X9'; known are E1, E2"),
        (["--peer", "n9"], "'n9' is not ID=HOST:PORT"),
        (["--peer", "n9=localhost"], "'localhost' is not HOST:PORT"),
        (["--peer", "n1=127.0.0.1:1"], "--peer n1: this is the node itself"),
        (["--peer", "n2=127.0.0.1:1"], "--peer: duplicate name"),
        (["--listen", "127.0.0.1:99999"], "'127.0.0.1:99999' is not HOST:PORT"),
        (["--listen", "192.0.2.1:7000"], "cannot listen on 192.0.2.1:7000"),
        (["--heartbeat-ms", "0"], "'0' is not a positive number"),
        (["--election-ms", "60"], "--election-ms must be at least twice --heartbeat-ms"),
        (["--data", "/proc/nothing/here"], "cannot use the files given"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_invalid_arguments_are_refused_in_one_line(servers, capsys, arguments, message):
    _, _, _, *usual = servers.command("n1")
    try:
        status = main([*usual, *arguments])
    except SystemExit as end:
        status = end.code
    stderr = capsys.readouterr().err
    assert status == 254
    assert message in stderr
    assert stderr.count("\n") == 1


@pytest.mark.slow
def test_a_port_in_use_and_a_directory_in_use_are_refused(servers):
    servers.start("n1")
    host, port = servers.addresses["n1"]
    status, stderr = servers.run("n2", "--listen", f"{host}:{port}")
    assert (status, stderr) == (254, f"raft_impl: cannot listen on {host}:{port}: Address already in use\n")
    status, stderr = servers.run("n1")
    assert status == 254
    assert "another process uses it" in stderr


@pytest.mark.slow
def test_a_damaged_log_refuses_to_start(servers):
    servers.start()

    async def use():
        async with servers.client() as client:
            await client.write("x", "y" * 100)

    asyncio.run(use())
    servers.stop("n1", signal.SIGKILL)
    path = servers.directory / "n1" / "wal-00000000.log"
    data = bytearray(path.read_bytes())
    data[20] ^= 1
    path.write_bytes(data)
    status, stderr = servers.run("n1")
    assert status == 1
    assert "refusing to start" in stderr
    assert stderr.count("\n") == 1


def nested(depth):
    """Return the frame of a write whose value consists of so many lists, one in the other."""
    head = msgspec.msgpack.encode({"type": "request", "id": 1, "op": "write", "key": "x"})
    body = bytes([head[0] + 1]) + head[1:] + b"\xa5value" + b"\x91" * depth + b"\x01"
    return len(body).to_bytes(4, "big") + body


@pytest.mark.slow
def test_no_frame_of_a_client_or_a_stranger_stops_a_node(servers):
    servers.start()
    write(servers, "x", timeout_s=DEADLINE_S)
    entry = [1, 9**9, b"\x95\x02"]
    hello = frame({"type": "hello", "node": "n9", "cluster": "n1,n2,n3"})
    poison = [nested(depth) for depth in (65, 978, 5000, 10**5)]
    poison += [hello + frame(body) for body in ([5, 1, 0, 0, [entry], 0], [7, -1, 0, 0], [9, 1, 5, 1, 3, 0, 0, b"abc"])]
    poison += [b"\xff" * 100, b"GET / HTTP/1.0\r\n\r\n", frame({"type": "hello", "node": "n1", "cluster": "n1,n2,n3"})]

    async def send(address, data):
        reader, writer = await asyncio.open_connection(*address)
        writer.write(data)
        writer.write_eof()
        await asyncio.wait_for(reader.read(), DEADLINE_S)
        writer.close()

    for address in servers.addresses.values():
        for data in poison:
            asyncio.run(send(address, data))
    assert [process.poll() for process in servers.processes.values()] == [None] * 3
    assert write(servers, "y", timeout_s=DEADLINE_S) == 1


@pytest.mark.slow
def test_nodes_that_disagree_about_their_cluster_do_not_talk(servers):
    servers.start("n1", extra=("--cluster", "blue"))
    servers.start("n2")
    eventually(
        "n1 refuses n2",
        lambda: any("belongs to cluster 'n1,n2,n3'" in event["error"] for event in servers.events("n1", "bad_frame")),
        DEADLINE_S,
    )
    servers.stop("n1")
    status, stderr = servers.run("n1")
    assert status == 1
    assert "belongs to cluster blue, not to n1,n2,n3" in stderr


SNAPSHOTS = ("--snapshot-entries", "50", "--segment-bytes", "3000")


@pytest.mark.slow
def test_logs_stay_small_and_a_new_node_takes_the_place_of_a_damaged_one(servers):
    """As raft_impl/README.md tells an operator to do it."""
    servers.start(extra=SNAPSHOTS)

    async def fill():
        async with servers.client("n1", "n2", "n3") as client:
            for number in range(300):
                await client.write(f"k{number % 7}", number)

    asyncio.run(fill())
    assert len(list((servers.directory / "n1").iterdir())) < 15
    servers.stop("n3", signal.SIGKILL)
    for path in (servers.directory / "n3").glob("wal-*.log"):
        path.write_bytes(b"")
    status, stderr = servers.run("n3")
    assert (status, "refusing to start" in stderr) == (1, True), stderr
    host, port = servers.addresses["n4"] = servers.addresses.pop("n3")
    servers.start("n4", extra=(*SNAPSHOTS, "--join", "--cluster", "n1,n2,n3"))

    async def replace():
        async with servers.client("n1", "n2") as client:
            return await client.change_members({"n1": "", "n2": "", "n4": f"{host}:{port}"})

    assert asyncio.run(replace()) == ["n1", "n2", "n4"]
    servers.stop("n2", signal.SIGKILL)
    assert read(servers, "k0") == 294
    assert write(servers, "after", timeout_s=DEADLINE_S) == 1


@pytest.mark.integration
def test_a_leader_that_is_stopped_hands_over_first(servers):
    servers.start()
    write(servers, "x", timeout_s=DEADLINE_S)
    leader = servers.leader()
    assert servers.stop(leader) == (0, "")
    (stopping,) = servers.events(leader, "stopping")
    followed = [event for event in servers.events(leader, "role") if event["time_ns"] > stopping["time_ns"]]
    assert followed, "it was deposed before it exited"
    assert read(servers, "x") == "x"


@pytest.mark.integration
def test_metrics_are_served_on_the_same_port(servers):
    servers.start("n1")

    async def get():
        reader, writer = await asyncio.open_connection(*servers.addresses["n1"])
        writer.write(b"GET /metrics HTTP/1.1\r\nHost: n1\r\n\r\n")
        text = (await reader.read()).decode()
        writer.close()
        return text

    text = asyncio.run(get())
    assert text.startswith("HTTP/1.0 200 OK")
    assert "\nraft_voters 3\n" in text
    assert "# TYPE raft_syncs_total counter" in text


@pytest.mark.integration
@pytest.mark.parametrize("mode", ["lease", "local"])
def test_reads_may_rest_on_a_lease_or_on_nothing(servers, mode):
    servers.start(extra=("--reads", mode))
    assert write(servers, "x", timeout_s=DEADLINE_S) == 1
    eventually("the write is visible", lambda: read(servers, "x") == "x", DEADLINE_S)
