"""Find the messages that keep repeating while a cluster makes no progress."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from splitbrain.harness.environments.sim.recording import CLIENTS, Message, Step
from splitbrain.harness.escape import short
from splitbrain.harness.report.diagram.stored_format import Repetition

_MAX_GROUPS = 40
_MAX_EXAMPLES = 3


def find_repetitions(steps: Iterable[Step]) -> list[Repetition]:
    """Return the messages that were sent more than once in these steps, by link and type. Heartbeats come last."""
    groups: defaultdict[tuple[str, str, str], list[Message]] = defaultdict(list)
    for step in steps:
        if (message := step.message) and (step.kind == "send" or message.source == CLIENTS):
            groups[message.source, message.destination, message.name].append(message)
    repeated = sorted((messages for messages in groups.values() if len(messages) > 1), key=_rank)
    return [_summarize(messages) for messages in repeated[:_MAX_GROUPS]]


def _rank(messages: Sequence[Message]) -> tuple[bool, bool, list[str], int]:
    """Order the groups so that a request and its reply are next to each other."""
    first = messages[0]
    link = first.source, first.destination
    return first.is_heartbeat, CLIENTS in link, sorted(link), first.sent_ns


def _summarize(messages: Sequence[Message]) -> Repetition:
    variants = list(dict.fromkeys(message.fields for message in reversed(messages)))
    outcomes = Counter(map(_describe_outcome, messages))
    outcome = ", ".join(f"{count} {text}" for text, count in outcomes.most_common())
    last = messages[-1]
    examples = [short(fields) for fields in reversed(variants[: 1 if last.is_heartbeat else _MAX_EXAMPLES])]
    return Repetition(last.source, last.destination, last.name, len(messages), len(variants), examples, short(outcome))


def _describe_outcome(message: Message) -> str:
    if message.source == CLIENTS:
        return "answered" if message.reply else "not answered"
    if message.deliveries or message.destination == CLIENTS:
        return "delivered"
    return f"dropped ({message.drops[0]})" if message.drops else "not yet received"
