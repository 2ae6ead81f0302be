"""The directory of a campaign: its definition, and a directory for each of its runs.

A campaign has a directory such as `store/night-20260102T030405.678Z`. The following files are its only state, so
whenever the campaign is killed, they show which runs had finished and which were in progress.

- `campaign.json`: The plan, the cells and the seeds. The file is written once.
- `003-17/`: The run of cell 3 with seed 17. It has the files of any run, and also the entries below.
- `003-17/job.json`: The cell and the seed of the run. The file is written before the run starts.
- `003-17/output.txt`: What the run printed.
- `003-17/check.state`: Whether the run has found a violation, in case the run cannot save its results.
- `003-17/checkpoint.json`: What is needed to check the run if it is stopped. A run with results has none.
- `003-17/row.json`: The outcome of the run. The file is written last.
- `003-17/shrunk/`: The shrunk run, if the campaign has shrunk the failure.
- `003-17.2/`: The second attempt at the run, after the first attempt was interrupted.
- `summary.json`: The result of the campaign, as `--json` prints it.
- `report.md`, `report.html`: The campaign's report. The HTML version links to the runs.

Two other places in a store are internal. `catalogue.sqlite` is an index of all runs, which `splitbrain runs --reindex`
rebuilds. The files `.points/*.json` remember the crash points that were seen and tried, and the actions that were
called under conditions.

A store may come from anywhere, so splitbrain treats its files as untrusted, and writes nothing outside the store. It
refuses a record, such as a run's results, that is larger than 64 MiB, or than `SPLITBRAIN_MAX_RECORD_BYTES` if you set
that variable. If the files of a run are missing, damaged or contradictory, the verdict of its campaign is unknown.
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

from splitbrain.harness.campaign.plan.expand import expand_cells, expand_jobs, expand_seeds, select_shard
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.campaign.plan.schema import MAX_RUNS, NONE, Plan
from splitbrain.harness.definition.options import OPTIONS, hide_option
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.run.files import violation_marker
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import shell, short
from splitbrain.harness.safety.untrusted import BadRecord, Integer, Timestamp
from splitbrain.harness.store import DEFINITION, PAGE, RESULTS, SUMMARY, is_link_name, save, stamp, sync
from splitbrain.harness.stored_runs import legacy
from splitbrain.harness.stored_runs.files import Assignment, NameOrNone, Seed
from splitbrain.harness.stored_runs.jobs import Cell, Job, Turn
from splitbrain.harness.systems import SYSTEMS, find_system_flag, is_compose_file
from splitbrain.harness.version import VERSION
from splitbrain.harness.workloads import WORKLOADS

SCHEMA = 1

CAMPAIGN_FILE = "campaign.json"
PRUNED_MARKER = "campaign.json.pruned"
"""Replaces `campaign.json` when pruning starts, and remains as long as the directory contains files of the user."""
RUN_DIRECTORY_PATTERN = r"-?\d{3,}--?\d+(?:\.\d+)?"
"""The name of the directory of a run, such as `003-42` or `003-42.1`."""
_RUN_FILES = ("job.json", "row.json", DEFINITION, RESULTS)
"""A directory with one of these files is a run, whatever its name."""

Index = Annotated[int, msgspec.Meta(ge=1, le=MAX_RUNS)]
Shard = tuple[Index, Index]


class Definition(msgspec.Struct, frozen=True, kw_only=True):
    """The definition of a campaign, which determines all of its runs."""

    schema: Integer = SCHEMA
    """The number of the file's format."""
    campaign: NameOrNone
    """The name of the campaign's directory."""
    plan: dict[str, Any]
    """The plan, with the keys of a plan file. A plan that explores without a time limit is stored without a time limit.
    An absent key has its default.
    """
    cells: list[Cell]
    """Every combination of the values of the plan's axes."""
    seeds: list[Seed]
    """The seeds with which each cell is run."""
    failed: list[tuple[Cell, Seed]] = []
    """The cell and the seed of each earlier failure. These runs come first."""
    shard: Shard = (1, 1)
    """The number of this shard, and the number of all shards."""
    parts: list[Shard] = []
    """For a merged campaign, the shards that it was merged from."""
    began: Timestamp
    """When the campaign began, in seconds since 1970."""
    version: str = VERSION
    """The version of splitbrain."""
    names_faults: bool = False
    """Whether the plan, as you wrote it, gave `nemesis`."""

    def load_plan(self) -> Plan:
        """Return the plan, validated like one from a user. Raises `UsageError`."""
        return load_plan(None, self.plan)

    def resume_command(self, path: Path) -> str:
        """Return the command that continues the campaign in that directory."""
        return " ".join(["splitbrain campaign", shell(str(path)), "--resume", *self.user_code_options()])

    def user_code_options(self) -> list[str]:
        """Return the options, with all their values, for the axes that refer to user code, and for a client.

        A record alone must never cause user code to be imported, so the user has to repeat these options.
        """
        plan = self.load_plan()
        axes = plan.axes
        candidates = (
            (find_system_flag(min(axes.system, key=is_compose_file)), SYSTEMS, axes.system),
            ("--workload", WORKLOADS, axes.workload),
        )
        flags = [
            f"{flag} {shell(','.join(names))}"
            for flag, registry, names in candidates
            if any(map(registry.is_user_code, names))
        ]
        return [*flags, f"--client {shell(hide_option('client', plan.client))}"] if plan.client else flags

    def jobs(self) -> list[Job]:
        """Return the jobs of the campaign, or of its shard. The runner moves the first `rotation` to the front."""
        return select_shard(expand_jobs(self.cells, self.seeds, self.failed), *self.shard)


