"""The facts of a run, read from its directory, whichever version of splitbrain wrote it.

The only place that reads `results.json` and `test.json` of any run. It is tolerant, since they outlive the code that
wrote them, and trusts nothing, since a store may come from anywhere.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, TypeVar

import msgspec

from splitbrain.checkers import formats
from splitbrain.checkers.formats.files import open_binary
from splitbrain.checkers.history import Event
from splitbrain.checkers.result import Verdict, merge
from splitbrain.checkers.stats import FaultPeriod, Statistics, statistics
from splitbrain.harness import untrusted_files
from splitbrain.harness.catalogue.legacy_names import OLD, TODAY, renamed_text
from splitbrain.harness.catalogue.option_aliases import Spellings
from splitbrain.harness.catalogue.row import Outcome
from splitbrain.harness.environments.base import Node, Origin, Pair
from splitbrain.harness.errors import OUT_OF_MEMORY
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.fault_results import FaultRow
from splitbrain.harness.nemesis.record import RecordedFault, recorded_faults
from splitbrain.harness.signature import Identity, Signature, all_signatures, legacy_signature, signature_of
from splitbrain.harness.store import DEFINITION, HISTORY, RESULTS, count_in
from splitbrain.harness.untrusted_files import BadRecord, Command, Count, Integer

T = TypeVar("T")

RecordFile = Annotated[
    str, msgspec.Meta(pattern=r"\A(?:[A-Za-z0-9][A-Za-z0-9_.+-]{0,127}/)?(?:history|trace)\.jsonl\Z")
]
"""A file that a run is judged by, relative to its directory."""

MOST_HISTORY_BYTES = 1 << 30
"""The largest history that is read for more than its check. A million operations have 200 MB."""


class _Isolation(msgspec.Struct, frozen=True):
    level: str


class _Failure(msgspec.Struct, frozen=True):
    reason: str = ""
    detail: str = ""
    violation: object = None

    @property
    def identity(self) -> Identity | None:
        """What signatures are made from; None if an old version made the results."""
        return None if self.violation is None else converted(self.violation, Identity)


class _Check(_Failure, frozen=True, kw_only=True):
    verdict: Verdict
    isolation: _Isolation | None = None
    others: Sequence[_Failure] = ()
    is_complete: bool = False
    legacy: Identity | None = None


class SavedResults(msgspec.Struct, frozen=True):
    """`results.json`, as far as it is the same in every version."""

    verdict: Verdict
    reason: str
    checks: Mapping[str, _Check] = {}
    operations: Mapping[str, Count] = {}
    faults: object = None
    leader_changes: Count | None = None
    seed: Integer | None = None
    version: str = ""
    system_version: str = ""
    lines: Mapping[RecordFile, Count] = {}
    command: Command = ""
    origin: Origin | None = None
    began_ns: Integer | None = None
    spellings: Spellings = Spellings()

    @property
    def contradiction(self) -> str | None:
        """How the run's verdict differs from that of its checks; None if it does not."""
        found = merge(check.verdict for check in self.checks.values()) if self.checks else self.verdict
        return None if found is self.verdict else f"it is {self.verdict}, but its checks are {found}"

    @property
    def outcome(self) -> Outcome:
        """The verdict; `inconclusive` if it is unknown only because a fault had no effect."""
        if self.verdict is not Verdict.UNKNOWN:
            return Outcome(self.verdict.value)
        unproven = [name for name, check in self.checks.items() if check.verdict is Verdict.UNKNOWN]
        return Outcome.INCONCLUSIVE if unproven == ["nemesis"] else Outcome.UNKNOWN

    @property
    def ending(self) -> tuple[Outcome, str]:
        """The outcome, and how the run ended: if its check ran out of memory, its results say so."""
        short = self.verdict is Verdict.UNKNOWN and self.reason.startswith(OUT_OF_MEMORY)
        return (Outcome.CRASH, OUT_OF_MEMORY) if short else (self.outcome, "ended")

    @property
    def signatures(self) -> tuple[Signature, ...]:
        """The signatures of all violations, check by check."""
        return tuple(signature for name, check in self._failed_checks for signature in all_signatures(name, check))

    @property
    def legacy_signatures(self) -> tuple[Signature, ...]:
        """The legacy signature of each failed check; none if an earlier release wrote these results."""
        return tuple(legacy_signature(name, check) for name, check in self._failed_checks if check.legacy)

    @property
    def is_fully_checked(self) -> bool:
        """Whether the run would be valid without the violations that it lists."""
        return bool(self.checks) and all(
            check.verdict is not Verdict.UNKNOWN and check.is_complete for check in self.checks.values()
        )

    def focused_on(self, signature: Signature | None) -> SavedResults:
        """Return the results with the violation of that signature as the first of its check, if there is one."""
        for name, check in self._failed_checks:
            for index, other in enumerate(check.others):
                if signature_of(name, other) == signature:
                    others = [_Failure(check.reason, check.detail, check.violation), *check.others]
                    del others[index + 1]
                    focused = msgspec.structs.replace(check, **msgspec.structs.asdict(other), others=others)
                    return msgspec.structs.replace(self, reason=other.reason, checks={**self.checks, name: focused})
        return self

    @property
    def _failed_checks(self) -> list[tuple[str, _Check]]:
        return [(name, check) for name, check in self.checks.items() if check.verdict is Verdict.INVALID]

    @property
    def fault_rows(self) -> list[FaultRow]:
        """The faults, without those in the format of another version."""
        listed = self.faults if isinstance(self.faults, list) else []
        rows = (converted(row, FaultRow) for row in listed)
        return [row for row in rows if row is not None]

    def cut_short(self, run: Path) -> str | None:
        """Return which file of the run is missing or shorter than these results say; None if all are whole."""
        for name, count in self.lines.items():
            if problem := _too_few(run / name, name, count, "lines", b"\n"):
                return problem
        total = self.operations.get("total", 0)
        return _too_few(run / HISTORY, HISTORY, total, "operations", b'"type":"invoke"') if total else None

    def proven_faults(self) -> dict[str, int]:
        """Return the number of proven faults of each kind."""
        counts = dict.fromkeys((row.fault for row in self.fault_rows), 0)
        for row in self.fault_rows:
            counts[row.fault] += row.proved and not row.unanswered
        return counts


