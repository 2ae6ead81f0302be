"""The directory of a campaign: its definition, and a directory for each of its runs.

    STORE/<campaign>/campaign.json      the definition: plan, cells, seeds, shard; written once
    STORE/<campaign>/<job>/job.json     the run was started; written before it starts
    STORE/<campaign>/<job>/check.state  whether it has found a violation, in case it cannot save its results
    STORE/<campaign>/<job>/row.json     the run has ended, and how; written last
    STORE/<campaign>/<job>.2/           the second attempt, after the first was interrupted
    STORE/<campaign>/summary.json       what the campaign printed at its end
    STORE/<campaign>/report.md          the morning report
    STORE/<campaign>/report.html        the same as a page

These files are the only state: after a kill at any moment they say what is done and what was under way.
"""

from __future__ import annotations

import fcntl
import os
import random
import re
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Annotated, Any

import msgspec

from splitbrain.harness import untrusted_files
from splitbrain.harness.campaign.expand_plan import cells_of, jobs_of, seeds_of, shard_of
from splitbrain.harness.campaign.load_plan import load
from splitbrain.harness.campaign.plan import MOST_RUNS, NONE, Plan
from splitbrain.harness.catalogue import legacy_names
from splitbrain.harness.catalogue.cells import Cell, Job
from splitbrain.harness.catalogue.run_files import Assignment, NameOrNone, Seed
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.escape import shell, short
from splitbrain.harness.run import check_state
from splitbrain.harness.store import DEFINITION, PAGE, RESULTS, SUMMARY, is_link_name, save, stamp, sync
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.untrusted_files import BadRecord, Integer, Moment
from splitbrain.harness.version import VERSION
from splitbrain.harness.workloads import WORKLOADS

SCHEMA = 1

CAMPAIGN = "campaign.json"
PRUNED = "campaign.json.pruned"
"""Takes the place of the definition once a campaign is being pruned, and stays as long as files of others do."""
JOB = r"-?\d{3,}--?\d+(?:\.\d+)?"
"""The name of the directory of a run."""
_RUN_FILES = ("job.json", "row.json", DEFINITION, RESULTS)
"""A directory with one of these files is a run, whatever its name."""

Index = Annotated[int, msgspec.Meta(ge=1, le=MOST_RUNS)]
Shard = tuple[Index, Index]


class Definition(msgspec.Struct, frozen=True, kw_only=True):
    """A campaign, from which its jobs follow. `shard` is (index, count); `failed` is run first.

    `parts` are the shards it was merged from, if it was.
    """

    schema: Integer = SCHEMA
    campaign: NameOrNone
    plan: dict[str, Any]
    cells: list[Cell]
    seeds: list[Seed]
    failed: list[tuple[Cell, Seed]] = []
    shard: Shard = (1, 1)
    parts: list[Shard] = []
    began: Moment
    version: str = VERSION

    def load_plan(self) -> Plan:
        """Return the plan, validated like one from a user. Raises `UsageError`."""
        return load(None, self.plan)

    def resume_command(self, path: Path) -> str:
        """Return the command that continues the campaign in that directory."""
        return " ".join(["splitbrain campaign", shell(str(path)), "--resume", *self.own_code()])

    def own_code(self) -> list[str]:
        """Return the options that name the user's own code, which no record may run, with the rest of their axes."""
        axes = self.load_plan().axes
        chosen = (("--system", SYSTEMS, axes.system), ("--workload", WORKLOADS, axes.workload))
        return [
            f"{flag} {shell(','.join(names))}"
            for flag, registry, names in chosen
            if any(map(registry.is_own_code, names))
        ]

    def jobs(self) -> list[Job]:
        """Return the jobs of the campaign, or of its shard, in order."""
        return shard_of(jobs_of(self.cells, self.seeds, self.failed), *self.shard)


class _Head(msgspec.Struct, frozen=True):
    """What the definition of a campaign says in every schema."""

    schema: Integer = SCHEMA
    version: str = ""


