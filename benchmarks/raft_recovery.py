"""Times to recover, and what the trace costs, with nodes on loopback that sync to disk; JSON on stdout.

python benchmarks/raft_recovery.py failover    from kill -9 of the leader to the next write
python benchmarks/raft_recovery.py restart     of a node with many entries, without and with a snapshot
python benchmarks/raft_recovery.py trace       throughput with and without --trace, in alternating rounds
python benchmarks/raft_recovery.py writes      memory and disk of the nodes under many writes, and a restart afterwards
python benchmarks/raft_recovery.py snapshot    the slowest write while a node with many registers takes a snapshot
"""

import argparse
import asyncio
import json
import random
import resource
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from statistics import median, quantiles

from raft_cluster import raft_cluster, running
from raft_load import RaftLoad, measure

from splitbrain.raft_impl.client import Client
from splitbrain.raft_impl.codec import encode
from splitbrain.raft_impl.node import Node, NodeConfig
from splitbrain.raft_impl.storage.files import DirectoryFiles
from splitbrain.raft_impl.storage.wal import Wal
from splitbrain.raft_impl.types import Configuration, Entry, HardState, Snapshot, State, Write

_BATCH = 1000


def failover(data: Path, count: int) -> dict[str, object]:
    """Return how long writes fail after a kill of the leader, in units of the longest election timeout too."""

    async def first_write_s() -> float:
        start = time.perf_counter()
        async with Client(cluster.addresses, timeout_s=30, attempt_s=0.3) as client:
            await client.open_session()
            await client.write("x", 1)
        return time.perf_counter() - start

    times_s = []
    with running(raft_cluster(data)) as cluster:
        for _ in range(count):
            leader = cluster.leader()
            cluster.kill(leader)
            times_s.append(asyncio.run(first_write_s()))
            cluster.start(leader)
            cluster.wait_until_up(leader)
    longest_timeout_s = 0.8
    return {
        "kills": count,
        "median_ms": round(1000 * median(times_s)),
        "p95_ms": round(1000 * quantiles(times_s, n=20)[-1]) if count > 1 else None,
        "max_ms": round(1000 * max(times_s)),
        "within_3_election_timeouts": sum(time_s <= 3 * longest_timeout_s for time_s in times_s),
    }


def restart(data: Path, count: int) -> dict[str, object]:
    """Return how long a node with that many entries of 128 bytes takes to start, before and after a snapshot."""
    files = DirectoryFiles(data)
    wal = Wal(files, "n1")
    wal.append(HardState(1, "n1"), ())
    for first in range(1, count + 1, _BATCH):
        last = min(first + _BATCH, count + 1)
        wal.append(
            None, [Entry(1, index, encode(Write(f"k{index % 1000}", "v" * 128))) for index in range(first, last)]
        )
        wal.sync_target()()
    wal.close()
    result: dict[str, object] = {"entries": count}
    config = NodeConfig("n1", ("n1",), election_ticks=1, snapshot_entries=min(count, 100_000))
    for name in ("without_snapshot", "with_snapshot"):
        start = time.perf_counter()
        node = Node(config, files, random.Random(1))
        while node.register.applied < count:
            node.tick()
            while (effects := node.poll()) is not None:
                if effects.sync:
                    node.sync_target()()
                    node.synced()
        elapsed_s = time.perf_counter() - start
        while (effects := node.poll()) is not None and effects.sync:
            node.sync_target()()
            node.synced()
        size = sum(path.stat().st_size for path in data.iterdir())
        result[name] = {"ready_after_s": round(elapsed_s, 2), "disk_mib_afterwards": round(size / 2**20, 1)}
        node.close()
    result["peak_memory_mib"] = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
    return result


