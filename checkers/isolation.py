"""What a check of transactions finds: the isolation levels that hold, and the anomalies that rule out the rest."""

from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.checkers.history.display import one_line
from splitbrain.checkers.violation import MAX_ROWS, WindowOperation


class Transaction(WindowOperation, frozen=True, kw_only=True):
    """An operation with a `name` for use in proofs (T1 is the first of a history), and its formatted `steps`."""

    name: str
    steps: str

    @property
    def origin(self) -> str:
        """The transaction's process, its time interval, and its line in the file."""
        line = f", line {self.line}" if self.line else ""
        return one_line(f"process {self.process}{'' if self.call_time is None else f', {self.when}'}{line}")


class Dependency(msgspec.Struct, frozen=True):
    """Why one transaction comes before another. `kind` is ww, wr or rw on a `key`, or else process or realtime."""

    before: str
    after: str
    kind: str
    key: Any
    why: str


class Case(msgspec.Struct, frozen=True):
    """One possible order of writes that no read determines, and the dependency cycle that follows from it."""

    supposing: str
    cycle: Sequence[Dependency]


class IsolationAnomaly(msgspec.Struct, frozen=True, kw_only=True, tag="anomaly", tag_field="kind"):
    """Transactions that rule out isolation levels, as plain data.

    `rule` is the name of the anomaly, such as G2-item, and `title` adds its common name. The proof is a `cycle`, with
    `shortest` set if it is known to be minimal; or one cycle for each of the `cases`; or, for a single wrong read, the
    `sentence`.
    """

    rule: str
    shape: str = ""
    title: str
    sentence: str
    rules_out: Sequence[str]
    window: Sequence[Transaction]
    cycle: Sequence[Dependency] = ()
    shortest: bool = False
    cases: Sequence[Case] = ()
    cases_left_out: int = 0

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
    """The requested `level`, the `strongest` levels that hold, and one anomaly of each name, the most severe first."""

    model: str
    level: str
    strongest: Sequence[str]
    undecided: Sequence[str]
    anomalies: Sequence[IsolationAnomaly]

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
