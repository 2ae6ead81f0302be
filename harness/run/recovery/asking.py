"""The only retry loop of an audit. It records answers, and concludes nothing from them.

Several duties run at once, but those of one key run in order. A refused duty is repeated after growing pauses. When its
time is up, everything else stops and it is tried alone, so that the audit's own load cannot fail it. A refused update
can be *postponed*: the caller continues, and the update is repeated beside its later duties.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence, Set
from itertools import count

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import Key
from splitbrain.harness.clients.base import ANSWERS
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.recovery.duties import (
    NOT_ASKED,
    Action,
    Answer,
    Duty,
    list_behind,
    list_pending,
    list_servers,
)
from splitbrain.harness.run.recovery.sending import Sender
from splitbrain.harness.run.recovery.subject import Subject
from splitbrain.harness.run.recovery.threads import Threads
from splitbrain.harness.workloads.base import HasStreamReads

_THREADS_PER_NODE = 4
_MIN_PAUSE_S = 0.04
_MAX_PAUSE_S = 2.0
_MIN_WAIT_S = 0.002
_POLL_S = 0.1
_EXIT_POLL_S = 0.25
_KEYS_PER_TRY = 8
"""How many of the keys of a choice one try asks for."""
_HANGING_TIMEOUTS = 2
"""After this many timeouts in a row, a node gets one request at a time, and only requests that need it."""
_HEAD_START_S = 1.0
"""For how long only the other nodes are asked for a duty, since a timeout leaves its key in doubt."""
_PERIOD = 3
"""Of this many tries at a node, one has a new client, and one is slow. Either may remove the cause of an error."""

_Chain = deque[Duty]
"""The open duties of one key."""


class Patience(Struct, frozen=True):
    """For how long refused duties are repeated."""

    find_limit_s: Callable[[Duty, float], float]
    """Returns when a duty's time is up, given when it was first tried. The result may grow from call to call."""
    last_tries_s: float | None = None
    """For how long the duty is then tried alone, which is at least once. None for no such try."""
    pause_share: float = 1 / 4
    """The pause before a retry, as a share of the time since the first try. A long wait thus adds few operations."""
    begins_until_s: float = math.inf
    """After this time no further duty is begun. Such duties have no answers."""
    hold_up_s: float = math.inf
    """An update that has been refused for this long is postponed."""
    retries: bool = True


ONE_TRY = Patience(lambda duty, first_s: 0, retries=False)


async def _never() -> bool:
    return False


