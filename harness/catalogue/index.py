"""The catalogue: an SQLite index over the rows of all runs in a store.

The run directories are the truth, so the file can be deleted at any time. Refreshing it is cheap when nothing has
changed: a folder with the same modification time as before has no new run.
"""

from __future__ import annotations

import os
import sqlite3
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import wraps
from pathlib import Path
from typing import Concatenate, ParamSpec, TypeVar

import msgspec

from splitbrain.harness.catalogue.cells import Cell
from splitbrain.harness.catalogue.row import Outcome, Row
from splitbrain.harness.catalogue.row_builder import row_of_directory
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.options import OPTIONS
from splitbrain.harness.store import is_link_name
from splitbrain.harness.untrusted_files import Absent, BadRecord, is_text, require_file

FILE = "catalogue.sqlite"
SCHEMA = 2
"""In schema 1 the runs of version 0.1.0 have other names than today's."""
_BUSY_S = 30.0
_STABLE_NS = 2_000_000_000
"""A folder changed more recently than that may change again within the same modification time."""

_TABLES = """
CREATE TABLE IF NOT EXISTS runs (
    run TEXT PRIMARY KEY, campaign TEXT, env TEXT NOT NULL, cell TEXT NOT NULL, seed INTEGER, verdict TEXT NOT NULL,
    ended TEXT NOT NULL, signature TEXT, version TEXT NOT NULL, began REAL NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS rows (run TEXT PRIMARY KEY, row BLOB NOT NULL);
CREATE INDEX IF NOT EXISTS runs_began ON runs (began);
CREATE INDEX IF NOT EXISTS runs_verdict ON runs (verdict, began);
CREATE INDEX IF NOT EXISTS runs_ended ON runs (ended, began) WHERE ended != 'ended';
CREATE INDEX IF NOT EXISTS runs_version ON runs (version, began);
CREATE INDEX IF NOT EXISTS runs_cell ON runs (cell, seed, began);
CREATE INDEX IF NOT EXISTS runs_campaign ON runs (campaign, began);
CREATE TABLE IF NOT EXISTS folders (folder TEXT PRIMARY KEY, modified_ns INTEGER NOT NULL) WITHOUT ROWID;
"""
"""The searched columns are separate from the whole rows, so a search reads a fraction of the file."""

_DROP = "DROP TABLE IF EXISTS runs; DROP TABLE IF EXISTS rows; DROP TABLE IF EXISTS folders;"

_FOLDER = "substr(run, 1, instr(run, '/') - 1)"
_FOR_LISTS = f"""
DROP INDEX runs_began;
DROP INDEX runs_verdict;
CREATE INDEX runs_began ON runs (began, run, cell);
CREATE INDEX runs_verdict ON runs (verdict, began, run, cell, version);
CREATE INDEX runs_folder ON runs ({_FOLDER}, verdict, began) WHERE campaign IS NOT NULL;
ANALYZE;
"""
"""Wider indexes, which answer whatever a list asks. Only a copy has them, since they slow campaigns down."""

_MASTER = bytes.fromhex("d9d505f920a163d7")
"""A journal with this ending names another file, which SQLite would delete; the catalogue never writes one."""

_encode = msgspec.json.Encoder().encode
_decoder = msgspec.json.Decoder(Row)


def _decode(row: bytes) -> Row:
    """Return the row. Raises `sqlite3.DatabaseError`, like any other damage to the file."""
    try:
        return _decoder.decode(row)
    except (msgspec.MsgspecError, TypeError, UnicodeDecodeError, RecursionError) as error:
        raise sqlite3.DatabaseError(f"unreadable row: {short(str(error))}") from None


