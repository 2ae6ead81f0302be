"""Run a test in the guest, and save what comes back as an ordinary run; see `run.wrapper`."""

from __future__ import annotations

import shutil
import tarfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.history import Event
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.builder import format_command
from splitbrain.harness.definition.profiles import POINT_PROFILES
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.digest import Digest
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nemesis.player import estimate_longest_round_s
from splitbrain.harness.run.environment import require_possible
from splitbrain.harness.run.files import violation_marker
from splitbrain.harness.run.launch import settle_timeouts
from splitbrain.harness.run.runner import save_results
from splitbrain.harness.run.wrapper import Inspected, Inspection, Wrapper
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.hiding import find_given_secrets
from splitbrain.harness.safety.references import read_variables
from splitbrain.harness.store import ARTEFACT, DEFINITION, RESULTS, RunDirectory, Say, save
from splitbrain.harness.stored_runs.logs import list_logs
from splitbrain.harness.systems.checks import sum_check_timeouts
from splitbrain.harness.vm import machine, mailbox
from splitbrain.harness.vm.contents import Contents
from splitbrain.harness.vm.doubts import account_for_guest, describe_missing_files
from splitbrain.harness.vm.image import checksum, ensure_image
from splitbrain.harness.vm.needs import Needs, find_needs, normalize

_REPORT_INTERVAL_S = 10.0


class _Outcome(NamedTuple):
    """The outcome of one run of the guest.

    `answer` is what the guest said last: empty, unless it stopped for an inspection.
    """

    needs: Needs
    versions: Mapping[str, str]
    answer: str
    results: bytes


class VirtualMachine:
    inner = "local"
    slowdown = 8.0

    def run(self, test: Test, directory: RunDirectory, say: Say) -> Results:
        require_possible(test)
        # In the guest, a preload of a few seconds always reaches the same number, and any other test gives another run.
        test = settle_timeouts(test.as_drawn, test.new_system())
        save(directory.definition, test)
        directory.history.touch()
        if test.profile in POINT_PROFILES:
            say("the store's record of crash points is not used, so that the seed alone decides the run")

        outcome = _execute(test, directory.path, say)
        results = _decode_results(outcome.results, directory)
        events = msgspec.json.Decoder(Event).decode_lines(directory.history.read_bytes())
        secrets = find_given_secrets(test.client, test.tuning)
        results = replace(
            account_for_guest(test, results, events, directory.path, outcome.needs),
            digest=_compute_digest(directory),
            versions=outcome.versions,
            version=test.version,
            command=secrets.hide_command(format_command(test, str(directory.path))),
            tested=test.tested,
            spellings=test.spellings(),
        )
        if results.verdict is Verdict.INVALID:
            violation_marker.mark(directory.path)
        save_results(test, results, events, directory, say)
        return results

    def inspect(self, test: Test, inspection: Inspection, files: Path, say: Say) -> Inspected:
        outcome = _execute(settle_timeouts(test.as_drawn, test.new_system()), files, say, inspection)
        if not outcome.answer:
            return Inspected(None, None, outcome.versions)
        stopped_ns, status = msgspec.json.decode(outcome.answer)
        return Inspected(stopped_ns, status, outcome.versions)


VM: Wrapper = VirtualMachine()


def _decode_results(encoded: bytes, directory: RunDirectory) -> Results:
    """Return the guest's results, with the run's directory on this machine in place of that in the guest."""
    if not encoded:
        raise EnvironmentFailure("splitbrain ended in the guest without results")
    escaped_path = msgspec.json.encode(str(directory.path))[1:-1]  # without the quotes
    return untrusted.decode(directory.results, encoded.replace(mailbox.RUN.encode(), escaped_path), Results)


def _execute(test: Test, files: Path, say: Say, inspection: Inspection | None = None) -> _Outcome:
    """Run the guest, and copy its files. Raises the `UsageError` or `EnvironmentFailure` that ended its harness."""
    normalized = normalize(test)
    referenced = read_variables(f"{test.client or ''} {test.tuning or ''}")
    needs = find_needs(normalized)
    needs = replace(needs, variables=needs.variables | referenced)
    image = ensure_image(needs, say)
    job = mailbox.Job(normalized, needs.directory, needs.variables, _compute_patience_s(test))
    passed = ", ".join(needs.variables) or "none"
    say(f"{test.name}, seed {test.seed}: {test.time_limit_s:g} s; of the shell's variables, it gets {passed}")

    try:
        with scratch_directory() as scratch:
            _fill_mailbox(scratch, job, inspection, needs)
            said = _run_guest(image.directory, scratch, files, say)
            results = _empty_mailbox(scratch, files)
    except (OSError, ValueError, msgspec.DecodeError) as error:
        raise EnvironmentFailure(f"files cannot be exchanged with the guest: {error}") from None

    if problem := said.get("refused") or said.get("failed"):
        if missing := describe_missing_files(problem, needs):
            problem += f"; {missing}"
        raise UsageError(problem) if "refused" in said else EnvironmentFailure(problem)
    return _Outcome(needs, {**image.versions, **_identify_inputs(job)}, said["done"], results)


