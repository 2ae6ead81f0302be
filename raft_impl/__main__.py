"""`python -m splitbrain.raft_impl`: run one node from the command line.

Exit status: 0 after an orderly stop, 1 if the storage is damaged, newer or fails, 254 if the arguments are invalid.
"""

import argparse
import asyncio
import errno
import importlib
import os
import random
import signal
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NoReturn, get_args

from splitbrain.raft_impl.fault_files import faulty_files
from splitbrain.raft_impl.node import Node, NodeConfig, Tuning, parts_of
from splitbrain.raft_impl.parts import UnknownMutantError
from splitbrain.raft_impl.server import DiskFailedError, EventLog, Server, ServerConfig
from splitbrain.raft_impl.service import ReadMode
from splitbrain.raft_impl.storage.files import DirectoryFiles, Files, count_boot
from splitbrain.raft_impl.storage.records import CorruptLogError, OtherFormatError
from splitbrain.raft_impl.tracefile import TraceFile, machine_clock
from splitbrain.raft_impl.types import Address, parse_address

EXIT_STORAGE = 1
EXIT_USAGE = 254


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.exit(EXIT_USAGE, f"raft_impl: {message}\n")


def _address(text: str) -> Address:
    try:
        return parse_address(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _peer(text: str) -> tuple[str, Address]:
    name, separator, address = text.partition("=")
    if not separator or not name:
        raise argparse.ArgumentTypeError(f"{text!r} is not ID=HOST:PORT")
    return name, _address(address)


def _count(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a number")
    return int(text)


def _positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive number")
    return int(text)


def _mutant(text: str) -> str:
    try:
        parts_of(text)
    except UnknownMutantError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text


def _parser() -> argparse.ArgumentParser:
    parser = _Parser(prog="python -m splitbrain.raft_impl", description="Run one node of a Raft register service.")
    add = parser.add_argument
    add("--id", required=True, help="this node's name")
    add("--listen", required=True, type=_address, metavar="HOST:PORT", help="where peers and clients connect")
    add("--peer", action="append", default=[], type=_peer, metavar="ID=HOST:PORT", help="another node")
    add("--data", required=True, type=Path, metavar="DIR", help="log and snapshots; created if absent")
    add("--join", action="store_true", help="join the cluster of the peers instead of founding a new cluster with them")
    add("--cluster", metavar="NAME", help="the cluster's name, equal on all nodes; default: the names of its founders")
    add(
        "--reads",
        choices=get_args(ReadMode),
        default="quorum",
        help="how reads are served; with local, they may be stale",
    )
    add("--log", type=Path, metavar="FILE", help="append log messages to a file instead of stderr")
    timing = parser.add_argument_group("timing")
    timing.add_argument("--heartbeat-ms", type=_positive, default=50, metavar="N", help="time between heartbeats")
    timing.add_argument(
        "--election-ms",
        type=_positive,
        default=400,
        metavar="N",
        help="shortest election timeout; twice that is the longest",
    )
    timing.add_argument("--tick-ms", type=_positive, default=10, metavar="N", help="resolution of the timers")
    _add_limits(parser.add_argument_group("limits").add_argument)
    _add_faults(parser.add_argument_group("faults and their evidence").add_argument)
    return parser


def _add_limits(add: Callable[..., argparse.Action]) -> None:
    usual = Tuning()
    add(
        "--snapshot-entries",
        type=_count,
        default=usual.snapshot_entries,
        metavar="N",
        help="take a snapshot after this many entries; 0 means no limit",
    )
    add(
        "--snapshot-bytes",
        type=_count,
        default=usual.snapshot_bytes,
        metavar="N",
        help="take a snapshot after this many bytes of log; 0 means no limit",
    )
    add("--segment-bytes", type=_positive, default=usual.segment_bytes, metavar="N", help="size of the log's files")
    add("--chunk-bytes", type=_positive, default=usual.chunk_bytes, metavar="N", help="size of messages between nodes")
    add(
        "--max-sessions",
        type=_positive,
        default=usual.max_sessions,
        metavar="N",
        help="number of client sessions to keep; must be equal on all nodes",
    )
    add(
        "--apply-per-tick",
        type=_count,
        default=0,
        metavar="N",
        help="apply at most this many entries per clock tick; 0 means no limit",
    )


def _add_faults(add: Callable[..., argparse.Action]) -> None:
    add("--trace", type=Path, metavar="FILE", help="append one JSON line for each state transition")
    add("--clock", type=Path, metavar="FILE", help="a JSON file that says how to skew this node's clock")
    add(
        "--clock-base",
        choices=("monotonic", "realtime"),
        default="monotonic",
        help="the system clock that the node reads; realtime is for tools that fake the wall clock",
    )
    add("--disk", type=Path, metavar="FILE", help="a JSON file that says which disk faults to simulate")
    add("--mutant", type=_mutant, metavar="ID", help="enable a deliberate bug, such as Q1")
    add("--seed", type=int, metavar="N", help="seed of the election timeouts; random by default")


def _parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = _parser()
    options = parser.parse_args(arguments)
    names = [name for name, _ in options.peer]
    if len(set(names)) < len(names):
        parser.error("--peer: duplicate name")
    if options.id in names:
        parser.error(f"--peer {options.id}: this is the node itself")
    if options.join and not options.cluster:
        parser.error("--join needs --cluster, as the other nodes report it in their logs")
    if options.election_ms < 2 * options.heartbeat_ms:
        parser.error("--election-ms must be at least twice --heartbeat-ms")
    if options.heartbeat_ms < options.tick_ms:
        parser.error("--heartbeat-ms must be at least --tick-ms")
    return options


def _node_config(options: argparse.Namespace) -> NodeConfig:
    founders = tuple(sorted([options.id, *(name for name, _ in options.peer)]))
    return NodeConfig(
        node=options.id,
        voters=() if options.join else founders,
        election_ticks=options.election_ms // options.tick_ms,
        heartbeat_ticks=options.heartbeat_ms // options.tick_ms,
        mutant=options.mutant,
        cluster=options.cluster or ",".join(founders),
        **{name: getattr(options, name) for name in Tuning.__struct_fields__},
    )


def _rng(options: argparse.Namespace) -> random.Random:
    return random.Random(os.urandom(16) if options.seed is None else f"{options.seed}/{options.id}")


def _open_files(options: argparse.Namespace) -> tuple[Files, int]:
    """Return the node's files and the number of this boot, which no disk fault affects."""
    try:
        files = DirectoryFiles(options.data)
    except BlockingIOError:
        raise OSError(errno.EAGAIN, "another process uses it", str(options.data)) from None
    boot = count_boot(files)
    return files if options.disk is None else faulty_files(files, options.disk), boot


def _loop_factory() -> Callable[[], asyncio.AbstractEventLoop] | None:
    """Return uvloop's loop if it is installed."""
    try:
        factory: Callable[[], asyncio.AbstractEventLoop] = importlib.import_module("uvloop").new_event_loop
    except ImportError:
        return None
    return factory


async def _serve(options: argparse.Namespace, node: Node, log: EventLog, trace: TraceFile | None) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    config = ServerConfig(options.listen, dict(options.peer), options.tick_ms, options.heartbeat_ms)
    now_ns = time.time_ns if options.clock_base == "realtime" else time.monotonic_ns
    await Server(config, node, log, now_ns, trace, options.clock).run(stop)


def _say(message: str) -> None:
    print(f"raft_impl: {message}", file=sys.stderr)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a node; return the exit status."""
    options = _parse(arguments)
    try:
        log = EventLog(options.log.open("a", encoding="utf-8") if options.log else sys.stderr, options.id)
        trace = TraceFile(options.trace) if options.trace else None
        files, boot = _open_files(options)
    except (OSError, ValueError) as error:
        _say(f"cannot use the files given: {error}")
        return EXIT_USAGE
    try:
        node = Node(_node_config(options), files, _rng(options), trace, boot, machine_clock())
    except CorruptLogError as error:
        _say(f"refusing to start: the log in {options.data} is damaged: {error}")
        return EXIT_STORAGE
    except OtherFormatError as error:
        _say(f"refusing to start: the log in {options.data} was written by a newer version of splitbrain: {error}")
        return EXIT_STORAGE
    except OSError as error:
        _say(f"cannot open the log in {options.data}: {error}")
        return EXIT_STORAGE
    if node.wal.recovered.cut_bytes:
        log.event("torn_tail_cut", bytes=node.wal.recovered.cut_bytes)
    return _run(options, node, log, trace)


def _run(options: argparse.Namespace, node: Node, log: EventLog, trace: TraceFile | None) -> int:
    try:
        with asyncio.Runner(loop_factory=_loop_factory()) as runner:
            runner.run(_serve(options, node, log, trace))
    except DiskFailedError as error:
        _say(f"stopped because the disk failed: {error}")
        return EXIT_STORAGE
    except OSError as error:
        _say(f"cannot listen on {options.listen[0]}:{options.listen[1]}: {os.strerror(error.errno or 0)}")
        return EXIT_USAGE
    return 0


if __name__ == "__main__":
    sys.exit(main())
