"""The steps of a trial that call clients, without any fault until the last one."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from inspect import isawaitable, iscoroutine
from itertools import pairwise

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History
from splitbrain.checkers.result import Verdict
from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import UsageError
from splitbrain.harness.run.judge import competition
from splitbrain.harness.smoke_test.fixture import CALL_S, Absent, Bench, Change, Untried, bare, shown
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.client import ANSWERS, Definite, Indefinite, Mismatch, Versioned
from splitbrain.harness.systems.user_client import OwnClient
from splitbrain.harness.workloads import WORKLOADS

_ROUNDS = 3
_LATER_S = 1.0
_CLOSE_S = 2.0
_CHECK_S = 5.0
_TOGETHER = "while other clients were at work (do they share a connection?)"
_FEW_ERRORS = 0.1
"""The share of calls that may fail although nothing was broken: some systems elect a new leader at times."""


async def read(bench: Bench) -> str:
    """Read a key that was never written."""
    answer = await bench.call(bench.test.nodes[0], "read", bench.new_key())
    if bare(answer) is not None:
        raise Change(f"`read` returned {shown(answer)} for a key that was never written: return None")
    return "a key that was never written reads None"


async def write(bench: Bench) -> str:
    """Write a key, and see how long that takes."""
    key, began_ns = bench.new_key(), bench.environment.now_ns()
    answer = await bench.call(bench.test.nodes[0], "write", key, 1)
    took_s, limit_s = (bench.environment.now_ns() - began_ns) / 1e9, bench.test.operation_timeout_s
    if answer is False:
        raise Change("`write` returned False, which counts as done: raise an exception if nobody knows, or `Definite`")
    if took_s > limit_s:
        raise Change(f"`write` took {took_s:.1f} s, and a run waits {limit_s:g} s for each call")
    return f"took {took_s * 1e3:.0f} ms"


async def read_back(bench: Bench) -> str:
    """Write through each node in turn, and read that through every node at once."""
    key, nodes, value = bench.new_key(), bench.test.nodes, 0
    for number in range(_ROUNDS * len(nodes)):
        writer, value = nodes[number % len(nodes)], value + 1
        written = await bench.call(writer, "write", key, value)
        answers = {reader: await bench.call(reader, "read", key) for reader in nodes}
        for reader, answer in answers.items():
            if (found := bare(answer)) != value or type(found) is not int:
                raise Change(await _why_not(bench, key, value, writer, reader, found))
        bench.versions.append(
            next((one.version for one in (written, *answers.values()) if isinstance(one, Versioned)), None)
        )
    bench.last_written = key, value
    return f"every node returned each of {value} values as it was written"


async def _why_not(bench: Bench, key: int, value: int, writer: Node, reader: Node, found: object) -> str:
    """Return why a node did not return what had been written, after another look a little later."""
    if found is not None and type(found) is not int:
        return f"`read` returned {shown(found)} for {shown(value)}: return values as they were written"
    if reader == writer:
        return f"`read` returned {shown(found)} after `write` of {value}: does `write` return before it is done?"
    what = f"`read` through {reader} returned {shown(found)} after `write` of {value} through {writer}"
    await bench.environment.sleep(_LATER_S)
    if bare(await bench.call(reader, "read", key)) == value:
        return f"{what}, and the right value later: `write` returns too early, or `read` asks a copy that is behind"
    return f"{what}, even {_LATER_S:g} s later: join the nodes in `command` or `form`, or use --nodes 1"


async def cas(bench: Bench) -> str:
    """Compare and set: a key that was never written, one that has the expected value, and one that has not."""
    key, node = bench.new_key(), bench.test.nodes[0]
    for old, new, value, takes_place in ((None, 1, 1, True), (1, 2, 2, True), (1, 3, 2, False)):
        answer, call = await bench.call(node, "cas", key, old, new), f"`cas` from {old} to {new}"
        if not isinstance(answer, bool | Versioned | Mismatch):
            right = "True if it took place, and False or a Mismatch if not"
            raise Change(f"`cas` returned {shown(answer)}, which says nothing: return {right}")
        before = {1: "was never written", 2: "was 1", 3: "was 2"}[new]
        if (answer is True or isinstance(answer, Versioned)) != takes_place:
            raise Change(f"{call} returned {shown(answer)} although the key {before}")
        if (found := bare(await bench.call(node, "read", key))) != value:
            raise Change(
                f"{call} returned {shown(answer)} while the key {before}, and then `read` returned {shown(found)}"
            )
    return "it replaces the value that it expects, and no other"


async def versions(bench: Bench) -> str:
    """Look at the versions that came with the values."""
    found = bench.versions
    if not found or set(found) == {None}:
        raise Absent("there are none; `Versioned(value, version)` from `read` and `write` reveals many more violations")
    if strange := [version for version in found if type(version) is not int]:
        raise Change(f"a version was {shown(strange[0])}: it must be a whole number that grows with each update")
    if wrong := next(((one, other) for one, other in pairwise(found) if one >= other), None):  # type: ignore[operator]  # they are numbers
        raise Change(f"version {wrong[1]} came after version {wrong[0]}: it must grow with each update of the key")
    return f"they grew with each of {len(found)} updates"


async def compete(bench: Bench) -> str:
    """Have several clients work on the same keys at once, and judge what they saw as a run does."""
    events = await bench.compete()
    bench.examples = {event.f: event for event in events if event.type == "invoke"}
    for method, seconds in bench.system.blocking().methods.items():
        blocks = f"`{method}` is a coroutine that blocks its event loop for {seconds * 1e3:.0f} ms"
        raise Change(f"{blocks}: await what takes long, or make it a plain method, without `async`")
    ends = [event for event in events if event.type != "invoke"]
    errors = Counter(str(event.error) for event in ends if event.error and event.error not in ("mismatch", "refused"))
    for f, count in Counter(event.f for event in ends).items():
        if not any(event.f == f and (event.type == "ok" or event.error in ("mismatch", "refused")) for event in ends):
            last = next((event.error for event in reversed(ends) if event.f == f), None)
            raise Change(f"none of {count} calls of `{f}` succeeded {_TOGETHER}: {last}")
    if errors.total() > len(ends) * _FEW_ERRORS:
        text, count = errors.most_common(1)[0]
        raise Change(f"{count} of {len(ends)} calls failed {_TOGETHER}: {text}")
    workload = bench.test.new_workload()
    result = workload.check(History.of_events(events), Budget(seconds=_CHECK_S))
    if result.verdict is Verdict.INVALID:
        raise Change(f"without any fault, clients saw what cannot be: {result.reason}")
    if result.verdict is Verdict.UNKNOWN:
        raise Untried(f"no verdict: {result.reason}")
    if not (overlaps := competition(events, workload.reads)[1]):
        raise Untried(f"no two updates of one {workload.unit} overlapped")
    return (
        f"{len(ends)} calls of {bench.test.concurrency} clients fit together, with {overlaps} pairs of updates at once"
    )


async def close(bench: Bench) -> str:
    """Close a client that has been used, and wait for that."""
    system, environment, node = bench.system, bench.environment, bench.test.nodes[0]
    if type(system).open_client is not System.open_client:
        raise Absent("the clients are splitbrain's own")
    nodes, loop = [environment.location(one) for one in environment.nodes], asyncio.get_running_loop()
    ended: asyncio.Future[BaseException | None] = loop.create_future()

    def end(error: BaseException | None) -> None:
        loop.call_soon_threadsafe(_settle, ended, error)

    client = OwnClient(lambda: _watched(system.client(environment.location(node), nodes), end), CALL_S)
    try:
        await client.open()
        with suppress(Definite, Indefinite, UsageError):  # another step tells that
            await client.call("read", bench.new_key())
    except Definite as failure:
        raise Untried(f"`client` {bench.told(failure)}") from failure
    finally:
        client.close()
    try:
        async with asyncio.timeout(_CLOSE_S):
            error = await ended
    except TimeoutError:
        raise Change(f"`close` did not return within {_CLOSE_S:g} s: it must not wait for the node") from None
    if isinstance(error, Absent):
        raise error
    if error is not None:
        raise Change(f"`close` raised {type(error).__name__}: {error}{bench.place(error)}")
    return "it returned"


def _settle(ended: asyncio.Future[BaseException | None], error: BaseException | None) -> None:
    if not ended.done():
        ended.set_result(error)


class _Watched:
    """A client that reports how its `close` ends."""

    def __init__(self, client: object, end: Callable[[BaseException | None], None]) -> None:
        self._client, self._end = client, end

    def __getattr__(self, name: str) -> object:
        return getattr(self._client, name)

    def close(self) -> Awaitable[None] | None:
        try:
            if not hasattr(self._client, "close"):
                raise Absent("clients have no `close`, so their connections stay open until Python removes them")
            return self._report(self._client.close())
        except BaseException as error:  # noqa: BLE001 - reported
            self._end(error)
            return None

    async def _report(self, closing: object) -> None:
        try:
            if isawaitable(closing):
                await closing
        except BaseException as error:  # noqa: BLE001 - reported
            self._end(error)
        else:
            self._end(None)


async def _watched(made: object, end: Callable[[BaseException | None], None]) -> _Watched:
    return _Watched(await made if iscoroutine(made) else made, end)


async def errors(bench: Bench) -> str:
    """Call each method while every node is dead. Whoever returns an answer then would do so in a partition, too."""
    environment = bench.environment
    if environment.is_formed:
        raise Absent("every node would have to be killed, and these are not the trial's own")
    if not {"read", "write"} <= {*WORKLOADS.find(bench.test.workload).calls}:
        return await _errors_of_workload(bench)
    await environment.on_all(environment.nodes, environment.kill)
    raised = []
    for method, arguments in (("read", ()), ("write", (1,)), ("cas", (None, 1))):
        if method not in WORKLOADS.find(bench.test.workload).calls:
            continue
        try:
            answer = await bench.attempt(bench.test.nodes[0], method, bench.new_key(), *arguments)
        except (Definite, Indefinite):
            raised.append(f"`{method}`")
            continue
        raise Change(f"`{method}` returned {shown(answer)} while every node was dead: let exceptions through")
    return f"{', '.join(raised[:-1])} and {raised[-1]} raised exceptions while every node was dead"


async def _errors_of_workload(bench: Bench) -> str:
    """The same for objects other than registers, whose methods only the workload knows how to call."""
    if not bench.examples:
        raise Untried("first, `compete` must make some calls")
    environment, workload = bench.environment, bench.test.new_workload()
    try:
        client = await bench.client(bench.test.nodes[0])
    except Definite as error:
        raise Untried(f"`client` {bench.told(error)}") from error
    await environment.on_all(environment.nodes, environment.kill)
    for f, example in bench.examples.items():
        completion = await workload.carry_out(client, example)
        if completion.type == "ok" or completion.error in ANSWERS:
            raise Change(f"`{workload.methods.get(f, f)}` returned while every node was dead: let exceptions through")
    return "no operation was answered while every node was dead"
