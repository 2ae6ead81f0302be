"""The system `postgresql`: a primary with streaming standbys, which serve reads and may be behind.

There is no failover. Clients speak just enough of PostgreSQL's protocol to need no driver.

With `sync=no`, a commit is acknowledged before its WAL is synced. A crash may then lose the latest commits, but it
does not corrupt the database, since `fsync` stays on.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import ClassVar

from msgspec import json

from splitbrain.harness.clients import cas_objects
from splitbrain.harness.clients.base import COUNTED, Versioned
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.timeouts import SOCKET_TIMEOUT_S, choose_socket_timeout_s
from splitbrain.harness.systems.base import NodeStatus
from splitbrain.harness.systems.builtin import values
from splitbrain.harness.systems.builtin.values import MAX_VALUE_BYTES, decode_stored
from splitbrain.harness.systems.client_settings import BuiltInDatabase, TunableClient
from splitbrain.harness.systems.faults import AddedAction, SkipFault

_ROLE_QUERY = "SELECT status FROM pg_stat_wal_receiver UNION SELECT 'primary' WHERE NOT pg_is_in_recovery()"
_ISOLATION_LEVELS = {  # a snapshot of the primary has all that was committed, so the two upper levels respect real time
    "serializable": "strict-serializable",
    "repeatable-read": "strong-snapshot-isolation",
    "read-committed": "read-committed",
}
_MAINTENANCE_TIMEOUT_S = 5.0
_CONFLICTS = ("could not serialize access", "deadlock detected")

_START = """
set -e
# Debian keeps its servers out of PATH. The tools must be those of the server, which PATH may only link to.
server=$(command -v postgres || printf '%s\\n' /usr/lib/postgresql/*/bin/postgres | sort -V | tail -n 1)
[ -x "$server" ] || { echo 'postgres is not on PATH: install the server of PostgreSQL'; exit 1; }
PATH=$(dirname "$(readlink -f "$server")"):$PATH
major=$("$server" --version | sed -E 's/[^0-9]*([0-9]+).*/\\1/')
[ "$major" -ge 12 ] || { echo "$server is PostgreSQL $major: put version 12 or later first on PATH"; exit 1; }
[ "$major" = 12 ] && keep=wal_keep_segments=$((1024 / SEGMENT_MB)) || keep=wal_keep_size=1GB
# PostgreSQL refuses to run as root. Where the kernel allows that, we become another user in a namespace of our own.
# It must be one with an account, since initdb looks up its name.
become="unshare --user --ipc --map-user=$(id -u postgres 2>/dev/null || id -u nobody)"
if $become true 2>/dev/null; then
    :
elif [ "$(id -u)" != 0 ]; then
    become=
else
    # libfaketime, if it is loaded, shares memory with the programs that are started, and another user has no access.
    become="env -u FAKETIME_SHARED -u LD_PRELOAD setpriv --reuid=postgres --regid=postgres --clear-groups"
    become="$become env LD_PRELOAD=${LD_PRELOAD:-}"; chown -R postgres .
fi
if [ ! -e data/PG_VERSION ]; then
    chmod 700 data
    COPY
fi
[ "$1" != setup ] || exit 0
# A power failure during a start can leave a lock file without a PID, which PostgreSQL asks its operator to remove.
grep -qs '^[1-9]' data/postmaster.pid || rm -f data/postmaster.pid
exec $become "$server" -D data -p PORT -h '*' -k '' -c dynamic_shared_memory_type=mmap -c $keep OPTIONS
"""

_END_OF_SETUP = '[ "$1" != setup ] || exit 0'

_INITIALIZE = """$become initdb -D data -U postgres --locale=C --wal-segsize=SEGMENT_MB --no-sync
    echo 'host all,replication all all trust' >>data/pg_hba.conf"""

_COPY = """copy="$become pg_basebackup -D data -U postgres -h {0.address} -p {0.port} -c fast -R --no-sync"
    until $copy; do sleep 0.1; done"""

_FREQUENT_CHECKPOINTS = "-c archive_timeout=2 -c min_wal_size=2MB -c max_wal_size=2MB -c checkpoint_warning=0"
"""`checkpoint_timeout` is at least 30 s. So begin a new segment of 1 MB every 2 s, and let each cause a checkpoint."""


class PostgresError(Exception):
    """An error response from PostgreSQL, which has rolled the statement back."""


class Checkpoint(AddedAction):
    """An action that writes all dirty pages, and recycles the WAL before them.

    A standby makes a restartpoint instead.
    """

    def start(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        return _maintain(node, "CHECKPOINT")


class Vacuum(AddedAction):
    """An action that removes dead rows, and truncates the tables.

    Only the primary can do that, and the standbys replay it.
    """

    def start(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        return _maintain(nodes[0], "VACUUM")


def _maintain(node: NodeLocation, statement: str) -> str:
    try:
        with closing(Session(node, _MAINTENANCE_TIMEOUT_S)) as session:
            session.query(statement)
    except (OSError, PostgresError) as error:
        raise SkipFault(error) from error
    return f"{statement} on {node.name}"


class PostgreSQL(BuiltInDatabase):
    """The system `postgresql`. The first node is the primary."""

    about = "a primary with streaming standbys"
    workloads: ClassVar[Sequence[str]] = (
        "cas-register",
        "register",
        *cas_objects.WORKLOADS,
        *values.WORKLOADS,
        "predicate",
    )
    versions = COUNTED
    settings: ClassVar[Mapping[str, Sequence[str]]] = {
        "reads": ("primary", "standby"),
        "isolation": tuple(_ISOLATION_LEVELS),
        "sync": ("yes", "no"),
        "checkpoints": ("rare", "frequent"),
    }
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {"checkpoints": ("frequent",)}
    _client_settings = ("reads",)
    max_value_bytes: ClassVar[int | None] = MAX_VALUE_BYTES
    program_name = "postgres"
    packages: ClassVar[Sequence[str]] = ("postgresql",)
    has_leader = True
    has_failover = False
    faults: ClassVar[Sequence[object]] = (Checkpoint, Vacuum)
    definite = (PostgresError, ConnectionRefusedError)

    @classmethod
    def promised_isolation(cls, setting: str | None) -> str:
        return _ISOLATION_LEVELS[str(setting)]

    def files(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Mapping[str, str]:
        copy = _INITIALIZE if node == nodes[0] else _COPY.format(nodes[0])
        segment_mb, options = (1, _FREQUENT_CHECKPOINTS) if self.tuning.get("checkpoints") == "frequent" else (16, "")
        if self.tuning.get("sync") == "no":
            options += " -c synchronous_commit=off"
        script = _START.replace("COPY", copy).replace("PORT", str(node.port)).replace("OPTIONS", options)
        return {"start.sh": script.replace("SEGMENT_MB", str(segment_mb))}

    def setup_commands(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[list[str]]:
        """Create or copy the database. Neither `initdb` nor `pg_basebackup` is meant to survive a crash."""
        is_own_script = _END_OF_SETUP in self.files(node, nodes).get("start.sh", "")  # a subclass may have another
        return [["sh", "start.sh", "setup"]] if is_own_script else []

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        return ["sh", "start.sh"]

    def form(self, nodes: Sequence[NodeLocation]) -> None:
        session = Session(nodes[0], choose_socket_timeout_s(self))
        session.query("CREATE TABLE IF NOT EXISTS registers (key text PRIMARY KEY, value text, version int DEFAULT 1)")
        # The index is not unique, so that an insert that takes effect twice shows.
        session.query("CREATE TABLE IF NOT EXISTS grouped_rows (group_id text, value text)")
        session.query("CREATE INDEX IF NOT EXISTS rows_by_group ON grouped_rows (group_id)")
        session.close()

    def status(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> NodeStatus | None:
        """Return the node's role, with the first node as leader; None for a standby that has no WAL receiver."""
        session = Session(node, choose_socket_timeout_s(self))
        roles = session.query(_ROLE_QUERY)
        session.close()
        return NodeStatus(leads=[b"primary"] in roles, leader=nodes[0].name) if roles else None

    def query_version(self, node: NodeLocation) -> str:
        return self._query_value(node, "SHOW server_version").split()[0]

    def locate_program(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> str:
        return self._query_value(node, "SELECT setting || '/postgres' FROM pg_config WHERE name = 'BINDIR'")

    def _query_value(self, node: NodeLocation, statement: str) -> str:
        with closing(Session(node, choose_socket_timeout_s(self))) as session:
            return session.query(statement)[0][0].decode()

    def read_command(self, node: NodeLocation, key: int) -> list[str]:
        """Return the command with which a bug report reads a key."""
        query = f"SELECT value FROM registers WHERE key = {_sql_literal(key)}"
        if "transact" in self.workload_calls:
            query += f" UNION ALL SELECT value FROM grouped_rows WHERE group_id = {_sql_literal(key)}"
        return ["psql", "-h", node.address, "-p", str(node.port), "-U", "postgres", "-XAt", "-c", query]

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> PostgresClient:
        reads_from = node if self.tuning["reads"] == "standby" else nodes[0]
        return PostgresClient(
            nodes[0], reads_from, str(self.tuning.get("isolation", "serializable")), choose_socket_timeout_s(self)
        )


class PostgresClient(TunableClient):
    """A client that writes to one node and reads from another."""

    def __init__(
        self,
        writes_to: NodeLocation,
        reads_from: NodeLocation,
        isolation: str = "serializable",
        timeout_s: float = SOCKET_TIMEOUT_S,
    ) -> None:
        """Connect to both nodes. A standby refuses `serializable`, so it gets `repeatable read` instead."""
        self._writes = Session(writes_to, timeout_s)
        self._reads = Session(reads_from, timeout_s)
        self._writes_to = writes_to
        self._reads_from = reads_from
        self._isolation = isolation
        self._timeout_s = timeout_s

    @property
    def _level(self) -> str:
        return self._isolation.replace("-", " ")

    @property
    def _level_of_reads(self) -> str:
        is_refused = self._reads_from != self._writes_to and self._isolation == "serializable"  # by a standby
        return "repeatable read" if is_refused else self._level

    def _apply_settings(self, changed: Mapping[str, str], node: NodeLocation) -> None:
        if "reads" in changed and self._reads_from != node:
            self._reads.close()
            self._reads = Session(node, self._timeout_s)
            self._reads_from = node
        self._isolation = changed.get("isolation", self._isolation)

    def read(self, key: object) -> Versioned:
        """Return the key's value and version; null at version 0 if it has no row."""
        rows = self._reads.query(f"SELECT value, version FROM registers WHERE key = {_sql_literal(key)}")
        return Versioned(decode_stored(rows[0][0]), int(rows[0][1])) if rows else Versioned(None, 0)

    def write(self, key: object, value: object) -> Versioned:
        """Insert or update the key's row, and return the value with its new version."""
        insert = f"INSERT INTO registers VALUES ({_sql_literal(key)}, {_sql_literal(value)}) ON CONFLICT (key)"
        update = "DO UPDATE SET value = excluded.value, version = registers.version + 1 RETURNING version"
        return Versioned(value, int(self._writes.query(f"{insert} {update}")[0][0]))

    def cas(self, key: object, old: object, new: object) -> Versioned | bool:
        """Write `new` if the key holds `old` (None: no row). Return it with its version, or False on a mismatch."""
        statement = f"INSERT INTO registers VALUES ({_sql_literal(key)}, {_sql_literal(new)}) ON CONFLICT DO NOTHING"
        if old is not None:
            update = f"UPDATE registers SET value = {_sql_literal(new)}, version = version + 1"
            statement = f"{update} WHERE key = {_sql_literal(key)} AND value = {_sql_literal(old)}"
        rows = self._writes.query(f"{statement} RETURNING version")
        return Versioned(new, int(rows[0][0])) if rows else False

    def erase(self, key: object) -> None:
        self._writes.query(f"DELETE FROM registers WHERE key = {_sql_literal(key)}")

    def transact(self, steps: values.Steps) -> values.Steps | bool:
        """Run the steps in one SQL transaction. Return them with their results, or False if a conflict aborted it.

        A transaction that only reads goes to the node for reads.
        """
        only_reads = all(action in ("r", "select") for action, _, _ in steps)
        session, level = (self._reads, self._level_of_reads) if only_reads else (self._writes, self._level)
        try:
            # Random transactions often deadlock, and by default all would then wait for a second.
            session.query(f"BEGIN ISOLATION LEVEL {level}; SET LOCAL deadlock_timeout = '20ms'")
            completed = [(action, key, _execute_step(session, action, key, value)) for action, key, value in steps]
            session.query("COMMIT")
        except PostgresError as error:
            session.query("ROLLBACK")
            if str(error).startswith(_CONFLICTS):
                return False
            raise
        return completed

    def close(self) -> None:
        self._writes.close()
        self._reads.close()


def _execute_step(session: Session, action: str, key: object, value: object) -> object:
    """Carry out a step of a transaction, and return what it has read or written."""
    if action == "r":
        rows = session.query(f"SELECT value FROM registers WHERE key = {_sql_literal(key)}")
        return values.decode_value(rows[0][0] if rows else None)
    if action == "select":
        rows = session.query(f"SELECT value FROM grouped_rows WHERE group_id = {_sql_literal(key)}")
        return [decode_stored(row[0]) for row in rows]
    if action == "insert":
        session.query(f"INSERT INTO grouped_rows VALUES ({_sql_literal(key)}, {_sql_literal(value)})")
        return value
    comma, old = ("',' || ", "registers.value || ") if action == "append" else ("", "")
    insert = f"INSERT INTO registers VALUES ({_sql_literal(key)}, {comma}{_sql_literal(value)})"
    session.query(f"{insert} ON CONFLICT (key) DO UPDATE SET value = {old}excluded.value")
    return value


class Session:
    """A connection (https://www.postgresql.org/docs/15/protocol-flow.html)."""

    def __init__(self, node: NodeLocation, timeout_s: float = SOCKET_TIMEOUT_S) -> None:
        self._socket = socket.create_connection((node.address, node.port), timeout_s)
        self._replies = self._socket.makefile("rb")
        self._exchange(b"", b"\0\3\0\0user\0postgres\0\0")

    def query(self, statement: str) -> list[list[bytes]]:
        """Run a statement and return its rows. Raises `PostgresError`, or `OSError` if the outcome is indeterminate."""
        return self._exchange(b"Q", statement.encode() + b"\0")

    def _exchange(self, kind: bytes, body: bytes) -> list[list[bytes]]:
        """Send a message, and read replies until the node is ready for the next one.

        Return the rows among them. Raises `PostgresError` for an error reply, or `ConnectionResetError`.
        """
        self._socket.sendall(kind + struct.pack(">I", len(body) + 4) + body)
        rows = []
        error = None
        while True:
            header = self._replies.read(5)
            if len(header) < 5:
                raise ConnectionResetError(error or "connection closed")
            reply = self._replies.read(struct.unpack(">I", header[1:])[0] - 4)
            if header[:1] == b"D":
                rows.append(_parse_row(reply))
            elif header[:1] == b"E":
                error = next(part[1:].decode() for part in reply.split(b"\0") if part[:1] == b"M")
            elif header[:1] == b"Z" and error:
                raise PostgresError(error)
            elif header[:1] == b"Z":
                return rows

    def close(self) -> None:
        self._replies.close()
        self._socket.close()


def _parse_row(row: bytes) -> list[bytes]:
    """Return the columns of a row, none of which may be null."""
    columns = []
    position = 2
    while position < len(row):
        (length,) = struct.unpack_from(">I", row, position)
        columns.append(row[position + 4 : position + 4 + length])
        position += 4 + length
    return columns


def _sql_literal(value: object) -> str:
    """Return the value's JSON as an SQL string literal."""
    return "'" + json.encode(value).decode().replace("'", "''") + "'"
