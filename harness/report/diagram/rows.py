"""Turn the steps of a recording into the rows and arrows of a diagram, folding the messages that explain nothing."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby

import msgspec

from splitbrain.harness.environments.sim.recording import CLIENTS, Message, Step
from splitbrain.harness.report.diagram.schema import MAX_ROWS, MAX_TEXT_LENGTH, Arrow, ArrowKind, Row
from splitbrain.harness.safety.escape import short

_MAX_EQUAL_MESSAGES = 2
"""How many equal messages without an effect are drawn between two faults."""

_LATE_NS = 5_000_000
"""A message that took longer than this is labelled with the time at which it was sent."""

_MAX_FOLDED_GROUPS = 4
_MAX_NOTABLE_ROWS = 100
_MAX_ROWS_AFTER_LAST_FAULT = 200
"""How many rows follow the last fault of a liveness failure. The rest only repeats."""


class Marker(msgspec.Struct, frozen=True):
    """An event besides the nodes' steps. The call and the return of an operation have the same `operation`."""

    time_ns: int
    row: Row
    follows_steps: bool = False
    """Whether it comes after the steps of the same time."""
    operation: int | None = None


class _Line(msgspec.Struct, eq=False):
    """A row under construction, with the steps that it stands for."""

    row: Row
    steps: list[Step] = []
    operation: int | None = None


def build_rows(
    steps: Iterable[Step], markers: Iterable[Marker], is_liveness_failure: bool, drawn: Container[Step] | None = None
) -> tuple[list[Row], list[Arrow]]:
    """Return at most `MAX_ROWS` rows in the order of events, and their arrows. The last marker is a violation.

    Only the steps in `drawn` get rows; by default, those that matter in the built-in Raft.
    """
    events: list[Step | Marker] = [*markers, *steps]
    events.sort(key=lambda event: (event.time_ns, isinstance(event, Marker) and event.follows_steps))
    is_drawn = partial(_is_drawn, chosen=_choose_messages(events)) if drawn is None else drawn.__contains__
    lines = list(_merge_lines(_fold(events, is_drawn)))
    exceptions = "faults, restarts, truncations and new leaders" if drawn is None else "faults and restarts"
    lines = _limit_length(_cut_after_last_fault(lines) if is_liveness_failure else lines, exceptions)
    return list(_label_rows(lines)), list(_find_arrows(lines))


# -- folding -----------------------------------------------------------------------------------------------------------


def _choose_messages(events: Sequence[Step | Marker]) -> set[Message]:
    """Return the messages to draw: all that have an effect, and others unless they are heartbeats or repeat.

    The first heartbeats after a read has arrived are drawn too, since they confirm it.
    """
    chosen: set[Message] = set()
    equal: Counter[tuple[str, ...]] = Counter()
    heartbeats: Counter[tuple[str, ...]] = Counter()
    for event in events:
        if isinstance(event, Marker) and event.row.kind in ("fault", "heal"):
            equal.clear()
        if isinstance(event, Marker) or (message := event.message) is None or message.destination == CLIENTS:
            continue
        link = (message.source, message.destination)
        is_new = False
        if message.name == "read":
            heartbeats.clear()
        if message.is_heartbeat and event.is_reading:
            heartbeats[link] += 1
            is_new = heartbeats[link] <= _MAX_EQUAL_MESSAGES
        elif not message.is_heartbeat and (event.kind == "send" or message.source == CLIENTS):
            key = *link, str(message), *message.drops[:1]
            equal[key] += 1
            is_new = equal[key] <= _MAX_EQUAL_MESSAGES or (message.reply is not None and not message.reply.is_error)
        if event.effects or (is_new and not event.is_duplicate):
            chosen.update(filter(None, (message, message.reply)))
    return chosen


def _is_drawn(step: Step, chosen: set[Message]) -> bool:
    """Return whether the step gets a row. Old messages arrive again by the dozen, and only matter with an effect."""
    if step.message is None or step.effects:
        return True
    return step.message in chosen and not (step.is_duplicate and step.time_ns - step.message.sent_ns > _LATE_NS)


