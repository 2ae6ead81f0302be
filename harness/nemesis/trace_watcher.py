"""The lookout: follows the traces of the nodes, and picks the records after which `events` strikes."""

from __future__ import annotations

from collections import deque
from random import Random

from splitbrain.harness.environments.base import FaultActions, Future, Node
from splitbrain.harness.nemesis.faults.events import ANY, RARE, SEQUELS
from splitbrain.harness.nemesis.targets import Trigger

_SPREAD_S = 0.002
"""The longest wait after a record. Most are far shorter: a message or a sync takes a fraction of a millisecond."""

_STALE_NS = 100_000_000
"""News of a real node that is older than this is ignored. That of a simulated one comes at once."""

_REMEMBERED = 64


class Lookout:
    """Watches for records from the first call of `next` until `close`."""

    def __init__(self, environment: FaultActions, random: Random) -> None:
        self._environment = environment
        self._random = random
        self._seen: deque[tuple[Node, str, int]] = deque(maxlen=_REMEMBERED)
        self._news: Future[None] | None = None
        self._followed: set[str] = set()
        self._ignored_until_ns: dict[str, int] = {}
        self._sequels: dict[tuple[Node, str], str] = {}
        self._is_closed = False

    async def next(self, wanted: str, until_ns: int) -> Trigger | None:
        """Return a record that was written just now; None if none is before the deadline.

        Of those that are wanted, only some are taken, unless a sequel waits for them.
        """
        environment, chances = self._environment, _chances(wanted)
        self.follow(wanted)
        stale_ns = _STALE_NS if environment.origin else 0
        until_ns -= int(_SPREAD_S * 1e9) + 1
        environment.call_at(until_ns, self._wake)
        while environment.now_ns() < until_ns:
            if not self._seen:
                self._news = environment.future()
                await self._news
                continue
            node, kind, time_ns = self._seen.popleft()
            if kind not in chances or environment.now_ns() - time_ns > stale_ns:
                continue
            is_ignored = time_ns < self._ignored_until_ns.get(kind, 0)
            sequel = self._sequels.pop((node, kind), None)
            if sequel or (not is_ignored and self._random.random() < chances[kind]):
                # Never at the very instant of the record: a schedule could not say which of the two comes first.
                await environment.sleep(max(1e-6, self._random.random() ** 4 * _SPREAD_S))
                return Trigger(node, kind, (environment.now_ns() - time_ns) / 1e6, sequel)
        return None

    def follow(self, wanted: str) -> None:
        """Remember these records from now on, and no others."""
        kinds = _chances(wanted).keys()
        if self._followed != kinds and not self._is_closed:
            self._followed = set(kinds)
            self._environment.follow(list(kinds), self._note)

    def ignore(self, kind: str, until_ns: int) -> None:
        self._ignored_until_ns[kind] = until_ns

    def remember(self, node: Node, happened: str) -> None:
        """Wait for the sequel of a record or a strike at this node, if it has one."""
        if sequel := SEQUELS.get(happened):
            self._sequels[node, sequel.record] = sequel.strike

    def close(self) -> None:
        self._is_closed = True
        if self._followed:
            self._environment.follow((), self._note)

    def _note(self, node: Node, kind: str, time_ns: int) -> None:
        self._seen.append((node, kind, time_ns))
        self.remember(node, kind)
        self._wake()

    def _wake(self) -> None:
        if self._news is not None and not self._news.done():
            self._news.set_result(None)


def _chances(wanted: str) -> dict[str, float]:
    return {kind: moment.chance for kind, moment in RARE.items()} if wanted == ANY else {wanted: 1.0}
