"""An audit continues across an expected exit only if no part of it has given up because of that exit."""

import asyncio
from unittest.mock import AsyncMock, Mock

from splitbrain import System
from splitbrain.harness.agent.processes.tree import decode_exit_status
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.run.recovery.exits import ExitWatch


class Exiting(System):
    expected_exits = (7,)


def test_a_late_recovery_does_not_hide_that_the_attempt_was_interrupted():
    cluster = AsyncMock(system=Exiting(), list_required=Mock(return_value=["n1"]))
    cluster.exits.seen = []
    node_exit = Exit("n1", decode_exit_status(1, 7), 0, 1)
    watch = ExitWatch(cluster, limit_s=1)
    watch.begin_supervising()

    count = asyncio.run(watch.begin_attempt())
    cluster.exits.seen.append(node_exit)
    cluster.wait_healthy.return_value = "n1 is not ready"
    assert asyncio.run(watch.poll(count)) == ["n1"]
    cluster.wait_healthy.return_value = None
    assert asyncio.run(watch.poll(count)) == ["n1"]

    count = asyncio.run(watch.begin_attempt())
    cluster.exits.seen.append(node_exit)
    assert asyncio.run(watch.poll(count)) == []
