"""Artefacts: small files that hold everything needed to reproduce a failure.

An artefact may be read by a different version than the one that wrote it. Its first two fields, the format and the
version, are therefore read first, before the rest is decoded.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from pathlib import Path
from typing import Annotated, TypeVar

import msgspec

from splitbrain.checkers.formats import jsonl
from splitbrain.checkers.formats.files import open_binary
from splitbrain.checkers.history import Event
from splitbrain.harness.checks.results import Results
from splitbrain.harness.cluster.ledger import EXITS, RECOVERY
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import Signature, signature_of
from splitbrain.harness.nemesis.explicit_schedule import Schedule, schedule_from_history
from splitbrain.harness.nemesis.history import list_closing_faults
from splitbrain.harness.nemesis.impact import omit_closing
from splitbrain.harness.nemesis.scenario import Scenario, join_rounds
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord, Integer, SchemaMismatch
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.version import VERSION

FORMAT = 2
"""Format 2 added the operations of a test. Every artefact of format 1 is also one of format 2."""

_MAX_REPLAYED_ROUNDS = 100

Version = Annotated[str, msgspec.Meta(max_length=200)]

T = TypeVar("T")


class _Header(msgspec.Struct, frozen=True):
    """The fields that every format has."""

    format: Integer
    version: str


class Artefact(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The part of a run that is needed to reproduce it."""

    format: Integer
    """The number of the file's format."""
    version: Version
    """The version of splitbrain."""
    seed: Integer
    """The seed of the run."""
    failure: Signature | None
    """The signature of the violation, if the run had a violation."""
    digest: str | None
    """The digest of the run. None unless the seed decides everything that happens in the run."""
    definition: Test
    """The test. In the simulator, the test with its seed is enough to repeat the run."""
    schedule: Schedule
    """The faults that were injected, both as they were asked for and as they were resolved to nodes."""
    versions: Mapping[str, str] | msgspec.UnsetType = msgspec.UNSET
    """The versions on which the digest of a program depends, such as the versions of Python and of the libraries."""
    scenario: Scenario | msgspec.UnsetType = msgspec.UNSET
    """The steps that repeat the last rounds, if their steps were chosen at random or wait for crash points."""
    names_dirty_reads: bool | msgspec.UnsetType = msgspec.UNSET
    """Not used."""
    has_titles: bool | msgspec.UnsetType = msgspec.UNSET
    """True if the `failure` is one of the checks `exits` and `recovery`. Without this field, such a failure may lack
    its title, which a replay then reads from the run's logs.
    """


class OtherVersion(UsageError):  # noqa: N818 - as its base class
    """The error for a record of another version that cannot be read or run. The message names both versions."""


def build_artefact(test: Test, results: Results | None, events: Sequence[Event]) -> Artefact:
    """Return the artefact of a run; a run that was killed has no results."""
    if test.draws_preload and results is not None:
        test = msgspec.structs.replace(test, preload=results.preloaded)
    closing = list_closing_faults(events)
    if closing and not test.closing_faults and not _precedes_closing_faults(results):
        # A schedule or a scenario that is made from this test has no profile, but must look at every copy too.
        test = msgspec.structs.replace(test, closing_faults=",".join(closing))
    failure = first_signature(results) if results else None
    return Artefact(
        format=FORMAT,
        version=test.version,
        seed=test.seed,
        failure=failure,
        digest=results.digest if results else None,
        definition=test,
        schedule=schedule_from_history(events, test.lasting, results.began_ns if results else None),
        versions=results.versions if results else msgspec.UNSET,
        scenario=_join_recorded_rounds(results) or msgspec.UNSET,
        has_titles=(failure is not None and failure.checker in (EXITS, RECOVERY)) or msgspec.UNSET,
    )


def _precedes_closing_faults(results: Results | None) -> bool:
    """Return whether the run had all of its failures before its closing faults, so that a replay needs none."""
    if results is None or not results.failed_checks:
        return False
    first_s = min((row.begin for row in results.faults if row.is_closing), default=0)
    periods = [failure.period for check in results.failed_checks.values() for failure in check.failures]
    return all(period is not None and period.end_s < first_s for period in periods)


