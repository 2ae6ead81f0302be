"""The baseline: a file of known, accepted failures and warnings, and the rules that match runs against it."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.campaign.missed import MISSED_PROFILES
from splitbrain.harness.campaign.warnings import list_warnings
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.definition.options import hide_option
from splitbrain.harness.definition.spellings import Spellings
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.failures.signature import (
    Signature,
    differs_in_secrets,
    is_recovery_failure_of_crash,
    is_special_case,
    was_named,
)
from splitbrain.harness.gaps import WarningRow
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.hiding import find_given_secrets
from splitbrain.harness.safety.placeholders import without_names
from splitbrain.harness.safety.untrusted import BadRecord, Integer
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.version import VERSION

SCHEMA = 1

_UNDERSCORE_INSENSITIVE_SYSTEMS = frozenset({"raft"})
"""Frozen for existing files: the systems for which a scope treats `snapshot_entries` and `snapshot-entries` as equal.

Stored baselines and rows contain the tuning as the user typed it, and do not record that the system accepts both forms.
Dropping the rule would reject failures that they accept, and applying it to all systems would accept additional ones.
"""

_KIND_OF_OPERATION = r"^\S+(?= no longer succeeds)|(?<=^liveness no )\S+"
"""`erase` in the rule `erase no longer succeeds at a node`, or `read` in `liveness no read succeeded`."""


class Scope(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The configuration in which a baseline accepts a failure or a warning.

    The other axes of a cell, such as its faults, are not part of the scope: they only affect how likely a bug is to
    appear.
    """

    system: str
    """The option `--system`."""
    workload: str | None
    """The option `--workload`. None stands for the system's default workload."""
    tuning: str | None = None
    """The option `--tuning`."""
    mutant: str | None = None
    """The option `--mutant`."""

    @classmethod
    def from_cell(cls, cell: Cell) -> Scope:
        return cls(cell.system, cell.workload, cell.tuning, cell.mutant).normalize()

    def normalize(self) -> Scope:
        """Return the scope in canonical form, with sorted settings and normalized paths."""
        tuning = ",".join(sorted(self._parse_tuning())) or None
        return Scope(
            _normalize_path(self.system), self.workload and _normalize_path(self.workload), tuning, self.mutant
        )

    def includes(self, cell: Cell, spellings: Spellings) -> bool:
        """Return whether the scope selects the same system, workload, tuning and mutant as a run of `cell`.

        An adapter given by its module name does not match the same adapter given by its file name.
        """
        scope = self.normalize()
        tested = Scope.from_cell(cell)
        return (
            scope.system in (tested.system, *map(_normalize_path, spellings.systems))
            and scope.workload in (tested.workload, *(name and _normalize_path(name) for name in spellings.workloads))
            and (scope._parse_tuning() ^ tested._parse_tuning()) <= set(spellings.default_tuning)
            and scope.mutant == tested.mutant
        )

    def _parse_tuning(self) -> set[str]:
        """Return the tuning as a set of `name=value` strings. The last value of a repeated name wins."""
        tuning = without_names(hide_option("tuning", self.tuning or ""))
        if self.system in _UNDERSCORE_INSENSITIVE_SYSTEMS:
            tuning = tuning.replace("_", "-")
        return set({part.partition("=")[0]: part for part in tuning.split(",") if part}.values())

    def __str__(self) -> str:
        values = msgspec.structs.asdict(self).items()
        return " ".join(f"{name}={hide_option(name, value)}" for name, value in values if value)


def _normalize_path(name: str) -> str:
    """Make a path inside the working directory relative, so that it is the same in every checkout."""
    return os.path.normpath(name.removeprefix(os.getcwd() + os.sep)) if os.sep in name else name


class AcceptedFailure(msgspec.Struct, frozen=True):
    """A known failure."""

    signature: Signature
    """The signature of the failure."""
    note: str = ""
    """Free text, such as the number of a bug report."""
    scope: Scope | None = None
    """Where the failure is accepted. An entry without a scope comes from an earlier release. It applies to every run,
    and is treated as `legacy`.
    """
    legacy: bool = False
    """True if the signature was taken from a run of an earlier release, which listed only the first violation of each
    check. Such an entry also accepts the other violations that the same check finds in the run.
    """

    @property
    def is_legacy(self) -> bool:
        """Whether the entry was written by an earlier release: it is marked as legacy, or has no scope."""
        return self.legacy or self.scope is None

    def applies_to(self, row: Row) -> bool:
        """Return whether the entry's scope includes the run. An entry without a scope applies to every run."""
        return self.scope is None or self.scope.includes(row.cell, row.spellings)

    def __str__(self) -> str:
        signature = find_given_secrets().hide(str(self.signature))  # an earlier release may have written a secret
        return f"{signature} in {self.scope}" if self.scope else signature


