"""What becomes of nodes without the harness' doing, so that nobody takes it for the system's fault, or for a proof."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from itertools import takewhile

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.escape import short
from splitbrain.harness.systems.client import is_answer
from splitbrain.harness.systems.cluster import FOREGROUND

_POLL_S = 1.0
_SILENCE_NS = 1_500_000_000
_ENOUGH_FAILURES = 10


async def watch(environment: Environment) -> None:
    """Raise `EnvironmentFailure` as soon as something serves a node's port although the node's command has ended.

    No fault would reach it, or it is not the node at all.
    """
    suspected: set[Node] = set()
    while True:
        serving = await environment.on_all(environment.nodes, environment.unattended)
        for node in [node for node, listeners in serving.items() if listeners and node in suspected]:
            raise EnvironmentFailure(await _escape(environment, node, ", ".join(map(str, serving[node]))))
        suspected = {node for node, listeners in serving.items() if listeners}
        await environment.sleep(_POLL_S)


async def _escape(environment: Environment, node: Node, listeners: str) -> str:
    *_, last = await environment.endings(node)
    port = environment.location(node).port
    if last.code == 0:
        return f"the command of {node} has ended, but {listeners} goes on to serve port {port}: {FOREGROUND}"
    words = short(await environment.last_words(node) or "nothing", 500)
    how = f"was ended by {last.signal}" if last.signal else f"ended with exit code {last.code}"
    return f"{node} {how}, and last printed: {words}; port {port} is taken by {listeners}"


async def killed_by_others(environment: Environment) -> str | None:
    """Return which nodes were ended by a signal that somebody else has sent; None if none was."""
    endings = await environment.on_all(environment.nodes, environment.endings)
    signals = {node: one.signal for node, ended in endings.items() for one in ended if one.is_foreign}
    if not signals:
        return None
    told = ", ".join(f"{node} was ended by {name}" for node, name in signals.items())
    return f"{told}, which the harness did not send: perhaps the machine ran out of memory"


def is_down(events: Sequence[Event], now_ns: int, ignored: Collection[str] = ()) -> bool:
    """Return whether a cluster that has served has not done so for a while, although clients have tried."""
    has_failed = False
    for event in reversed(events):
        if event.f in ignored:
            continue
        if is_answer(event):
            return has_failed and now_ns - event.time > _SILENCE_NS
        has_failed = has_failed or (event.process != NEMESIS and event.type != "invoke")
    return False


def served_before(events: Sequence[Event]) -> bool:
    """Return whether any client got an answer before the first fault."""
    first = next((event.time for event in events if event.process == NEMESIS), None)
    return any(is_answer(event) and (first is None or event.time < first) for event in events)


def never_served(events: Sequence[Event]) -> Event | None:
    """Return a failure of a kind of operation that was never answered, and failed often before the first fault."""
    answered = {event.f for event in events if is_answer(event)}
    calm = takewhile(lambda event: event.process != NEMESIS, events)
    failed = [event for event in calm if event.type != "invoke" and event.f not in answered]
    counts = Counter(event.f for event in failed)
    return next((event for event in reversed(failed) if counts[event.f] >= _ENOUGH_FAILURES), None)
