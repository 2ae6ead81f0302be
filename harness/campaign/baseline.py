"""The baseline: a file with known, accepted failures, and the rule by which it recognises them."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from splitbrain.harness import untrusted_files
from splitbrain.harness.catalogue.cells import Cell
from splitbrain.harness.catalogue.option_aliases import Spellings
from splitbrain.harness.catalogue.row import Row
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.signature import Signature
from splitbrain.harness.store import save
from splitbrain.harness.untrusted_files import BadRecord, Integer
from splitbrain.harness.version import VERSION

SCHEMA = 1
_RAFT = "raft"


class Scope(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What was tested. The other axes of a cell, such as its faults, only decide how likely a bug is to show."""

    system: str
    workload: str | None
    tuning: str | None = None
    mutant: str | None = None

    @classmethod
    def of(cls, cell: Cell) -> Scope:
        return cls(cell.system, cell.workload, cell.tuning, cell.mutant).normalized()

    def normalized(self) -> Scope:
        """Return the scope as it is compared: the order of settings and the spelling of a path do not matter."""
        tuning = ",".join(sorted(self._settings())) or None
        return Scope(_relative(self.system), self.workload and _relative(self.workload), tuning, self.mutant)

    def includes(self, cell: Cell, spellings: Spellings) -> bool:
        """Return whether these options would have selected what a run of that cell tested."""
        ours, tested = self.normalized(), Scope.of(cell)
        return (
            ours.system in (tested.system, *map(_relative, spellings.systems))
            and ours.workload in (tested.workload, *(name and _relative(name) for name in spellings.workloads))
            and (ours._settings() ^ tested._settings()) <= set(spellings.default_tuning)
            and ours.mutant == tested.mutant
        )

    def _settings(self) -> set[str]:
        """Return the settings, each with the last value given. The built-in Raft takes `_` for `-`."""
        tuning = self.tuning or ""
        parts = (tuning.replace("_", "-") if self.system == _RAFT else tuning).split(",")
        return set({part.partition("=")[0]: part for part in parts if part}.values())

    def __str__(self) -> str:
        return " ".join(f"{name}={value}" for name, value in msgspec.structs.asdict(self).items() if value)


def _relative(name: str) -> str:
    """Return a file in the working directory by its relative path, which is the same in every checkout."""
    return os.path.normpath(name.removeprefix(os.getcwd() + os.sep)) if os.sep in name else name


class AcceptedFailure(msgspec.Struct, frozen=True):
    """A known failure. `note` is for people, such as the number of an issue.

    Without a `scope`, as earlier releases wrote it, it applies everywhere. Such a signature is a legacy one, and so is
    one that was taken from a run of such a release: `legacy`.
    """

    signature: Signature
    note: str = ""
    scope: Scope | None = None
    legacy: bool = False

    @property
    def is_legacy(self) -> bool:
        return self.legacy or self.scope is None

    def applies_to(self, row: Row) -> bool:
        return self.scope is None or self.scope.includes(row.cell, row.spellings)

    def __str__(self) -> str:
        return f"{self.signature} in {self.scope}" if self.scope else str(self.signature)


class Baseline(msgspec.Struct, frozen=True):
    """The content of the file. `baseline` is the schema's number, and tells the file from other JSON.

    `every_check`: it lists all checks that failed in a run. Older ones have the first, which stands for the others.
    """

    baseline: Integer
    failures: Sequence[AcceptedFailure] = ()
    version: str = VERSION
    every_check: bool = False

    def find(self, row: Row, signature: Signature | None) -> list[AcceptedFailure]:
        """Return the entries that accept one failure of a run.

        A legacy signature accepts all that its check found, since earlier releases stopped at the first violation.
        """
        if signature is None:
            return []
        legacy = row.legacy_signatures or [failure for failure in row.failures if failure is not None]
        covering = [old for old in legacy if old.checker == signature.checker] if self.every_check else legacy[:1]
        return [
            entry
            for entry in self.failures
            if (entry.signature == signature or (entry.is_legacy and entry.signature in covering))
            and entry.applies_to(row)
        ]

    def accepts(self, row: Row, signature: Signature | None) -> bool:
        return bool(self.find(row, signature))

    def accepts_exactly(self, row: Row) -> bool:
        """Return whether it lists each failure of the run, so that none is excused by a legacy signature."""
        return all(any(not entry.is_legacy for entry in self.find(row, failure)) for failure in row.failures)

    def unused(self, rows: Sequence[Row]) -> list[AcceptedFailure]:
        """Return the entries that no run had, except those whose scope was not tested."""
        used = {entry for row in rows for failure in row.failures for entry in self.find(row, failure)}
        distinct = {(row.cell, row.spellings): row for row in rows}.values()
        tested = [entry for entry in self.failures if entry.scope is None or any(map(entry.applies_to, distinct))]
        return sorted(set(tested) - used, key=_sort_key)


EMPTY = Baseline(SCHEMA, every_check=True)


def read(path: Path) -> Baseline:
    """Return the baseline in a file. Raises `UsageError` if it has none."""
    hint = "create one with splitbrain gate --write-baseline"
    try:
        content = untrusted_files.read(path, follow=True)
    except BadRecord as error:
        raise UsageError(f"--baseline {error}; {hint}") from None
    try:
        baseline = untrusted_files.decode(path, content, Baseline)
    except BadRecord as error:
        raise UsageError(f"--baseline {path}: not a baseline ({error.reason}); {hint}") from None
    if baseline.baseline != SCHEMA:
        raise UsageError(
            f"--baseline {path}: written by splitbrain {short(baseline.version)} with schema {baseline.baseline}; "
            f"this version reads schema {SCHEMA}"
        )
    return baseline


def write(path: Path, rows: Iterable[Row], before: Baseline = EMPTY) -> Baseline:
    """Write and return a baseline that accepts the failures of these rows, and those of `before`.

    A legacy entry that matches a run is replaced by that run's failures, which inherit its note. Raises `UsageError` if
    the file is not writable.
    """
    added: list[AcceptedFailure] = []
    replaced: set[AcceptedFailure] = set()
    for row in rows:
        for signature in filter(None, row.failures):
            matches = before.find(row, signature)
            if all(entry.is_legacy for entry in matches):
                note = next((entry.note for entry in matches if entry.note), "")
                added.append(AcceptedFailure(signature, note, Scope.of(row.cell), legacy=not row.legacy_signatures))
            replaced.update(entry for entry in matches if entry.is_legacy)
    kept = [entry for entry in before.failures if entry not in replaced]
    distinct = {(entry.signature, entry.scope, entry.legacy): entry for entry in [*added, *kept]}
    baseline = Baseline(SCHEMA, sorted(distinct.values(), key=_sort_key), every_check=True)
    try:
        save(path, baseline)
    except EnvironmentFailure as failure:
        raise UsageError(f"--write-baseline {path}: {failure}; name a writable file") from None
    return baseline


def _sort_key(entry: AcceptedFailure) -> tuple[Signature, str, bool]:
    return entry.signature, str(entry.scope), entry.legacy
