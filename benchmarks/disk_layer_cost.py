"""How much throughput the built-in databases keep when their data is on the disk layer.

    python benchmarks/disk_layer_cost.py [--row etcd] [--runs 3] [--seconds 5]

Starts one node with its default settings, which sync every write, on plain tmpfs and on the layer over tmpfs, in turns.
Six clients write as fast as they can: those of redis-benchmark, of pgbench, or for etcd the adapter's own. Prints a
Markdown table with the medians. Everything runs in a private namespace, and one server at a time.
"""

from __future__ import annotations

import argparse
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext, suppress
from pathlib import Path
from statistics import median

from repeated_runs import print_table

from splitbrain.harness.agent import layer_rpc
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.nodes.location import SERVICE_PORT, NodeLocation
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.builtin.etcd import Etcd, EtcdClient
from splitbrain.harness.systems.builtin.postgresql import PostgresError, PostgreSQL
from splitbrain.harness.systems.builtin.redis import Redis, RedisError

CLIENTS = 6
REDIS_BATCH = 10_000
"""redis-benchmark has no time limit, so it is run repeatedly with this many writes."""
TIMEOUT_S = 120
POLL_S = 0.05

Load = Callable[[NodeLocation, int], float]
"""Writes to a node for about that many seconds, and returns the writes per second."""


def output_of(*command: object, text: str = "") -> str:
    """Run a command with `text` as its input, and return its output."""
    return subprocess.check_output(list(map(str, command)), input=text, text=True, timeout=TIMEOUT_S)


def load_etcd(node: NodeLocation, seconds: int) -> float:
    began = time.monotonic()

    def write_until_done(key: int) -> int:
        writes = 0
        with closing(EtcdClient(node, timeout_s=TIMEOUT_S)) as client:
            while time.monotonic() < began + seconds:
                client.write(key, writes)
                writes += 1
        return writes

    with ThreadPoolExecutor(CLIENTS) as pool:
        return sum(pool.map(write_until_done, range(CLIENTS))) / (time.monotonic() - began)


def load_redis(node: NodeLocation, seconds: int) -> float:
    began, writes = time.monotonic(), 0
    while time.monotonic() < began + seconds:
        output_of("redis-benchmark", "-h", node.address, "-p", node.port, "-c", CLIENTS, "-n", REDIS_BATCH, "-t", "set")
        writes += REDIS_BATCH
    return writes / (time.monotonic() - began)


def load_postgresql(node: NodeLocation, seconds: int) -> float:
    server = ("-h", node.address, "-p", node.port, "-U", "postgres")
    output_of("psql", *server, "-c", "CREATE TABLE numbers (number int)")
    insert = "INSERT INTO numbers VALUES (1)"
    report = output_of("pgbench", *server, "-n", "-c", CLIENTS, "-T", seconds, "-f", "-", "postgres", text=insert)
    return float(re.findall(r"^tps = ([\d.]+)", report, re.MULTILINE)[-1])


DATABASES: Mapping[str, tuple[type[System], Load]] = {
    "etcd": (Etcd, load_etcd),
    "redis": (Redis, load_redis),
    "postgresql": (PostgreSQL, load_postgresql),
}


def wait_until(is_ready: Callable[[], bool], process: subprocess.Popen[bytes]) -> None:
    """Wait until the process is ready. Raises `RuntimeError` if it exits first, or takes too long."""
    deadline = time.monotonic() + TIMEOUT_S
    while not is_ready():
        if process.poll() is not None or time.monotonic() > deadline:
            raise RuntimeError(f"{process.args!r} did not become ready; exit code {process.returncode}")
        time.sleep(POLL_S)


@contextmanager
def temporary_tmpfs() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as directory:
        output_of("mount", "-t", "tmpfs", "tmpfs", directory)
        try:
            yield Path(directory)
        finally:
            output_of("umount", "--lazy", directory)


@contextmanager
def disk_layer(node: NodeLocation) -> Iterator[None]:
    """Cover the node's data directory with the layer."""
    socket = Path(node.directory, "disk.socket")
    daemon = subprocess.Popen([sys.executable, "-m", "splitbrain.harness.agent.disk_layer", node.data, socket])
    wait_until(socket.exists, daemon)
    try:
        yield
    finally:
        layer_rpc.call(socket, "stop", export=False)
        daemon.wait(TIMEOUT_S)


@contextmanager
def server(system: System, node: NodeLocation) -> Iterator[None]:
    """Run the node as its adapter describes it."""

    def is_leading() -> bool:
        with suppress(OSError, PostgresError, RedisError):
            status = system.status(node, [node])
            return status is not None and status.leads
        return False

    for name, text in system.files(node, [node]).items():
        Path(node.directory, name).write_text(text)
    process = subprocess.Popen(
        system.command(node, [node]),
        cwd=node.directory,
        env={**os.environ, **system.variables(node, [node])},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        wait_until(is_leading, process)
        yield
    finally:
        process.send_signal(signal.SIGINT)
        process.wait(TIMEOUT_S)


def measure(name: str, seconds: int, *, has_layer: bool) -> float:
    """Return the writes per second of a new node."""
    system_class, load = DATABASES[name]
    with temporary_tmpfs() as directory:
        node = NodeLocation("n1", "127.0.0.1", SERVICE_PORT, str(directory))
        Path(node.data).mkdir()
        with disk_layer(node) if has_layer else nullcontext(), server(system_class(), node):
            return load(node, seconds)


def compare(name: str, runs: int, seconds: int) -> list[str]:
    """Return the row of one database. Each ratio is of two adjacent measurements, which a busy machine slows alike."""
    plain, layered = [], []
    for number in range(1, runs + 1):
        plain.append(measure(name, seconds, has_layer=False))
        layered.append(measure(name, seconds, has_layer=True))
        print(f"{name} {number}/{runs}: {plain[-1]:,.0f}/s, with the layer {layered[-1]:,.0f}/s", file=sys.stderr)
    ratios = [after / before for before, after in zip(plain, layered, strict=True)]
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    return [name, f"{median(plain):,.0f}", f"{median(layered):,.0f}", f"{median(ratios):.2f}", spread]


def main() -> int:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--row", action="append", choices=DATABASES, help="all by default")
    parser.add_argument("--runs", type=int, default=3, help="of each database, with the layer and without it")
    parser.add_argument("--seconds", type=int, default=5, help="of each run")
    given = parser.parse_args()
    if min(given.runs, given.seconds) < 1:
        parser.exit(254, "--runs, --seconds: must be 1 or more\n")
    if not namespaces.is_inside():
        if (reason := namespaces.why_unavailable()) is not None:
            parser.exit(254, f"{reason}\n")
        return namespaces.reexecute([sys.executable, *sys.argv])
    rows = [compare(name, given.runs, given.seconds) for name in given.row or DATABASES]
    print_table(["database", "writes/s on tmpfs", "writes/s on the layer", "ratio", "range of ratios"], rows)
    return 0


if __name__ == "__main__":
    sys.exit(main())