def _fold(events: Iterable[Step | Marker], is_drawn: Callable[[Step], bool]) -> Iterator[_Line]:
    """Yield a line for each event that is drawn, and one that counts the messages between two such events."""
    folded: list[Step] = []
    previous_ns = 0
    for event in events:
        if isinstance(event, Step) and not is_drawn(event):
            if event.message is None or event.kind == "send" or event.is_duplicate or event.message.source == CLIENTS:
                folded.append(event)
            continue
        # A few messages are carried over to the next count, or they would interrupt every exchange.
        if folded and event.time_ns - folded[0].time_ns > _LATE_NS:
            yield _Line(Row(max(folded[-1].time_ns, previous_ns) / 1e9, "folded", _describe_folded(folded)))
            folded = []
        previous_ns = event.time_ns
        if isinstance(event, Marker):
            yield _Line(event.row, operation=event.operation)
        else:
            yield _Line(Row(event.time_ns / 1e9, event.kind, event.text, event.node), [event])


def _describe_folded(steps: Iterable[Step]) -> str:
    """Return the numbers of messages by type and outcome, such as `12 x heartbeat or reply; 3 x PreVote`."""
    counts: Counter[tuple[str, str]] = Counter()
    links: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for step in steps:
        if (message := step.message) is None:
            counts["repeated output", ""] += 1
            continue
        name = "heartbeat or reply" if message.is_heartbeat else message.folded_name or message.name
        if step.is_duplicate:
            key = f"old message to {step.node} again, without effect", ""
        else:
            key = name, message.drops[0] if message.drops and not message.deliveries else ""
        counts[key] += 1
        links[key].add(f"{message.source}→{message.destination}")
    groups = [
        f"{count} x {name}" + (f" dropped ({reason}: {' '.join(sorted(links[name, reason]))})" if reason else "")
        for (name, reason), count in counts.most_common(_MAX_FOLDED_GROUPS)
    ]
    others = counts.total() - sum(count for _, count in counts.most_common(_MAX_FOLDED_GROUPS))
    return short("; ".join([*groups, f"{others} others"] if others else groups), MAX_TEXT_LENGTH)


def _merge_lines(lines: Iterable[_Line]) -> Iterator[_Line]:
    """Join the sends of one message to several nodes, and an input and the effects that directly follow it."""
    previous = None
    for line in lines:
        if previous and previous.steps and line.steps and _continues(previous.steps, line.steps[0]):
            previous.steps += line.steps
            continue
        if previous:
            yield previous
        previous = line
    if previous:
        yield previous


def _continues(steps: Sequence[Step], step: Step) -> bool:
    first = steps[0]
    if first.node != step.node:
        return False
    if first.kind == step.kind == "send" and step.message:
        is_new = all(sent.message and sent.message.destination != step.message.destination for sent in steps)
        return is_new and first.time_ns == step.time_ns and str(first.message) == str(step.message)
    is_effect = step.kind == "local" and not step.text
    return is_effect and first.kind in ("receive", "local") and step.time_ns - first.time_ns < _LATE_NS


# -- limits ------------------------------------------------------------------------------------------------------------


def _cut_after_last_fault(lines: list[_Line]) -> list[_Line]:
    """Omit the end of a long liveness failure, but keep the violation."""
    last_fault = max((index for index, line in enumerate(lines) if line.row.kind in ("fault", "heal")), default=0)
    kept = lines[: last_fault + _MAX_ROWS_AFTER_LAST_FAULT]
    rest = lines[last_fault + _MAX_ROWS_AFTER_LAST_FAULT :]
    violations = [line for line in rest if line.row.kind == "violation"]
    if len(rest) == len(violations):
        return lines
    text = f"{len(rest) - len(violations):,} further rows are left out; see the messages that keep repeating"
    return [*kept, _Line(Row(rest[0].row.time_s, "omitted", text)), *violations]


def _limit_length(lines: list[_Line], exceptions: str) -> list[_Line]:
    """Keep the lines that lead up to each violation and, of the others, the latest notable ones: `exceptions`."""
    if len(lines) <= MAX_ROWS:
        return lines
    ends = [index for index, line in enumerate(lines) if line.row.kind == "violation"]
    share = (MAX_ROWS - _MAX_NOTABLE_ROWS) // len(ends) - 2  # each gap takes two rows
    complete = {index for end in ends for index in range(end - share + 1, end + 1)}
    notable = set([index for index in _find_notable(lines) if index not in complete][-_MAX_NOTABLE_ROWS:])
    kept = []
    for is_complete, group in groupby(range(ends[-1] + 1), complete.__contains__):
        indexes = list(group)
        shown = [lines[index] for index in indexes if is_complete or index in notable]
        if not is_complete:
            text = f"{len(indexes) - len(shown):,} rows are left out, except {exceptions}"
            shown.insert(0, _Line(Row(lines[indexes[0]].row.time_s, "omitted", text)))
            shown.append(_Line(Row(lines[indexes[-1]].row.time_s, "omitted", "all rows are shown from here on")))
        kept += shown
    return kept