class Filter(msgspec.Struct, frozen=True, kw_only=True):
    """Conditions on rows; None means any. Times are epoch seconds.

    `cell`, `signature` and `nemesis` match parts of the text; what a row says of no `system` had the default one.
    """

    verdict: Sequence[str] | None = None
    campaign: str | None = None
    env: str | None = None
    system: str | None = None
    nemesis: str | None = None
    cell: Sequence[str] = ()
    exactly: Cell | None = None
    signature: str | None = None
    version: str | None = None
    since: float | None = None
    until: float | None = None

    def where(self) -> tuple[str, list[object]]:
        """Return the condition in SQL, and its parameters."""
        conditions: list[tuple[str, Sequence[object]]] = []
        if self.verdict is not None:
            outcomes = [name for name in self.verdict if name in list(Outcome)]
            ends = [name for name in self.verdict if name not in outcomes]
            either = [f"verdict IN ({_marks(outcomes)})"] if outcomes else []
            either += [f"ended != 'ended' AND ended IN ({_marks(ends)})"] if ends else []
            conditions.append((f"({' OR '.join(either) or '0'})", [*outcomes, *ends]))
        exact = {"campaign = ?": self.campaign, "env = ?": self.env, "version = ?": self.version}
        bounds = {"began >= ?": self.since, "began < ?": self.until}
        conditions += [(text, [value]) for text, value in {**exact, **bounds}.items() if value is not None]
        conditions += [("instr(cell, ?)", [part]) for part in self.cell]
        if self.system is not None:
            default = OPTIONS["system"].default
            conditions.append((_in_cells(f"coalesce({_option('system')}, ?) = ?"), [default, self.system]))
        if self.nemesis is not None:
            conditions.append((_in_cells(f"instr({_option('nemesis')}, ?)"), [self.nemesis]))
        if self.exactly is not None:
            conditions.append(("cell = ?", [str(self.exactly)]))
        if self.signature is not None:
            conditions.append(("instr(signature, ?)", [self.signature]))
        text = " AND ".join(condition for condition, _ in conditions) or "1"
        return text, [value for _, values in conditions for value in values]


class CampaignCounts(msgspec.Struct, frozen=True):
    """A campaign by the name of its directory: when its first run began, and its runs by verdict."""

    name: str
    began: float
    counts: dict[str, int]


def _in_cells(condition: str) -> str:
    """Return a condition that is computed once for each cell, of which there are few: the limit keeps it outside."""
    return f"cell IN (SELECT cell FROM (SELECT DISTINCT cell FROM runs LIMIT -1) WHERE {condition})"


def _option(name: str) -> str:
    """Return the value of an option within a cell's text as SQL; NULL if the cell leaves it out."""
    mark = f"' {name}='"
    rest = f"(substr(cell, instr(cell, {mark}) + {len(name) + 2}) || ' ')"
    return f"CASE WHEN instr(cell, {mark}) THEN substr({rest}, 1, instr({rest}, ' ') - 1) END"


Parameters = ParamSpec("Parameters")
Answer = TypeVar("Answer")


def _rebuild_if_broken(
    query: Callable[Concatenate[Catalogue, Parameters], Answer],
) -> Callable[Concatenate[Catalogue, Parameters], Answer]:
    """Return the same query, which rebuilds a broken catalogue and tries again."""

    @wraps(query)
    def repaired(catalogue: Catalogue, /, *arguments: Parameters.args, **options: Parameters.kwargs) -> Answer:
        try:
            return query(catalogue, *arguments, **options)
        except sqlite3.DatabaseError as error:
            catalogue.rebuild(error)
            return query(catalogue, *arguments, **options)

    return repaired


