"""Requests to a cluster and its answers, as data, and when a duty is met. Nothing here has a clock or does I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum, auto

from msgspec import Struct

from splitbrain.checkers.history import Key
from splitbrain.harness.environments.base import Node
from splitbrain.harness.workloads.auditable import Group, Missing


class Action(Enum):
    """What a duty does with its key."""

    UPDATE = auto()
    """The workload's probe for the duty's kind."""
    PEEK = auto()
    """A look at the key, for which any answer will do."""
    LOOK = auto()
    """A look that must show every acknowledged update, even if the workload lets reads lag."""
    FINAL_READ = auto()
    """The final read of an eventually consistent system, which the check of the history judges."""


class Duty(Struct, frozen=True, eq=False):
    """A request that must succeed at each `owing` node or, if there is none, at one of the `nodes`."""

    topic: str
    """The topic of `checks.obligations` to which the duty belongs."""
    action: Action
    kind: str
    keys: tuple[Key, ...]
    """The key, or several keys of which any will do."""
    nodes: tuple[Node, ...]
    owing: Collection[Node] = ()
    min_servers: int = 1
    """How many of the nodes must serve it."""
    asks_all: bool = False
    """Whether each of the nodes is asked at least once, so that the history shows its copy."""
    must_agree: bool = False
    """Whether all nodes that answer must show the same."""
    follows_update: bool = False
    """Whether the duty waits for the effect of the audit's own update, and so gets the whole timeout."""
    group: Group | None = None
    size: int | None = None
    """The size of the value in bytes, unless it is small."""


class Answer(Struct, frozen=True):
    """What a node said to one try of a duty."""

    node: Node
    key: Key
    asked_s: float
    error: str | None = None
    refused_kind: str = ""
    """The kind of operation that had the error. It is not that of the duty if it only prepared the key."""
    content: object = None
    missing: Missing | None = None
    is_timeout: bool = False
    """Whether the error has taken long to come. A client may time out by itself, with any message."""
    is_last_try: bool = False
    """Whether the duty's time was up, and nothing else ran."""

    @property
    def is_good(self) -> bool:
        return self.error is None and self.missing is None


Answers = Mapping[Duty, Sequence[Answer]]

NOT_ASKED = "not asked, because it had timed out before"


def list_servers(answers: Iterable[Answer]) -> set[Node]:
    return {answer.node for answer in answers if answer.error is None}


def list_behind(duty: Duty, answers: Sequence[Answer]) -> list[Node]:
    """Return the nodes whose last answer lacks an update. If there are none, all that must agree and do not."""
    last = {answer.node: answer for answer in answers}
    serving = [answer for answer in last.values() if answer.error is None]
    if not duty.asks_all:
        serving = [answer for answer in answers[-1:] if answer.error is None]
    if behind := [answer.node for answer in serving if answer.missing]:
        return behind
    is_disputed = duty.must_agree and any(answer.content != serving[0].content for answer in serving)
    return [answer.node for answer in serving] if is_disputed else []


def list_pending(duty: Duty, answers: Sequence[Answer]) -> list[Node]:
    """Return the nodes that still have to be asked. The duty is met if there are none."""
    successes = [answer for answer in answers if answer.error is None]
    good = {answer.node for answer in successes if answer.is_good}
    pending = set(duty.owing) - good
    if 0 < len(good) < duty.min_servers:
        pending.update(set(duty.nodes) - good)
    if duty.asks_all:
        pending.update(set(duty.nodes).difference(answer.node for answer in answers))
    pending.update(list_behind(duty, answers))
    if successes and not successes[-1].is_good and not duty.asks_all:
        return list(duty.nodes)  # another node may have the element that this node does not deliver
    # A check may look only at the last read, so that must not be the old answer of a node that has fallen silent.
    needs_any = not successes or not successes[-1].is_good
    if needs_any and (not pending or (duty.asks_all and not good)):
        return list(duty.nodes)
    return [node for node in duty.nodes if node in pending]