class _VersionHeader(msgspec.Struct, frozen=True):
    """The fields of `campaign.json` that every schema version has."""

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
        """The path of `summary.json`."""
        return self.path / SUMMARY

    @property
    def report(self) -> Path:
        """The path of the Markdown report."""
        return self.path / "report.md"

    @property
    def page(self) -> Path:
        """The path of the HTML report."""
        return self.path / PAGE

    @property
    def finished(self) -> bool:
        """Whether the campaign ran all its jobs or used up its budget. False if it is running or was killed."""
        return self.summary.exists()

    def definition(self) -> Definition:
        """Return `campaign.json`, with legacy names upgraded.

        Raises `UsageError` if it is unreadable, has a newer schema, or contradicts itself.
        """
        file = self.path / CAMPAIGN_FILE
        try:
            content = untrusted.read(file)
            header = untrusted.decode(file, content, _VersionHeader)
            if header.schema > SCHEMA:
                raise UsageError(
                    f"{file}: written by a newer splitbrain, {short(header.version, 40)}, with schema {header.schema}; "
                    f"this version reads schema {SCHEMA}"
                )
            definition = untrusted.decode(file, content, Definition)
        except BadRecord as error:
            raise UsageError(f"{self.path}: not a campaign ({CAMPAIGN_FILE}: {error.reason})") from None
        if legacy.is_legacy_plan(definition.plan):
            definition = _upgrade_definition(definition)
        if (problem := _compare_with_plan(definition)) is not None:
            raise UsageError(f"{file}: {problem}; restore the file, or start a new campaign")
        return definition

    @contextmanager
    def hold_lock(self) -> Iterator[None]:
        """Hold the campaign's lock, which the kernel releases however this process ends.

        Does not wait: raises `UsageError` if the lock is already held, or if its file cannot be opened.
        """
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

    def create_run_directory(
        self, job: Job, began: float, definition: Definition, turn: Turn | None = None
    ) -> tuple[Path, Assignment]:
        """Create the directory for the next attempt at a job, atomically with its `job.json` and `check.state`."""
        attempt = 1
        path = self.path / job.key
        while os.path.lexists(path):
            attempt += 1
            path = self.path / f"{job.key}.{attempt}"
        assignment = Assignment(
            campaign=definition.campaign,  # the directory may have been renamed
            job=job.key,
            cell=job.cell,
            seed=job.seed,
            attempt=attempt,
            began=began,
            names_faults=definition.names_faults,
            turn=turn,
        )
        draft = self.path / f".{path.name}"
        try:
            remove_draft(draft)
            draft.mkdir()
            save(draft / "job.json", assignment)
            violation_marker.reserve(draft)
            draft.rename(path)
        except OSError as error:
            raise EnvironmentFailure(f"{path} cannot be created: {error.strerror}") from error
        sync(path / "job.json", path, self.path)
        return path, assignment

    def runs(self) -> Iterator[Path]:
        """Yield every entry that has the name or the files of a run, sorted by name."""
        for path in sorted(self.path.iterdir()):
            if path.name.startswith(".") or is_link_name(path.name):
                continue
            if re.fullmatch(RUN_DIRECTORY_PATTERN, path.name) or (
                path.is_dir() and any((path / name).exists() for name in _RUN_FILES)
            ):
                yield path