class Asker:
    """The questions of one audit to the `nodes`. All questions end once `is_interrupted` returns True.

    With `spares_hanging_nodes`, a node that hangs is left alone even if it owes a duty that another node has served.
    """

    def __init__(
        self,
        subject: Subject,
        nodes: Sequence[Node],
        is_interrupted: Callable[[], Awaitable[bool]] = _never,
        spares_hanging_nodes: bool = False,
    ) -> None:
        self.answers: dict[Duty, list[Answer]] = {}
        self.sender = Sender(subject)
        self.progress_s = subject.clients.now_s()
        """When a node has last done what a duty asked."""
        self._spares_hanging_nodes = spares_hanging_nodes
        self._subject = subject
        self._clients = subject.clients
        self._is_interrupted = is_interrupted
        # An error ends the streams of its thread, and the check needs those that have lived through the faults.
        thread_count = 1 if isinstance(subject.workload, HasStreamReads) else _THREADS_PER_NODE
        runtime = subject.cluster.environment
        self._threads = {node: Threads(runtime, self._clients.list_threads(node)[:thread_count]) for node in nodes}
        self._reconnected: set[int] = set()
        self._timeouts = Counter[tuple[Node, bool]]()
        """How many updates (True) or looks (False) in a row have timed out at a node."""
        self._last_servers: dict[str, Node] = {}
        self._hopeless: set[object] = set()
        self._spoiled: set[Key] = set()
        """The keys with a failed look. An update would destroy the evidence."""
        self._rotation = count()
        self._exit_poll_s = self.progress_s
        self._is_polling = False
        self._has_ended = False
        self._patience: dict[Duty, Patience] = {}
        self._may_postpone = True
        self._fresh = deque[_Chain]()
        self._retries: list[tuple[float, _Chain]] = []

    @property
    def has_postponed(self) -> bool:
        return bool(self._retries)

    def avoid_for_looks(self, nodes: Collection[Node]) -> None:
        """Ask these nodes for looks as if they hung."""
        for node in nodes:
            self._timeouts[node, False] = _HANGING_TIMEOUTS

    async def ask(self, duties: Sequence[Duty], patience: Patience) -> None:
        """Try each duty until it is met or postponed, or its time is up."""
        chains = {self._name_chain(chain[0]): chain for _, chain in self._retries}
        for duty in duties:
            self.answers[duty] = []
            self._patience[duty] = patience
            chain = chains.setdefault(self._name_chain(duty), deque())
            if not chain:
                self._fresh.append(chain)
            chain.append(duty)
        await self._run(may_postpone=True)

    async def settle(self) -> None:
        """Try each postponed duty until it is met, or its time is up."""
        await self._run(may_postpone=False)

    async def _run(self, may_postpone: bool) -> None:
        self._may_postpone = may_postpone
        worker_count = min(len(self._fresh) + len(self._retries), sum(map(len, self._threads.values())))
        while self._has_work():
            await self._clients.on_all(range(worker_count), self._work)
            while not self._has_ended and (retry := self._find_overdue()):
                self._retries.remove(retry)
                await self._finish(retry[1])

    # -- the order

    def _name_chain(self, duty: Duty) -> object:
        if len(duty.keys) == 1:
            return duty.keys[0]
        # The keys of a choice may be those of any other choice, so only reads can run side by side.
        return duty if duty.kind == self._subject.audited.read_kind else None

    def _has_work(self) -> bool:
        is_awaited = (not self._is_postponed(chain[0]) for _, chain in self._retries)
        return not self._has_ended and (bool(self._fresh) or any(is_awaited))

    def _is_postponed(self, duty: Duty) -> bool:
        if not self._may_postpone or duty.action is not Action.UPDATE:
            return False
        return self._clients.now_s() >= self.answers[duty][0].asked_s + self._patience[duty].hold_up_s

    def _find_overdue(self) -> tuple[float, _Chain] | None:
        now_s = self._clients.now_s()
        return next((retry for retry in self._retries if now_s >= self._find_limit_s(retry[1][0])), None)

    def _find_limit_s(self, duty: Duty) -> float:
        return self._patience[duty].find_limit_s(duty, self.answers[duty][0].asked_s)

    async def _work(self, _: int) -> None:
        while self._has_work() and not self._find_overdue():
            retry = min(self._retries, key=lambda retry: retry[0], default=None)
            wait_s = _POLL_S if retry is None else retry[0] - self._clients.now_s()
            if retry is not None and wait_s <= 0:
                self._retries.remove(retry)
                await self._advance(retry[1])
            elif self._fresh:
                await self._advance(self._fresh.popleft())
            else:
                await self._subject.cluster.environment.sleep(min(max(wait_s, _MIN_WAIT_S), _POLL_S))

    async def _advance(self, chain: _Chain) -> None:
        """Try the first duty of the chain once, and put the chain back for what comes next."""
        duty = chain[0]
        patience = self._patience[duty]
        is_too_late = not self.answers[duty] and self._clients.now_s() >= patience.begins_until_s
        if is_too_late or self._would_destroy_evidence(duty):
            self._continue(chain)
            return
        await self._try(duty, duty.nodes)
        if not self._list_pending(duty):
            self._continue(chain)
        elif not patience.retries or self._is_hopeless(duty):
            await self._give_up(chain)
        else:
            self._retries.append((self._clients.now_s() + self._choose_pause_s(duty), chain))
            await self._poll_for_exits()

    def _choose_pause_s(self, duty: Duty) -> float:
        pause_s = self._patience[duty].pause_share * (self._clients.now_s() - self.answers[duty][0].asked_s)
        return min(max(pause_s, _MIN_PAUSE_S), _MAX_PAUSE_S)

    def _would_destroy_evidence(self, duty: Duty) -> bool:
        touches_spoiled_key = duty.group is not None and not self._spoiled.isdisjoint(duty.group.keys)
        return duty.action is Action.UPDATE and (touches_spoiled_key or self._spoiled.issuperset(duty.keys))

    def _continue(self, chain: _Chain) -> None:
        chain.popleft()
        if chain:
            self._fresh.appendleft(chain)

    async def _poll_for_exits(self) -> None:
        """The poll may start a node that has exited. Requests wait meanwhile, since they could end it again."""
        if self._clients.now_s() >= self._exit_poll_s and not self._is_polling:
            self._is_polling = True
            try:
                self._has_ended |= await self._is_interrupted()
            finally:
                self._is_polling = False
            self._exit_poll_s = self._clients.now_s() + _EXIT_POLL_S

    # -- the end of a duty's time

    async def _finish(self, chain: _Chain) -> None:
        """Give the first duty of the chain its last tries, unless a duty like it has failed them."""
        duty = chain[0]
        last_tries_s = self._patience[duty].last_tries_s
        if last_tries_s is not None and not self._is_hopeless(duty):
            # Nodes that hang come last, so that their timeouts give the others no more time.
            prompt = {node for node in duty.nodes if not self._hangs(duty, node)}
            await self._try_alone(duty, prompt, last_tries_s)
            if not prompt.issuperset(self._list_pending(duty)):
                refusing = prompt - list_servers(self.answers[duty])
                await self._try_alone(duty, set(duty.nodes) - refusing, last_tries_s)
            if not self._list_pending(duty):
                self._continue(chain)
                return
            self._hopeless.add(self._describe_failure(duty))
        await self._give_up(chain)

    async def _try_alone(self, duty: Duty, nodes: Set[Node], limit_s: float) -> None:
        end_s = self._clients.now_s() + limit_s
        for number in count(1):
            await self._try(duty, nodes, is_last_try=True)
            # A slow try may only have met a stale connection, which the next try replaces.
            is_over = self._clients.now_s() >= end_s and (number > 1 or not limit_s)
            if is_over or nodes.isdisjoint(self._list_pending(duty)):
                return
            await self._subject.cluster.environment.sleep(_POLL_S)
            await self._poll_for_exits()

    def _is_hopeless(self, duty: Duty) -> bool:
        """Return whether the duty has been refused just like one that has failed its last tries."""
        asked = {answer.node for answer in self.answers[duty]}
        return asked.issuperset(self._list_pending(duty)) and self._describe_failure(duty) in self._hopeless

    def _describe_failure(self, duty: Duty) -> object:
        answers = self.answers[duty]
        is_behind = bool(list_behind(duty, answers))
        is_unprepared = any(answer.refused_kind not in ("", duty.kind) for answer in answers)
        return duty.topic, duty.action, duty.kind, is_behind, is_unprepared, *list_pending(duty, answers)

    async def _give_up(self, chain: _Chain) -> None:
        duty = chain[0]
        answers = self.answers[duty]
        is_behind = bool(list_behind(duty, answers))
        if self._patience[duty].retries:
            await self._ask_others(duty, is_behind)
        if duty.action is Action.LOOK and (is_behind or not list_servers(answers)):
            self._spoiled.update(duty.keys)
        self._continue(chain)

    async def _ask_others(self, duty: Duty, is_behind: bool) -> None:
        """Find out whether another node can do it. After a lagging read, that also lets the last read be complete."""
        answers = self.answers[duty]
        pending = list_pending(duty, answers)
        asked = {answer.node for answer in answers if not (is_behind and answer.is_good)}
        for node in duty.nodes:
            if node not in asked and node not in pending and not self._hangs(duty, node):
                await self._send(duty, node, duty.keys[0], is_last_try=False)
                if answers[-1].is_good:
                    return

    # -- one try

    def _list_pending(self, duty: Duty) -> list[Node]:
        return list_pending(duty, self.answers[duty])

    async def _try(self, duty: Duty, nodes: Collection[Node], is_last_try: bool = False) -> None:
        """Ask these nodes one after another, for as long as they are pending."""
        answers = self.answers[duty]
        for key in self._choose_keys(duty):
            for node in self._order_nodes(duty, key):
                if node not in nodes or node not in self._list_pending(duty):
                    continue
                if not is_last_try and self._are_last_tries_due(duty):
                    return
                if not self._is_spared(duty, node, is_last_try):
                    await self._send(duty, node, key, is_last_try)
                elif all(answer.node != node for answer in answers):
                    answers.append(Answer(node, key, self._clients.now_s(), NOT_ASKED, duty.kind))
            if all(self._hangs(duty, node) for node in self._list_pending(duty)):
                return

    def _choose_keys(self, duty: Duty) -> Iterator[Key]:
        keys = [key for key in duty.keys if key not in self._spoiled] or list(duty.keys)
        first = len(self.answers[duty]) // len(duty.nodes)
        return (keys[number % len(keys)] for number in range(first, first + min(len(keys), _KEYS_PER_TRY)))

    def _order_nodes(self, duty: Duty, key: Key) -> list[Node]:
        """Return the nodes, beginning with the likeliest servers. The others rotate, which spreads the load."""
        shift = next(self._rotation) % len(duty.nodes)
        rotated = [*duty.nodes[shift:], *duty.nodes[:shift]]
        servers = self.sender.servers
        known = servers.get((duty.kind, key)) or servers.get((self._subject.audited.look_kind, key), [])

        def rank(node: Node) -> tuple[bool, ...]:
            is_likely = duty.asks_all or node in known
            is_recent = duty.asks_all or node == self._last_servers.get(duty.kind)
            return self._hangs(duty, node), not is_likely, not is_recent

        return sorted(rotated, key=rank)

    def _hangs(self, duty: Duty, node: Node) -> bool:
        return self._timeouts[node, duty.action is Action.UPDATE] >= _HANGING_TIMEOUTS

    def _are_last_tries_due(self, duty: Duty) -> bool:
        """Return whether the time of this duty or of another is up. A further request would only extend it."""
        if not self._patience[duty].last_tries_s or not self.answers[duty]:
            return False
        return self._clients.now_s() >= self._find_limit_s(duty) or self._find_overdue() is not None

    def _is_spared(self, duty: Duty, node: Node, is_last_try: bool) -> bool:
        """A node that hangs gets one request at a time, and only if it owes it or no other node has served it."""
        if not self._hangs(duty, node):
            return False
        answers = self.answers[duty]
        is_owed = (node in duty.owing or duty.min_servers > 1) and not self._spares_hanging_nodes
        if not is_owed and any(answer.is_good for answer in answers):
            return True
        if is_last_try:
            return False
        if self._threads[node].is_in_use or self._describe_failure(duty) in self._hopeless:
            return True
        has_other = any(not self._hangs(duty, answer.node) for answer in answers)
        return not is_owed and has_other and self._clients.now_s() < answers[0].asked_s + _HEAD_START_S

    async def _send(self, duty: Duty, node: Node, key: Key, is_last_try: bool) -> None:
        async with self._threads[node].take() as thread:
            while self._is_polling:
                await self._subject.cluster.environment.sleep(_MIN_WAIT_S)
            preparers = [other for other in self._threads if not self._hangs(duty, other)]
            turn = sum(earlier.node == node for earlier in self.answers[duty]) % _PERIOD
            pause_s = self._choose_probe_pause_s(duty) if turn == _PERIOD - 1 else 0
            answer = await self.sender.send(duty, key, thread, preparers, pause_s)
            self._note_answer(duty, replace(answer, is_last_try=is_last_try))
            if answer.error is not None and answer.error not in ANSWERS:
                await self._reconnect_if_due(thread, is_due=turn == 1 and len(duty.keys) == 1)

    def _choose_probe_pause_s(self, duty: Duty) -> float:
        """Return the pause within a slow try. It must not postpone the last tries."""
        pause_s = self._choose_pause_s(duty)
        has_time = self._clients.now_s() + 2 * pause_s < self._find_limit_s(duty)
        return pause_s if has_time and duty.action is Action.UPDATE else 0

    def _note_answer(self, duty: Duty, answer: Answer) -> None:
        self.answers[duty].append(answer)
        place = answer.node, duty.action is Action.UPDATE
        self._timeouts[place] = self._timeouts[place] + 1 if answer.is_timeout else 0
        if answer.is_good:
            self.progress_s = self._clients.now_s()
            self._last_servers[duty.kind] = answer.node

    async def _reconnect_if_due(self, thread: int, is_due: bool) -> None:
        """Replace a client after its first error, and now and then, since it may be stuck on an old connection."""
        if self._subject.successes.has_had_fault and (is_due or thread not in self._reconnected):
            await self._clients.wait_until_free(thread)
            self._clients.reconnect(thread)
            self._reconnected.add(thread)
