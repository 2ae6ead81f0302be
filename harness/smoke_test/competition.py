"""A short run without faults, for the step `compete`. It ends with the same examination as a real run."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing

from msgspec.structs import replace

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.findings import Recovery
from splitbrain.harness.checks.topology import Topology
from splitbrain.harness.generator import TimeLimit
from splitbrain.harness.nodes.timeouts import DEFAULT_TIMEOUTS
from splitbrain.harness.run.actors import create_driver, create_subject, create_workers
from splitbrain.harness.run.recovery import examine
from splitbrain.harness.run.recovery.calm import learn_topology
from splitbrain.harness.run.recovery.lagging_logs import wait_for_health
from splitbrain.harness.run.recovery.subject import Healing
from splitbrain.harness.run.session import Session
from splitbrain.harness.systems.base import Problem

_DURATION_S = 1.5
_MAX_DURATION_S = 60.0
_SLOW_CALLS_PER_CLIENT = 5
"""With a longer operation timeout than the default, clients compete long enough for this many calls each."""
_MIN_NODES_FOR_PACE = 3
"""The workload is paced as for at least this many nodes, so that several clients write to the same key."""


class Competition:
    """The concurrent clients of a smoke test. The caller must close them."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._workers = create_workers(session)
        self._driver = create_driver(session, self._workers)

    @property
    def events(self) -> Sequence[Event]:
        """The history so far."""
        return self._session.recorder.events()

    async def learn_topology(self) -> Topology | None:
        """Go through the calm of a run. Returns None for a custom workload, and raises as `learn_topology` does."""
        session = self._session
        if session.audited_workload is None:
            return None
        if session.cluster.has_status:
            session.keys.keep_catch_up_key()
        topology = await learn_topology(create_subject(session, self._driver, self._workers))
        session.keys.skip_used()
        return topology

    async def run_workload(self) -> None:
        session = self._session
        test = session.test
        if session.cluster.has_status and session.keys.catch_up_key is None:
            session.keys.keep_catch_up_key()
        pace = replace(session.pace, nodes=max(_MIN_NODES_FOR_PACE, len(test.nodes)))
        added_s = _SLOW_CALLS_PER_CLIENT * max(test.operation_timeout_s - DEFAULT_TIMEOUTS.operation_timeout, 0)
        duration_s = min(_DURATION_S + added_s, _MAX_DURATION_S)
        await self._driver.drive(TimeLimit(duration_s, session.create_operations(pace)))

    async def examine(self) -> Recovery:
        """Examine all keys, with the time limits of a run."""
        session = self._session
        session.keys.include_all_keys()
        subject = create_subject(session, self._driver, self._workers)
        return await examine(subject, Healing(), earlier=())

    async def wait_healthy(self, limit_s: float) -> Problem | None:
        """Wait as a run does, in which these clients send updates if a node does not catch up without."""
        with closing(self):
            return await wait_for_health(create_subject(self._session, self._driver, self._workers), limit_s)

    def close(self) -> None:
        for worker in self._workers:
            worker.close()
