"""Real processes on disks that fail, are slow, or lose what was not synced."""

import asyncio
import errno
import json
import random
import signal
import time

import pytest

from splitbrain.raft_impl.client import OperationFailedError, OperationUnknownError
from splitbrain.raft_impl.node import Node, NodeConfig
from splitbrain.raft_impl.server import DiskFailedError, EventLog, Server, ServerConfig
from splitbrain.raft_impl.storage.memory import MemoryFiles
from support.raft.raft_servers import DEADLINE_S, read, write


def test_a_failing_disk_ends_the_server(tmp_path):
    files = MemoryFiles()
    node = Node(NodeConfig("n1", ("n1",), election_ticks=3, heartbeat_ticks=1), files, random.Random(1))
    files.sync_error = OSError(errno.EIO, "the medium is bad")
    with (tmp_path / "log").open("w") as stream:
        server = Server(ServerConfig(("127.0.0.1", 0), {}), node, EventLog(stream, "n1"), time.monotonic_ns)

        async def serve():
            await asyncio.wait_for(server.run(asyncio.Event()), DEADLINE_S)

        with pytest.raises(DiskFailedError, match="the medium is bad"):
            asyncio.run(serve())
    assert node.core.role == "candidate", "its own vote never counted"


class FaultyDisk:
    """A node's disk, as `--disk` lets it be set, and what has been seen of it."""

    def __init__(self, directory, node="n1"):
        self.setting = directory / f"{node}.disk"
        self.option = ("--disk", str(self.setting))

    def set(self, **setting):
        beside = self.setting.with_suffix(".new")
        beside.write_text(json.dumps(setting))
        beside.rename(self.setting)

    def seen(self):
        return json.loads(self.setting.with_suffix(".disk.seen").read_text())


@pytest.mark.integration
@pytest.mark.parametrize(
    ("fault", "counter", "words"),
    [
        ("sync_error", "failed", "input/output error (injected)"),
        ("full", "refused", "no space left on device (injected)"),
    ],
)
def test_a_disk_that_fails_ends_the_node_which_goes_on_when_the_disk_is_sound_again(alone, fault, counter, words):
    disk = FaultyDisk(alone.directory)
    alone.start(extra=disk.option)
    assert write(alone, "before", timeout_s=DEADLINE_S) == 1
    disk.set(**{fault: True})
    with pytest.raises((OperationFailedError, OperationUnknownError)):
        write(alone, "during", timeout_s=0.1)
    process = alone.processes.pop("n1")
    _, stderr = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 1
    assert "stopped because the disk failed" in stderr
    (event,) = alone.events("n1", "failed")
    assert words in event["error"]
    assert disk.seen()[counter] == 1
    disk.set()
    alone.start(extra=disk.option)
    assert read(alone, "before") == "before"
    assert write(alone, "after", timeout_s=DEADLINE_S) == 1


@pytest.mark.integration
def test_a_slow_disk_delays_what_waits_for_it_and_nothing_else(alone):
    disk = FaultyDisk(alone.directory)
    alone.start(extra=disk.option)
    assert write(alone, "before", timeout_s=DEADLINE_S) == 1
    disk.set(sync_delay_ms=3_600_000)
    with pytest.raises(OperationUnknownError):
        write(alone, "during", timeout_s=0.1, attempt_s=0.3)
    assert disk.seen()["delayed"] == 1
    assert read(alone, "before") == "before"
    disk.set()
    assert write(alone, "after", timeout_s=DEADLINE_S) == 1
    assert read(alone, "during") == "during", "it was only slow"


@pytest.mark.slow
@pytest.mark.parametrize("mutant", [None, "D1"])
def test_a_kill_on_volatile_disks_loses_what_was_not_synced(servers, mutant):
    """The disks are so slow that nothing is synced any more: sound nodes acknowledge nothing, D1 what it then loses."""
    disks = {name: FaultyDisk(servers.directory, name) for name in servers.addresses}

    def start():
        for name, disk in disks.items():
            servers.start(name, extra=(*disk.option, *(("--mutant", mutant) if mutant else ())))

    for disk in disks.values():
        disk.set(volatile=True)
    start()
    assert write(servers, "synced", timeout_s=DEADLINE_S) == 1
    for disk in disks.values():
        disk.set(volatile=True, sync_delay_ms=3_600_000)
    if mutant is None:
        with pytest.raises(OperationUnknownError):
            write(servers, "unsynced", attempt_s=0.3)
    else:
        assert write(servers, "unsynced", timeout_s=DEADLINE_S) == 1
    for name in disks:
        servers.stop(name, signal.SIGKILL)
    held = {name: disk.seen()["held_bytes"] for name, disk in disks.items()}
    assert sum(size > 0 for size in held.values()) >= 2
    for disk in disks.values():
        disk.set()
    start()
    assert (read(servers, "synced"), read(servers, "unsynced")) == ("synced", None)
    assert {name: disk.seen()["lost_bytes"] for name, disk in disks.items()} == held
