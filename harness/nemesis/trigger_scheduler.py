"""When `events` strikes: one strike after the other, beside all other faults.

Those come from a generator, which may wait seconds for a leader. It would miss the very election that it waits for.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from contextlib import closing
from random import Random

from splitbrain.harness.environments.base import FaultActions, Future
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow, Schedule
from splitbrain.harness.nemesis.faults.events import ANY, COMMON, NAMED, RARE
from splitbrain.harness.nemesis.operations import Nemesis
from splitbrain.harness.nemesis.random_schedule import Deadlines, draw
from splitbrain.harness.nemesis.record import Continued, Skipped
from splitbrain.harness.nemesis.specs import RecurringFault
from splitbrain.harness.nemesis.trace_watcher import Lookout

_WAIT_S = 2.0
"""How long a scheduled strike waits for its record."""

_LEAST_S = {"cut": 0.3, "pause": 0.2}
_RETRY_S = 0.1
_FAVOUR = 0.5


class Ambush:
    """The strikes of a run that begins now. One that is unproved at the time limit is left to the end of the run."""

    def __init__(self, environment: FaultActions, nemesis: Nemesis, random: Random, limit_s: float) -> None:
        self._environment = environment
        self._nemesis = nemesis
        self._random = random
        self._lookout = Lookout(environment, random)
        self._limit_s = limit_s
        self._origin_ns = environment.now_ns()
        self._run = Deadlines.of(self._origin_ns, limit_s)

    async def during(self, phase: Awaitable[None], faults: Sequence[RecurringFault], schedule: Schedule | None) -> None:
        """Wait for the phase, and strike meanwhile if that is one of the faults: as scheduled, or else at random."""
        done = self._environment.future()

        async def strike() -> None:
            for fault in faults:
                if fault.fault.is_triggered and schedule is None:
                    await self._at_random(fault, is_alone=len(faults) == 1)
            await self._as_scheduled([window for window in schedule or () if FAULTS[window.fault].is_triggered])
            _set(done)

        with closing(self._lookout):
            self._environment.spawn(strike())
            await phase
            await done

    async def _at_random(self, fault: RecurringFault, is_alone: bool) -> None:
        """Strike after some of the records. Without other faults, begin after a common one if no rare one comes."""
        random, last_ns, name = self._random, self._run.last_begin_ns, fault.fault.name
        wanted, interval_s = str(fault.given.get("record", ANY)), min(fault.interval_s, self._limit_s / 2)
        await self._sleep(interval_s / 4)
        while self._after_ns(_RETRY_S) < last_ns:
            trigger = await self._lookout.next(wanted, min(self._after_ns(interval_s / 2 + _RETRY_S), last_ns))
            if trigger is None and is_alone and wanted == ANY:
                trigger = await self._lookout.next(COMMON, last_ns)
                self._lookout.follow(wanted)  # what this strike brings about
            if trigger is None:
                continue
            moment = RARE.get(trigger.kind, NAMED) if wanted == ANY else NAMED
            asked = {**draw(fault, random), "record": trigger.kind}
            if (favoured := [kind for kind in moment.favoured if kind in fault.kinds]) and random.random() < _FAVOUR:
                asked["kind"] = random.choice(favoured)
            if trigger.sequel is not None and trigger.sequel in fault.kinds:
                asked["kind"] = trigger.sequel
            if isinstance((await self._nemesis.start(name, asked, trigger=trigger)).value, Skipped):
                continue
            self._lookout.remember(trigger.node, str(asked["kind"]))
            longest_s = 0 if asked["kind"] == "replay" else moment.longest_s
            await self._stop_after(name, _LEAST_S.get(str(asked["kind"]), 1e-3) + random.random() ** 3 * longest_s)
            self._lookout.ignore(trigger.kind, self._after_ns(random.random() * moment.rest_intervals * interval_s))

    async def _as_scheduled(self, windows: Sequence[FaultWindow]) -> None:
        """Strike at these times. A strike that is not resolved waits for its record, and then lasts as long."""
        for window in sorted(windows, key=lambda window: window.begin_ns):
            begin_ns, trigger = self._origin_ns + window.begin_ns, None
            if not await self._sleep_until(begin_ns):
                return
            if window.resolved is None:
                until_ns = min(self._after_ns(_WAIT_S), self._run.end_ns)
                trigger = await self._lookout.next(str(window.asked["record"]), until_ns)
                begin_ns = self._environment.now_ns()
            await self._nemesis.start(window.fault, window.asked, window.resolved, trigger)
            if window.end_ns is not None and await self._sleep_until(begin_ns + window.end_ns - window.begin_ns):
                await self._nemesis.stop(window.fault)

    async def _stop_after(self, name: str, seconds: float) -> None:
        # Before the time limit: the run may go on until another fault is proved, which this one may prevent.
        due_ns = max(self._environment.now_ns() + 1, min(self._after_ns(seconds), self._run.end_ns - 1))
        while await self._sleep_until(due_ns):
            if not isinstance((await self._nemesis.stop(name, only_if_proved=True)).value, Continued):
                return
            due_ns = self._after_ns(_RETRY_S)

    async def _sleep(self, seconds: float) -> bool:
        return await self._sleep_until(self._after_ns(seconds))

    async def _sleep_until(self, time_ns: int) -> bool:
        """Return whether that time came before the time limit."""
        woken = self._environment.future()
        self._environment.call_at(min(time_ns, self._run.end_ns), lambda: _set(woken))
        await woken
        return time_ns < self._run.end_ns

    def _after_ns(self, seconds: float) -> int:
        return self._environment.now_ns() + int(seconds * 1e9)


def _set(future: Future[None]) -> None:
    if not future.done():  # its waiter may have been cancelled
        future.set_result(None)
