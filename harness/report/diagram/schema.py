"""The content of `diagram.json`, which explains the failure of a shrunk run. The file is untrusted when it is read."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import Count, Seconds
from splitbrain.harness.store import DIAGRAM

MAX_ROWS = 700
MAX_TEXT_LENGTH = 1000
_MAX_FILE_BYTES = 4 << 20

Text = Annotated[str, Meta(max_length=MAX_TEXT_LENGTH)]
ArrowKind = Literal["delivered", "dropped", "duplicated", "operation"]
RowKind = Literal[
    "send", "receive", "local", "start", "stop", "fault", "heal", "operation", "violation", "folded", "omitted"
]


class Row(msgspec.Struct, frozen=True, omit_defaults=True):
    """One event. If it is a step of a node, `lane` is that node, and `role` and `term` are its state afterwards."""

    time_s: Seconds
    kind: RowKind
    text: Text
    lane: Text = ""
    effects: Text = ""
    role: Text = ""
    term: Count = 0


class Arrow(msgspec.Struct, frozen=True, array_like=True):
    """A message from one lane and row to another, or the duration of an operation within the lane of the clients."""

    kind: ArrowKind
    source: Text
    source_row: Count
    destination: Text
    destination_row: Count


class Cell(msgspec.Struct, frozen=True, array_like=True):
    """A value in a comparison of nodes."""

    text: Text
    differs: bool = False


class StateTable(msgspec.Struct, frozen=True):
    """The nodes' states at the time of a violation. The first cell of a row names the field or the log index."""

    time_s: Seconds
    violation: Text
    columns: Sequence[Text]
    rows: Sequence[Sequence[Cell]]


class Repetition(msgspec.Struct, frozen=True):
    """The messages of one type on one link. `examples` are the latest of their `variants`, which differ in fields."""

    source: Text
    destination: Text
    name: Text
    count: Count
    variants: Count
    examples: Sequence[Text]
    outcome: Text


class Diagram(msgspec.Struct, frozen=True):
    """The events that led to a violation. Only a liveness failure has `repetitions`, seen in `repetition_period_s`.

    With `has_programs`, the nodes are not the built-in Raft. They have no `states`, and effects are printed lines.
    """

    lanes: Annotated[Sequence[Text], Meta(max_length=256)]
    rows: Annotated[Sequence[Row], Meta(max_length=MAX_ROWS)]
    arrows: Sequence[Arrow]
    states: Sequence[StateTable] = ()
    repetitions: Sequence[Repetition] = ()
    repetition_period_s: tuple[Seconds, Seconds] | None = None
    has_programs: bool = False

    def __post_init__(self) -> None:
        lanes = set(self.lanes)
        for arrow in self.arrows:
            last_row = max(arrow.source_row, arrow.destination_row)
            if last_row >= len(self.rows) or not {arrow.source, arrow.destination} <= lanes:
                raise ValueError("an arrow ends outside the diagram")


def read_diagram(run: Path) -> Diagram | None:
    """Return the run's diagram, or None if it has none. Raises `BadRecord` if the file is damaged."""
    path = run / DIAGRAM
    try:
        return untrusted.decode(path, untrusted.read(path, max_bytes=_MAX_FILE_BYTES), Diagram)
    except untrusted.MissingRecord:
        return None
