"""The catalogue: an SQLite index of the rows of all runs in a store.

The run directories are the source of truth, so the database can be deleted at any time. A refresh is cheap when nothing
has changed, because it skips every folder whose modification time is the same as before.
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

from splitbrain.harness.definition.options import OPTIONS
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.rewording import reword_signatures
from splitbrain.harness.nemesis.option import is_exploring
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord, MissingRecord, is_text, require_file
from splitbrain.harness.store import is_link_name
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Outcome, Row
from splitbrain.harness.stored_runs.verification import read_run_row

FILE = "catalogue.sqlite"
SCHEMA = 2
"""Schema 1 stored the runs of version 0.1.0 under their old names (see `legacy`)."""
_BUSY_TIMEOUT_S = 30.0
_MTIME_GRANULARITY_NS = 2_000_000_000
"""A folder that was modified more recently than this may change again without getting a new modification time."""

_CREATE_TABLES = """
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
"""The searchable columns are stored apart from the encoded rows, so that a search reads only a fraction of the file."""

_PRIMARY_KEYS = ("run TEXT PRIMARY KEY", "folder TEXT PRIMARY KEY")
"""Each table of a catalogue, in any schema, has one of these in its definition."""

_DROP_TABLES = "DROP TABLE IF EXISTS runs; DROP TABLE IF EXISTS rows; DROP TABLE IF EXISTS folders;"

_FOLDER = "substr(run, 1, instr(run, '/') - 1)"
_CREATE_LISTING_INDEXES = f"""
DROP INDEX runs_began;
DROP INDEX runs_verdict;
CREATE INDEX runs_began ON runs (began, run, cell);
CREATE INDEX runs_verdict ON runs (verdict, began, run, cell, version);
CREATE INDEX runs_folder ON runs ({_FOLDER}, verdict, began) WHERE campaign IS NOT NULL;
ANALYZE;
"""
"""Covering indexes for the web server's listings. Only its copy of the catalogue has them, since they slow inserts
down.
"""

_SUPER_JOURNAL_MAGIC = bytes.fromhex("d9d505f920a163d7")
"""A journal that ends with these bytes names another file, which SQLite would delete. The catalogue never writes one.
"""

_encode = msgspec.json.Encoder().encode
_decoder = msgspec.json.Decoder(Row)


def _decode_row(row: bytes) -> Row:
    """Decode a stored row. Raises `sqlite3.DatabaseError` if it is malformed, as for any other corruption."""
    try:
        return _decoder.decode(row)
    except (msgspec.MsgspecError, TypeError, UnicodeDecodeError, RecursionError) as error:
        raise sqlite3.DatabaseError(f"unreadable row: {short(str(error))}") from None


class Filter(msgspec.Struct, frozen=True, kw_only=True):
    """Conditions on rows. A field that is None matches every row. Times are in seconds since the epoch.

    `cell`, `signature` and `nemesis` match substrings, and `exactly` matches a whole cell. A row that names no system
    counts as a run of the default system. `verdict` lists outcomes or values of `Row.ended`, any of which may match.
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

    def to_sql(self) -> tuple[str, list[object]]:
        """Return the filter as an SQL condition and its parameters."""
        conditions: list[tuple[str, Sequence[object]]] = []
        if self.verdict is not None:
            outcomes = [name for name in self.verdict if name in list(Outcome)]
            endings = [name for name in self.verdict if name not in outcomes]
            alternatives = [f"verdict IN ({_format_placeholders(outcomes)})"] if outcomes else []
            if endings:
                alternatives.append(f"ended != 'ended' AND ended IN ({_format_placeholders(endings)})")
            conditions.append((f"({' OR '.join(alternatives) or '0'})", [*outcomes, *endings]))
        exact = {"campaign = ?": self.campaign, "env = ?": self.env, "version = ?": self.version}
        bounds = {"began >= ?": self.since, "began < ?": self.until}
        conditions += [(text, [value]) for text, value in {**exact, **bounds}.items() if value is not None]
        conditions += [("instr(cell, ?)", [part]) for part in self.cell]
        if self.system is not None:
            default = OPTIONS["system"].default
            conditions.append(
                (
                    _build_cell_condition(f"coalesce({_build_option_expression('system')}, ?) = ?"),
                    [default, self.system],
                )
            )
        if self.nemesis is not None:
            conditions.append(
                (_build_cell_condition(f"instr({_build_option_expression('nemesis')}, ?)"), [self.nemesis])
            )
        if self.exactly is not None:
            conditions.append(("cell = ?", [self.exactly.key]))
        if self.signature is not None:
            # The entries that an earlier release has made have the stored wording, and so may the filter.
            condition = "signature IS NOT NULL AND (instr(signature, ?) OR instr(reword(signature), ?))"
            conditions.append((condition, [self.signature, reword_signatures(self.signature)]))
        text = " AND ".join(condition for condition, _ in conditions) or "1"
        return text, [value for _, values in conditions for value in values]


class CampaignCounts(msgspec.Struct, frozen=True):
    """A campaign's directory name, the start time of its first run, and its number of runs by verdict."""

    name: str
    began: float
    counts: dict[str, int]