def _compute_patience_s(test: Test) -> float:
    """Return a generous bound on how long the history may stay unchanged in a test that does not hang."""
    limits_s = test.time_limit_s + 2 * sum(test.timeouts) + test.check_limit_s
    return limits_s + estimate_longest_round_s(test.steps) + sum_check_timeouts(test.system_class)


def _identify_inputs(job: mailbox.Job) -> dict[str, str]:
    """Return checksums of what the run depends on besides its image, so that a replay can say what has changed."""
    variables = "none"
    if job.variables:
        values = checksum(job.variables)[:3]  # so short a checksum does not give a password away
        variables = " ".join([*job.variables, values])
    return {"options": checksum(job.test), "working directory": checksum(job.directory), "variables": variables}


def _fill_mailbox(scratch: Path, job: mailbox.Job, inspection: Inspection | None, needs: Needs) -> None:
    stop_ns = inspection.monotonic_ns if inspection else mailbox.NEVER
    with (scratch / "mailbox").open("wb") as box:
        box.write(mailbox.TIME.pack(stop_ns))
        mailbox.write(box, mailbox.JOB, job)
        if inspection is not None:
            _write_inspection(box, inspection, needs)


def _empty_mailbox(scratch: Path, files: Path) -> bytes:
    """Copy the guest's files to `files`, except those that the host writes itself. Return its results, if any."""
    diverted = {name: scratch / name for name in (DEFINITION, RESULTS, ARTEFACT)}
    diverted[RESULTS].touch()
    with (scratch / "mailbox").open("rb") as box:
        mailbox.unpack(box, files, diverted)
    return diverted[RESULTS].read_bytes()


def _run_guest(image: Path, scratch: Path, files: Path, say: Say) -> dict[mailbox.Kind, str]:
    """Resume the image's snapshot, and wait until the guest is done. Return its first message of each kind."""
    shutil.copyfile(image / "snapshot", scratch / "snapshot")  # QEMU writes to a snapshot when it loads it
    with machine.start_guest(image, scratch) as guest:
        guest.transfer_snapshot("loadvm")
        said = _follow(guest, files, say)
    for line in (scratch / "console").read_text(errors="replace").splitlines():
        say(line)  # what the adapter has printed
    return said


def _follow(guest: machine.Machine, files: Path, say: Say) -> dict[mailbox.Kind, str]:
    """Show the guest's notices and progress until it is done. Return its first message of each kind."""
    said: dict[mailbox.Kind, str] = {}
    reported_s = time.monotonic()
    for kind, text in guest.run():
        shown = text.replace(mailbox.RUN, str(files))
        said.setdefault(kind, shown)
        if kind == "done":
            break
        if kind == "lost":
            raise EnvironmentFailure(f"the guest's files cannot be copied: {text}; if they reach 1 GB, use --drop-data")
        if kind == "notice":
            say(shown)
        elif kind == "progress" and text and time.monotonic() - reported_s > _REPORT_INTERVAL_S:
            reported_s = time.monotonic()
            say(f"{text} s have passed in the guest")
    return said


def _write_inspection(box: BinaryIO, inspection: Inspection, needs: Needs) -> None:
    """Write the command and its programs. If those were in the image, they would change the run that is inspected."""
    contents = Contents()
    contents.add_shell(inspection.command, "/")
    contents.complete()
    request = mailbox.InspectionRequest(inspection, sorted(contents.program_directories), contents.generated)
    mailbox.write(box, mailbox.INSPECTION, request)

    box.seek(mailbox.ARCHIVE)
    with tarfile.open(fileobj=box, mode="w|") as archive:
        for path in sorted(contents.paths - {"/", *needs.paths}):
            archive.add(path, recursive=False)
    if box.tell() > mailbox.SIZE:
        raise UsageError("--exec: the files that the command names exceed 1 GB; name fewer")


def _compute_digest(directory: RunDirectory) -> str:
    digest = Digest()
    for path in [directory.history, *list_logs(directory.path)]:
        digest.add(path.read_bytes())
    return digest.text()
