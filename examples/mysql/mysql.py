"""One MySQL server that syncs every commit. Needs `mysqld` 8.0.30 or later on the path, and the package `pymysql`."""

import json

import pymysql

from splitbrain import NodeStatus, System

CONFIGURATION = """\
[mysqld]
user = root
datadir = {node.data}
bind_address = {node.address}
port = {node.port}
socket = mysql.sock
mysqlx = OFF
skip_name_resolve
performance_schema = OFF
innodb_buffer_pool_size = 32M
innodb_flush_log_at_trx_commit = 1
sync_binlog = 1
"""

LOG_SETTINGS = {
    "large": "",
    # The smallest that MySQL accepts. It begins a new binary log after about ten transactions.
    "small": "innodb_redo_log_capacity = 8M\nmax_binlog_size = 4096\nbinlog_expire_logs_seconds = 5\n",
}

SCHEMA = """\
CREATE DATABASE test;
CREATE TABLE test.lists (id BIGINT PRIMARY KEY, elements MEDIUMTEXT);
CREATE TABLE test.grouped_rows (group_id BIGINT, value BIGINT, INDEX (group_id));
CREATE USER test;
GRANT ALL ON test.* TO test;
"""

CONFLICTS = (pymysql.constants.ER.LOCK_DEADLOCK, pymysql.constants.ER.LOCK_WAIT_TIMEOUT)


class MySQL(System):
    about = "transactions on one MySQL server"
    workloads = ["list-append", "predicate"]
    settings = {"isolation": ["repeatable-read", "serializable"], "logs": ["large", "small"]}
    stress_settings = {"logs": ["small"]}
    has_failover = False
    port = 3306
    operation_timeout_s = 3
    status_timeout_s = 3
    startup_timeout_s = 180
    recovery_timeout_s = 120
    keep_data = False

    @classmethod
    def promised_isolation(cls, setting):
        # Snapshot isolation forbids lost updates, as repeatable read does, but allows write skew.
        return "snapshot-isolation" if setting == "repeatable-read" else setting

    def files(self, node, nodes):
        if len(nodes) > 1:
            raise ValueError("there is no replication; use --nodes 1")
        return {"my.cnf": CONFIGURATION.format(node=node) + LOG_SETTINGS[self.tuning["logs"]], "schema.sql": SCHEMA}

    def setup_commands(self, node, nodes):
        return [[*self.command(node, nodes), "--initialize-insecure", f"--init-file={node.directory}/schema.sql"]]

    def command(self, node, nodes):
        return ["mysqld", f"--defaults-file={node.directory}/my.cnf"]

    def status(self, node, nodes):
        with connect(node, self.status_timeout_s) as connection:
            connection.query("SELECT 1 FROM lists LIMIT 1")
        return NodeStatus()

    def client(self, node, nodes):
        # The driver times out first, so that the history has its error message.
        return Client(connect(node, 0.9 * self.operation_timeout_s), self.tuning["isolation"])


class Client:
    def __init__(self, connection, isolation):
        self.connection, self.cursor = connection, connection.cursor()
        self.cursor.execute(f"SET SESSION TRANSACTION ISOLATION LEVEL {isolation.replace('-', ' ')}")

    def transact(self, steps):
        try:
            self.connection.begin()
            completed = [self.execute(*step) for step in steps]
        except pymysql.OperationalError as error:
            if error.args[0] not in CONFLICTS:
                raise
            self.connection.rollback()
            return False
        self.connection.commit()
        return completed

    def execute(self, action, key, value):
        if action == "r":
            self.cursor.execute("SELECT elements FROM lists WHERE id = %s", [key])
            row = self.cursor.fetchone()
            return action, key, json.loads(f"[{row[0]}]") if row else []
        if action == "select":
            self.cursor.execute("SELECT value FROM grouped_rows WHERE group_id = %s", [key])
            return action, key, [row for (row,) in self.cursor.fetchall()]
        if action == "insert":
            self.cursor.execute("INSERT INTO grouped_rows VALUES (%s, %s)", [key, value])
            return action, key, value
        append = "ON DUPLICATE KEY UPDATE elements = CONCAT(elements, ',', %s)"
        self.cursor.execute(f"INSERT INTO lists VALUES (%s, %s) {append}", [key, str(value), str(value)])
        return action, key, value

    def close(self):
        self.connection.close()


def connect(node, timeout_s):
    timeouts = dict.fromkeys(["connect_timeout", "read_timeout", "write_timeout"], timeout_s)
    return pymysql.connect(
        host=node.address, port=node.port, user="test", database="test", autocommit=True, ssl_disabled=True, **timeouts
    )