def _build_cell_condition(condition: str) -> str:
    """Wrap an SQL condition so that it is evaluated once per distinct cell instead of once per run.

    `LIMIT -1` stops SQLite from pushing the condition down into the subquery.
    """
    return f"cell IN (SELECT cell FROM (SELECT DISTINCT cell FROM runs LIMIT -1) WHERE {condition})"


def _build_option_expression(name: str) -> str:
    """Return an SQL expression that extracts an option's value from the `cell` column, or NULL if it is absent."""
    prefix = f"' {name}='"
    rest = f"(substr(cell, instr(cell, {prefix}) + {len(name) + 2}) || ' ')"
    return f"CASE WHEN instr(cell, {prefix}) THEN substr({rest}, 1, instr({rest}, ' ') - 1) END"


Parameters = ParamSpec("Parameters")
ReturnType = TypeVar("ReturnType")


def _rebuild_if_broken(
    query: Callable[Concatenate[Catalogue, Parameters], ReturnType],
) -> Callable[Concatenate[Catalogue, Parameters], ReturnType]:
    """Decorate a method of `Catalogue` so that a database error rebuilds the catalogue and retries the call once."""

    @wraps(query)
    def wrapper(catalogue: Catalogue, /, *arguments: Parameters.args, **options: Parameters.kwargs) -> ReturnType:
        try:
            return query(catalogue, *arguments, **options)
        except sqlite3.DatabaseError as error:
            catalogue.rebuild(error)
            return query(catalogue, *arguments, **options)

    return wrapper