class Catalogue:
    """The catalogue of one store, for use by the thread that opened it.

    A broken catalogue is rebuilt from the runs: in its file, or in memory if the file is not writable.
    """

    def __init__(self, store: Path, say: Callable[[str], None], file: Path | None = None) -> None:
        self.store = store
        path = file or store / FILE
        self._path: Path | None = path
        self._say = say
        self._connection = _in_memory()
        try:
            self._connection = _connected(path)
        except sqlite3.DatabaseError as error:
            self.rebuild(error)

    def close(self) -> None:
        self._connection.close()

    def rebuild(self, error: sqlite3.DatabaseError) -> None:
        """Read all runs again. Raises the error if that was tried before."""
        if self._path is None:
            raise error
        self._connection.close()
        path, self._path = self._path, None
        try:
            if not _is_broken(error):
                raise error
            _remove(path)
            self._connection = _connected(path)
            self._say(f"{path}: {error}: rebuilt from the runs")
        except (sqlite3.DatabaseError, OSError) as failure:
            self._connection = _in_memory()
            self._say(f"{path}: {failure}: reading the runs instead")
        self.refresh()

    @_rebuild_if_broken
    def add(self, rows: Iterable[Row]) -> None:
        """Add rows, replacing older ones of the same runs."""
        known = list(rows)
        with self._connection as connection:
            connection.executemany(
                "INSERT OR REPLACE INTO rows VALUES (?, ?)", [(one.run, _encode(one)) for one in known]
            )
            connection.executemany(f"INSERT OR REPLACE INTO runs VALUES ({_marks(range(10))})", map(_columns, known))

    @_rebuild_if_broken
    def rows(self, wanted: Filter = Filter(), limit: int | None = None, skip: int = 0) -> list[Row]:  # noqa: B008 (frozen)
        """Return the matching rows, the newest first, without the first `skip`."""
        condition, values = wanted.where()
        found = f"SELECT run, began FROM runs WHERE {condition} ORDER BY began DESC, run DESC LIMIT ? OFFSET ?"
        text = f"SELECT row FROM ({found}) JOIN rows USING (run) ORDER BY began DESC, run DESC"
        most = -1 if limit is None else limit
        return [_decode(row) for (row,) in self._connection.execute(text, [*values, most, skip])]

    @_rebuild_if_broken
    def counts(self, wanted: Filter = Filter()) -> dict[str, int]:  # noqa: B008 (frozen)
        """Return the number of matching rows by verdict."""
        condition, values = wanted.where()
        text = f"SELECT verdict, count(*) FROM runs WHERE {condition} GROUP BY verdict ORDER BY verdict"
        return {str(verdict): count for verdict, count in self._connection.execute(text, values)}

    @_rebuild_if_broken
    def campaigns(self, plan: str | None = None) -> list[CampaignCounts]:
        """Return the number of runs of each campaign by verdict, the newest campaign first.

        `plan` limits that to the campaigns of one plan, whose directories are named `<plan>-<time>`.
        """
        text = f"""
            SELECT {_FOLDER} folder, verdict, count(*), min(began) FROM runs
            WHERE campaign IS NOT NULL GROUP BY folder, verdict ORDER BY folder"""
        found: dict[str, CampaignCounts] = {}
        for folder, verdict, count, began in self._connection.execute(text):
            if plan in (None, folder.rpartition("-")[0]):
                known = found.get(folder, CampaignCounts(folder, began, {}))
                counts = {**known.counts, verdict: count}
                found[folder] = CampaignCounts(folder, min(began, known.began), counts)
        return sorted(found.values(), key=lambda one: (-one.began, one.name))

    @_rebuild_if_broken
    def failed(self, limit: int) -> list[tuple[Cell, int]]:
        """Return the cells and seeds whose last run was invalid or crashed, the newest first."""
        text = """
            SELECT row FROM (
                SELECT run, verdict, began, row_number() OVER (PARTITION BY cell, seed ORDER BY began DESC) n
                FROM runs WHERE verdict NOT IN (?, ?) AND (cell, seed) IN (
                    SELECT cell, seed FROM runs WHERE verdict IN (?, ?)))
            JOIN rows USING (run) WHERE n = 1 AND verdict IN (?, ?) ORDER BY began DESC LIMIT ?"""
        uncounted, bad = (Outcome.INTERRUPTED, Outcome.INCOMPLETE), (Outcome.INVALID, Outcome.CRASH)
        found = self._connection.execute(text, [*map(str, (*uncounted, *bad, *bad)), limit])
        rows = [_decode(row) for (row,) in found]
        return [(row.cell, row.seed) for row in rows if row.seed is not None]

    @_rebuild_if_broken
    def refresh(self, progress: Callable[[int], None] = lambda count: None) -> None:
        """Update the catalogue from the directories. `progress` is called with the number of runs read so far."""
        read, there = 0, sorted(_folders(self.store))
        seen = dict(self._connection.execute("SELECT folder, modified_ns FROM folders"))
        for folder in there:
            modified_ns = os.stat(f"{self.store}/{folder}").st_mtime_ns
            if seen.get(folder) != modified_ns:
                read = self._read(folder, read, progress)
                stable = time.time_ns() - modified_ns > _STABLE_NS
                self._mark(folder, modified_ns if stable else 0)
        for folder in set(seen) - set(there):
            self.remove(self.runs_in(folder))
            with self._connection:
                self._connection.execute("DELETE FROM folders WHERE folder = ?", [folder])
        unfinished = self.rows(Filter(verdict=[Outcome.INCOMPLETE]))
        current = [(row, row_of_directory(self.store, self.store / row.run)) for row in unfinished]
        self.add(now for before, now in current if now is not None and now != before)
        self.remove([before.run for before, now in current if now is None])

    def compact(self) -> None:
        """Give the room of deleted rows back to the disk, unless that is full or another process is writing."""
        with suppress(sqlite3.OperationalError):
            self._connection.execute("VACUUM")

    def _read(self, folder: str, read: int, progress: Callable[[int], None]) -> int:
        """Add a folder's new runs, remove deleted ones, and return the number of runs read so far."""
        known = self.runs_in(folder)
        with os.scandir(self.store / folder) as entries:
            there = {f"{folder}/{entry.name}" for entry in entries if _may_be_run(entry)}
        batch: list[Row] = []
        for run in sorted(there - known):
            row = row_of_directory(self.store, self.store / run)
            batch += [] if row is None else [row]
            read += 1
            if len(batch) >= 1000:
                self.add(batch)
                batch = []
                progress(read)
        self.add(batch)
        self.remove(known - there)
        return read

    def runs_in(self, folder: str) -> set[str]:
        query = "SELECT run FROM runs WHERE run >= ? AND run < ?"  # in ASCII 0 follows the slash
        return {run for (run,) in self._connection.execute(query, [f"{folder}/", f"{folder}0"])}

    def _mark(self, folder: str, modified_ns: int) -> None:
        with self._connection:
            self._connection.execute("INSERT OR REPLACE INTO folders VALUES (?, ?)", [folder, modified_ns])

    def remove(self, runs: Iterable[str]) -> None:
        deleted = [(run,) for run in runs]
        with self._connection as connection:
            connection.executemany("DELETE FROM runs WHERE run = ?", deleted)
            connection.executemany("DELETE FROM rows WHERE run = ?", deleted)


