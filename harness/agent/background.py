"""Faults that need a process of their own, which outlives the agent that started it.

    python3 -m splitbrain.harness.agent.background slow DIRECTORY SHARE UNIT          stop the node by turns
                                                   memory MEGABYTES FILE              take memory and keep using it
                                                   packets NUMBER TRAFFIC SEED FILE   run a packet queue

FILE receives the memory that the process needs for itself, or the counts of the queue.
"""

from __future__ import annotations

import json
import signal
import sys
import time
from dataclasses import asdict
from pathlib import Path

from .nfqueue import PacketQueue
from .process import Process
from .systemd_service import node_in
from .traffic_shaping import Traffic

PERIOD_S = 0.1
_PAGE_BYTES = 4096
_RESERVED_SHARE = 0.1
_TOUCH_PERIOD_S = 1.0
_COUNT_PERIOD_S = 0.02


def slow(process: Process, share: float) -> None:
    """Stop and continue the process until SIGTERM, and leave it running."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    try:
        while True:
            process.signal(signal.SIGSTOP)
            time.sleep(PERIOD_S * share)
            process.signal(signal.SIGCONT)
            time.sleep(PERIOD_S * (1 - share))
    finally:
        process.signal(signal.SIGCONT)


def memory(megabytes: int, own: Path) -> None:
    """Take that much memory, as far as the machine can spare it, and touch it regularly so that it stays resident."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    # If memory runs out all the same, the kernel is to end this process, and not somebody's database.
    Path("/proc/self/oom_score_adj").write_text("1000", encoding="ascii")
    _replace(own, {"kilobytes": resident_kilobytes("self")})
    held: list[bytearray] = []
    while True:
        # Little by little, since the nodes that share a machine take theirs at the same time.
        while len(held) < megabytes and can_spare(Path("/proc/meminfo").read_text(encoding="ascii")):
            held.append(bytearray(b"\1") * (1 << 20))
        for megabyte in held:
            megabyte[::_PAGE_BYTES] = megabyte[::_PAGE_BYTES]
        time.sleep(_TOUCH_PERIOD_S)


def can_spare(meminfo: str) -> bool:
    """Return whether a machine with this text in /proc/meminfo has more memory available than its reserve."""
    kilobytes = {name: int(number) for name, number, *_ in map(str.split, meminfo.splitlines())}
    return kilobytes["MemAvailable:"] > _RESERVED_SHARE * kilobytes["MemTotal:"]


def packets(number: int, traffic: Traffic, seed: int, counts: Path) -> None:
    """Run the packet queue with that number, and keep its counts in the file."""
    # Not an event set by the handler: the signal may arrive while this thread holds the event's lock, and deadlock.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    queue = PacketQueue(number, traffic, seed)
    try:
        while queue.running:
            time.sleep(_COUNT_PERIOD_S)
            _replace(counts, asdict(queue.counters()))
    finally:
        queue.close()


def resident_kilobytes(pid: int | str) -> int:
    """Return the resident memory of a process."""
    for line in Path(f"/proc/{pid}/status").read_text(encoding="utf-8").splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1])
    return 0


def _replace(path: Path, counts: dict[str, int]) -> None:
    """Replace the file atomically."""
    new = path.with_suffix(".new")
    new.write_text(json.dumps(counts), encoding="ascii")
    new.replace(path)


def main(kind: str, *arguments: str) -> None:
    """Keep up one kind of fault until SIGTERM."""
    if kind == "slow":
        directory, share, unit = arguments
        slow(node_in(Path(directory), unit), float(share))
    elif kind == "memory":
        memory(int(arguments[0]), Path(arguments[1]))
    else:
        number, traffic, seed, counts = arguments
        packets(int(number), Traffic(**json.loads(traffic)), int(seed), Path(counts))


if __name__ == "__main__":
    main(*sys.argv[1:])