class Catalogue:
    """The catalogue of one store, for use by the thread that opened it.

    A broken catalogue is rebuilt from the runs: in its file, or in memory if the file is not writable.
    """

    def __init__(self, store: Path, say: Callable[[str], None], file: Path | None = None) -> None:
        self.store = store
        path = file or store / FILE
        self._path: Path | None = path
        self._notify = say
        self._connection = _connect_in_memory()
        try:
            self._connection = _connect(path)
        except sqlite3.DatabaseError as error:
            self.rebuild(error)

    def close(self) -> None:
        self._connection.close()

    def rebuild(self, error: sqlite3.DatabaseError) -> None:
        """Recover from `error` by reading all runs again: into a new file if it was corrupt, else into memory.

        Memory is also used if the file cannot be replaced. Re-raises `error` if the catalogue was already rebuilt.
        """
        if self._path is None:
            raise error
        self._connection.close()
        path = self._path
        self._path = None
        try:
            if not _is_corruption(error):
                raise error
            _delete_database(path)
            self._connection = _connect(path)
            self._notify(f"{path}: {error}: rebuilt from the runs")
        except (sqlite3.DatabaseError, OSError) as failure:
            self._connection = _connect_in_memory()
            self._notify(f"{path}: {failure}: reading the runs instead")
        self.refresh()

    @_rebuild_if_broken
    def add(self, rows: Iterable[Row]) -> None:
        """Add rows, replacing older ones of the same runs."""
        new_rows = list(rows)
        with self._connection as connection:
            connection.executemany(
                "INSERT OR REPLACE INTO rows VALUES (?, ?)", [(row.run, _encode(row)) for row in new_rows]
            )
            connection.executemany(
                f"INSERT OR REPLACE INTO runs VALUES ({_format_placeholders(range(10))})",
                map(_extract_columns, new_rows),
            )

    @_rebuild_if_broken
    def rows(self, row_filter: Filter = Filter(), limit: int | None = None, skip: int = 0) -> list[Row]:  # noqa: B008 (frozen)
        """Return the matching rows, the newest first, without the first `skip`."""
        condition, values = row_filter.to_sql()
        subquery = f"SELECT run, began FROM runs WHERE {condition} ORDER BY began DESC, run DESC LIMIT ? OFFSET ?"
        query = f"SELECT row FROM ({subquery}) JOIN rows USING (run) ORDER BY began DESC, run DESC"
        sql_limit = -1 if limit is None else limit
        return [_decode_row(row) for (row,) in self._connection.execute(query, [*values, sql_limit, skip])]

    @_rebuild_if_broken
    def counts(self, row_filter: Filter = Filter()) -> dict[str, int]:  # noqa: B008 (frozen)
        """Return the number of matching rows by verdict."""
        condition, values = row_filter.to_sql()
        query = f"SELECT verdict, count(*) FROM runs WHERE {condition} GROUP BY verdict ORDER BY verdict"
        return {str(verdict): count for verdict, count in self._connection.execute(query, values)}

    @_rebuild_if_broken
    def campaigns(self, plan: str | None = None) -> list[CampaignCounts]:
        """Return the number of runs of each campaign by verdict, the newest campaign first.

        `plan` limits that to the campaigns of one plan, whose directories are named `<plan>-<time>`.
        """
        query = f"""
            SELECT {_FOLDER} folder, verdict, count(*), min(began) FROM runs
            WHERE campaign IS NOT NULL GROUP BY folder, verdict ORDER BY folder"""
        by_folder: dict[str, CampaignCounts] = {}
        for folder, verdict, count, began in self._connection.execute(query):
            if plan in (None, folder.rpartition("-")[0]):
                previous = by_folder.get(folder, CampaignCounts(folder, began, {}))
                counts = {**previous.counts, verdict: count}
                by_folder[folder] = CampaignCounts(folder, min(began, previous.began), counts)
        return sorted(by_folder.values(), key=lambda campaign: (-campaign.began, campaign.name))

    @_rebuild_if_broken
    def list_latest_failures(self, limit: int) -> list[Row]:
        """Return up to `limit` invalid or crashed runs that are the latest of their cell and seed, newest first."""
        query = """
            SELECT row FROM (
                SELECT run, verdict, began, row_number() OVER (PARTITION BY cell, seed ORDER BY began DESC) n
                FROM runs WHERE verdict NOT IN (?, ?) AND (cell, seed) IN (
                    SELECT cell, seed FROM runs WHERE verdict IN (?, ?)))
            JOIN rows USING (run) WHERE n = 1 AND verdict IN (?, ?) ORDER BY began DESC LIMIT ?"""
        uncounted = (Outcome.INTERRUPTED, Outcome.INCOMPLETE)
        failing = (Outcome.INVALID, Outcome.CRASH)
        cursor = self._connection.execute(query, [*map(str, (*uncounted, *failing, *failing)), limit])
        return [_decode_row(row) for (row,) in cursor]

    def list_failed_tests(
        self, limit: int, is_wanted: Callable[[Row], bool] = lambda row: True
    ) -> list[tuple[Cell, int]]:
        """Return the (cell, seed) of those among the `limit` latest failures that are wanted, newest first.

        Exploration finds the same bug with many seeds, so of its runs only the newest with each signature is listed.
        """
        tests = []
        known = set[object]()
        for row in filter(is_wanted, self.list_latest_failures(limit)):
            if is_exploring(row.cell.nemesis):
                kinds = {(row.cell.tested, row.ended, signature) for signature in row.failures or [None]}
                if kinds <= known:
                    continue
                known |= kinds
            if row.seed is not None:
                tests.append((row.cell, row.seed))
        return tests

    @_rebuild_if_broken
    def refresh(self, progress: Callable[[int], None] = lambda count: None) -> None:
        """Update the catalogue from the directories. `progress` is called with the number of runs read so far.

        New runs are added and deleted ones removed. Of the runs already indexed, only those without results are read
        again, since a later check may have found them invalid.
        """
        runs_read = 0
        folders = sorted(_list_folders(self.store))
        recorded_mtimes = dict(self._connection.execute("SELECT folder, modified_ns FROM folders"))
        for folder in folders:
            modified_ns = os.stat(f"{self.store}/{folder}").st_mtime_ns
            if recorded_mtimes.get(folder) != modified_ns:
                runs_read = self._sync_folder(folder, runs_read, progress)
                stable = time.time_ns() - modified_ns > _MTIME_GRANULARITY_NS
                self._record_mtime(folder, modified_ns if stable else 0)
        for folder in set(recorded_mtimes) - set(folders):
            self.remove(self.list_runs_in(folder))
            with self._connection:
                self._connection.execute("DELETE FROM folders WHERE folder = ?", [folder])
        unfinished = self.rows(Filter(verdict=[Outcome.INCOMPLETE, Outcome.INTERRUPTED, Outcome.CRASH]))
        current = [(row, read_run_row(self.store, self.store / row.run)) for row in unfinished]
        self.add(after for before, after in current if after is not None and after != before)
        self.remove([before.run for before, after in current if after is None])

    def compact(self) -> None:
        """Release the disk space of deleted rows. Does nothing if the disk is full or another process is writing."""
        with suppress(sqlite3.OperationalError):
            self._connection.execute("VACUUM")

    def _sync_folder(self, folder: str, runs_read: int, progress: Callable[[int], None]) -> int:
        """Add a folder's new runs, remove deleted ones, and return the number of runs read so far."""
        indexed = self.list_runs_in(folder)
        with os.scandir(self.store / folder) as entries:
            on_disk = {f"{folder}/{entry.name}" for entry in entries if _is_visible_directory(entry)}
        batch: list[Row] = []
        for run in sorted(on_disk - indexed):
            row = read_run_row(self.store, self.store / run)
            if row is not None:
                batch.append(row)
            runs_read += 1
            if len(batch) >= 1000:
                self.add(batch)
                batch = []
                progress(runs_read)
        self.add(batch)
        self.remove(indexed - on_disk)
        return runs_read

    def list_runs_in(self, folder: str) -> set[str]:
        """Return the indexed runs in a top-level folder, as paths relative to the store."""
        query = "SELECT run FROM runs WHERE run >= ? AND run < ?"  # in ASCII 0 follows the slash
        return {run for (run,) in self._connection.execute(query, [f"{folder}/", f"{folder}0"])}

    def _record_mtime(self, folder: str, modified_ns: int) -> None:
        """Store the modification time of a top-level folder in the catalogue."""
        with self._connection:
            self._connection.execute("INSERT OR REPLACE INTO folders VALUES (?, ?)", [folder, modified_ns])

    def remove(self, runs: Iterable[str]) -> None:
        """Delete these runs from the catalogue. Their directories are not touched."""
        deleted = [(run,) for run in runs]
        with self._connection as connection:
            connection.executemany("DELETE FROM runs WHERE run = ?", deleted)
            connection.executemany("DELETE FROM rows WHERE run = ?", deleted)