@contextmanager
def opened(store: Path, rebuild: bool = False, say: Callable[[str], None] = lambda notice: None) -> Iterator[Catalogue]:
    """Open the catalogue of a store, creating or rebuilding it if necessary; `say` gets a notice if it was broken.

    Raises `UsageError`.
    """
    path = store.resolve() / FILE
    if not path.parent.is_dir():
        raise UsageError(f"--store {store}: no such directory")
    if rebuild:
        try:
            _remove(path)
        except OSError as error:
            raise UsageError(f"{path}: {error.strerror}; name a writable store") from error
    for file in _files(path):
        _require_safe(file)
    with closing(Catalogue(path.parent, say)) as known:
        yield known


def copy(store: Path, target: Path, for_lists: bool = True) -> None:
    """Copy the catalogue of a store to a new file, without changing the store. `for_lists` adds their indexes.

    Raises `sqlite3.DatabaseError`.

    While nobody has it open there is no log beside it, and SQLite must not begin one.
    """
    source = store.resolve() / FILE
    for file in _files(source):
        _require_safe(file)
    if source.exists():
        mode = "mode=ro" if source.with_name(f"{FILE}-wal").exists() else "immutable=1"
        with (
            closing(sqlite3.connect(f"{source.as_uri()}?{mode}", uri=True)) as known,
            closing(sqlite3.connect(target)) as new,
        ):
            known.backup(new)
            if for_lists:
                new.executescript(_FOR_LISTS)


