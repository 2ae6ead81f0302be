"""Packet queues between addresses of the private namespace: starting, ending, and other rules."""

from __future__ import annotations

import select
import socket
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from unittest.mock import Mock

import pytest

from splitbrain.harness.agent.network.nfqueue import PacketQueue, QueueSocket
from splitbrain.harness.agent.network.rules import queue_rules
from splitbrain.harness.agent.network.shaping import PacketSchedule, Scheduler, Traffic
from support.processes.waiting import eventually

pytestmark = pytest.mark.local

PEER, OTHER, OURS = "127.0.1.1", "127.0.1.3", "127.0.1.2"
DEADLINE_S = 10.0


def test_held_packets_are_released_on_close() -> None:
    with rules(queue_rules("SB-a", [PEER], OURS, 1)), Datagrams() as datagrams:
        queue = PacketQueue(1, Traffic(delay_ms=60_000), seed=1)
        datagrams.send(PEER, b"held")
        eventually("it is held", lambda: queue.counters().held == 1, DEADLINE_S)
        queue.close()
        assert datagrams.receive() == b"held"
        assert not queue.running
        queue.close()


def test_the_queue_sleeps_exactly_until_a_held_packet_is_due(monkeypatch: pytest.MonkeyPatch) -> None:
    sleep = Mock(wraps=select.select)
    monkeypatch.setattr("splitbrain.harness.agent.network.nfqueue.select", Mock(select=sleep))
    monkeypatch.setattr("splitbrain.harness.agent.network.nfqueue.time", Mock(monotonic_ns=lambda: 10**9))
    with rules(queue_rules("SB-a", [PEER], OURS, 1)), Datagrams() as datagrams, queueing(1, delay_ms=50):
        datagrams.send(PEER, b"held")
        timeouts_s = eventually("it sleeps", lambda: {call.args[3] for call in sleep.mock_calls} - {None}, DEADLINE_S)
        assert timeouts_s == {0.05}


def test_only_packets_of_the_given_sources_are_held() -> None:
    with rules(queue_rules("SB-a", [PEER], OURS, 1)), Datagrams() as datagrams, queueing(1, delay_ms=60_000) as queue:
        datagrams.send(PEER, b"first")
        datagrams.send(OTHER, b"second")
        assert datagrams.receive() == b"second"
        queue.close()
        assert datagrams.receive() == b"first"


def test_two_queues_work_one_after_the_other() -> None:
    both = [*queue_rules("SB-a", [PEER], OURS, 1), *queue_rules("SB-b", [PEER], OURS, 2)]
    with rules(both), Datagrams() as datagrams, queueing(1, delay_ms=60) as one, queueing(2, delay_ms=40) as two:
        begin = time.monotonic()
        datagrams.send(PEER, b"slow")
        assert datagrams.receive() == b"slow"
        assert time.monotonic() - begin >= 0.1
        assert one.counters().delayed == two.counters().delayed == 1


def test_a_duplicate_is_an_ordinary_packet_for_the_next_queue() -> None:
    both = [*queue_rules("SB-a", [PEER], OURS, 1), *queue_rules("SB-b", [PEER], OURS, 2)]
    with rules(both), Datagrams() as datagrams, queueing(1, duplicate=1), queueing(2, duplicate=1) as two:
        datagrams.send(PEER, b"four times")
        assert [datagrams.receive() for _ in range(4)] == [b"four times"] * 4
        assert two.counters().received == 2


def test_released_packets_pass_the_other_rules() -> None:
    behind = ["-A SB-b -s 127.0.1.1 -d 127.0.1.2 -p udp -m length --length 31 -j DROP"]
    with rules([*queue_rules("SB-a", [PEER], OURS, 1), *behind]), Datagrams() as datagrams, queueing(1, delay_ms=20):
        datagrams.send(PEER, b"bad")  # 31 bytes with its headers
        datagrams.send(PEER, b"good")
        assert datagrams.receive() == b"good"


def test_a_partition_drops_held_packets() -> None:
    with rules(queue_rules("SB-a", [PEER], OURS, 1)), Datagrams() as datagrams, queueing(1, delay_ms=60_000) as queue:
        datagrams.send(PEER, b"held")
        eventually("it is held", lambda: queue.counters().held == 1, DEADLINE_S)
        with rules(["-A SB-b -s 127.0.1.1 -d 127.0.1.2 -j DROP"]):
            queue.close()
        datagrams.send(PEER, b"later")
        assert datagrams.receive() == b"later"


