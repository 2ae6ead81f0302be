"""A slow agent or engine is waited for as long as it gives signs of life, up to a bound."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from itertools import count
from unittest.mock import Mock

import pytest

from splitbrain.harness.agent import deadline as deadlines
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.real import rpc, tasks
from splitbrain.harness.errors import EnvironmentFailure

LIMIT_S = 3
PATIENCE_S = 60


class Clock:
    """The clock of deadlines, which the peer advances. So no delay of the test's own threads can matter."""

    def __init__(self) -> None:
        self.now_s = 0
        self._read_s = -1
        self._is_over = False
        self._changed = threading.Condition()

    def monotonic(self) -> int:
        with self._changed:
            self._read_s = self.now_s
            self._changed.notify_all()
            return self.now_s

    def tick(self) -> None:
        """Add a second, once the deadline has seen the last one. Raises OSError after the test."""
        with self._changed:
            self._changed.wait_for(lambda: self._read_s == self.now_s or self._is_over, PATIENCE_S)
            if self._is_over:
                raise OSError("the test is over")
            self.now_s += 1

    def close(self) -> None:
        with self._changed:
            self._is_over = True
            self._changed.notify_all()


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Iterator[Clock]:
    clock = Clock()
    monkeypatch.setattr(deadlines, "time", clock)
    monkeypatch.setattr(deadlines, "_MAX_POLL_S", 0.0001)
    monkeypatch.setattr(tasks, "_PINGS_PER_DEADLINE", 10**6)
    monkeypatch.setattr(rpc, "read_load", deadlines.ignore_load)
    yield clock
    clock.close()


def ask_agent(clock: Clock, alive_s: int, needs_s: int) -> object:
    def speak() -> Iterator[bytes]:
        for second in count():
            clock.tick()
            if second == needs_s:
                yield b'{"id": 1, "ok": "done"}\n'
                yield b""
            elif second < alive_s:
                yield b" "

    async def connect() -> Mock:
        return Mock(receive=speak().__next__)

    link = rpc.AgentLink("n1", connect, attempts=1)
    try:
        return asyncio.run(link.call("install_layers", {}, LIMIT_S))
    finally:
        link.close()


def ask_engine(clock: Clock, alive_s: int, needs_s: int) -> object:
    is_done = threading.Event()

    def ping() -> bool:
        if clock.now_s < needs_s:
            clock.tick()
        else:
            is_done.set()
        return clock.now_s <= alive_s

    engine = DockerEngine()
    client = Mock(ping=ping)
    engine._new_client = lambda timeout_s: client
    try:
        return asyncio.run(engine.call("compare", lambda client: is_done.wait(PATIENCE_S) and "done", LIMIT_S))
    finally:
        is_done.set()


@pytest.mark.parametrize("ask", [ask_agent, ask_engine])
def test_a_slow_peer_is_waited_for(clock, ask):
    assert ask(clock, alive_s=1000, needs_s=5 * LIMIT_S) == "done"


@pytest.mark.parametrize("ask", [ask_agent, ask_engine])
@pytest.mark.parametrize(("alive_s", "expected_s"), [(10, 10 + LIMIT_S), (1000, 20 * LIMIT_S)], ids=["stops", "spins"])
def test_a_peer_that_never_answers_is_given_up(clock, ask, alive_s, expected_s):
    with pytest.raises(EnvironmentFailure):
        ask(clock, alive_s, needs_s=1000)
    assert clock.now_s == pytest.approx(expected_s, abs=2)


def test_a_creation_that_was_given_up_stays_unconfirmed_even_if_it_succeeds_later():
    released = threading.Event()
    earlier_threads = set(threading.enumerate())
    engine = DockerEngine()
    engine._new_client = lambda timeout_s: Mock(ping=lambda: False)
    with pytest.raises(EnvironmentFailure):
        asyncio.run(engine.call("create n1", lambda client: released.wait(PATIENCE_S), 0.01, creates=True))
    released.set()
    for thread in set(threading.enumerate()) - earlier_threads:
        thread.join(PATIENCE_S)
    assert engine.unconfirmed_calls == "create n1"