def _join_recorded_rounds(results: Results | None) -> Scenario:
    """Return the steps of the last rounds. There are none if random faults followed the rounds."""
    if results is None or not results.rounds:
        return ()
    if any(row.begin > results.rounds[-1].end for row in omit_closing(results.faults)):
        return ()
    rounds = [steps for steps, _ in groupby(played.steps for played in results.rounds if played.steps)]
    return join_rounds(rounds[-_MAX_REPLAYED_ROUNDS:])


def first_signature(results: Results) -> Signature | None:
    """Return the signature of the first failed check, or None if no check failed."""
    return next(iter(list_failures(results)), None)


def list_failures(results: Results) -> list[Signature]:
    """Return the first signature of each failed check."""
    return [signature_of(name, check) for name, check in results.failed_checks.items()]


def read_artefact(path: Path) -> Artefact:
    """Read an artefact file, or the artefact of a run directory. The run need not have failed.

    Raises `UsageError` if the path is neither, and `OtherVersion` if the format is not supported. For a run without an
    artefact file, one is built from its other files.
    """
    run = None
    if path.is_dir():
        run = RunDirectory(path.parent.parent, path)
        if not run.artefact.exists():
            return _build_from_run_directory(run)
        path = run.artefact
    content = _read_bytes(path, follow_symlink=run is None)
    try:
        header = untrusted.decode(path, content, _Header)
    except BadRecord as error:
        raise UsageError(f"{path}: not an artefact: {error.reason}; {_PATH_HINT}") from error
    if not 1 <= header.format <= FORMAT:
        raise OtherVersion(
            f"{path}: made by splitbrain {short(header.version, 40)} in format {header.format}; "
            f"this is splitbrain {VERSION}, which reads formats 1 to {FORMAT}"
        )
    artefact = _decode(path, content, Artefact, header.version)
    artefact = msgspec.structs.replace(artefact, definition=_upgrade_workload_name(artefact.definition, content))
    if artefact.seed != artefact.definition.seed:
        raise UsageError(f"{path}: its seed differs from that of its definition; {_PATH_HINT}")
    return artefact


_PATH_HINT = "give the artefact.json of a failed run, or the directory of any run"


def _build_from_run_directory(run: RunDirectory) -> Artefact:
    """Return the artefact of a run that has none because it did not fail, or was killed."""
    if not run.definition.exists():
        raise UsageError(f"{run.path}: not a run; {_PATH_HINT}")
    content = _read_bytes(run.definition)
    test = _upgrade_workload_name(_decode(run.definition, content, Test), content)
    results = _decode(run.results, _read_bytes(run.results), Results, test.version) if run.results.exists() else None
    if not run.history.exists():
        raise UsageError(f"{run.path}: this run has neither a recorded failure nor a history; name a failed run")
    untrusted.require_file(run.history)
    with open_binary(run.history) as lines:
        events = [event for _, event in jsonl.parse_events(lines, str(run.history), "drop")]
    return build_artefact(test, results, events)


def _upgrade_workload_name(test: Test, content: bytes) -> Test:
    """Correct the workload of a test from 0.1.0, which recorded no system and called `cas-register` `register`."""
    return test if b'"system"' in content else msgspec.structs.replace(test, workload="cas-register")


def _read_bytes(path: Path, follow_symlink: bool = False) -> bytes:
    """Read an untrusted file. Only a path that the user named may be a symbolic link."""
    try:
        return untrusted.read(path, follow=follow_symlink)
    except BadRecord as error:
        raise UsageError(f"{error}; {_PATH_HINT}") from error


def _decode(path: Path, content: bytes, kind: type[T], version: str = "") -> T:
    """Decode a file that `version` wrote. Raises `OtherVersion` if its fields do not match, else `UsageError`."""
    try:
        return untrusted.decode(path, content, kind)
    except SchemaMismatch as error:
        made_by = f"made by splitbrain {short(version, 40)}, " if version else ""
        raise OtherVersion(f"{path}: {made_by}which splitbrain {VERSION} cannot read: {error.reason}") from error
    except BadRecord as error:
        raise UsageError(f"{error}; {_PATH_HINT}") from error