@contextmanager
def open_catalogue(
    store: Path, rebuild: bool = False, say: Callable[[str], None] = lambda notice: None
) -> Iterator[Catalogue]:
    """Open the catalogue of a store, creating it if necessary. Call `refresh` to bring it up to date with the runs.

    With `rebuild`, the existing catalogue is deleted first. A corrupt one is rebuilt, and `say` is called with a
    notice. Raises `UsageError`.
    """
    path = store.resolve() / FILE
    if not path.parent.is_dir():
        raise UsageError(f"--store {store}: no such directory")
    if rebuild:
        try:
            _delete_database(path)
        except OSError as error:
            raise UsageError(f"{path}: {error.strerror}; name a writable store") from error
    for file in _list_database_files(path):
        _require_safe_file(file)
    with closing(Catalogue(path.parent, say)) as catalogue:
        yield catalogue


def copy_catalogue(store: Path, target: Path, with_listing_indexes: bool = True) -> None:
    """Copy the catalogue of a store, if it has one, to a new file, without modifying the store.

    If no process has the catalogue open, it has no write-ahead log. It is then opened as immutable, so that SQLite does
    not create a log. Raises `sqlite3.DatabaseError`, or `UsageError` if one of its files is unsafe to open.
    """
    source = store.resolve() / FILE
    for file in _list_database_files(source):
        _require_safe_file(file)
    if source.exists():
        mode = "mode=ro" if source.with_name(f"{FILE}-wal").exists() else "immutable=1"
        with (
            closing(sqlite3.connect(f"{source.as_uri()}?{mode}", uri=True)) as original,
            closing(sqlite3.connect(target)) as duplicate,
        ):
            original.backup(duplicate)
            if with_listing_indexes:
                duplicate.executescript(_CREATE_LISTING_INDEXES)


def _list_database_files(path: Path) -> list[Path]:
    """Return the database and the files that SQLite keeps beside it."""
    return [path.with_name(path.name + suffix) for suffix in ("", "-wal", "-shm", "-journal")]


