"""What `splitbrain check` reports about one file, as plain data."""

from pathlib import Path
from typing import Literal

import msgspec
from msgspec import Struct, field

from splitbrain.checkers import Verdict
from splitbrain.checkers.isolation import Isolation
from splitbrain.harness.commands.console.output import printable


class UnfinishedOperation(Struct, frozen=True):
    """An operation that never returned. `fate` says whether it must, may or cannot have taken effect."""

    operation: str
    fate: str
    line: int


class LinearizedOperation(Struct, frozen=True):
    """An operation of a linearization. `line` is the line of its invocation, and `text` describes it for people."""

    process: object
    f: str
    key: object
    value: object
    result: object
    status: str
    line: int
    text: str

    def to_json(self) -> dict[str, object]:
        """Return the object that `--json` prints."""
        return {name: value for name, value in msgspec.structs.asdict(self).items() if name != "text"}


class ListedFailure(Struct, frozen=True):
    """A further kind of violation, or a failure that a custom check listed, with its text bounded and escaped."""

    rule: str
    reason: str
    detail: str


class FileResult(Struct, frozen=True):
    """The result of one file as plain data, since models cannot be sent between processes.

    `model` is None if none could be guessed, and `unfinished` is None without `--explain`. `picture` is the SVG for
    `--graph`. `linearization` is None without `--linearization`, and empty if there is none.
    `notes` describe how the file was read, by topic.
    """

    path: Path
    verdict: Verdict | Literal["error"]
    engine: str
    seconds: float
    operations: int
    reason: str
    text: str
    model: str | None
    guessed: bool
    picture: str | None = None
    unfinished: tuple[UnfinishedOperation, ...] | None = None
    notes: dict[str, str] = field(default_factory=dict)
    isolation: Isolation | None = None
    consistency: str | None = None
    linearization: tuple[LinearizedOperation, ...] | None = None
    failures: tuple[ListedFailure, ...] = ()

    def to_json(self) -> dict[str, object]:
        """Return the object that `--json` prints."""
        row: dict[str, object] = {
            "path": printable(str(self.path)),
            "verdict": str(self.verdict),
            "model": self.model,
            "guessed": self.guessed,
            "engine": self.engine,
            "seconds": round(self.seconds, 6),
            "operations": self.operations,
            "reason": printable(self.reason),
        }
        if (isolation := self.isolation) is not None:
            row |= {"isolation": isolation.level, "strongest": isolation.strongest, "undecided": isolation.undecided}
            row["anomalies"] = msgspec.to_builtins(isolation.anomalies, enc_hook=repr)
        if self.consistency is not None:
            row["consistency"] = self.consistency
        if self.unfinished is not None:
            row["unfinished"] = [
                {"operation": printable(op.operation), "fate": op.fate, "line": op.line} for op in self.unfinished
            ]
        if self.linearization is not None:
            row["linearization"] = [op.to_json() for op in self.linearization] or None
        if self.failures:
            row["failures"] = msgspec.to_builtins(self.failures)
        if self.notes:
            row["note"] = printable("; ".join(self.notes.values()))
        return row
