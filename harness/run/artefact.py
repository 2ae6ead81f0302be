"""Artefacts: everything that is needed to reproduce a failure, in one small file.

An artefact outlives the version that made it. So its first two fields, the format and that version, are read before
the rest is trusted: a later version may have changed it.

Not responsible for replaying it (`harness.run.replay`).
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, TypeVar

import msgspec

from splitbrain.checkers.formats import jsonl
from splitbrain.checkers.formats.files import open_binary
from splitbrain.checkers.history import Event
from splitbrain.harness import untrusted_files
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.explicit_schedule import Schedule, recorded
from splitbrain.harness.run.judge import Results
from splitbrain.harness.signature import Signature, signature_of
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.test import Test
from splitbrain.harness.untrusted_files import BadRecord, Integer, NotOfThatShape
from splitbrain.harness.version import VERSION

FORMAT = 2
"""Format 2 added the operations of a test. Every artefact of format 1 is also one of format 2."""

Version = Annotated[str, msgspec.Meta(max_length=200)]

T = TypeVar("T")


class _Head(msgspec.Struct, frozen=True):
    """The fields that every format has."""

    format: Integer
    version: str


class Artefact(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A run, reduced to what reproduces it.

    `schedule` has the faults that took place, as requested and as resolved. In the simulator the definition alone, with
    its seed, repeats the run. `failure` is the signature of the violation; None if there was none. `digest` is None for
    a run on real nodes.
    """

    format: Integer
    version: Version
    seed: Integer
    failure: Signature | None
    digest: str | None
    definition: Test
    schedule: Schedule


class OtherVersion(UsageError):  # noqa: N818 - as its base class
    """This version cannot read or run what another one recorded; the message names both."""


def artefact_of(test: Test, results: Results | None, events: Sequence[Event]) -> Artefact:
    """Return the artefact of a run; a run that was killed has no results."""
    return Artefact(
        format=FORMAT,
        version=test.version,
        seed=test.seed,
        failure=failure_of(results) if results else None,
        digest=results.digest if results else None,
        definition=test,
        schedule=recorded(events, test.lasting, results.began_ns if results else None),
    )


def failure_of(results: Results) -> Signature | None:
    """Return the signature of the first violated check; None if none was."""
    return next((signature_of(name, check) for name, check in results.failed_checks.items()), None)


def read_artefact(path: Path) -> Artefact:
    """Return the artefact in a file, or of a run, which need not have failed.

    Raises `UsageError` if it is not one, `OtherVersion` if another version wrote it in a format of its own.
    """
    run = None
    if path.is_dir():
        run = RunDirectory(path.parent.parent, path)
        if not run.artefact.exists():
            return _of_run(run)
        path = run.artefact
    content = _content(path, named=run is None)
    try:
        head = untrusted_files.decode(path, content, _Head)
    except BadRecord as error:
        raise UsageError(f"{path}: not an artefact: {error.reason}; {_HINT}") from error
    if not 1 <= head.format <= FORMAT:
        raise OtherVersion(
            f"{path}: made by splitbrain {short(head.version, 40)} in format {head.format}; "
            f"this is splitbrain {VERSION}, which reads formats 1 to {FORMAT}"
        )
    artefact = _decoded(path, content, Artefact, head.version)
    artefact = msgspec.structs.replace(artefact, definition=_renamed(artefact.definition, content))
    if artefact.seed != artefact.definition.seed:
        raise UsageError(f"{path}: its seed differs from that of its definition; {_HINT}")
    return artefact


_HINT = "give the artefact.json of a failed run, or the directory of any run"


def _of_run(run: RunDirectory) -> Artefact:
    """Return the artefact of a run that has none because it did not fail, or was killed."""
    if not run.definition.exists():
        raise UsageError(f"{run.path}: not a run; {_HINT}")
    content = _content(run.definition)
    test = _renamed(_decoded(run.definition, content, Test), content)
    results = _decoded(run.results, _content(run.results), Results, test.version) if run.results.exists() else None
    untrusted_files.require_file(run.history)
    with open_binary(run.history) as lines:
        events = [event for _, event in jsonl.events(lines, str(run.history), "drop")]
    return artefact_of(test, results, events)


def _renamed(test: Test, content: bytes) -> Test:
    """Return the test under today's names: 0.1.0, which recorded no system, called `cas-register` `register`."""
    return test if b'"system"' in content else msgspec.structs.replace(test, workload="cas-register")


def _content(path: Path, named: bool = False) -> bytes:
    """Return the content of a file; only one that the user `named` may be a symbolic link."""
    try:
        return untrusted_files.read(path, follow=named)
    except BadRecord as error:
        raise UsageError(f"{error}; {_HINT}") from error


def _decoded(path: Path, content: bytes, kind: type[T], version: str = "") -> T:
    try:
        return untrusted_files.decode(path, content, kind)
    except NotOfThatShape as error:
        made_by = f"made by splitbrain {short(version, 40)}, " if version else ""
        raise OtherVersion(f"{path}: {made_by}which splitbrain {VERSION} cannot read: {error.reason}") from error
    except BadRecord as error:
        raise UsageError(f"{error}; {_HINT}") from error
