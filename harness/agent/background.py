"""Faults that run in a separate process, which outlives the agent that started it.

    python3 -m splitbrain.harness.agent.background slow DIRECTORY SHARE UNIT          stop the node periodically
                                                   memory MEGABYTES FILE              allocate resident memory
                                                   packets NUMBER TRAFFIC SEED FILE   run a packet queue

The process writes its baseline memory use, or the counters of the queue, to FILE.
"""

from __future__ import annotations

import json
import signal
import sys
import time
from dataclasses import asdict
from pathlib import Path

from .network.nfqueue import PacketQueue
from .network.shaping import Traffic
from .processes.pid_file import Process
from .processes.systemd import open_node_process

PERIOD_S = 0.1
_PAGE_BYTES = 4096
_RESERVED_SHARE = 0.1
_TOUCH_PERIOD_S = 1.0
_COUNT_PERIOD_S = 0.02


def run_slowdown(process: Process, share: float) -> None:
    """Stop the process for the fraction `share` of each period. On SIGTERM, leave it running and exit."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    try:
        while True:
            process.signal(signal.SIGSTOP)
            time.sleep(PERIOD_S * share)
            process.signal(signal.SIGCONT)
            time.sleep(PERIOD_S * (1 - share))
    finally:
        process.signal(signal.SIGCONT)


def hold_memory(megabytes: int, baseline_file: Path) -> None:
    """Allocate up to `megabytes` while the machine has spare memory, and touch it regularly to keep it resident.

    Runs until SIGTERM. The resident memory before any allocation is written to `baseline_file`. The process offers
    itself to the OOM killer first.
    """
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    # If memory runs out anyway, the OOM killer should choose this process rather than a database.
    Path("/proc/self/oom_score_adj").write_text("1000", encoding="ascii")
    _write_counts(baseline_file, {"kilobytes": resident_kilobytes("self")})
    blocks: list[bytearray] = []
    while True:
        # Allocate in small steps, because other nodes on this machine may be allocating at the same time.
        while len(blocks) < megabytes and has_spare_memory(Path("/proc/meminfo").read_text(encoding="ascii")):
            blocks.append(bytearray(b"\1") * (1 << 20))
        for block in blocks:
            block[::_PAGE_BYTES] = block[::_PAGE_BYTES]
        time.sleep(_TOUCH_PERIOD_S)


def has_spare_memory(meminfo: str) -> bool:
    """Return whether a machine with this text in /proc/meminfo has more memory available than its reserve."""
    kilobytes = {name: int(number) for name, number, *_ in map(str.split, meminfo.splitlines())}
    return kilobytes["MemAvailable:"] > _RESERVED_SHARE * kilobytes["MemTotal:"]


def run_packet_queue(number: int, traffic: Traffic, seed: int, counts_file: Path) -> None:
    """Run packet queue `number` until SIGTERM, and periodically write its counters to the file."""
    # The handler must not set an Event: it would deadlock if the signal arrived while this thread held the event's
    # lock.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    queue = PacketQueue(number, traffic, seed)
    try:
        while queue.running:
            time.sleep(_COUNT_PERIOD_S)
            _write_counts(counts_file, asdict(queue.counters()))
    finally:
        queue.close()


def resident_kilobytes(pid: int | str) -> int:
    """Return the resident memory of a process, in kilobytes."""
    for line in Path(f"/proc/{pid}/status").read_text(encoding="utf-8").splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1])
    return 0


def _write_counts(path: Path, counts: dict[str, int]) -> None:
    """Atomically replace the file with the counts as JSON."""
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(counts), encoding="ascii")
    temporary.replace(path)


def main(kind: str, *arguments: str) -> None:
    """Run one kind of fault until SIGTERM."""
    if kind == "slow":
        directory, share, unit = arguments
        run_slowdown(open_node_process(Path(directory), unit), float(share))
    elif kind == "memory":
        hold_memory(int(arguments[0]), Path(arguments[1]))
    else:
        number, traffic, seed, counts = arguments
        run_packet_queue(int(number), Traffic(**json.loads(traffic)), int(seed), Path(counts))


if __name__ == "__main__":
    main(*sys.argv[1:])
