"""Say on which key the replicas differ. That explains a violation, and is no violation by itself."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import chain

from splitbrain.checkers.history import Key
from splitbrain.checkers.history.display import format_value, format_values
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.recovery.duties import Action, Answers


def find_difference(answers: Answers, keys: Sequence[Key]) -> tuple[Key, str] | None:
    """Return the earliest of the keys whose last answers to a look differ, and which nodes have what."""
    differences: dict[Key, str] = {}
    for duty, own in answers.items():
        if duty.action is Action.LOOK and duty.asks_all:
            last = {answer.node: answer.content for answer in own if answer.error is None}
            if difference := describe_contents({node: last[node] for node in duty.nodes if node in last}):
                differences.setdefault(duty.keys[0], difference)
    return next(((key, differences[key]) for key in keys if key in differences), None)


def describe_contents(contents: Mapping[Node, object]) -> str | None:
    """Return which nodes have what, unless all have the same. Of lists, only the elements that differ are named."""
    values = list(contents.values())
    if all(value == values[0] for value in values):
        return None
    disputed = _list_disputed(values)
    nodes_by_text = defaultdict[str, list[Node]](list)
    for node, content in contents.items():
        nodes_by_text[_describe_content(content, disputed)].append(node)
    return "; ".join(
        f"{', '.join(nodes)} {'has' if len(nodes) == 1 else 'have'} {text}" for text, nodes in nodes_by_text.items()
    )


def _list_disputed(values: Sequence[object]) -> list[object]:
    """Return the elements that only some of these lists have. There are none unless all values are lists."""
    lists = [value for value in values if isinstance(value, list)]
    if len(lists) < len(values):
        return []
    elements = {repr(element): element for element in chain.from_iterable(lists)}
    common = set(elements).intersection(*(map(repr, own) for own in lists))
    return [element for text, element in elements.items() if text not in common]


def _describe_content(content: object, disputed: Sequence[object]) -> str:
    if not disputed or not isinstance(content, list) or not content:
        return format_value(content)
    lacking = [element for element in disputed if element not in content]
    size = "1 element" if len(content) == 1 else f"{len(content)} elements"
    return f"{size}, without {format_values(lacking)}" if lacking else f"{size}, including {format_values(disputed)}"