def create_directory(store: Path, name: str, definition: Definition, now: datetime | None = None) -> CampaignDirectory:
    """Create a campaign's directory, named after its plan and the time, and save the definition under that name.

    Raises `UsageError`.
    """
    path = store.resolve() / f"{name}-{stamp(now)}"
    try:
        path.mkdir(parents=True)
    except OSError as error:
        raise UsageError(f"--store {store}: {error.strerror}; name a writable directory") from error
    try:
        save(path / CAMPAIGN_FILE, msgspec.structs.replace(definition, campaign=path.name))
    except EnvironmentFailure as failure:
        shutil.rmtree(path, ignore_errors=True)
        raise UsageError(f"--store {store}: {failure}; make room, or name another directory") from failure
    sync(path / CAMPAIGN_FILE, path, path.parent)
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


def remove_draft(draft: Path) -> None:
    """Remove a draft that a killed process left behind."""
    if draft.is_dir() and not draft.is_symlink():
        shutil.rmtree(draft)
    else:
        draft.unlink(missing_ok=True)


def _upgrade_definition(definition: Definition) -> Definition:
    """Translate a definition written by version 0.1.0 to current names."""
    return msgspec.structs.replace(
        definition,
        plan=legacy.upgrade_plan(definition.plan),
        cells=[legacy.upgrade_cell(cell) for cell in definition.cells],
        failed=[(legacy.upgrade_cell(cell), seed) for cell, seed in definition.failed],
    )


def _compare_with_plan(definition: Definition) -> str | None:
    """Return an error message if the definition contradicts its own plan, or has invalid shards or too many runs.

    A recorded budget for the store is an error too.
    """
    plan = definition.load_plan()
    if len(definition.cells) * len(definition.seeds) > MAX_RUNS:
        return f"more than {MAX_RUNS} runs, the maximum for a campaign"
    if plan.store.is_bounded:
        return "it has a budget for the store, which only the file of a plan may have"
    if any(index > count for index, count in (definition.shard, *definition.parts)):
        return "no such shard"
    cells = set(definition.cells)
    expected = set(expand_cells(plan))
    duplicates = len(cells) < len(definition.cells)
    # Only the machine that created the campaign knows how `auto` and a system's default workload were resolved.
    for axis, placeholder in (("env", "auto"), ("workload", NONE)):
        if placeholder in getattr(plan.axes, axis):
            cells = _blank_axis(cells, axis)
            expected = _blank_axis(expected, axis)
    if plan.axes.nodes == [OPTIONS["nodes"].default] and any(map(SYSTEMS.is_user_code, plan.axes.system)):
        # A Compose file has its own number of nodes.
        cells = _blank_axis(cells, "nodes")
        expected = _blank_axis(expected, "nodes")
    if duplicates or cells != expected:
        return "its cells do not match its plan"
    seeds = definition.seeds
    if plan.seeds.fresh is not None:
        matches = len(set(seeds)) == len(seeds) == plan.seeds.fresh
    else:
        matches = seeds == expand_seeds(plan, random.Random(0))
    return None if matches else "its seeds do not match its plan"


def _blank_axis(cells: Iterable[Cell], axis: str) -> set[Cell]:
    """Return the cells with one axis set to the empty string, so that comparisons ignore it."""
    return {msgspec.structs.replace(cell, **{axis: ""}) for cell in cells}