class AcceptedWarning(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A known warning."""

    name: str
    """The name of the warning."""
    may_be_damage: bool
    """If this is false, the entry accepts only a note, and never a warning that may mean damage."""
    scope: Scope
    """Where the warning is accepted."""
    note: str = ""
    """Free text, such as the reason why you accept the warning."""

    def accepts(self, row: Row, warning: WarningRow) -> bool:
        is_covered = self.name == warning.name and (self.may_be_damage or not warning.may_be_damage)
        return is_covered and self.scope.includes(row.cell, row.spellings)

    def __str__(self) -> str:
        return f"the {'warning' if self.may_be_damage else 'note'} `{self.name}` in {self.scope}"


class Baseline(msgspec.Struct, frozen=True):
    """The failures and warnings that a gate accepts. `--write-baseline` writes such a file."""

    baseline: Integer
    """The number of the file's format. This field also distinguishes a baseline from other JSON files."""
    failures: Sequence[AcceptedFailure] = ()
    """The failures that are accepted."""
    version: str = VERSION
    """The version of splitbrain that wrote the file."""
    every_check: bool = False
    """True if the file lists every failed check of a run. Older files list only the first failed check, whose entry
    then also accepts the failures of the run's other checks.
    """
    names_dirty_reads: bool = False
    """If this is false or absent, an entry for a `lost write` or a `lost element` also accepts a `dirty read`."""
    exact_signatures: bool = False
    """If this is false or absent, an entry also accepts a failure to which earlier releases gave its signature. So an
    entry for the first kind of operation that a cluster refuses also covers the other kinds, and the crash point of an
    entry may be a point that came after the failure.
    """
    warnings: Sequence[AcceptedWarning] = ()
    """The warnings that are accepted."""
    hides_secrets: bool = False
    """If this is false or absent, an entry may have a secret itself where the signature of a failure has only the
    secret's name.
    """
    knows_missed_profiles: bool = False
    """If this is false or absent, the file accepts the note `profiles`, which its release could not have listed."""

    def find(self, row: Row, signature: Signature | None) -> list[AcceptedFailure]:
        """Return the entries that accept the failure of `row` with this signature.

        A legacy signature accepts every violation that its check found, because earlier releases stopped at the first.
        Unless `every_check` is set, the run's first legacy signature also accepts the failures of its other checks.
        Earlier releases reported a crash only as a failure to recover from it, so that also accepts the crash.
        """
        if signature is None:
            return []
        legacy = row.legacy_signatures or [failure for failure in row.failures if failure is not None]
        covering = (
            [legacy_signature for legacy_signature in legacy if legacy_signature.checker == signature.checker]
            if self.every_check
            else sorted(legacy, key=lambda first: first.checker == "exits")[:1]  # it used to come after the others
        )
        recovery = [failure for failure in row.failures if failure and is_recovery_failure_of_crash(failure, signature)]
        former = [] if self.exact_signatures else _list_former_signatures(row, signature)
        inherited = [entry for failure in recovery for entry in self.find(row, failure)]
        return [
            entry
            for entry in self.failures
            if (
                self._is_same(signature, entry.signature)
                or (entry.is_legacy and any(self._is_same(each, entry.signature) for each in covering))
                or is_recovery_failure_of_crash(entry.signature, signature)
                or is_special_case(signature, entry.signature)
                or (not self.names_dirty_reads and was_named(signature, entry.signature))
                or any(self._is_same(each, entry.signature) for each in former)
                or entry in inherited
            )
            and entry.applies_to(row)
        ]

    def _is_same(self, failure: Signature, accepted: Signature) -> bool:
        if differs_in_secrets(failure, accepted):
            return not self.hides_secrets or without_names(str(failure)) == without_names(str(accepted))
        return failure == accepted

    def accepts(self, row: Row, signature: Signature | None) -> bool:
        """Return whether any entry accepts the failure of `row` with this signature."""
        return bool(self.find(row, signature))

    def accepts_exactly(self, row: Row) -> bool:
        """Return whether every failure of the run has its own entry, without relying on a legacy signature."""
        return all(any(not entry.is_legacy for entry in self.find(row, failure)) for failure in row.failures)

    def accepts_warning(self, row: Row, warning: WarningRow) -> bool:
        """Return whether the baseline accepts this warning of the run."""
        is_newer_than_file = warning.name == MISSED_PROFILES and not self.knows_missed_profiles
        return is_newer_than_file or self.lists_warning(row, warning)

    def lists_warning(self, row: Row, warning: WarningRow) -> bool:
        """Return whether any entry accepts this warning of the run."""
        return any(entry.accepts(row, warning) for entry in self.warnings)

    def find_unused_warnings(self, rows: Sequence[Row]) -> list[AcceptedWarning]:
        """Do what `find_unused` does for the warnings that may mean damage. An outdated note hides no damage."""
        distinct = {(row.cell, row.spellings) for row in rows}
        tested = [each for each in self.warnings if any(each.scope.includes(*test) for test in distinct)]
        damage = [(row, warning) for row in rows for warning in row.list_warnings() if warning.may_be_damage]
        return [each for each in tested if each.may_be_damage and not any(each.accepts(*pair) for pair in damage)]

    def find_unused(self, rows: Sequence[Row]) -> list[AcceptedFailure]:
        """Return the entries that match no failure in `rows`, except entries whose scope was not tested."""
        used = {entry for row in rows for failure in row.failures for entry in self.find(row, failure)}
        distinct = {(row.cell, row.spellings): row for row in rows}.values()
        tested = [entry for entry in self.failures if entry.scope is None or any(map(entry.applies_to, distinct))]
        return sorted(set(tested) - used, key=_build_sort_key)


def _list_former_signatures(row: Row, signature: Signature) -> list[Signature]:
    """Return the other signatures under which earlier releases would have listed this failure of the run.

    They may have blamed a later crash point. They also ended the audit at the first kind of operation that was refused.
    """
    former = [old for new, old in row.former_signatures if new == signature]
    first = next((failure for failure in row.failures if failure and failure.checker == RECOVERY), signature)
    rules = {re.sub(_KIND_OF_OPERATION, "", failure.rule) for failure in (first, signature)}
    if signature.checker == RECOVERY and signature != first and len(rules) == 1:
        former += [first, *_list_former_signatures(row, first)]
    return former


EMPTY_BASELINE = Baseline(
    SCHEMA,
    every_check=True,
    names_dirty_reads=True,
    exact_signatures=True,
    hides_secrets=True,
    knows_missed_profiles=True,
)


def read_baseline(path: Path) -> Baseline:
    """Read a baseline file. Raises `UsageError` if it is unreadable, malformed or of another schema."""
    hint = "create one with splitbrain gate --write-baseline"
    try:
        content = untrusted.read(path, follow=True)
    except BadRecord as error:
        raise UsageError(f"--baseline {error}; {hint}") from None
    try:
        baseline = untrusted.decode(path, content, Baseline)
    except BadRecord as error:
        raise UsageError(f"--baseline {path}: not a baseline ({error.reason}); {hint}") from None
    if baseline.baseline != SCHEMA:
        raise UsageError(
            f"--baseline {path}: written by splitbrain {short(baseline.version)} with schema {baseline.baseline}; "
            f"this version reads schema {SCHEMA}"
        )
    return baseline


def write_baseline(path: Path, rows: Iterable[Row], previous: Baseline = EMPTY_BASELINE) -> Baseline:
    """Write and return a baseline that accepts the failures and warnings of `rows`, and the entries of `previous`.

    A legacy entry that matches a run is replaced by that run's failures, which inherit its note. So is an entry that
    has a secret. Raises `UsageError` if the file is not writable.
    """
    rows = list(rows)
    added: list[AcceptedFailure] = []
    replaced: set[AcceptedFailure] = set()
    used: set[AcceptedFailure] = set()
    for row in rows:
        for signature in filter(None, row.failures):
            matches = previous.find(row, signature)
            former = _list_former_signatures(row, signature)
            outdated = [entry for entry in matches if entry.is_legacy or differs_in_secrets(signature, entry.signature)]
            current = [entry for entry in matches if entry not in outdated and entry.signature not in former]
            if all(was_named(signature, entry.signature) for entry in current):
                note = next((entry.note for entry in matches if entry.note), "")
                added.append(
                    AcceptedFailure(signature, note, Scope.from_cell(row.cell), legacy=not row.legacy_signatures)
                )
            replaced.update(outdated)
            used.update(matches)
    unchanged = [entry for entry in previous.failures if entry not in replaced]
    distinct = {(entry.signature, entry.scope, entry.legacy): entry for entry in [*added, *unchanged]}
    failures = sorted(distinct.values(), key=_build_sort_key)
    hides_secrets = previous.hides_secrets or used >= set(previous.failures)  # an unused entry may have a secret
    warnings = _accept_warnings(rows, previous)
    baseline = msgspec.structs.replace(
        EMPTY_BASELINE, failures=failures, warnings=warnings, hides_secrets=hides_secrets
    )
    try:
        save(path, baseline)
    except EnvironmentFailure as failure:
        raise UsageError(f"--write-baseline {path}: {failure}; name a writable file") from None
    return baseline


def _accept_warnings(rows: Sequence[Row], previous: Baseline) -> list[AcceptedWarning]:
    new = [(row, warning) for row, warning in list_warnings(rows) if not previous.lists_warning(row, warning)]
    added = {AcceptedWarning(warning.name, warning.may_be_damage, Scope.from_cell(row.cell)) for row, warning in new}
    return sorted({*previous.warnings, *added}, key=str)


def _build_sort_key(entry: AcceptedFailure) -> tuple[Signature, str, bool]:
    return entry.signature, str(entry.scope), entry.legacy