def _find_notable(lines: Iterable[_Line]) -> Iterator[int]:
    """Yield the indexes of the markers, and of starts, stops, log truncations and changes of leader."""
    leads: dict[str, bool] = {}
    for index, line in enumerate(lines):
        is_notable = line.row.kind not in ("send", "receive", "local", "folded")
        for step in line.steps:
            is_notable |= step.is_truncation or (step.role == "leader") != leads.get(step.node, False)
            leads[step.node] = step.role == "leader"
        if is_notable:
            yield index


# -- labels and arrows -------------------------------------------------------------------------------------------------


def _label_rows(lines: Iterable[_Line]) -> Iterator[Row]:
    """Yield the rows. A receipt repeats the fields of its message unless it is easy to find and has no effect."""
    last_sent: dict[tuple[str, str, str], Message] = {}
    for line in lines:
        if not line.steps:
            yield line.row
            continue
        first = line.steps[0]
        last = line.steps[-1]
        text = line.row.text
        effects = "; ".join(effect for step in line.steps for effect in step.effects)
        if first.kind == "send":
            messages = [step.message for step in line.steps if step.message]
            last_sent |= {(message.source, message.destination, message.name): message for message in messages}
            text = _describe_send(messages)
        elif (message := first.message) is not None:
            is_latest = last_sent.get((message.source, message.destination, message.name)) is message
            text = _describe_receipt(first, message, has_fields=bool(effects) or not is_latest)
        text = short(text, MAX_TEXT_LENGTH)
        effects = short(effects, MAX_TEXT_LENGTH)
        yield Row(line.row.time_s, first.kind, text, first.node, effects, last.role, last.term)


def _describe_send(messages: Sequence[Message]) -> str:
    """Return the label of a message that was sent to several nodes, with the reasons why some did not get it."""
    missed: defaultdict[str, list[str]] = defaultdict(list)
    for message in messages:
        if message.drops and message.is_reliable and message.deliveries:
            missed[f"dropped, {message.drops[0]}, and retransmitted"].append(message.destination)
        elif message.drops:
            loss = "a copy dropped" if message.deliveries else "dropped"
            missed[f"{loss}, {message.drops[0]}"].append(message.destination)
        elif not message.deliveries and message.destination != CLIENTS:
            missed["not received"].append(message.destination)
    destinations = ", ".join("client" if sent.destination == CLIENTS else sent.destination for sent in messages)
    notes = "".join(f" [to {', '.join(nodes)}: {reason}]" for reason, nodes in missed.items())
    return f"→ {destinations}  {messages[0]}{notes}"


def _describe_receipt(step: Step, message: Message, has_fields: bool) -> str:
    is_late = step.time_ns - message.sent_ns > _LATE_NS
    notes = []
    if step.is_duplicate:
        notes.append("duplicate")
    if message.is_reliable and message.drops:
        notes.append("retransmitted")
    if is_late:
        notes.append(f"sent at {message.sent_ns / 1e9:.4f} s")
    source = "client" if message.source == CLIENTS else message.source
    text = f"← {source}  {message if has_fields or is_late else message.name}"
    return f"{text} [{', '.join(notes)}]" if notes else text


def _find_arrows(lines: Sequence[_Line]) -> Iterator[Arrow]:
    """Yield the arrows. One is level if its message was dropped, or if the other end has no row."""
    sent_in: dict[Message, int] = {}
    called_in: dict[int, int] = {}
    for index, line in enumerate(lines):
        if line.operation is not None and (call := called_in.setdefault(line.operation, index)) != index:
            yield Arrow("operation", CLIENTS, call, CLIENTS, index)
        for step in line.steps:
            if (message := step.message) is None:
                continue
            if step.kind == "receive":
                kind: ArrowKind = "duplicated" if step.is_duplicate else "delivered"
                yield Arrow(kind, message.source, sent_in.get(message, index), message.destination, index)
                continue
            sent_in[message] = index
            if message.drops or message.destination == CLIENTS:
                yield Arrow("dropped" if message.drops else "delivered", step.node, index, message.destination, index)