def _files(path: Path) -> list[Path]:
    """Return the database and the files that SQLite keeps beside it."""
    return [path.with_name(path.name + suffix) for suffix in ("", "-wal", "-shm", "-journal")]


def _remove(path: Path) -> None:
    for file in _files(path):
        file.unlink(missing_ok=True)


def _connected(path: Path | str) -> sqlite3.Connection:
    connection = sqlite3.connect(path, timeout=_BUSY_S)
    try:
        _prepare(connection, path)
    except BaseException:
        connection.close()
        raise
    return connection


def _in_memory() -> sqlite3.Connection:
    """Return an empty catalogue that is lost when closed."""
    return _connected(":memory:")


def _is_broken(error: sqlite3.DatabaseError) -> bool:
    """Return whether the file itself is at fault, not its directory, the disk or another process."""
    name = getattr(error, "sqlite_errorname", None)
    return name is None or name.startswith(_BROKEN)


_BROKEN = (
    *("SQLITE_CORRUPT", "SQLITE_NOTADB", "SQLITE_FORMAT", "SQLITE_IOERR_SHORT_READ"),
    *("SQLITE_ERROR", "SQLITE_SCHEMA", "SQLITE_CONSTRAINT", "SQLITE_MISMATCH", "SQLITE_TOOBIG"),
)
"""Prefixes of errors caused by the file's content; SQLITE_ERROR is a missing table or column."""


def _require_safe(file: Path) -> None:
    """Raise `UsageError` if SQLite would write to or delete another file through this one."""
    hint = "splitbrain runs --reindex rebuilds the catalogue"
    try:
        require_file(file)
        with file.open("rb") as content:
            content.seek(max(0, content.seek(0, os.SEEK_END) - len(_MASTER)))
            names_other = file.name.endswith("-journal") and content.read() == _MASTER
    except Absent:
        return
    except BadRecord as error:
        raise UsageError(f"{error}; {hint}") from None
    except OSError as error:
        raise UsageError(f"{file}: {error.strerror}; {hint}") from None
    if names_other:
        raise UsageError(f"{file}: names another file; {hint}")


def _prepare(connection: sqlite3.Connection, path: Path | str) -> None:
    connection.execute("PRAGMA trusted_schema = OFF")
    if connection.execute("SELECT 1 FROM sqlite_master WHERE type IN ('trigger', 'view')").fetchone() is not None:
        raise sqlite3.DatabaseError("unexpected triggers or views")
    (schema,) = connection.execute("PRAGMA user_version").fetchone()
    if schema > SCHEMA:
        raise UsageError(
            f"{path}: written by a newer splitbrain (schema {schema}, this version reads {SCHEMA}); "
            "use that version, or rebuild it with splitbrain runs --reindex"
        )
    connection.execute("PRAGMA journal_mode = WAL")
    connection.execute("PRAGMA synchronous = NORMAL")
    if schema < SCHEMA:
        with connection:
            connection.executescript(_DROP + _TABLES)  # the runs are read again
            connection.execute(f"PRAGMA user_version = {SCHEMA}")


def _columns(row: Row) -> tuple[object, ...]:
    signature = "\n".join(map(str, row.signatures or filter(None, [row.signature]))) or None
    return (
        *(row.run, row.campaign, row.cell.env, str(row.cell), row.seed),
        *(row.verdict.value, row.ended, signature, row.version, row.began),
    )


def _marks(values: Sequence[object]) -> str:
    return ", ".join("?" * len(values))


def _folders(store: Path) -> list[str]:
    with os.scandir(store) as entries:
        return [entry.name for entry in entries if _may_be_run(entry)]


def _may_be_run(entry: os.DirEntry[str]) -> bool:
    hidden = entry.name.startswith(".") or is_link_name(entry.name) or not is_text(entry.name)
    return entry.is_dir(follow_symlinks=False) and not hidden
