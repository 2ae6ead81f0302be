"""The pings by which a slow command is told from a machine that has gone."""

from __future__ import annotations

import asyncio

import pytest

from splitbrain.harness.environments.ssh.connection import SshConnection
from support.machines.sshd import Machine, connected

pytestmark = pytest.mark.usefixtures("own_home")


def test_a_server_answers_concurrent_pings_until_the_connection_ends(machines: dict[str, Machine]) -> None:
    async def test(connection: SshConnection) -> None:
        pings = [asyncio.to_thread(connection._ping) for _ in range(2)]
        assert await asyncio.gather(connection.run("echo", "hello"), *pings) == ["hello", True, True]
        await connection.close()
        assert not connection._ping()

    connected(machines["n1"], test)
