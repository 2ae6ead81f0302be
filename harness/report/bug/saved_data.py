"""Copy a run's saved data into a report, and list the states of the cluster that it can be restarted from."""

from __future__ import annotations

import gzip
import math
import shutil
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.agent.crash_data import list_directory, write_archive
from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.safety.archives import find_archive_problem
from splitbrain.harness.stored_runs.crash_files import list_damaged_records, locate_archive, read_crashes
from splitbrain.harness.stored_runs.run import SavedResults
from splitbrain.harness.timeline.crash_choice import choose_reported_crashes, list_causes, list_preceding_crashes

_FINAL_ARCHIVE = "final.tar.gz"
_CHUNK_BYTES = 1 << 20


class NodeData(NamedTuple):
    """An `archive`, relative to the report, with a node's data at `time_s`. The end of the run is infinitely late."""

    archive: Path
    time_s: float
    is_upgraded: bool


class Restart(NamedTuple):
    """The data of the cluster after a `crash`. A node that is not in `data` has to start empty.

    No node has data from before the crash, or it could lack an update through no fault of the system.
    """

    crash: Crash
    data: Mapping[str, NodeData]
    is_simultaneous: bool
    """Whether one fault has crashed all nodes."""
    is_blank: bool
    """Whether no node has a file, and none is known to have had one."""

    @property
    def latest_s(self) -> float:
        return max(data.time_s for data in self.data.values())


class SavedData:
    """The archives of a report. `damage` has a sentence for each stored file that could not be used."""

    def __init__(self, run: Path, results: SavedResults, nodes: Sequence[str], directory: Path) -> None:
        """Copy the intact archives of all crashes. Raises OSError."""
        self._run = run
        self._results = results
        self._faults = results.fault_rows
        self._nodes = nodes
        self._directory = directory
        self._final: dict[str, NodeData | None] = {}
        self.damage = list_damaged_records(run)
        self.crashes = []
        for crash in read_crashes(run):
            if crash.node in nodes:
                self.crashes.append(self._copy(crash))
            else:
                self.damage.append(f"{locate_archive(Path(), crash)} is left out: the test has no such node.")

    def _copy(self, crash: Crash) -> Crash:
        (self._directory / crash.node).mkdir(exist_ok=True)
        if crash.no_data is not None:
            return crash
        if problem := find_archive_problem(locate_archive(self._run, crash)):
            self.damage.append(f"{locate_archive(Path(), crash)} is left out: {problem}.")
            return replace(crash, no_data="its archive is damaged")
        shutil.copyfile(locate_archive(self._run, crash), locate_archive(self._directory, crash))
        return crash

    def list_restarts(self, check: str) -> list[Restart]:
        """Return a restart for each fault or exit before the check's violation. Later data has more of the harm."""
        firsts: list[Crash] = []
        for crash in list_preceding_crashes(self.crashes, self._results, check):
            if crash.no_data is None and not any(self._share_cause(first, crash) for first in firsts):
                firsts.append(crash)
        # A node that exits by itself is usually the effect, and may have repaired the data that caused its exit.
        firsts.sort(key=lambda crash: (crash.has_exited, -crash.time))
        return [self._build_restart(crash) for crash in firsts]

    def rank_suspicion(self, restart: Restart, check: str) -> float:
        """Return 0 if the restart is that of the likeliest suspect, 1 for the next, and so on; infinity for others."""
        suspects = choose_reported_crashes(self.crashes, self._results, check)
        for rank, suspect in enumerate(suspects):
            if suspect == restart.crash or self._share_cause(suspect, restart.crash):
                return rank
        return math.inf

    def _share_cause(self, first: Crash, second: Crash) -> bool:
        causes = list_causes(first, self._faults)
        return first.node != second.node and any(row in causes for row in list_causes(second, self._faults))

    def _build_restart(self, first: Crash) -> Restart:
        next_crashes: dict[str, Crash] = {}
        for crash in self.crashes:
            if crash.time >= first.time and crash.no_data is None:
                next_crashes.setdefault(crash.node, crash)

        data = {}
        for node in self._nodes:
            if own := next_crashes.get(node):
                data[node] = NodeData(locate_archive(Path(), own), own.time, own.is_upgraded)
            elif final := self._find_final_data(node):
                data[node] = final
        companions = [crash for crash in next_crashes.values() if self._share_cause(first, crash)]
        is_simultaneous = len(companions) == len(self._nodes) - 1
        has_files = any(_has_files(self._directory / each.archive) for each in data.values())
        return Restart(first, data, is_simultaneous, is_blank=not has_files and not first.operations)

    def _find_final_data(self, node: str) -> NodeData | None:
        if node not in self._final:
            self._final[node] = self._archive_final_data(node)
        return self._final[node]

    def _archive_final_data(self, node: str) -> NodeData | None:
        """Archive what the node had at the end of the run, if the run has kept that."""
        source = self._run.resolve() / node / "data"
        if not source.is_dir() or source.resolve() != source:
            return None
        archive = self._directory / node / _FINAL_ARCHIVE
        archive.parent.mkdir(exist_ok=True)
        try:
            if not any(path.is_file() and path.stat().st_size for path in source.rglob("*")):
                return None  # such a node lives on what its peers have in memory
            _compress_directory(source, archive)
            problem = find_archive_problem(archive)
        except OSError as error:
            problem = error.strerror or str(error)
        if problem:
            archive.unlink(missing_ok=True)
            self.damage.append(f"The final data of {node} is left out: {problem}.")
            return None
        is_upgraded = any(crash.is_upgraded for crash in self.crashes if crash.node == node)
        return NodeData(Path(node, _FINAL_ARCHIVE), math.inf, is_upgraded)

    def remove_unused(self, restart: Restart | None) -> None:
        """Remove the final data that only other restarts needed."""
        used = list(restart.data.values()) if restart else []
        for final in self._final.values():
            if final is not None and final not in used:
                (self._directory / final.archive).unlink()

    def mentions(self, text: str) -> bool:
        """Return whether the data of any crash contains the text."""
        for crash in self.crashes:
            if crash.no_data is None and _contains(locate_archive(self._directory, crash), text.encode()):
                return True
        return False


def _compress_directory(source: Path, archive: Path) -> None:
    plain = archive.with_suffix("")
    write_archive(plain, source, list_directory(bytes(source)))
    try:
        with plain.open("rb") as tar, gzip.open(archive, "wb", compresslevel=1) as compressed:
            shutil.copyfileobj(tar, compressed)
    finally:
        plain.unlink()


def _has_files(archive: Path) -> bool:
    with tarfile.open(archive) as members:
        return any(member.isfile() for member in members)


def _contains(archive: Path, wanted: bytes) -> bool:
    overlap = b""
    with gzip.open(archive) as content:
        while chunk := content.read(_CHUNK_BYTES):
            if wanted in overlap + chunk:
                return True
            overlap = chunk[-len(wanted) :]
    return False
