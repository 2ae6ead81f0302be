"""Reconnecting to an agent whose machine is lost must not hold up a run."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from queue import SimpleQueue

import pytest

from splitbrain.harness.environments.real import rpc
from splitbrain.harness.environments.real.rpc import AgentLink, Channel
from splitbrain.harness.errors import EnvironmentFailure


class EchoAgent:
    """A channel to an agent that answers each request with its verb."""

    def __init__(self) -> None:
        self._answers: SimpleQueue[bytes] = SimpleQueue()

    def send(self, data: bytes) -> None:
        for line in data.splitlines():
            question = json.loads(line)
            self._answers.put(json.dumps({"id": question["id"], "ok": question["verb"]}).encode() + b"\n")

    def receive(self) -> bytes:
        return self._answers.get()

    def close(self) -> None:
        self._answers.put(b"")


class Machine:
    """A machine that provides agents while it is reachable."""

    def __init__(self) -> None:
        self.reachable = True
        self.tries = 0
        self.channels: list[EchoAgent] = []

    async def connect(self) -> Channel:
        self.tries += 1
        if not self.reachable:
            raise EnvironmentFailure("no route")
        self.channels.append(EchoAgent())
        return self.channels[-1]

    def lose(self) -> None:
        """Break all channels, and refuse new ones."""
        self.reachable = False
        for channel in self.channels:
            channel.close()


ATTEMPTS = 5


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skip the pauses between attempts."""
    monkeypatch.setattr(rpc, "_INITIAL_BACKOFF_S", 0.0)


def played(test: Callable[[Machine, AgentLink], Awaitable[None]]) -> None:
    """Run the test with a machine and a link to its agent."""

    async def main() -> None:
        machine = Machine()
        link = AgentLink("n1", machine.connect, ATTEMPTS)
        try:
            await test(machine, link)
        finally:
            link.close()

    asyncio.run(main())


async def refused(link: AgentLink) -> str:
    with pytest.raises(EnvironmentFailure) as raised:
        await link.call("observe", {})
    return str(raised.value)


def test_a_lost_machine_is_tried_once_after_each_respite(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rpc, "_COOLDOWN_S", 0.0)

    async def test(machine: Machine, link: AgentLink) -> None:
        machine.lose()
        for tries in (ATTEMPTS, ATTEMPTS + 1, ATTEMPTS + 2):
            await refused(link)
            assert machine.tries == tries
        machine.reachable = True
        assert await link.call("observe", {}) == "observe"
        machine.lose()
        machine.tries = 0
        await refused(link)
        assert machine.tries > 1, "it was found again, so it is worth more than one attempt again"

    played(test)


def test_a_machine_with_slow_attempts_is_given_up_sooner(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rpc, "_RETRY_PERIOD_S", 0.0)

    async def test(machine: Machine, link: AgentLink) -> None:
        machine.lose()
        await refused(link)
        assert machine.tries == 1

    played(test)