def test_without_tee_a_duplicated_packet_passes_once() -> None:
    """If the rules cannot copy packets, a duplicating queue must not process the same packet for ever."""
    no_copies = queue_rules("SB-a", [PEER], OURS, 1, duplicates=False)
    with rules(no_copies), Datagrams() as datagrams, queueing(1, duplicate=1) as queue:
        datagrams.send(PEER, b"first")
        datagrams.send(PEER, b"second")
        assert [datagrams.receive(), datagrams.receive()] == [b"first", b"second"]
        assert queue.counters().received == 2


def test_foreign_marks_are_kept() -> None:
    marking = ["-A SB-a -s 127.0.1.1 -j MARK --set-xmark 0x5/0xff"]
    seen = ["-A SB-b -s 127.0.1.1 -d 127.0.1.2 -m mark ! --mark 0x5/0xff -j DROP"]
    with (
        rules([*marking, *queue_rules("SB-a", [PEER], OURS, 1), *seen]),
        Datagrams() as datagrams,
        queueing(1, delay_ms=1),
    ):
        datagrams.send(PEER, b"marked")
        assert datagrams.receive() == b"marked"


def test_packets_pass_a_full_queue() -> None:
    with (
        rules(queue_rules("SB-a", [PEER], OURS, 1)),
        Datagrams() as datagrams,
        closing(QueueSocket(1, max_length=10)) as queue,
    ):
        for number in range(30):
            datagrams.send(PEER, bytes([number]))
        assert [datagrams.receive()[0] for _ in range(20)] == list(range(10, 30))
        assert len(list(queue.receive(100))) == 10


def test_missed_packets_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    decide, go = Scheduler.decide, threading.Event()

    def decide_when_told(scheduler: Scheduler, now_ns: int, size: int) -> PacketSchedule:
        go.wait(DEADLINE_S)
        return decide(scheduler, now_ns, size)

    monkeypatch.setattr(Scheduler, "decide", decide_when_told)
    with rules(queue_rules("SB-a", [PEER], OURS, 1)), Datagrams() as datagrams, queueing(1) as queue:
        for _ in range(40_000):
            datagrams.send(PEER, b"")
        go.set()

        def all_are_counted() -> bool:
            """Send packets until no gap is left: a gap is noticed when the next packet arrives."""
            counters = queue.counters()
            if counters.received + counters.missed == datagrams.sent:
                return True
            datagrams.send(PEER, b"")
            return False

        eventually("all are counted", all_are_counted, DEADLINE_S)
        assert queue.counters().missed > 0


# -- helpers


class Datagrams:
    """A receiving socket, and one for each sender."""

    def __enter__(self) -> Datagrams:
        self._ours = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._ours.bind((OURS, 0))
        self._ours.settimeout(DEADLINE_S)
        self.sent = 0
        self._senders = {address: socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for address in (PEER, OTHER)}
        for address, sender in self._senders.items():
            sender.bind((address, 0))
        return self

    def __exit__(self, *_: object) -> None:
        for one in (self._ours, *self._senders.values()):
            one.close()

    def send(self, source: str, data: bytes) -> None:
        self._senders[source].sendto(data, self._ours.getsockname())
        self.sent += 1

    def receive(self) -> bytes:
        return self._ours.recv(65536)


@contextmanager
def rules(lines: Sequence[str]) -> Iterator[None]:
    """Install the rules in chains, to which INPUT jumps in the order of their names."""
    chains = sorted({line.split()[1] for line in lines})
    created = [f":{chain} - [0:0]" for chain in chains]
    restore([*created, *(f"-A INPUT -j {chain}" for chain in chains), *lines])
    try:
        yield
    finally:
        restore([line for chain in chains for line in (f"-D INPUT -j {chain}", f"-F {chain}", f"-X {chain}")])


def restore(lines: Sequence[str]) -> None:
    text = "\n".join(["*filter", *lines, "COMMIT", ""])
    subprocess.run(["iptables-restore", "--wait", "5", "--noflush"], input=text, text=True, check=True)


@contextmanager
def queueing(number: int, **traffic: float) -> Iterator[PacketQueue]:
    with closing(PacketQueue(number, Traffic(**traffic), seed=1)) as queue:
        yield queue
