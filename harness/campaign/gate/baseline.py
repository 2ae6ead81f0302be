"""The baseline: a file of known, accepted failures and warnings, and the rules that match runs against it.

An entry accepts its own signature, in its own scope, after the faults that it lists.

An entry is *old* if it lacks a scope or its faults, or was written by another version. The failure that it was written
for may have another signature by now, and then fails the gate. `Baseline.find_successions` guesses which failure that
is. The guess only decides where `write_baseline` puts the entry's note, and whether the gate suggests a rewrite.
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
from splitbrain.harness.failures.preceding import ANY_FAULT, Kinds, describe_kinds, find_kinds
from splitbrain.harness.failures.signature import Signature, is_same_failure
from splitbrain.harness.failures.titles import is_exit_symptom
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


_Key = tuple[Signature, Scope]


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
    faults: tuple[Kinds, ...] | msgspec.UnsetType = msgspec.UNSET
    """The lists of kinds of fault after which the failure is accepted. All kinds of one list must have begun before the
    failure. An empty list accepts the failure even without a fault, and the kind `any` stands for any fault. An entry
    without this field accepts only the runs of earlier releases, which did not record their faults either.
    """

    def applies_to(self, row: Row) -> bool:
        """Return whether the entry has a scope that includes the run."""
        return self.scope is not None and self.scope.includes(row.cell, row.spellings)

    def names(self, failure: Signature) -> bool:
        """Return whether the entry has this signature."""
        return is_same_failure(failure, self.signature)

    def allows(self, kinds: Kinds | None) -> bool:
        """Return whether the entry accepts its failure after these kinds of fault, which may not have been recorded."""
        if kinds is None:
            return True
        preceding = {*kinds, ANY_FAULT} if kinds else set()
        return any(preceding.issuperset(listed) for listed in self.faults or ())

    def reveals_secret_of(self, failure: Signature) -> bool:
        """Return whether the entry has other words only where the failure has the placeholders of secrets."""
        return not self.names(failure) and could_stand_for(str(failure), str(self.signature))

    def __str__(self) -> str:
        signature = find_given_secrets().hide(str(self.signature))  # the file may have a secret itself
        if self.scope is None:
            return f"{signature}, in no scope and so in no run"
        circumstances = " or ".join(short(describe_kinds(kinds)) for kinds in self.faults or ())
        return f"{signature} in {self.scope}" + (f", {circumstances}" if circumstances else "")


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
        """Return the entries for the failure of `row` with this signature, whatever faults they list."""
        if signature is None:
            return []
        return [entry for entry in self.failures if entry.names(signature) and entry.applies_to(row)]

    def accepts(self, row: Row, signature: Signature | None) -> bool:
        """Return whether any entry accepts the failure of `row` with this signature."""
        kinds = find_kinds(row.preceding_faults, signature) if signature else None
        return any(entry.allows(kinds) for entry in self.find(row, signature))

    def find_extensible(self, row: Row, signature: Signature) -> AcceptedFailure | None:
        """Return the entry that would accept the failure if it listed the failure's faults too, if there is one."""
        return next((entry for entry in self.find(row, signature) if entry.faults is not msgspec.UNSET), None)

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
        is_other_version = self.version != VERSION
        old = [entry for entry in self.failures if is_other_version or not (entry.scope and entry.faults)]
        return [
            Succession(row, failure, entry)
            for entry in old
            for row, failure in _select_resembling(failures, entry, is_other_version)
            if not self.accepts(row, failure) and not self.find_extensible(row, failure)
        ]


def _list_failures(rows: Iterable[Row]) -> list[_RunFailure]:
    return [(row, failure) for row in rows for failure in row.failures if failure is not None]


def _select_resembling(
    failures: Sequence[_RunFailure], entry: AcceptedFailure, is_other_version: bool
) -> list[_RunFailure]:
    """Return the failures that have the entry's signature or, if there are none, all failures of the entry's check.

    For example, a stale read and a lost write both resemble the entry `no order explains it`, but only the stale read
    resembles the entry `stale read`. If the entry has a scope, failures outside that scope do not count. A `legacy`
    entry with a scope accepts its own signature, so it always resembles the other failures of its check.

    An entry that lacks only its faults, and that this version has already rewritten, resembles only its own signature.
    """
    if entry.scope is not None:
        failures = [(row, failure) for row, failure in failures if entry.applies_to(row)]
    same = [(row, failure) for row, failure in failures if entry.names(failure) or entry.reveals_secret_of(failure)]
    may_be_renamed = is_other_version or entry.legacy or not entry.scope or is_exit_symptom(entry.signature.rule)
    if not may_be_renamed or (same and not (entry.legacy and entry.scope)):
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
    """Return the entries of the previous baseline, extended or replaced, and an entry for each further failure."""
    notes, replaced = _hand_over_notes(previous.find_successions(rows))
    kept = {entry: replace(entry, legacy=msgspec.UNSET) for entry in previous.failures if entry not in replaced}
    added: dict[_Key, AcceptedFailure] = {}
    for row, failure in _list_failures(rows):
        if previous.accepts(row, failure):
            continue
        kinds = find_kinds(row.preceding_faults, failure)
        if (entry := previous.find_extensible(row, failure)) in kept:
            kept[entry] = _add_faults(kept[entry], kinds)
        else:
            key = failure, Scope.from_cell(row.cell)
            added[key] = _add_faults(added.get(key) or AcceptedFailure(failure, "; ".join(notes[key]), key[1]), kinds)
    return sorted({*added.values(), *kept.values()}, key=_build_sort_key)


def _hand_over_notes(successions: Sequence[Succession]) -> tuple[defaultdict[_Key, list[str]], set[AcceptedFailure]]:
    """Return the notes that each new entry inherits, and the old entries that the new entries replace."""
    notes = defaultdict[_Key, list[str]](list)
    replaced = set()
    for row, failure, entry in successions:
        inherited = notes[failure, Scope.from_cell(row.cell)]
        is_same = entry.names(failure) or entry.reveals_secret_of(failure)
        # A mere resemblance must not make a new bug look as if someone had seen it.
        note = entry.note if is_same else f"{entry.note} (copied from a similar entry)"
        if entry.note and note not in inherited:
            inherited.append(note)
        # Any other entry stays, since it may be for a rare failure that these runs did not have.
        has_got_title = not entry.faults and is_exit_symptom(entry.signature.rule)
        if is_same or has_got_title:
            replaced.add(entry)
    return notes, replaced


def _add_faults(entry: AcceptedFailure, kinds: Kinds | None) -> AcceptedFailure:
    """Return the entry with a further list of kinds, and without the lists that a shorter list makes needless."""
    if kinds is None:
        return entry
    lists = {*(entry.faults or ()), kinds}
    needed = [listed for listed in lists if not any({*other} < {*listed} for other in lists)]
    return replace(entry, faults=tuple(sorted(needed)))


def _accept_warnings(rows: Sequence[Row], previous: Baseline) -> list[AcceptedWarning]:
    new = [(row, warning) for row, warning in list_warnings(rows) if not previous.accepts_warning(row, warning)]
    added = {AcceptedWarning(warning.name, warning.may_be_damage, Scope.from_cell(row.cell)) for row, warning in new}
    return sorted({*previous.warnings, *added}, key=str)


def _build_sort_key(entry: AcceptedFailure) -> tuple[Signature, str, str]:
    return entry.signature, str(entry.scope), entry.note
