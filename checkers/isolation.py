"""What a check of transactions finds: the isolation levels that hold, and the anomalies that rule out the rest."""

from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.checkers.history.display import one_line
from splitbrain.checkers.violation import MAX_ROWS, WindowOperation


class Transaction(WindowOperation, frozen=True, kw_only=True):
    """A transaction in the proof of an anomaly."""

    name: str
    """The name by which the proof refers to the transaction. T1 is the first transaction of the history."""
    steps: str
    """The steps of the transaction, formatted for people."""

    @property
    def origin(self) -> str:
        """The transaction's process, its time interval, and its line in the file."""
        line = f", line {self.line}" if self.line else ""
        return one_line(f"process {self.process}{'' if self.call_time is None else f', {self.when}'}{line}")


class Dependency(msgspec.Struct, frozen=True):
    """Why one transaction must come before another transaction."""

    before: str
    """The name of the transaction that must come first."""
    after: str
    """The name of the transaction that must come later."""
    kind: str
    """`ww`, `wr` or `rw` for a dependency on a key, or else `process` or `realtime`."""
    key: Any
    """The key of the dependency, if it has a key."""
    why: str
    """The reason in words."""


class Case(msgspec.Struct, frozen=True):
    """One possible order of writes that no read determines, and the dependency cycle that follows from that order."""

    supposing: str
    """The order of the writes, in words."""
    cycle: Sequence[Dependency]
    """The cycle that follows from that order."""


class IsolationAnomaly(msgspec.Struct, frozen=True, kw_only=True, tag="anomaly", tag_field="kind"):
    """Transactions that rule out isolation levels, as plain data.

    The proof is a `cycle`, or one cycle for each of the `cases`. For a single wrong read, the proof is the `sentence`.
    """

    rule: str
    """The name of the anomaly, such as `G2-item`. It goes into the signature."""
    shape: str = ""
    """The signature's detail. It may be empty."""
    title: str
    """The name of the anomaly, together with its common name."""
    sentence: str
    """The explanation in words."""
    rules_out: Sequence[str]
    """The isolation levels that forbid the anomaly."""
    window: Sequence[Transaction]
    """The transactions that show the anomaly."""
    cycle: Sequence[Dependency] = ()
    """The cycle of dependencies between these transactions."""
    shortest: bool = False
    """True if the cycle is known to be the shortest."""
    cases: Sequence[Case] = ()
    """If no read shows the order of some writes, a cycle for each possible order."""
    cases_left_out: int = 0
    """How many further cases were left out."""

    def table(self) -> str:
        """Return the transactions, and a sentence for each edge."""
        lines = [self.title + (f": a cycle of {len(self.cycle)} transactions" if self.cycle else "")]
        lines += [f"    {txn.name}: {txn.steps}   ({txn.origin})" for txn in self.window]
        lines += _format_edges(self.cycle) if self.cycle or self.cases else [f"    {self.sentence}"]
        for case in self.cases:
            lines += [f"  if {case.supposing}:", *_format_edges(case.cycle)]
        if self.cases_left_out:
            lines.append(f"  ... {self.cases_left_out} more cases")
        return "\n".join(lines)


class Isolation(msgspec.Struct, frozen=True, kw_only=True):
    """The isolation levels that a history of transactions satisfies."""

    model: str
    """The name of the model."""
    level: str
    """The isolation level that the history was checked against."""
    strongest: Sequence[str]
    """The strongest levels that the history satisfies."""
    undecided: Sequence[str]
    """The levels that the checker could neither confirm nor rule out."""
    anomalies: Sequence[IsolationAnomaly]
    """One anomaly of each name that was found, with the most severe anomaly first."""

    @property
    def violation(self) -> IsolationAnomaly | None:
        """The most severe anomaly that the requested level forbids."""
        return next((anomaly for anomaly in self.anomalies if self.level in anomaly.rules_out), None)

    @property
    def summary(self) -> str:
        """A sentence on the strongest levels that the history satisfies, and on the anomalies besides the violation."""
        noun = "levels" if len(self.strongest) > 1 else "level"
        strongest = " and ".join(self.strongest) or "none"
        parts = [f"Strongest {noun}: {strongest}"]
        if self.undecided:
            parts.append(f"undecided: {', '.join(self.undecided)}")
        if others := [anomaly.title for anomaly in self.anomalies if anomaly is not self.violation]:
            parts.append(
                f"{'also found' if self.violation else 'stronger levels are ruled out by'} {', '.join(others)}"
            )
        return "; ".join(parts)


def _format_edges(cycle: Sequence[Dependency]) -> list[str]:
    """Return an aligned line for each of the first MAX_ROWS edges, with its arrow and its explanation."""
    arrows = [f"{edge.before} -{edge.kind}-> {edge.after}" for edge in cycle[:MAX_ROWS]]
    lines = [f"    {arrow:<{max(map(len, arrows))}}  {edge.why}" for arrow, edge in zip(arrows, cycle, strict=False)]
    return lines + ([f"    ... {len(cycle) - MAX_ROWS} more"] if len(cycle) > MAX_ROWS else [])
