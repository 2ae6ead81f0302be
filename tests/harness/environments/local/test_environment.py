"""What only the local environment does. The conformance suite covers what all environments have in common."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from splitbrain.harness.environments.base import ClockSetting
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.local.environment import LocalEnvironment, PipeChannel
from splitbrain.harness.environments.real.environment import AgentEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.systems.base import System
from support.processes.scratch import abandon

Ask = Callable[[AgentEnvironment, str, str], Awaitable[str]]
Answer = Callable[[AgentEnvironment, str, str, str], Awaitable[None]]
Session = Callable[[AgentEnvironment, Callable[[], Awaitable[None]]], None]

NODES = ("n1", "n2", "n3")


class Refusing(System):
    """A system whose program is not installed."""

    def command(self, *_: object) -> list[str]:
        return ["/no/such/program"]


@pytest.mark.skipif(namespaces.is_inside(), reason="asks what happens outside")
def test_setup_is_refused_outside_the_namespace(echo: System, session: Session) -> None:
    async def unreachable() -> None:
        raise AssertionError("setup must not succeed")

    with pytest.raises(UsageError, match="namespace"):
        session(LocalEnvironment(NODES, print, echo), unreachable)


@pytest.mark.local
def test_missing_libfaketime_is_reported_with_its_package(echo: System, session: Session) -> None:
    class Without(LocalEnvironment):
        async def _call_agent(self, node: str, verb: str, **arguments: object) -> object:
            return None if verb == "faketime" else await super()._call_agent(node, verb, **arguments)

    async def unreachable(environment: AgentEnvironment) -> None:
        raise AssertionError

    with pytest.raises(UsageError, match=r"^--clock libfaketime: not found on n1: install the package libfaketime"):
        session(Without(("n1",), print, echo, clock="libfaketime"), unreachable)


def test_a_closed_channel_fails_in_both_directions(tmp_path: Path) -> None:
    """Its threads may still be using it, and must see nothing but a lost channel."""
    channel = PipeChannel(["cat"], tmp_path / "agent.log")
    channel.send(b"hello\n")
    assert channel.receive() == b"hello\n"
    channel.close()
    channel.close()
    with pytest.raises(OSError, match="closed"):
        channel.send(b"hello\n")
    assert channel.receive() == b""


@pytest.mark.local
def test_partitions_never_separate_the_harness_from_a_node(
    echo: System, ask: Ask, answers: Answer, session: Session
) -> None:
    environment = LocalEnvironment(NODES, print, echo)

    async def test() -> None:
        addresses = {node: environment.address(node)[0] for node in NODES}
        await environment.cut({"n2": frozenset({"n1"})})
        assert [await ask(environment, node, "hello") for node in NODES] == ["hello"] * 3
        await answers(environment, "n1", f"reach {addresses['n3']}", "yes")
        assert await ask(environment, "n1", f"reach {addresses['n2']}") == "no"
        await environment.cut({"n3": frozenset({"n1"})})  # replaces the first
        await answers(environment, "n1", f"reach {addresses['n2']}", "yes")
        assert await ask(environment, "n1", f"reach {addresses['n3']}") == "no"

    session(environment, test)


@pytest.mark.local
def test_a_paused_node_can_be_stopped_and_killed(echo: System, ask: Ask, session: Session) -> None:
    environment = LocalEnvironment(NODES, print, echo)

    async def test() -> None:
        for node in NODES:
            await ask(environment, node, "hello")
            await environment.pause(node)
        await environment.stop("n1")
        await environment.kill("n2")
        assert [await environment.is_running(node) for node in NODES] == [False, False, True]

    session(environment, test)


@pytest.mark.local
def test_files_stay_in_a_given_directory(echo: System, ask: Ask, session: Session, tmp_path: Path) -> None:
    environment = LocalEnvironment(("n1",), print, echo, tmp_path)

    async def test() -> None:
        await ask(environment, "n1", "hello")
        await environment.set_clock("n1", ClockSetting(250, 1.5))
        assert await ask(environment, "n1", "clock") == '{"offset_ms": 250, "rate": 1.5, "strobe_ms": 0.0}'

    session(environment, test)
    assert (tmp_path / "n1" / "node.log").read_text() == "listening\n"
    assert (tmp_path / "n1" / "trace.jsonl").is_file()


@pytest.mark.local
def test_temporary_directories_are_removed_also_those_of_dead_harnesses(
    echo: System, session: Session, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    left = abandon("splitbrain-local-", tmp_path)
    said: list[str] = []

    async def test() -> None:
        assert not left.exists()
        assert len(list(tmp_path.iterdir())) == 1

    session(LocalEnvironment(("n1",), said.append, echo), test)
    assert list(tmp_path.iterdir()) == []
    assert said == [f"removed {left}, left by a splitbrain process that died"]


@pytest.mark.local
def test_a_program_that_is_not_installed_is_bad_input(session: Session) -> None:
    async def unreachable() -> None:
        raise AssertionError("setup must not succeed")

    with pytest.raises(UsageError, match="--system refusing: /no/such/program is not installed"):
        session(LocalEnvironment(("n1",), print, Refusing()), unreachable)
