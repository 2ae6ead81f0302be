"""The workload `lock`: owners acquire and release locks, whether or not they hold them.

If the adapter declares the length of leases, `checkers.leases` has the rules, and `leases` adds operations. Otherwise
`checkers.models.lock` has the rules, by which a lock may only expire if the system returns fencing tokens.

An owner is a worker, not a process. After an indeterminate `acquire`, the worker continues under the same name, so it
can release the lock that it may hold. Otherwise a lock without leases would soon be held forever.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from random import Random
from typing import ClassVar

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers import check, models
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import NEMESIS, Event, History, Key, Process
from splitbrain.checkers.history.leases import RENEW
from splitbrain.checkers.result import Result
from splitbrain.harness.clients.base import Client, HasOptionalMethods, Indefinite, is_answer
from splitbrain.harness.errors import UsageError
from splitbrain.harness.generator import AnyOf, Generator, Stagger, clients, operations, phases
from splitbrain.harness.generator.context import Template, Thread
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.safety.escape import short
from splitbrain.harness.workloads.auditable import Auditable, NoSuccess, Perform, Preparation, Probe, Turn
from splitbrain.harness.workloads.exclusion import explain_untested_exclusion
from splitbrain.harness.workloads.leases import CHALLENGE_SHARE, Challenges, HasLeases
from splitbrain.harness.workloads.objects import ObjectWorkload
from splitbrain.harness.workloads.pace import Pace
from splitbrain.harness.workloads.retirement import KeyUse, retire_keys

MIN_REFUSALS = 3
"""How often a free lock must be refused in the final phase before that counts as a liveness failure."""


class Lock(ObjectWorkload, Auditable, HasLeases):
    """A workload that acquires and releases locks."""

    about = "acquires and releases locks; mutual exclusion, leases and increasing fencing tokens"
    calls = ("acquire", "release")
    methods: ClassVar[Mapping[str, str]] = {RENEW: RENEW}
    unit = "lock"
    is_prefix_closed = is_repeatable = is_auditable = True
    can_update_once = True
    read_kind = None
    _can_renew: bool | None = None
    """Whether the client has `renew`; None until the first call with a lease."""

    def choose(self, random: Random, thread: Thread, number: int) -> tuple[str, object]:
        return random.choice(["acquire", "release"]), _owner(thread)

    def generator(self, pace: Pace) -> Generator:
        if self.lease_s is None:
            return self._compete(pace)
        challenges = Challenges(_owner, can_renew=lambda: bool(self._can_renew))
        competition = self._compete(replace(pace, rate=pace.rate * (1 - CHALLENGE_SHARE)))
        return AnyOf((competition, replace(pace, rate=pace.rate * CHALLENGE_SHARE).staggered(challenges)))

    def _compete(self, pace: Pace) -> Generator:
        generate = partial(self._generate_for_key, pace)
        return retire_keys(pace, KeyUse(generate, single_update="acquire", read=None, fears_doubt=True))

    def build_preload(self, key: int, value: int, thread: int) -> Template:
        return Template("acquire", key, _owner(thread))

    async def probe_key(self, probe: Probe, state: object) -> None:
        """Acquire and release the lock as the first owner, who holds it after the final operations."""
        acquire = Template("acquire", probe.key, _owner(0))
        await _perform_unless_refused(probe.perform, Template("release", probe.key, _owner(0)))
        if not await _perform_unless_refused(probe.perform, acquire):
            for thread in range(1, probe.thread_count):
                await _perform_unless_refused(probe.perform, Template("release", probe.key, _owner(thread)))
            await probe.perform(acquire)
        await probe.perform(Template("release", probe.key, _owner(0)))

    async def look(self, probe: Probe, earlier: object) -> object:
        """Acquire the lock, after everyone who may hold it has released it. A lease must instead end by itself."""
        key = probe.key
        events = probe.list_events()
        has_lease = self.lease_s is not None
        owner = _owner(1 if has_lease and _find_last_holders(events).get(key) == _owner(0) else 0)
        acquire = Template("acquire", key, owner)
        releases = _Releases(events).list_steps(key)
        # An earlier attempt of the same owner may have taken effect without a reply.
        for release in releases:
            if not has_lease or release.value == owner:
                await _perform_unless_refused(probe.perform, release)
        if has_lease and not self.may_await_expiry(events):
            if await _perform_unless_refused(probe.perform, acquire):
                return None
            for release in releases:
                await _perform_unless_refused(probe.perform, release)
        await probe.perform(acquire)
        return None

    def prepare_reuse(self, list_history: Callable[[], Iterable[Event]]) -> Preparation:
        return _Releases(list_history())

    def build_warm_up(self, unused_key: int) -> Template:
        return Template("release", unused_key, _owner(0))

    async def read_by_updating(self, key: int, turns: Sequence[Turn]) -> None:
        """Try to acquire the lock at each node. One that has forgotten its holder or its token gives that away."""
        for turn in turns:
            owner = _owner(turn.thread)
            if await _perform_unless_refused(turn.perform, Template("acquire", key, owner)):
                await _perform_unless_refused(turn.perform, Template("release", key, owner))

    def final_generator(self, unserved: Sequence[Key], pace: Pace) -> Generator:
        """Return operations in which every owner releases each lock, and then the first owner acquires it.

        A lock with a lease is acquired first, which shows whether it is still held, and later whether it expires.
        """
        if self.lease_s is not None:
            return self._take_over(unserved, pace)
        if pace.retires_keys:
            return _release_and_acquire(unserved, pace)
        owners = [_owner(thread) for thread in range(pace.workers)]
        templates = [
            Template(f, key, owner)
            for key in unserved
            for f, owner in (*(("release", owner) for owner in owners), ("acquire", owners[0]))
        ]
        return clients(Stagger(pace.gap_s, operations(templates)))

    def _take_over(self, keys: Sequence[Key], pace: Pace) -> Generator:
        holders = _find_last_holders(pace.events)
        successors = {key: _owner(1 if holders.get(key) == _owner(0) else 0) for key in keys}
        # An earlier attempt of the successor may have taken effect without a reply.
        possible = _Releases(pace.events)
        releases = [step for key in keys for step in possible.list_steps(key)]
        own_releases = [release for release in releases if release.value == successors[release.key]]
        acquisitions = [Template("acquire", key, successor) for key, successor in successors.items()]
        steps = [own_releases, acquisitions]
        if not self.may_await_expiry(pace.events):
            others = [release for release in releases if release.value != successors[release.key]]
            held = {release.key for release in others}
            steps += others, [acquisition for acquisition in acquisitions if acquisition.key in held]
        return clients(phases(*map(operations, steps)))

    def unserved(self, keys: Sequence[Key], final: Sequence[Event]) -> list[Key]:
        """Return the keys of the locks that have not been acquired in the final phase."""
        return super().unserved(keys, [event for event in final if event.f == "acquire"])

    def starved(self, keys: Sequence[Key], final: Sequence[Event]) -> list[Key]:
        """Return the keys of the locks that were refused repeatedly, or for which no `acquire` got a reply.

        A single refusal proves nothing, since the holder may have released the lock just afterwards.
        """
        refusals = Counter(event.key for event in final if event.f == "acquire" and event.error == "refused")
        return [key for key in self.unserved(keys, final) if refusals[key] == 0 or refusals[key] >= MIN_REFUSALS]

    async def call(self, client: Client, operation: Event) -> Completion:
        """Acquire, renew or release. False fails as "refused", and an integer is recorded as the fencing token.

        Raises `Indefinite` if `acquire` returns neither a bool nor an integer.
        """
        if self.lease_s is not None and self._can_renew is None:
            self._can_renew = await _ask_for_renew(client)
        result = await client.call(operation.f, operation.key, operation.value)
        if result is False or (operation.f == RENEW and result == 0):
            return Completion("fail", error="refused")
        if operation.f == "acquire" and result is not True and type(result) is not int:
            raise Indefinite(f"acquire returned {short(repr(result))}, neither True or False nor a token")
        return Completion("ok", value=result) if type(result) is int else Completion("ok")

    def check(self, history: History, budget: Budget) -> Result:
        has_tokens = any(type(op.result) is int and not op.echoed for op in history if op.f == "acquire")
        model = models.fenced_lock() if has_tokens else models.lock()
        margin_ns = None if self.lease_margin_s is None else round(self.lease_margin_s * 1e9)
        return check(history, model, budget=budget, lease_margin=margin_ns)

    def explain_untested(self, events: Sequence[Event]) -> str | None:
        """See `MayTestNothing`. A subclass with operations or a check of its own may have another purpose."""
        has_lease = any(event.lease_ns is not UNSET for event in events)
        return explain_untested_exclusion(events, has_lease) if self.is_auditable else None


class _Releases(Preparation):
    """The preparation of a lock: everyone who may hold it releases it. The answers show whether it was forgotten."""

    is_needed_once = False
    """Another number with the same key may acquire the lock first, and would never release it."""

    def __init__(self, history: Iterable[Event]) -> None:
        super().__init__(lambda _: None)
        self._owners: dict[Process, object] = {}
        """The owner in each pending operation. A completion may have a token in its place."""
        self._holders = defaultdict[Key, dict[object, None]](dict)
        for event in history:
            self.note_event(event)

    def list_steps(self, key: Key) -> Sequence[Template]:
        return [Template("release", key, owner) for owner in self._holders[key]]

    def has_worked(self, completion: Event) -> bool:
        return is_answer(completion)

    def note_event(self, event: Event) -> None:
        if event.process == NEMESIS:
            return
        if event.type == "invoke":
            self._owners[event.process] = event.value
            return
        owner = self._owners.pop(event.process)
        if event.f == "acquire" and event.type != "fail":
            self._holders[event.key][owner] = None
        elif event.f == "release" and is_answer(event):
            self._holders[event.key].pop(owner, None)


async def _perform_unless_refused(perform: Perform, operation: Template) -> bool:
    """Return whether the operation has succeeded. Raises `NoSuccess` if it has had no regular answer."""
    try:
        await perform(operation)
    except NoSuccess as failure:
        if not is_answer(failure.completion):
            raise
        return False
    return True


async def _ask_for_renew(client: Client) -> bool:
    """Return whether the client has `renew`. Raises `UsageError` if its locks cannot have leases."""
    if not isinstance(client, HasOptionalMethods):
        return False
    if await client.has_method("cas") and not await client.has_method("acquire"):
        raise UsageError(
            "`lease_s`: locks that are built from `cas` never expire; give the client `acquire`, or omit it"
        )
    return await client.has_method(RENEW)


def _find_last_holders(events: Iterable[Event]) -> dict[Key, object]:
    """Return the owner of the last successful `acquire` of each lock."""
    owners: dict[Process, object] = {}
    holders = {}
    for event in events:
        if event.type == "invoke":
            owners[event.process] = event.value
        elif event.type == "ok" and event.f == "acquire":
            holders[event.key] = owners[event.process]
    return holders


def _release_and_acquire(keys: Sequence[Key], pace: Pace) -> Generator:
    """Return the final operations on many short-lived locks. Only the owners who have asked for one release it."""
    wanted = set(keys)
    requests = (event for event in pace.events if event.type == "invoke" and event.f == "acquire")
    releases = dict.fromkeys(Template("release", event.key, event.value) for event in requests if event.key in wanted)
    acquisitions = (Template("acquire", key, _owner(0)) for key in keys)
    return clients(phases(operations(releases), operations(acquisitions)))


def _owner(thread: Thread) -> str:
    """Return the owner name under which a thread acquires locks, such as "client 3"."""
    return f"client {thread}"