def _delete_database(path: Path) -> None:
    for file in _list_database_files(path):
        file.unlink(missing_ok=True)


def _connect(path: Path | str) -> sqlite3.Connection:
    """Open a catalogue, creating or recreating its tables if necessary. Raises as `_initialize_schema` does."""
    connection = sqlite3.connect(path, timeout=_BUSY_TIMEOUT_S)
    try:
        connection.create_function("reword", 1, reword_signatures, deterministic=True)
        _initialize_schema(connection, path)
    except BaseException:
        connection.close()
        raise
    return connection


def _connect_in_memory() -> sqlite3.Connection:
    """Return an empty catalogue that is lost when closed."""
    return _connect(":memory:")


class _ForeignDatabaseError(sqlite3.DatabaseError):
    """The error for a database that has the catalogue's name, but none of its tables."""


def _is_corruption(error: sqlite3.DatabaseError) -> bool:
    """Return whether the error was caused by the file's content, as opposed to its directory, the disk or a lock."""
    if isinstance(error, _ForeignDatabaseError):
        return False
    name = getattr(error, "sqlite_errorname", None)
    return name is None or name.startswith(_CORRUPTION_ERRORS)


_CORRUPTION_ERRORS = (
    *("SQLITE_CORRUPT", "SQLITE_FORMAT", "SQLITE_IOERR_SHORT_READ"),
    *("SQLITE_ERROR", "SQLITE_SCHEMA", "SQLITE_CONSTRAINT", "SQLITE_MISMATCH", "SQLITE_TOOBIG"),
)
"""Prefixes of errors caused by the file's content; SQLITE_ERROR is a missing table or column.

SQLITE_NOTADB is not among them, since such a file may be the user's.
"""


def _require_safe_file(file: Path) -> None:
    """Raise `UsageError` if SQLite would write to or delete another file through this one."""
    hint = "splitbrain runs --reindex rebuilds the catalogue"
    try:
        require_file(file)
        with file.open("rb") as content:
            content.seek(max(0, content.seek(0, os.SEEK_END) - len(_SUPER_JOURNAL_MAGIC)))
            has_super_journal = file.name.endswith("-journal") and content.read() == _SUPER_JOURNAL_MAGIC
    except MissingRecord:
        return
    except BadRecord as error:
        raise UsageError(f"{error}; {hint}") from None
    except OSError as error:
        raise UsageError(f"{file}: {error.strerror}; {hint}") from None
    if has_super_journal:
        raise UsageError(f"{file}: names another file; {hint}")


def _initialize_schema(connection: sqlite3.Connection, path: Path | str) -> None:
    """Configure a new connection, and recreate the tables if their schema is outdated.

    Raises `sqlite3.DatabaseError` if the file is no catalogue or has triggers or views, and `UsageError` if its schema
    is newer.
    """
    connection.execute("PRAGMA trusted_schema = OFF")
    definitions = [str(sql) for (sql,) in connection.execute("SELECT sql FROM sqlite_master")]
    if definitions and not any(key in definition for definition in definitions for key in _PRIMARY_KEYS):
        raise _ForeignDatabaseError("not a catalogue of splitbrain")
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
            connection.executescript(_DROP_TABLES + _CREATE_TABLES)  # the runs are read again
            connection.execute(f"PRAGMA user_version = {SCHEMA}")


def _extract_columns(row: Row) -> tuple[object, ...]:
    """Return the values of a row for the columns of the table `runs`."""
    signature = "\n".join(map(str, row.signatures or filter(None, [row.signature]))) or None
    return (
        *(row.run, row.campaign, row.cell.env, row.cell.key, row.seed),
        *(row.verdict.value, row.ended, signature, row.version, row.began),
    )


def _format_placeholders(values: Sequence[object]) -> str:
    """Return one SQL placeholder per value, such as `?, ?, ?`."""
    return ", ".join("?" * len(values))


def _list_folders(store: Path) -> list[str]:
    """Return the names of the store's top-level directories that may be runs or contain runs."""
    with os.scandir(store) as entries:
        return [entry.name for entry in entries if _is_visible_directory(entry)]


def _is_visible_directory(entry: os.DirEntry[str]) -> bool:
    """Return whether the entry is a real directory with an ordinary name, and so may be a run or contain runs."""
    hidden = entry.name.startswith(".") or is_link_name(entry.name) or not is_text(entry.name)
    return entry.is_dir(follow_symlinks=False) and not hidden
