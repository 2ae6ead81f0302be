"""Choose the steps of simulated programs that a diagram draws. Their protocol is unknown, so this goes by repetition.

Whatever programs keep sending or printing while no client operation is under way is treated as background traffic, such
as heartbeats.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, compress

from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.environments.sim.recording import CLIENTS, Message, Step

_MIN_PERIODIC_COUNT = 8
"""How often a form of message or line must occur while no operation is under way, to count as periodic."""
_UNIQUE = 0.8
"""The share of unique texts above which a periodic form is taken to hold a counter or a timestamp."""
_MAX_EQUAL = 2
"""How many equal messages or lines are drawn between two faults, unless they are periodic."""


class _Operations:
    """The periods in which client operations are under way."""

    def __init__(self, history: Iterable[Event]) -> None:
        events = [event for event in history if event.process != NEMESIS]
        self._times_ns = [event.time for event in events]
        self._open_counts = [0, *accumulate(1 if event.type == "invoke" else -1 for event in events)]

    def is_any_open(self, time_ns: int) -> bool:
        return self._open_counts[bisect_right(self._times_ns, time_ns)] > 0


class _Repeats:
    """A filter that decides whether a text tells anything new.

    `idle` has the texts from outside operations, with their places.
    """

    def __init__(self, idle: Iterable[tuple[str, object]]) -> None:
        by_form: defaultdict[str, list[tuple[str, object]]] = defaultdict(list)
        for text, place in idle:
            by_form[_mask_numbers(text)].append((text, place))
        periodic = {form: texts for form, texts in by_form.items() if len(texts) >= _MIN_PERIODIC_COUNT}
        self._periodic = set(periodic)
        # A change is news in a heartbeat with a commit index, but not in one with a counter or a timestamp.
        self._ever_changing = {form for form, texts in periodic.items() if len(set(texts)) > _UNIQUE * len(texts)}
        self._counts: Counter[tuple[object, ...]] = Counter()

    def is_periodic(self, text: str) -> bool:
        return _mask_numbers(text) in self._periodic

    def is_new(self, text: str, *context: object) -> bool:
        """Count the text, and return whether to draw it. Texts are only compared within the same context."""
        form = _mask_numbers(text)
        key = form if form in self._ever_changing else text, *context
        self._counts[key] += 1
        return self._counts[key] <= (1 if form in self._periodic else _MAX_EQUAL)


def _mask_numbers(text: str) -> str:
    """Replace numbers and hexadecimal ids: `job 9f3c02ab took 1.5 s` becomes `job 0 took 0 s`."""
    return re.sub(r"\b[0-9a-f]{8,}\b|\d+(?:\.\d+)?", "0", text)


def choose_steps(
    steps: Sequence[Step], history: Iterable[Event], fault_times_ns: Iterable[int]
) -> tuple[list[Step], set[Step]]:
    """Return the steps without the printed lines that only repeat, and those of them that are drawn.

    Sets the `folded_name` of the messages.
    """
    operations = _Operations(history)
    changes_ns = sorted([*fault_times_ns, *(step.time_ns for step in steps if step.kind in ("start", "stop"))])
    messages = list(dict.fromkeys(step.message for step in steps if step.message))
    polls = _find_status_polls(messages, operations)
    chosen = set(_choose_messages([message for message in messages if message not in polls], operations, changes_ns))
    for message in polls:
        message.folded_name = "status poll or reply"
    lines = _Repeats(
        (text, step.node) for step in steps if not operations.is_any_open(step.time_ns) for text in step.effects
    )
    kept = []
    for step in steps:
        if step.message in polls:  # a line of an access log is no news if only its time differs
            are_new = [lines.is_new(_mask_numbers(text), step.node) for text in step.effects]
        else:
            are_new = [lines.is_new(text, step.node, bisect_right(changes_ns, step.time_ns)) for text in step.effects]
        effects = step.effects if step.message in chosen else tuple(compress(step.effects, are_new))
        kept.append(replace(step, effects=effects))
    chosen.update(step.message for step in kept if step.message and step.effects)
    drawn = {step for step in kept if step.effects or step.kind in ("start", "stop") or step.message in chosen}
    return kept, drawn


def _find_status_polls(messages: Sequence[Message], operations: _Operations) -> set[Message]:
    """Return what the adapter sends and gets outside operations, and the same requests at any time, with replies."""
    with_clients = [message for message in messages if CLIENTS in (message.source, message.destination)]
    idle = {message for message in with_clients if not operations.is_any_open((message.request or message).sent_ns)}
    texts = {message.fields for message in idle if message.source == CLIENTS} - {""}
    return idle | {message for message in with_clients if (message.request or message).fields in texts}


def _choose_messages(messages: Sequence[Message], operations: _Operations, changes_ns: list[int]) -> Iterator[Message]:
    """Yield the data of operations, and those other messages that are new on their link since the last fault."""
    idle = (message for message in messages if not operations.is_any_open(message.sent_ns))
    repeats = _Repeats((str(message), (message.source, message.destination)) for message in idle)
    for message in messages:
        is_periodic = repeats.is_periodic(str(message))
        link = (message.source, message.destination)
        message.folded_name = f"{'periodic' if is_periodic else 'repeated'} message" if message.fields else ""
        is_new = repeats.is_new(str(message), link, *message.drops[:1], bisect_right(changes_ns, message.sent_ns))
        if is_new or (CLIENTS in link and message.fields):
            yield message
