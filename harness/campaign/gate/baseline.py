"""The baseline: a file of known, accepted failures and warnings, and the rules that match runs against it.

An entry accepts its own signature, in its own scope. The age of the file changes nothing about that.

An entry is *old* if it has no scope, is marked as `legacy`, or was written by another version. The failure that it was
written for may have another signature by now, and then fails the gate. `Baseline.find_successions` guesses which
failure that is. The guess only decides where `write_baseline` puts the entry's note, and whether the gate suggests a
rewrite.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.harness.campaign.warnings import list_warnings
from splitbrain.harness.definition.options import hide_option
from splitbrain.harness.definition.spellings import Spellings
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import Signature, is_recovery_failure_of_crash, is_same_failure
from splitbrain.harness.gaps import WarningRow
from splitbrain.harness.outputs import open_output
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.hiding import find_given_secrets
from splitbrain.harness.safety.placeholders import could_stand_for, without_names
from splitbrain.harness.safety.untrusted import BadRecord, Integer
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.version import VERSION

SCHEMA = 1

_UNDERSCORE_INSENSITIVE_SYSTEMS = frozenset({"raft"})
"""Frozen for existing files: the systems for which a scope treats `snapshot_entries` and `snapshot-entries` as equal.

Stored baselines and rows contain the tuning as the user typed it, and do not record that the system accepts both forms.
Dropping the rule would reject failures that they accept, and applying it to all systems would accept additional ones.
"""

_RunFailure = tuple[Row, Signature]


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
    """Where the failure is accepted. An entry without a scope accepts nothing."""
    legacy: bool | msgspec.UnsetType = msgspec.UNSET
    """True if the entry was written for all violations of its check in a run. It still accepts only its own signature,
    but a rewrite copies its note to the other violations.
    """

    def applies_to(self, row: Row) -> bool:
        """Return whether the entry has a scope that includes the run."""
        return self.scope is not None and self.scope.includes(row.cell, row.spellings)

    def names(self, failure: Signature) -> bool:
        """Return whether the entry is for this failure. An entry for not recovering from a crash names the crash."""
        return is_same_failure(failure, self.signature) or is_recovery_failure_of_crash(self.signature, failure)

    def reveals_secret_of(self, failure: Signature) -> bool:
        """Return whether the entry has other words only where the failure has the placeholders of secrets."""
        return not self.names(failure) and could_stand_for(str(failure), str(self.signature))

    def __str__(self) -> str:
        signature = find_given_secrets().hide(str(self.signature))  # the file may have a secret itself
        return f"{signature} in {self.scope}" if self.scope else f"{signature}, in no scope and so in no run"


class Succession(NamedTuple):
    """A failure of a run that no entry accepts, and an old entry that it resembles."""

    row: Row
    failure: Signature
    entry: AcceptedFailure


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
    warnings: Sequence[AcceptedWarning] = ()
    """The warnings that are accepted."""

    def find(self, row: Row, signature: Signature | None) -> list[AcceptedFailure]:
        """Return the entries that accept the failure of `row` with this signature."""
        if signature is None:
            return []
        return [entry for entry in self.failures if entry.names(signature) and entry.applies_to(row)]

    def accepts(self, row: Row, signature: Signature | None) -> bool:
        """Return whether any entry accepts the failure of `row` with this signature."""
        return bool(self.find(row, signature))

    def accepts_warning(self, row: Row, warning: WarningRow) -> bool:
        """Return whether any entry accepts this warning of the run."""
        return any(entry.accepts(row, warning) for entry in self.warnings)

    def find_unused_warnings(self, rows: Sequence[Row]) -> list[AcceptedWarning]:
        """Do what `find_unused` does for the warnings that may mean damage. An outdated note hides no damage."""
        distinct = {(row.cell, row.spellings) for row in rows}
        tested = [each for each in self.warnings if any(each.scope.includes(*test) for test in distinct)]
        damage = [(row, warning) for row in rows for warning in row.list_warnings() if warning.may_be_damage]
        return [each for each in tested if each.may_be_damage and not any(each.accepts(*pair) for pair in damage)]

    def find_unused(self, rows: Sequence[Row]) -> list[AcceptedFailure]:
        """Return the entries whose failure did not occur in `rows`, without secrets, to be shown to the user.

        An entry is left out if its scope was not tested, or if its failure may have occurred under another signature.
        """
        failures = _list_failures(rows)
        distinct = {(row.cell, row.spellings): row for row in rows}.values()
        tested = {entry for entry in self.failures if entry.scope is None or any(map(entry.applies_to, distinct))}
        used = {entry for row, failure in failures for entry in self.find(row, failure)}
        resembled = {succession.entry for succession in self.find_successions(rows)}
        # The run knew these secrets, but this process may not, and so could not hide them.
        signatures = {failure for _, failure in failures}
        revealing = {entry for entry in tested if any(map(entry.reveals_secret_of, signatures))}
        unused = sorted(tested - used - resembled - revealing, key=_build_sort_key)
        return find_given_secrets().hide_in(unused)

    def find_successions(self, rows: Sequence[Row]) -> list[Succession]:
        """Return each failure in `rows` that is not accepted, with each old entry that it resembles."""
        failures = _list_failures(rows)
        old = [entry for entry in self.failures if entry.scope is None or entry.legacy or self.version != VERSION]
        return [
            Succession(row, failure, entry)
            for entry in old
            for row, failure in _select_resembling(failures, entry)
            if not self.accepts(row, failure)
        ]


def _list_failures(rows: Iterable[Row]) -> list[_RunFailure]:
    return [(row, failure) for row in rows for failure in row.failures if failure is not None]


def _select_resembling(failures: Sequence[_RunFailure], entry: AcceptedFailure) -> list[_RunFailure]:
    """Return the failures that have the entry's signature or, if there are none, all failures of the entry's check.

    For example, a stale read and a lost write both resemble the entry `no order explains it`, but only the stale read
    resembles the entry `stale read`. If the entry has a scope, failures outside that scope do not count. A `legacy`
    entry with a scope accepts its own signature, so it always resembles the other failures of its check.
    """
    if entry.scope is not None:
        failures = [(row, failure) for row, failure in failures if entry.applies_to(row)]
    same = [(row, failure) for row, failure in failures if entry.names(failure) or entry.reveals_secret_of(failure)]
    if same and not (entry.legacy and entry.scope):
        return same
    return [(row, failure) for row, failure in failures if failure.checker == entry.signature.checker]


EMPTY_BASELINE = Baseline(SCHEMA)


def read_baseline(path: Path) -> Baseline:
    """Read a baseline file. Raises `UsageError` if it is unreadable, malformed or of an unknown schema."""
    return _read(path, "--baseline", "create one with splitbrain gate --write-baseline")


def read_if_present(path: Path) -> Baseline:
    """Read the file that is to be written, which may be absent or empty. Raises `UsageError` if it is no baseline."""
    if not _has_content(path):
        return EMPTY_BASELINE
    return _read(path, "--write-baseline", "repair it, or name another file")


def _has_content(path: Path) -> bool:
    return os.path.exists(path) and (not path.is_file() or path.stat().st_size > 0)


def _read(path: Path, flag: str, hint: str) -> Baseline:
    try:
        content = untrusted.read(path, follow=True)
    except BadRecord as error:
        raise UsageError(f"{flag} {error}; {hint}") from None
    try:
        baseline = untrusted.decode(path, content, Baseline)
    except BadRecord as error:
        raise UsageError(f"{flag} {path}: not a baseline ({error.reason}); {hint}") from None
    if baseline.baseline != SCHEMA:
        raise UsageError(
            f"{flag} {path}: written by splitbrain {short(baseline.version)} with schema {baseline.baseline}; "
            f"this version reads schema {SCHEMA}"
        )
    return baseline


def write_baseline(path: Path, rows: Iterable[Row], also: Baseline = EMPTY_BASELINE) -> Baseline:
    """Add the failures and warnings of `rows`, and the entries of `also`, to a file. Return its new baseline.

    A new entry gets the notes of the old entries that its failure resembles, marked as copies unless the signature is
    the same. Raises `UsageError` if the file is no baseline, or is not writable.
    """
    rows = list(rows)
    previous = _combine(read_if_present(path), also)
    baseline = Baseline(SCHEMA, _accept_failures(rows, previous), warnings=_accept_warnings(rows, previous))
    document = msgspec.to_builtins(baseline)
    if _has_content(path):
        stored = msgspec.json.decode(untrusted.read(path, follow=True))
        document = _keep_own_fields(stored, baseline, previous.find_successions(rows))
    try:
        with open_output(path.resolve()) as file:
            file.write(msgspec.json.format(msgspec.json.encode(document), indent=2) + b"\n")
    except OSError as error:
        raise UsageError(f"--write-baseline {path}: {error.strerror}; name a writable file") from None
    return baseline


def _combine(first: Baseline, second: Baseline) -> Baseline:
    """Return a baseline with the entries of both. It is of another version if either is."""
    version = second.version if first.version == VERSION else first.version
    failures = [*dict.fromkeys([*first.failures, *second.failures])]
    return Baseline(SCHEMA, failures, version, [*first.warnings, *second.warnings])


def _keep_own_fields(stored: dict[str, Any], baseline: Baseline, successions: Sequence[Succession]) -> dict[str, Any]:
    """Return the baseline as JSON, with the fields that the user has added to the stored file and to its failures."""
    own = defaultdict[tuple[Signature, Scope | None], dict[str, Any]](dict)
    for fields in stored.get("failures", ()):
        entry = msgspec.convert(fields, AcceptedFailure)
        added = {name: value for name, value in fields.items() if name not in AcceptedFailure.__struct_fields__}
        own[entry.signature, entry.scope] |= added
    for row, failure, entry in successions:
        if entry.names(failure) or entry.reveals_secret_of(failure):  # the new entry replaces the old one
            own[failure, Scope.from_cell(row.cell)] |= own[entry.signature, entry.scope]
    failures = [msgspec.to_builtins(entry) | own[entry.signature, entry.scope] for entry in baseline.failures]
    return {**stored, **msgspec.to_builtins(baseline), "failures": failures}


def _accept_failures(rows: Sequence[Row], previous: Baseline) -> list[AcceptedFailure]:
    notes: dict[tuple[Signature, Scope], list[str]] = {}
    for row, failure in _list_failures(rows):
        if not previous.accepts(row, failure):
            notes[failure, Scope.from_cell(row.cell)] = []

    replaced = set()
    for row, failure, entry in previous.find_successions(rows):
        inherited = notes[failure, Scope.from_cell(row.cell)]
        is_same = entry.names(failure) or entry.reveals_secret_of(failure)
        # A mere resemblance must not make a new bug look as if someone had seen it.
        note = entry.note if is_same else f"{entry.note} (copied from a similar entry)"
        if entry.note and note not in inherited:
            inherited.append(note)
        # Any other entry stays, since it may be for a rare failure that these runs did not have.
        if is_same:
            replaced.add(entry)

    added = {AcceptedFailure(failure, "; ".join(texts), scope) for (failure, scope), texts in notes.items()}
    kept = {replace(entry, legacy=msgspec.UNSET) for entry in previous.failures if entry not in replaced}
    return sorted(added | kept, key=_build_sort_key)


def _accept_warnings(rows: Sequence[Row], previous: Baseline) -> list[AcceptedWarning]:
    new = [(row, warning) for row, warning in list_warnings(rows) if not previous.accepts_warning(row, warning)]
    added = {AcceptedWarning(warning.name, warning.may_be_damage, Scope.from_cell(row.cell)) for row, warning in new}
    return sorted({*previous.warnings, *added}, key=str)


def _build_sort_key(entry: AcceptedFailure) -> tuple[Signature, str, str]:
    return entry.signature, str(entry.scope), entry.note