@dataclass(frozen=True, slots=True)
class CampaignDirectory:
    """The directory of one campaign."""

    store: Path
    path: Path

    @property
    def name(self) -> str:
        return self.path.name

    @property
    def summary(self) -> Path:
        return self.path / SUMMARY

    @property
    def report(self) -> Path:
        return self.path / "report.md"

    @property
    def page(self) -> Path:
        return self.path / PAGE

    @property
    def finished(self) -> bool:
        """Return whether it came to its end, or to that of its budget; false if it is running or was killed."""
        return self.summary.exists()

    def definition(self) -> Definition:
        """Return `campaign.json`. Raises `UsageError` if it is unreadable or contradicts itself."""
        file = self.path / CAMPAIGN
        try:
            content = untrusted_files.read(file)
            head = untrusted_files.decode(file, content, _Head)
            if head.schema > SCHEMA:
                raise UsageError(
                    f"{file}: written by a newer splitbrain, {short(head.version, 40)}, with schema {head.schema}; "
                    f"this version reads schema {SCHEMA}"
                )
            definition = untrusted_files.decode(file, content, Definition)
        except BadRecord as error:
            raise UsageError(f"{self.path}: not a campaign ({CAMPAIGN}: {error.reason})") from None
        if legacy_names.is_plan(definition.plan):
            definition = _renamed(definition)
        if (problem := _contradiction(definition)) is not None:
            raise UsageError(f"{file}: {problem}; restore the file, or start a new campaign")
        return definition

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold the campaign's lock, which the kernel releases however this process ends."""
        path = self.path / "lock"
        try:
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, 0o644)
        except OSError as error:
            raise UsageError(f"{path}: {error.strerror}; remove it, or name a writable campaign") from None
        try:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise UsageError(f"{self.path}: another process is running this campaign; wait for it") from None
            yield
        finally:
            os.close(descriptor)

    def reopen(self) -> None:
        """Remove the summary and the reports, which are about to be out of date."""
        for file in (self.summary, self.report, self.page):
            try:
                file.unlink(missing_ok=True)
            except OSError as error:
                raise UsageError(f"{file}: {error.strerror}; splitbrain did not write it, so remove it") from None

    def assign(self, job: Job, began: float, campaign: str) -> tuple[Path, Assignment]:
        """Create the directory of the next attempt at a job; it appears together with its `job.json`.

        `campaign` is the name in the definition, since the directory may have been renamed.
        """
        attempt, path = 1, self.path / job.key
        while os.path.lexists(path):
            attempt += 1
            path = self.path / f"{job.key}.{attempt}"
        assignment = Assignment(
            campaign=campaign, job=job.key, cell=job.cell, seed=job.seed, attempt=attempt, began=began
        )
        draft = self.path / f".{path.name}"
        try:
            clear(draft)
            draft.mkdir()
            save(draft / "job.json", assignment)
            check_state.reserve(draft)
            draft.rename(path)
        except OSError as error:
            raise EnvironmentFailure(f"{path} cannot be created: {error.strerror}") from error
        sync(path / "job.json", path, self.path)
        return path, assignment

    def runs(self) -> Iterator[Path]:
        """Yield everything that is, or should be, a run of the campaign, in order of names."""
        for path in sorted(self.path.iterdir()):
            if path.name.startswith(".") or is_link_name(path.name):
                continue
            if re.fullmatch(JOB, path.name) or (path.is_dir() and any((path / name).exists() for name in _RUN_FILES)):
                yield path


def create_directory(store: Path, name: str, definition: Definition, now: datetime | None = None) -> CampaignDirectory:
    """Create the directory of a campaign, named after its plan and the time. Raises `UsageError`."""
    path = store.resolve() / f"{name}-{stamp(now)}"
    try:
        path.mkdir(parents=True)
    except OSError as error:
        raise UsageError(f"--store {store}: {error.strerror}; name a writable directory") from error
    try:
        save(path / CAMPAIGN, msgspec.structs.replace(definition, campaign=path.name))
    except EnvironmentFailure as failure:
        shutil.rmtree(path, ignore_errors=True)
        raise UsageError(f"--store {store}: {failure}; make room, or name another directory") from failure
    sync(path / CAMPAIGN, path, path.parent)
    return CampaignDirectory(store.resolve(), path)


def require_writable(store: Path) -> None:
    """Create the store if it is missing. Raises `UsageError` if it is not writable."""
    try:
        store.mkdir(parents=True, exist_ok=True)
        writable = os.access(store, os.W_OK | os.X_OK)
    except OSError as error:
        raise UsageError(f"--store {store}: {error.strerror}; name a writable directory") from error
    if not writable:
        raise UsageError(f"--store {store}: Permission denied; name a writable directory")


def clear(draft: Path) -> None:
    """Remove a draft that a killed process left behind."""
    if draft.is_dir() and not draft.is_symlink():
        shutil.rmtree(draft)
    else:
        draft.unlink(missing_ok=True)


def _renamed(definition: Definition) -> Definition:
    """Return the definition of a campaign of version 0.1.0 under today's names."""
    return msgspec.structs.replace(
        definition,
        plan=legacy_names.renamed_plan(definition.plan),
        cells=[legacy_names.renamed_cell(cell) for cell in definition.cells],
        failed=[(legacy_names.renamed_cell(cell), seed) for cell, seed in definition.failed],
    )


def _contradiction(definition: Definition) -> str | None:
    """Return where the definition differs from its own plan."""
    plan = definition.load_plan()
    if len(definition.cells) * len(definition.seeds) > MOST_RUNS:
        return f"more than {MOST_RUNS} runs, the most that a campaign can have"
    if plan.store.is_bounded:
        return "it has a budget for the store, which only the file of a plan may have"
    if any(index > count for index, count in (definition.shard, *definition.parts)):
        return "no such shard"
    cells, expected = set(definition.cells), set(cells_of(plan))
    duplicates = len(cells) < len(definition.cells)
    # Only the machine on which it was created knows what `auto` stood for, or the workload that a system comes with.
    for axis, open_value in (("env", "auto"), ("workload", NONE)):
        if open_value in getattr(plan.axes, axis):
            cells, expected = _without(cells, axis), _without(expected, axis)
    if duplicates or cells != expected:
        return "its cells do not match its plan"
    seeds = definition.seeds
    if plan.seeds.fresh is not None:
        matches = len(set(seeds)) == len(seeds) == plan.seeds.fresh
    else:
        matches = seeds == seeds_of(plan, random.Random(0))
    return None if matches else "its seeds do not match its plan"


def _without(cells: Iterable[Cell], axis: str) -> set[Cell]:
    return {msgspec.structs.replace(cell, **{axis: ""}) for cell in cells}