class SavedTest(msgspec.Struct, frozen=True):
    """`test.json`, as far as it is the same in every version."""

    environment: str = "unknown"
    system: str = ""
    workload: str = ""
    mutant: str | None = None
    tuning: str | None = None
    hosts: str | None = None
    base_image: str | None = None
    subnet: str | None = None
    identity: str | None = None
    known_hosts: str | None = None
    accept_unknown_hosts: bool = False
    nodes: object = None
    operations: object = None
    concurrency: Integer | None = None
    seed: Integer | None = None
    version: str = ""

    @property
    def node_count(self) -> int:
        """The number of nodes; 0 if it is not known."""
        return len(self.nodes) if isinstance(self.nodes, list) else 0


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """What is known of a run that came to its end.

    `minority_leader_cuts` counts the leaders that a partition left with a minority, and so on.
    """

    results: SavedResults
    statistics: Statistics | None
    minority_leader_cuts: int = 0
    majority_leader_cuts: int = 0


def read_facts(directory: Path) -> Facts | None:
    """Return the facts of a run; None if it has no results. Reads the whole history."""
    results = read_results(directory)
    if results is None:
        return None
    events = read_events(directory / HISTORY)
    if events is None:
        return Facts(results=results, statistics=None)
    sides = Counter(_sides(events, read_test(directory).node_count))
    return Facts(
        results=results,
        statistics=_statistics(events, _windows(results)),
        minority_leader_cuts=sides["minority"],
        majority_leader_cuts=sides["majority"],
    )


def read_results(directory: Path) -> SavedResults | None:
    """Return `results.json`; None if it is absent or invalid."""
    try:
        return load_results(directory)
    except BadRecord:
        return None


def load_results(directory: Path) -> SavedResults:
    """Return `results.json`. Raises `BadRecord`."""
    results = untrusted_files.load(directory / RESULTS, SavedResults)
    command = renamed_text(results.command)
    if command == results.command or _saved_test(directory).system:
        return results
    return msgspec.structs.replace(results, command=command)


def read_test(directory: Path) -> SavedTest:
    """Return `test.json`; an empty one if it is absent or invalid."""
    test = _saved_test(directory)
    return msgspec.structs.replace(test, workload=TODAY) if test.workload == OLD and not test.system else test


def _saved_test(directory: Path) -> SavedTest:
    return read_json(directory / DEFINITION, SavedTest) or SavedTest()


def read_json(path: Path, kind: type[T]) -> T | None:
    """Return the value in a JSON file; None if it is absent or holds no value of that kind."""
    try:
        return untrusted_files.load(path, kind)
    except BadRecord:
        return None


def converted(value: object, kind: type[T]) -> T | None:
    """Return the JSON value as one of that kind; None if it is not one."""
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError:
        return None


def read_events(path: Path) -> list[Event] | None:
    """Return the events of a history, as far as it is readable; None if there is none, or if it is too large."""
    try:
        untrusted_files.require_file(path)
        if path.stat().st_size > MOST_HISTORY_BYTES:
            return None
        with open_binary(path) as lines:
            return [event for _, event in formats.jsonl.events(lines, str(path), "drop")]
    except (OSError, ValueError, BadRecord):
        return None


def _too_few(path: Path, name: str, count: int, unit: str, mark: bytes) -> str | None:
    """Return what is wrong with a file that should have so many marks."""
    try:
        untrusted_files.require_file(path)
    except BadRecord as error:
        return f"{name}: {error.reason}"
    found = count_in(path, mark)
    return None if found == count else f"{name} has {found} of {count} {unit}"


def _statistics(events: Sequence[Event], windows: Sequence[FaultPeriod]) -> Statistics | None:
    try:
        return statistics(events, windows)
    except OverflowError:  # times beyond all clocks
        return None


def _windows(results: SavedResults) -> list[FaultPeriod]:
    """Return the times of the faults in nanoseconds."""
    return [(int(row.begin * 1e9), None if row.end is None else int(row.end * 1e9)) for row in results.fault_rows]


def _sides(events: Sequence[Event], nodes: int) -> Iterator[str]:
    """Yield the side of each leader in each proven partition: `minority` or `majority`."""
    for fault in recorded_faults(events):
        links = _cut_links(fault) if fault.begun.evidence and nodes else None
        yield from (side_of(leader, links, nodes) for leader in fault.begun.leaders if links)


def _cut_links(fault: RecordedFault) -> Collection[Pair]:
    """Return the links that a recorded fault cut; none if it is unknown here."""
    kind = FAULTS.get(fault.name)
    if kind is None or fault.begun.resolved is None:
        return ()
    try:
        return kind.recorded(fault.begun.resolved).cut_links
    except msgspec.ValidationError:
        return ()


def side_of(node: Node, links: Collection[Pair], nodes: int) -> str:
    """Return `majority` if the node, when these links are cut, still talks with most of `nodes` in both directions.

    It counts itself. Otherwise return `minority`.
    """
    cut_off = {other for link in links if node in link for other in link} - {node}
    return "majority" if 2 * (nodes - len(cut_off)) > nodes else "minority"