def snapshot(data: Path, count: int) -> dict[str, object]:
    """Return how one client's writes fare while a single node takes a snapshot of that many registers of 64 bytes."""
    files = DirectoryFiles(data / "n1")
    wal = Wal(files, "n1", cluster="n1,n2,n3")
    state = State(0, {f"user:{number}": ("v" * 64, 1) for number in range(count)})
    wal.sync_target(Snapshot(1, 1, Configuration(("n1",)), state))()
    due = 20_000
    wal.append(HardState(1), [Entry(1, index, b"") for index in range(1, due - 20)])
    wal.close()
    files.close()

    async def write_times_s() -> list[tuple[float, float]]:
        """Return how long each write took, and the node's CPU time meanwhile, which other load hardly changes."""
        times_s = []
        async with Client({"n1": cluster.addresses["n1"]}, timeout_s=60, attempt_s=60) as client:
            status = await client.status("n1")
            while status.snapshot == 1:
                start, start_cpu = time.perf_counter(), cluster.cpu_s()
                await client.write("x", 1)
                status = await client.status("n1")
                if status.applied > due:
                    times_s.append((time.perf_counter() - start, cluster.cpu_s() - start_cpu))
        return times_s

    cluster = raft_cluster(data, ("--snapshot-entries", str(due)))
    cluster.commands = {"n1": cluster.commands["n1"]}
    with running(cluster):
        cluster.leader(timeout_s=120)
        times_s, cpu_times_s = zip(*asyncio.run(write_times_s()), strict=True)
    return {
        "registers": count,
        "snapshot_s": round(sum(times_s), 2),
        "writes_meanwhile": len(times_s),
        "slowest_write_ms": round(1000 * max(times_s)),
        "slowest_write_cpu_ms": round(1000 * max(cpu_times_s)),
    }


def trace(data: Path, count: int) -> dict[str, object]:
    """Return the median rates of 64 writing clients with and without a trace."""
    rates: dict[str, list[float]] = {"plain": [], "traced": []}
    options = {"plain": (), "traced": ("--trace", str(data / "trace.jsonl"))}
    for _ in range(count):
        for name, words in options.items():
            with tempfile.TemporaryDirectory(dir=data) as own, running(raft_cluster(Path(own), words)) as cluster:
                address = cluster.addresses[cluster.leader()]
                rates[name].append(asyncio.run(measure(RaftLoad, address, "write", 64, 2.0))["operations_per_s"])
    plain, traced = median(rates["plain"]), median(rates["traced"])
    return {
        "plain_per_s": round(plain),
        "traced_per_s": round(traced),
        "cost_percent": round(100 * (1 - traced / plain), 1),
    }


def writes(data: Path, count: int) -> dict[str, object]:
    """Return what the largest node holds while 256 clients write that often, and how long it takes to restart."""
    samples: list[dict[str, int]] = []
    written = 0
    with running(raft_cluster(data)) as cluster:
        leader = cluster.leader()
        while written < count:
            done = asyncio.run(measure(RaftLoad, cluster.addresses[leader], "write", 256, 5.0))
            written += int(done["operations"])
            memory_mib = max(_memory_mib(process.pid) for process in cluster.processes.values())
            disk_mib = max(_disk_mib(data / name) for name in cluster.processes)
            samples.append({"writes": written, "memory_mib": memory_mib, "disk_mib": disk_mib})
        cluster.kill(leader)
        start = time.perf_counter()
        cluster.start(leader)
        cluster.wait_until_up(leader)
        restart_s = time.perf_counter() - start
    return {
        "samples": samples[:: max(1, len(samples) // 10)] + samples[-1:],
        "peak_memory_mib": max(sample["memory_mib"] for sample in samples),
        "peak_disk_mib": max(sample["disk_mib"] for sample in samples),
        "restart_s": round(restart_s, 2),
    }


def _memory_mib(pid: int) -> int:
    """Return the resident memory of a process."""
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * resource.getpagesize() // 2**20


def _disk_mib(directory: Path) -> int:
    """Return the size of a node's files, which may be removed meanwhile."""
    sizes = []
    for path in directory.iterdir():
        with suppress(FileNotFoundError):
            sizes.append(path.stat().st_size)
    return sum(sizes) // 2**20


def main() -> None:
    """Measure and print."""
    measures = {
        "failover": (failover, 100),
        "restart": (restart, 1_000_000),
        "snapshot": (snapshot, 2_000_000),
        "trace": (trace, 5),
        "writes": (writes, 1_000_000),
    }
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=measures)
    parser.add_argument("--count", type=int)
    parser.add_argument("--data", type=Path, default=None, help="where the logs go; default: a temporary directory")
    options = parser.parse_args()
    function, usual = measures[options.what]
    with tempfile.TemporaryDirectory(dir=options.data) as data:
        json.dump({options.what: function(Path(data), options.count or usual)}, sys.stdout, indent=2)
    print()


if __name__ == "__main__":
    main()
